# Rendered from the chart by `cargo xtask manifests`. Do not edit.
---
# Source: kgents/templates/networkpolicy.yaml
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kgents
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kgents
      app.kubernetes.io/component: nucleus
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 8420 }]
    - ports: [{ port: 8421 }]
      from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kgents
              app.kubernetes.io/component: controller
---
# Source: kgents/templates/networkpolicy.yaml
# The deciders and reflexes ask for no identity, and nothing calls the controller.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: kgents-internal
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: kgents
    matchExpressions:
      - { key: app.kubernetes.io/component, operator: In, values: [controller, deciders, reflex] }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: kgents
              app.kubernetes.io/component: nucleus

---
# Source: kgents/templates/spinkube.yaml
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: kgents-gateway
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: { core.spinkube.dev/app-name: kgents-gateway }

---
# Source: kgents/templates/controller.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kgents-controller
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
---
# Source: kgents/templates/nucleus.yaml
apiVersion: v1
kind: ServiceAccount
metadata:
  name: kgents
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
---
# Source: kgents/templates/nucleus.yaml
apiVersion: v1
kind: ConfigMap
metadata:
  name: kgents
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
data:
  mesh.yaml: |
    {
      "admin": "0.0.0.0:8421",
      "delegation": {
        "enforce": true
      },
      "kubernetes": {
        "domain": "cluster.local",
        "namespace": "kgents",
        "proposals": [],
        "share": {
          "tokens": 1000000
        },
        "shares": {}
      },
      "listen": "0.0.0.0:8420",
      "public_url": "http://kgents.kgents.svc.cluster.local:8420",
      "upstreams": {
        "allow": [
          "private"
        ]
      }
    }
  defaults.cedar: |
    // Users whom RBAC makes administrators of the mesh, such as cluster administrators.
    @id("admins")
    permit (principal in Group::"kgents-admins", action, resource);
    
    // Commands that are run inside the nucleus's pod.
    @id("operator")
    permit (principal == User::"kgents", action, resource);
    
    // A question is only ever routed to an agent that its caller may use.
    @id("everyone-asks")
    permit (principal in Group::"everyone", action == Action::"ask", resource);

    // A pod may use its own permits in calls that it makes for no user.
    @id("pods-act-alone")
    permit (principal is Agent, action == Action::"act-alone", resource);
  reflexes.cedar: |
    // Least-privilege policies for the built-in reflexes (event-driven rules). A reflex
    // has no permissions until a policy names it, and grants to everyone do not apply to
    // it. `kgents reflex explain NAME` shows which permission a reflex is missing.
    
    // Any reflex may write logs and increment counters (`report`).
    @id("reflexes-report")
    permit (principal is Reflex, action == Action::"report", resource);
    
    // Emits SCARCITY for an agent after three strong WARNING pheromones about it.
    @id("sense-and-warn-senses")
    permit (
      principal == Reflex::"sense-and-warn",
      action == Action::"sense",
      resource == Pheromone::"WARNING"
    );
    @id("sense-and-warn-emits")
    permit (
      principal == Reflex::"sense-and-warn",
      action == Action::"emit",
      resource == Pheromone::"SCARCITY"
    );
    
    // Routes (`lead`) a question that starts with @NAME to that agent, if the caller may
    // use it.
    @id("route-by-rule-leads")
    permit (principal == Reflex::"route-by-rule", action == Action::"lead", resource);
    
    // Applies one shared rate limit to unauthenticated callers.
    @id("limit-callers-limits")
    permit (principal == Reflex::"limit-callers", action == Action::"limit", resource is Mesh);
    
    // Emits a WARNING when an agent fails.
    @id("check-health-emits")
    permit (
      principal == Reflex::"check-health",
      action == Action::"emit",
      resource == Pheromone::"WARNING"
    );
  budget.yaml: |
    apiVersion: policy.kgents.io/v1
    kind: Budget
    metadata: { name: mesh }
    spec: { account: mesh, tokens: 1000000, window: day }
