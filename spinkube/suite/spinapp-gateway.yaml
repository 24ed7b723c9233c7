# The mesh's front door: A2A, the REST interface and agent cards. Stateless; each
# request makes at most one call, to the nucleus.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: gateway
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0-gateway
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
  # Without `httpHeaders`, spin-operator refuses the SpinApp.
  checks:
    # The process lives.
    liveness:
      httpGet:
        path: /.well-known/spin/health
        httpHeaders: []
      # A new pod may compile its component first.
      initialDelaySeconds: 300
    # The component answers.
    readiness:
      httpGet:
        path: /healthz
        httpHeaders: []
  resources:
    requests:
      cpu: 100m
      memory: 64Mi
    limits:
      memory: 1Gi
