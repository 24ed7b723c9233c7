# A cluster has one mesh, so object names do not depend on the release name.

image:
  # The repository of the kgents images. In a release, the default is the published images. For a
  # mirror or your own build, set this to REGISTRY/kgents. In a checkout, the default is no
  # registry, but the name that `cargo xtask image` gives the images.
  repository: kgents.invalid/kgents
  # The tag of the images. Default: the chart's appVersion.
  tag: ""
  # When nodes pull the images.
  pullPolicy: IfNotPresent
  # Pins the images `base`, `toolchain` and `sidecar` to digests, like `sha256:…`. A digest in
  # `image.tag` pins only the base image.
  digests: { base: "", toolchain: "", sidecar: "" }
# Secrets for pulling the images. Pods with an injected sidecar get them too, so their namespaces
# need Secrets of the same names.
imagePullSecrets: []

# For a parent chart's `condition: kgents.enabled`. It turns nothing off by itself.
enabled: true

# If true, the chart sets no user or group on any pod. Use it on platforms that assign them, such as
# OpenShift.
platformAssignsUser: false

# To change `mesh.trust_domain` in an upgrade, set this to the new trust domain too.
confirmTrustDomain: ""

# The cluster's DNS domain.
clusterDomain: cluster.local

# The settings of mesh.yaml, except `admin` and `kubernetes`, which the chart sets. `public_url`
# defaults to the Service or the Ingress. Choose `cluster` before you install, since the audit log
# is signed with it. `listen: "[::]:8420"` makes the nucleus, the controller and the sidecars listen
# on IPv6. Unless you set `delegation.enforce`, the chart turns it on and permits every pod
# `act-alone`: a call for a user needs her permit too, and a pod's own call needs only the pod's.
mesh:
  upstreams:
    # The non-public addresses at which the mesh may call agents. `private` covers the usual
    # addresses of pods and Services.
    allow: [private]

budget:
  # The token limit of the account `mesh`, which pays for users and for the mesh's own namespace. A
  # Budget for that account in the mesh's namespace replaces this limit.
  tokens: 1000000
  # How often the account `mesh` resets.
  window: day
  # The limits of each user who has no Budget, such as `{tokens: 100000, cost: 5}`. Their usage also
  # counts against the account `mesh`. With `warnOnly: true`, exceeding the limits only raises an
  # alert.
  perUser: {}
  # The budget of each other namespace. It also takes `window`, which defaults to that of the account
  # `mesh`, and `cost`. Without `cost`, it pays from the cost limit of `mesh`, up to half of it.
  share:
    # The token limit of each other namespace.
    tokens: 1000000
  # Budgets for particular namespaces, in place of `share`, such as `team-a: {tokens: 5000000, cost:
  # 20}`.
  shares: {}

# Keeps the nucleus's data in PostgreSQL instead of a volume.
state:
  # A Secret with the keys `url` (the database's URL) and `key` (the key that encrypts the state).
  # It is mounted at /var/run/kgents/state, so for a CA under `ca.crt`, end the URL with
  # `?sslrootcert=/var/run/kgents/state/ca.crt`. `sslcert`, `sslkey`, `sslcrl` and `passfile` work
  # likewise. These files rotate without a restart.
  existingSecret: ""
  # Moves a mesh from its volume to the database. `import` stops the mesh and moves its data.
  # Afterwards, set `done`.
  migration: ""

# The volume for the nucleus's data, if there is no database. Its claim outlives `helm uninstall`.
# These values cannot change after the install.
persistence:
  # The size of the volume.
  size: 10Gi
  # The volume's StorageClass. Default: the cluster's default class.
  storageClass: ""
  # A PersistentVolumeClaim of your own to use instead.
  existingClaim: ""

service:
  # The type of the Service `kgents`, which callers use.
  type: ClusterIP
  # Annotations of the Service `kgents`.
  annotations: {}