---
# Source: kgents/templates/sidecar.yaml
# What `kgents inject` adds to pods. The nucleus adds `meshKey`, and `adminTrust` for the controller.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kgents-sidecar
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
data:
  container: "{\"args\":[\"--server=http://kgents.kgents.svc.cluster.local:8420\",\"--token-file=/var/run/secrets/kgents.io/token\",\"--mesh-key=$(KGENTS_MESH_KEY)\",\"--admin=0.0.0.0:8424\",\"--inbound=0.0.0.0:8423\"],\"env\":[{\"name\":\"KGENTS_MESH_KEY\",\"value\":\"@meshKey\"},{\"name\":\"KGENTS_UPSTREAM\",\"valueFrom\":{\"fieldRef\":{\"fieldPath\":\"metadata.annotations['kgents.io/upstream']\"}}}],\"image\":\"kgents.invalid/kgents:0.1.0-sidecar\",\"imagePullPolicy\":\"IfNotPresent\",\"lifecycle\":{\"preStop\":{\"exec\":{\"command\":[\"/usr/local/bin/kgents-sidecar\",\"--pre-stop\",\"--admin\",\"127.0.0.1:8424\"]}}},\"livenessProbe\":{\"failureThreshold\":6,\"httpGet\":{\"path\":\"/healthz\",\"port\":8424},\"timeoutSeconds\":5},\"name\":\"kgents-sidecar\",\"ports\":[{\"containerPort\":8423,\"name\":\"kgents-mtls\"},{\"containerPort\":8424,\"name\":\"kgents-admin\"}],\"readinessProbe\":{\"httpGet\":{\"path\":\"/readyz\",\"port\":8424},\"periodSeconds\":2,\"timeoutSeconds\":2},\"resources\":{\"limits\":{\"cpu\":\"1\",\"memory\":\"256Mi\"},\"requests\":{\"cpu\":\"50m\",\"memory\":\"48Mi\"}},\"restartPolicy\":\"Always\",\"securityContext\":{\"allowPrivilegeEscalation\":false,\"capabilities\":{\"drop\":[\"ALL\"]},\"readOnlyRootFilesystem\":true,\"runAsGroup\":65532,\"runAsNonRoot\":true,\"runAsUser\":65532,\"seccompProfile\":{\"type\":\"RuntimeDefault\"}},\"startupProbe\":{\"failureThreshold\":600,\"httpGet\":{\"path\":\"/startupz\",\"port\":8424},\"periodSeconds\":1},\"terminationMessagePolicy\":\"FallbackToLogsOnError\",\"volumeMounts\":[{\"mountPath\":\"/var/lib/kgents\",\"name\":\"kgents-data\"},{\"mountPath\":\"/var/run/secrets/kgents.io\",\"name\":\"kgents-token\",\"readOnly\":true}]}"
  volumes: "[{\"emptyDir\":{},\"name\":\"kgents-data\"},{\"name\":\"kgents-token\",\"projected\":{\"sources\":[{\"serviceAccountToken\":{\"audience\":\"kgents\",\"path\":\"token\"}}]}}]"
  imagePullSecrets: "[]"

