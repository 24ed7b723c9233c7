# A cluster has one mesh, so object names do not depend on the release name.

image:
  repository: ghcr.io/kgents/kgents
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

clusterDomain: cluster.local

# Keys of mesh.yaml. The chart sets `listen`, `admin` and `kubernetes`, and defaults `public_url`
# to the Service. `cluster` cannot change later, since the audit trail is signed with it.
mesh:
  upstreams:
    allow: [private]

budget:
  # The account `mesh`, which users and the mesh's namespace pay from. A Budget for it in that
  # namespace replaces this.
  tokens: 1000000
  window: day
  # The account of each other namespace. `window` and `cost` default to those of `mesh`.
  share:
    tokens: 1000000
  # Particular namespaces, such as `team-a: {tokens: 5000000, cost: 20}`.
  shares: {}

# The nucleus's data. The claim outlives `helm uninstall`. These cannot change after the install.
persistence:
  size: 10Gi
  # Default: the cluster's default class.
  storageClass: ""
  existingClaim: ""

service:
  type: ClusterIP
  annotations: {}

nucleus:
  resources:
    requests: { cpu: 100m, memory: 192Mi }
    limits: { memory: 2Gi }
  # For example, Secrets that `mesh.encoder` or a card's `credentials` name.
  env: []
  volumes: []
  volumeMounts: []
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
  affinity: {}

controller:
  # One leads; the others stand by.
  replicas: 1
  # Use the `-toolchain` image, which can compile Reflexes.
  toolchain: true
  resources:
    requests: { cpu: 20m, memory: 64Mi }
    limits: { memory: 1Gi }
  nodeSelector: {}
  tolerations: []
  affinity: {}

sidecar:
  # Add the sidecar to pods in namespaces labelled `kgents.io/inject=enabled`. This needs
  # MutatingAdmissionPolicy; without it, use `kgents inject`.
  inject: true
  resources:
    requests: { cpu: 10m, memory: 48Mi }
    limits: { memory: 512Mi }

# Connects the mesh to other clusters. Set `mesh.cluster` and `mesh.trust_domain` as well.
federation:
  enabled: false
  # The HOST:PORT at which other clusters reach the Service `kgents-federation`.
  advertise: ""
  # A Secret whose key `token` has the output of `kgents federation invite`; may be created later.
  joinSecret: ""
  service:
    type: LoadBalancer
    annotations: {}

crds:
  # They are upgraded with the chart, and kept by `helm uninstall`.
  install: true

rbac:
  # If false, create the roles of templates/rbac.yaml yourself.
  create: true

# RBAC subjects, like `{ kind: Group, name: developers }`. Cluster administrators need neither.
access:
  # May use `kgents --context`; policies decide what they may do in the mesh.
  users: []
  # May also do everything in the mesh.
  admins: []

reflexes:
  # The namespaces in which reflexes may record Events, and annotate and scale Deployments.
  namespaces: []

proposals:
  # The namespaces in which the mesh reads Proposals and merges changes.
  namespaces: []

monitoring:
  # These two need the Prometheus Operator. See also `networkPolicy.monitoring`.
  serviceMonitor: false
  prometheusRule: false
  # A ConfigMap with the label that Grafana's dashboard sidecar looks for.
  dashboard: false
  # For all three, such as the `release` that Prometheus selects.
  labels: {}

networkPolicy:
  enabled: true
  # The `from` of port 8420; empty admits everyone.
  callers: []
  # Who besides the controller may reach port 8421, such as Prometheus.
  monitoring: []

# Needs spin-operator.
spinkube:
  enabled: false
  # `kgents` runs SpinApps in pods of the image above; `containerd-shim-spin` needs the shim.
  executor: kgents
  runtimeClassName: wasmtime-spin-v2
  # The gateway and the deciders. Default: `suite` beside `image.repository`, with its tag.
  image: ""
  # Where the controller pushes Reflexes with `runtime: spinkube`, like `registry.example/team`.
  registry: ""
  # A Secret of type kubernetes.io/dockerconfigjson for that registry and for `image`.
  registrySecret: ""
  # A Secret with the registry's CA under the key `ca-certificates.crt`.
  caCertSecret: ""
  gatewayReplicas: 2
  deciderReplicas: 1
  resources:
    requests: { cpu: 50m, memory: 96Mi }
    limits: { memory: 1Gi }
