# Helm values that both clusters share. See docs/operate/production.md.
# Replace the ingress controller's class and namespace, and the namespace of Prometheus.

nucleus:
  replicas: 2
  resources:
    requests: { cpu: 100m, memory: 384Mi }
state:
  existingSecret: kgents-postgres
controller:
  replicas: 2

mesh:
  # How long a stopping pod waits for its calls. Set it to the length of your longest call or stream.
  drain_timeout: 2m
  audit: { retention: 400d }

budget:
  tokens: 500000000
  share: { tokens: 20000000 }

spinkube:
  serve: true

ingress:
  enabled: true
  className: traefik
  tlsSecret: mesh-tls
  from:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: traefik }

# With the Prometheus Operator, turn these on. Otherwise load the chart's files/alerts.yaml yourself.
monitoring:
  serviceMonitor: false
  prometheusRule: false

federation:
  enabled: true

networkPolicy:
  callers:
    - namespaceSelector:
        matchLabels: { kgents.io/inject: enabled }
  monitoring:
    - namespaceSelector:
        matchLabels: { kubernetes.io/metadata.name: monitoring }