---
# Source: kgents/templates/spinkube.yaml
# The controller creates these objects, in the order that spin-operator's webhook needs.
apiVersion: v1
kind: ConfigMap
metadata:
  name: kgents-spinkube
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
data:
  spinkube.json: |
    {
      "deciders": {
        "apiVersion": "core.spinkube.dev/v1alpha1",
        "kind": "SpinApp",
        "metadata": {
          "name": "kgents-deciders"
        },
        "spec": {
          "checks": {
            "liveness": {
              "httpGet": {
                "httpHeaders": [],
                "path": "/.well-known/spin/health"
              },
              "initialDelaySeconds": 300
            },
            "readiness": {
              "httpGet": {
                "httpHeaders": [],
                "path": "/v1/decide"
              },
              "initialDelaySeconds": 1,
              "periodSeconds": 2
            }
          },
          "components": [
            "decide"
          ],
          "executor": "kgents",
          "image": "kgents.invalid/suite:0.1.0-decide",
          "podLabels": {
            "app.kubernetes.io/component": "deciders",
            "app.kubernetes.io/name": "kgents"
          },
          "replicas": 1,
          "resources": {
            "limits": {
              "memory": "5Gi"
            },
            "requests": {
              "cpu": "50m",
              "memory": "128Mi"
            }
          },
          "variables": [
            {
              "name": "nucleus_url",
              "value": "http://unused.invalid"
            },
            {
              "name": "gateway_token",
              "value": "unused"
            }
          ]
        }
      },
      "executor": {
        "apiVersion": "core.spinkube.dev/v1alpha1",
        "kind": "SpinAppExecutor",
        "metadata": {
          "name": "kgents"
        },
        "spec": {
          "createDeployment": true,
          "deploymentConfig": {
            "installDefaultCACerts": true,
            "spinImage": "kgents.invalid/kgents:0.1.0"
          }
        }
      },
      "gateway": {
        "apiVersion": "core.spinkube.dev/v1alpha1",
        "kind": "SpinApp",
        "metadata": {
          "annotations": {
            "kgents.io/termination-grace-period-seconds": "40"
          },
          "name": "kgents-gateway"
        },
        "spec": {
          "checks": {
            "liveness": {
              "httpGet": {
                "httpHeaders": [],
                "path": "/.well-known/spin/health"
              },
              "initialDelaySeconds": 300
            },
            "readiness": {
              "httpGet": {
                "httpHeaders": [],
                "path": "/healthz"
              },
              "initialDelaySeconds": 1,
              "periodSeconds": 2
            }
          },
          "components": [
            "gateway"
          ],
          "executor": "kgents",
          "image": "kgents.invalid/suite:0.1.0-gateway",
          "podLabels": {
            "app.kubernetes.io/component": "gateway",
            "app.kubernetes.io/name": "kgents"
          },
          "replicas": 2,
          "resources": {
            "limits": {
              "memory": "1Gi"
            },
            "requests": {
              "cpu": "50m",
              "memory": "64Mi"
            }
          },
          "variables": [
            {
              "name": "nucleus_url",
              "value": "http://kgents.kgents.svc.cluster.local:8420"
            },
            {
              "name": "gateway_token",
              "valueFrom": {
                "secretKeyRef": {
                  "key": "token",
                  "name": "kgents-gateway-token"
                }
              }
            }
          ]
        }
      },
      "reflex": {
        "checks": {
          "liveness": {
            "httpGet": {
              "httpHeaders": [],
              "path": "/.well-known/spin/health"
            },
            "initialDelaySeconds": 300
          },
          "readiness": {
            "httpGet": {
              "httpHeaders": [],
              "path": "/reflexes"
            },
            "initialDelaySeconds": 1,
            "periodSeconds": 2
          }
        },
        "executor": "kgents",
        "podLabels": {
          "app.kubernetes.io/component": "reflex",
          "app.kubernetes.io/name": "kgents"
        },
        "replicas": 1,
        "resources": {
          "limits": {
            "memory": "1Gi"
          },
          "requests": {
            "cpu": "50m",
            "memory": "128Mi"
          }
        }
      },
      "registry": ""
    }
---
# Source: kgents/templates/rbac.yaml
# Reads resources and their Services' endpoints, writes their status, and makes AgentCards for annotated Services.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-controller
rules:
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards, policies, budgets, reflexes, routingexamples, pheromones]
    verbs: [list, watch]
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards/status, policies/status, budgets/status, reflexes/status, routingexamples/status, pheromones/status]
    verbs: [patch]
  - apiGroups: [a2a.kgents.io]
    resources: [agentcards]
    verbs: [create, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Source: kgents/templates/rbac.yaml
# Verifies the tokens of pods and the logins of users.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-nucleus
rules:
  - nonResourceURLs: [/.well-known/openid-configuration, /openid/v1/jwks]
    verbs: [get]
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [get, delete]
  - apiGroups: [authorization.k8s.io]
    resources: [subjectaccessreviews]
    verbs: [create]
---
# Source: kgents/templates/rbac.yaml
# What reflexes may do in the namespaces where it is bound, if a policy permits it too.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-reflex-actions
rules:
  - apiGroups: [apps]
    resources: [deployments, deployments/scale]
    verbs: [patch]
  - apiGroups: [a2a.kgents.io]
    resources: [agentcards]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Source: kgents/templates/rbac.yaml
# Merges proposals in the namespaces where it is bound.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-proposals
rules:
  - apiGroups: [kgents.io]
    resources: [proposals]
    verbs: [list]
  - apiGroups: [kgents.io]
    resources: [proposals/status]
    verbs: [patch]
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io]
    resources: [agentcards, policies, budgets, reflexes, routingexamples]
    verbs: [get, create, update, delete]
  - apiGroups: [apps]
    resources: [deployments]
    verbs: [get, update]
---
# Source: kgents/templates/rbac.yaml
# Added to the built-in role `view`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-view
  labels:
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards, policies, budgets, reflexes, routingexamples, pheromones, proposals]
    verbs: [get, list, watch]
---
# Source: kgents/templates/rbac.yaml
# Added to `edit` and `admin`. Budgets are left out, like ResourceQuotas.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-edit
  labels:
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [a2a.kgents.io, policy.kgents.io, reflex.kgents.io, routing.kgents.io, kgents.io]
    resources: [agentcards, policies, reflexes, routingexamples, pheromones, proposals]
    verbs: [create, update, patch, delete, deletecollection]
