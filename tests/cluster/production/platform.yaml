# The services that a platform team has before it installs kgents. workloads.py has their pods.
apiVersion: v1
kind: List
items:
  - { apiVersion: v1, kind: Namespace, metadata: { name: traefik } }
  - { apiVersion: v1, kind: Namespace, metadata: { name: monitoring } }
  - { apiVersion: v1, kind: Namespace, metadata: { name: postgres } }
  - { apiVersion: v1, kind: Namespace, metadata: { name: models } }
  - apiVersion: v1
    kind: Namespace
    metadata:
      name: kgents
      labels: { pod-security.kubernetes.io/enforce: baseline }

  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRole
    metadata: { name: traefik }
    rules:
      - apiGroups: ["", discovery.k8s.io, networking.k8s.io]
        resources: [nodes, secrets, services, endpointslices, ingresses, ingressclasses]
        verbs: [get, list, watch]
  - apiVersion: rbac.authorization.k8s.io/v1
    kind: ClusterRoleBinding
    metadata: { name: traefik }
    roleRef: { apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: traefik }
    subjects:
      - { kind: ServiceAccount, name: default, namespace: traefik }

  - apiVersion: networking.k8s.io/v1
    kind: IngressClass
    metadata: { name: traefik }
    spec: { controller: traefik.io/ingress-controller }
  - apiVersion: v1
    kind: Service
    metadata: { name: traefik, namespace: traefik }
    spec:
      type: LoadBalancer
      selector: { app: traefik }
      ports: [{ port: 443 }]
  - apiVersion: v1
    kind: Service
    metadata: { name: postgres, namespace: postgres }
    spec:
      selector: { app: primary }
      ports: [{ port: 5432 }]
  - apiVersion: v1
    kind: Service
    metadata: { name: llm, namespace: models }
    spec:
      selector: { app: llm }
      ports: [{ port: 80, targetPort: 8080 }]
  - apiVersion: v1
    kind: Service
    metadata: { name: nucleus-pods, namespace: kgents }
    spec:
      clusterIP: None
      publishNotReadyAddresses: true
      selector: { app.kubernetes.io/name: kgents, app.kubernetes.io/component: nucleus }
