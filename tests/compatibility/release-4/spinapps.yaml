# The mesh's front door: A2A, the REST interface and agent cards. Stateless; each
# request makes at most one call, to the nucleus.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: gateway
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - gateway
  replicas: 2
  variables:
    # The only address that it calls.
    - name: nucleus_url
      value: http://nucleus.kgents.svc.cluster.local:8420
    # Its API key: `kgents keys create --gateway NAME --ttl 731d`.
    - name: gateway_token
      valueFrom:
        secretKeyRef:
          name: gateway-token
          key: token
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The component answers.
    readiness:
      httpGet:
        path: /healthz
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
---
# The deciders router, policy, pheromone and health over HTTP. Keeps nothing and
# calls nobody; it asks for no identity, so it stays inside the cluster.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: decide
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - decide
  replicas: 2
  variables:
    # The suite requires both of every pod; this component sees neither.
    - name: nucleus_url
      value: http://unused.invalid
    - name: gateway_token
      value: unused
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The component answers, and with it its four deciders.
    readiness:
      httpGet:
        path: /v1/decide
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
---
# The router decider alone, for `deciders.router` in mesh.yaml. It has no authentication, so
# keep it inside the cluster.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: router
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - router
  replicas: 2
  variables:
    # The suite requires both of every pod; this component sees neither.
    - name: nucleus_url
      value: http://unused.invalid
    - name: gateway_token
      value: unused
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The component answers.
    readiness:
      httpGet:
        path: /v1/decide/router/schema
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
---
# The policy decider alone, for `deciders.policy` in mesh.yaml. It has no authentication, so
# keep it inside the cluster.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: policy
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - policy
  replicas: 2
  variables:
    # The suite requires both of every pod; this component sees neither.
    - name: nucleus_url
      value: http://unused.invalid
    - name: gateway_token
      value: unused
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The component answers.
    readiness:
      httpGet:
        path: /v1/decide/policy/schema
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
---
# The pheromone decider alone, for `deciders.pheromone` in mesh.yaml. It has no authentication, so
# keep it inside the cluster.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: pheromone
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - pheromone
  replicas: 2
  variables:
    # The suite requires both of every pod; this component sees neither.
    - name: nucleus_url
      value: http://unused.invalid
    - name: gateway_token
      value: unused
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The component answers.
    readiness:
      httpGet:
        path: /v1/decide/pheromone/schema
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
---
# The health decider alone, for `deciders.health` in mesh.yaml. It has no authentication, so
# keep it inside the cluster.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: health
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - health
  replicas: 2
  variables:
    # The suite requires both of every pod; this component sees neither.
    - name: nucleus_url
      value: http://unused.invalid
    - name: gateway_token
      value: unused
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
    # The component answers.
    readiness:
      httpGet:
        path: /v1/decide/health/schema
  resources:
    requests:
      cpu: 100m
      memory: 128Mi
    limits:
      memory: 1Gi