---
# Source: kgents/templates/rbac.yaml
# With the Role kgents-connect, allows `kgents --context`.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: kgents-login
rules:
  - apiGroups: [certificates.k8s.io]
    resources: [certificatesigningrequests]
    verbs: [create]
---
# Source: kgents/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: kgents-controller
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-controller }
subjects: [{ kind: ServiceAccount, name: kgents-controller, namespace: kgents }]
---
# Source: kgents/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: kgents-nucleus
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: kgents-nucleus }
subjects: [{ kind: ServiceAccount, name: kgents, namespace: kgents }]
---
# Source: kgents/templates/rbac.yaml
# Leader election, and Events about the controller itself, also when the ClusterRole is revoked.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kgents-controller
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [kgents-controller]
    verbs: [get, patch, update]
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [kgents-controller]
    verbs: [get]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  # The CAs with which the controller verifies the nucleus.
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-sidecar]
    verbs: [list, watch]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-spinkube]
    verbs: [get]
  - apiGroups: [""]
    resources: [secrets]
    resourceNames: [kgents-gateway-token]
    verbs: [get, create, patch]
  - apiGroups: [core.spinkube.dev]
    resources: [spinapps]
    verbs: [list, create, patch, delete]
  - apiGroups: [core.spinkube.dev]
    resources: [spinappexecutors]
    verbs: [create, patch]
  # Sets the grace period of the gateway's pods.
  - apiGroups: [apps]
    resources: [deployments]
    resourceNames: [kgents-gateway]
    verbs: [patch]
---
# Source: kgents/templates/rbac.yaml
# Publishes the mesh key for sidecars.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kgents-nucleus
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-sidecar]
    verbs: [list, watch, patch]
  - apiGroups: [injection.kgents.io]
    resources: [meshkeys]
    resourceNames: [kgents-sidecar]
    verbs: [list, watch, create, patch]
---
# Source: kgents/templates/rbac.yaml
# Reaches the nucleus through the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kgents-connect
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [""]
    resources: [pods/portforward]
    resourceNames: [kgents-0]
    verbs: [get, create]
  - apiGroups: [""]
    resources: [configmaps]
    resourceNames: [kgents-sidecar]
    verbs: [get]
---
# Source: kgents/templates/rbac.yaml
# Makes a user a member of the Cedar group `kgents-admins`.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: kgents-admin
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
rules:
  - apiGroups: [kgents.io]
    resources: [meshes]
    verbs: [admin]

---
# Source: kgents/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kgents-controller
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: kgents-controller }
subjects: [{ kind: ServiceAccount, name: kgents-controller, namespace: kgents }]
---
# Source: kgents/templates/rbac.yaml
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: kgents-nucleus
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
roleRef: { apiGroup: rbac.authorization.k8s.io, kind: Role, name: kgents-nucleus }
subjects: [{ kind: ServiceAccount, name: kgents, namespace: kgents }]
---
# Source: kgents/templates/nucleus.yaml
apiVersion: v1
kind: Service
metadata:
  name: kgents
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
spec:
  type: ClusterIP
  selector:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/component: nucleus
  ports:
    - { name: http, port: 8420, targetPort: http }
---
# Source: kgents/templates/nucleus.yaml
apiVersion: v1
kind: Service
metadata:
  name: kgents-admin
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
    app.kubernetes.io/component: admin
spec:
  # Metrics and resources matter most when the mesh is not ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/component: nucleus
  ports:
    - { name: admin, port: 8421, targetPort: admin }