# An Ingress for callers outside the cluster. It never exposes the admin port. Sidecars and other
# clusters need mutual TLS, so they cannot use it.
ingress:
  # Creates the Ingress. It leads to the nucleus, or with `spinkube.serve` to the gateway.
  enabled: false
  # The IngressClass. Default: the cluster's default class.
  className: ""
  # The DNS name that callers use, such as `mesh.example.com`. `mesh.public_url` defaults to it.
  host: ""
  # A Secret of type kubernetes.io/tls for that name. If a load balancer ends TLS instead, leave
  # this empty and set `mesh.public_url` to the `https` URL.
  tlsSecret: ""
  # These override the chart's annotations, which set ingress-nginx's timeouts, body size and
  # buffering. `null` removes one.
  annotations: {}
  # The ingress controller, as NetworkPolicy peers. Required if `networkPolicy.callers` is set.
  from: []

nucleus:
  # The number of pods. More than one needs `state.existingSecret`. All replicas serve calls, and
  # one is the leader.
  replicas: 1
  # How to spread the replicas, with a database. Default: over nodes and zones where possible.
  topologySpreadConstraints: []
  resources:
    # The CPU and memory that the nucleus requests.
    requests: { cpu: 100m, memory: 160Mi }
    # The resource limits of the nucleus.
    limits: { memory: 2Gi }
  # Environment variables, such as the secrets that a card's `credentials` name.
  env: []
  # Further volumes, such as a Secret with a provider's `key_file`, or the socket for
  # `mesh.sidecars.spiffe_socket`.
  volumes: []
  # Where to mount `nucleus.volumes`.
  volumeMounts: []
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the pods.
  podLabels: {}
  # The PriorityClass of the pods.
  priorityClassName: ""
  # Fields of the pod's security context, such as `runAsUser` and `fsGroup` (default: 65532).
  securityContext: {}
  # Annotations of the ServiceAccount.
  serviceAccountAnnotations: {}
  # The node selector of the pods.
  nodeSelector: {}
  # The tolerations of the pods.
  tolerations: []
  # The affinity of the pods.
  affinity: {}

controller:
  # The number of pods. One is the leader, and the others stand by.
  replicas: 1
  # If true, the controller uses the `-toolchain` image, which can compile Reflexes.
  toolchain: true
  resources:
    # The CPU and memory that the controller requests.
    requests: { cpu: 20m, memory: 64Mi }
    # The resource limits of the controller.
    limits: { memory: 1Gi }
  # Annotations of the pods.
  podAnnotations: {}
  # Labels of the pods.
  podLabels: {}
  # The PriorityClass of the pods.
  priorityClassName: ""
  # Fields of the pod's security context, such as `runAsUser` and `fsGroup` (default: 65532).
  securityContext: {}
  # Annotations of the ServiceAccount.
  serviceAccountAnnotations: {}
  # The node selector of the pods.
  nodeSelector: {}
  # The tolerations of the pods.
  tolerations: []
  # The affinity of the pods.
  affinity: {}

sidecar:
  # If true, pods in namespaces labelled `kgents.io/inject=enabled` get the sidecar. This needs
  # MutatingAdmissionPolicy; in a cluster without it, use `kgents inject`.
  inject: true
  # A pod can override the sidecar's resources with annotations, such as
  # `kgents.io/sidecar-memory-limit`.
  resources:
    # The CPU and memory that each sidecar requests.
    requests: { cpu: 50m, memory: 48Mi }
    # The resource limits of each sidecar.
    limits: { cpu: "1", memory: 256Mi }
  # Fields of the container's security context, such as `runAsUser` (default: 65532).
  securityContext: {}
  # The source of the data volume, such as `ephemeral: {…}`. Default: an emptyDir.
  dataVolume: {}

# Connects the mesh to other clusters. Set `mesh.cluster` and `mesh.trust_domain` as well.
federation:
  # If true, the chart creates the Service `kgents-federation`, and the mesh accepts other clusters.
  enabled: false
  # The HOST:PORT at which other clusters reach the Service `kgents-federation`.
  advertise: ""
  # A Secret whose key `token` has the output of `kgents federation invite`. You may create it after
  # the install.
  joinSecret: ""
  service:
    # The type of the Service `kgents-federation`.
    type: LoadBalancer
    # Annotations of the Service `kgents-federation`.
    annotations: {}

crds:
  # If true, the chart installs and upgrades the CRDs. `helm uninstall` keeps them.
  install: true