---
# Source: kgents/templates/controller.yaml
apiVersion: apps/v1
kind: Deployment
metadata:
  name: kgents-controller
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: kgents
      app.kubernetes.io/component: controller
  template:
    metadata:
      labels:
        app.kubernetes.io/component: controller
        app.kubernetes.io/name: kgents
    spec:
      serviceAccountName: kgents-controller
      enableServiceLinks: false
      # Complete Service names are then resolved with one query.
      dnsConfig:
        options: [{ name: ndots, value: "2" }]
      securityContext: {"fsGroup":65532,"runAsGroup":65532,"runAsNonRoot":true,"runAsUser":65532,"seccompProfile":{"type":"RuntimeDefault"}}
      containers:
        - name: controller
          image: "kgents.invalid/kgents:0.1.0-toolchain"
          imagePullPolicy: IfNotPresent
          args:
            - controller
            - --namespace=kgents
            - --cluster-domain=cluster.local
            - --nucleus=http://kgents-admin.kgents.svc.cluster.local:8421
            - --token-file=/var/run/secrets/kgents/token
            - --identity=$(POD_NAME)
            - --listen=0.0.0.0:8421
            - --spinkube=kgents-spinkube
          env:
            - name: POD_NAME
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: KGENTS_DATA, value: /tmp/kgents }
          ports:
            - { name: probes, containerPort: 8421 }
          readinessProbe:
            httpGet: { path: /readyz, port: probes }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /healthz, port: probes }
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {"limits":{"memory":"1Gi"},"requests":{"cpu":"20m","memory":"64Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: token, mountPath: /var/run/secrets/kgents, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: token
          projected:
            sources:
              - serviceAccountToken: { audience: kgents, expirationSeconds: 3600, path: token }
        - { name: tmp, emptyDir: {} }

---
# Source: kgents/templates/nucleus.yaml
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: kgents
  namespace: kgents
  labels:
    app.kubernetes.io/name: kgents
    app.kubernetes.io/version: "0.1.0"
spec:
  # One process owns a mesh's state.
  replicas: 1
  # With ordered pods, an upgrade cannot replace a pod that never became ready.
  podManagementPolicy: Parallel
  serviceName: kgents-admin
  selector:
    matchLabels:
      app.kubernetes.io/name: kgents
      app.kubernetes.io/component: nucleus
  template:
    metadata:
      labels:
        app.kubernetes.io/component: nucleus
        app.kubernetes.io/name: kgents
      annotations:
        # The other files are reloaded without a restart.
        checksum/mesh: 689f0b982e54dc0fb13c78d0401f7fa4cb2ffd59a4f783e6e249c2b719bb8989
    spec:
      serviceAccountName: kgents
      enableServiceLinks: false
      # Complete Service names are then resolved with one query.
      dnsConfig:
        options: [{ name: ndots, value: "2" }]
      securityContext: {"fsGroup":65532,"runAsGroup":65532,"runAsNonRoot":true,"runAsUser":65532,"seccompProfile":{"type":"RuntimeDefault"}}
      containers:
        - name: nucleus
          image: "kgents.invalid/kgents:0.1.0"
          imagePullPolicy: IfNotPresent
          args: [up, /etc/kgents]
          terminationMessagePolicy: FallbackToLogsOnError
          ports:
            - { name: http, containerPort: 8420 }
            - { name: admin, containerPort: 8421 }
          startupProbe:
            httpGet: { path: /healthz, port: http }
            periodSeconds: 1
            failureThreshold: 600
          readinessProbe:
            httpGet: { path: /readyz, port: http }
            periodSeconds: 2
            timeoutSeconds: 2
          livenessProbe:
            httpGet: { path: /healthz, port: http }
            timeoutSeconds: 5
            failureThreshold: 6
          resources: {"limits":{"memory":"2Gi"},"requests":{"cpu":"100m","memory":"160Mi"}}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/kgents }
            - { name: mesh, mountPath: /etc/kgents, readOnly: true }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - name: mesh
          configMap:
            name: kgents
            items:
              - { key: mesh.yaml, path: mesh.yaml }
              - { key: defaults.cedar, path: policies/defaults.cedar }
              - { key: reflexes.cedar, path: policies/reflexes.cedar }
              - { key: budget.yaml, path: budgets/mesh.yaml }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: "10Gi" }

---
# Source: kgents/templates/proposals.yaml
# The mesh trusts `spec.proposer` to keep proposers from approving their own changes, and
# `spec.groups` to apply its policies. This holds in all namespaces, since one may be added to
# `proposals.namespaces` after it has Proposals.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: kgents-proposer
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - { apiGroups: [kgents.io], apiVersions: ["*"], operations: [CREATE], resources: [proposals] }
  validations:
    - expression: object.spec.proposer == request.userInfo.username
      messageExpression: '"spec.proposer must be your user name, " + request.userInfo.username'
    - expression: >-
        !has(object.spec.groups)
        || (request.userInfo.groups.all(one, one in object.spec.groups)
        && object.spec.groups.all(one, one in request.userInfo.groups))
      message: spec.groups must be all of your groups, as `kubectl auth whoami` shows them
---
# Source: kgents/templates/proposals.yaml
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: kgents-proposer
spec:
  policyName: kgents-proposer
  validationActions: [Deny]