rbac:
  # If true, the chart creates its RBAC roles. Otherwise, create the roles of templates/rbac.yaml
  # yourself.
  create: true

# Who may reach the mesh through the Kubernetes API, as RBAC subjects like `{ kind: Group, name:
# developers }`. Cluster administrators need no entry.
access:
  # These subjects may use `kgents --context`. Policies decide what they may do in the mesh.
  users: []
  # These subjects may use `kgents --context`, and may do everything in the mesh.
  admins: []

reflexes:
  # The namespaces in which reflexes may record Events, and annotate and scale Deployments.
  namespaces: []

proposals:
  # The namespaces in which the mesh reads Proposals and merges changes.
  namespaces: []

monitoring:
  # If true, the chart creates a ServiceMonitor, which needs the Prometheus Operator. Also admit
  # Prometheus in `networkPolicy.monitoring`.
  serviceMonitor: false
  # If true, the chart creates a PrometheusRule with the alerts, which needs the Prometheus
  # Operator.
  prometheusRule: false
  # If true, the chart creates a ConfigMap with the dashboard, and with the label that Grafana's
  # dashboard sidecar looks for.
  dashboard: false
  # Labels for the ServiceMonitor, the PrometheusRule and the dashboard, such as the `release` that
  # Prometheus selects.
  labels: {}

networkPolicy:
  # If true, the chart creates NetworkPolicies for the mesh's pods.
  enabled: true
  # Who may call the mesh on port 8420, as NetworkPolicy peers. An empty list admits everyone.
  callers: []
  # Who besides the controller may reach the admin port 8421, such as Prometheus, as NetworkPolicy
  # peers.
  monitoring: []

# SpinApps need spin-operator in the cluster.
spinkube:
  # If true, the chart deploys the gateway as one SpinApp and the deciders as another. The nucleus
  # does not depend on them.
  enabled: false
  # If true, the chart deploys the gateway and each decider as SpinApps, and the mesh uses them. The
  # nucleus then serves only the gateway, and has the deciders' SpinApps make its decisions.
  serve: false
  # `kgents` runs SpinApps in pods of the kgents image. `containerd-shim-spin` needs that shim on
  # the nodes.
  executor: kgents
  # The RuntimeClass for the executor `containerd-shim-spin`.
  runtimeClassName: wasmtime-spin-v2
  # Where `kgents app push` put the Spin application, as REPOSITORY:TAG. Each SpinApp pulls
  # TAG-COMPONENT. Default: `suite` beside `image.repository`, with the image's tag.
  suite: ""
  # One artifact for all SpinApps, in place of `suite`. With the shim, every pod then loads all
  # components.
  image: ""
  # The registry to which the controller pushes Reflexes that have `runtime: spinkube`, like
  # `registry.example/team`.
  registry: ""
  # A Secret of type kubernetes.io/dockerconfigjson, for `spinkube.registry` and `spinkube.suite`.
  registrySecret: ""
  # A Secret whose key `ca-certificates.crt` has the CAs of the registry and of
  # `mesh.tls.certificate`.
  caCertSecret: ""
  # The number of the gateway's pods.
  gatewayReplicas: 2
  # With `spinkube.enabled`: the number of pods of the deciders' SpinApp.
  deciderReplicas: 1
  # With `spinkube.serve`: the SpinApp of each decider. Its `resources` are merged over
  # `spinkube.resources`, and `null` removes one.
  deciders:
    # The `replicas` and `resources` of the decider that chooses agents.
    router: { replicas: 2 }
    # The `replicas` and `resources` of the decider that evaluates policies.
    policy: { replicas: 2 }
    # The `replicas` and `resources` of the decider that handles pheromones.
    pheromone: { replicas: 2 }
    # The `replicas` and `resources` of the decider that judges agents' health.
    health: { replicas: 2 }
  # A `memory` of `auto` gives each SpinApp its own value from files/spinapp-memory.yaml.
  resources:
    # The CPU and memory that each SpinApp requests.
    requests: { cpu: 50m, memory: auto }
    # The resource limits of each SpinApp.
    limits: { memory: auto }
