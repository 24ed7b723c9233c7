# The policy decider alone, for `deciders.policy` in mesh.yaml. It has no authentication, so
# keep it inside the cluster.
apiVersion: core.spinkube.dev/v1alpha1
kind: SpinApp
metadata:
  name: policy
  labels:
    app.kubernetes.io/part-of: kgents
spec:
  image: kgents.invalid/suite:0.1.0-policy
  # The overlay of the executor that runs it says which.
  executor: containerd-shim-spin
  components:
    - policy
  replicas: 2
  variables:
    # Only the whole suite, as another image, requires these. This component sees neither.
    - name: nucleus_url
      value: http://unused.invalid
    - name: gateway_token
      value: unused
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
        path: /v1/decide/policy/schema
        httpHeaders: []
  resources:
    requests:
      cpu: 100m
      memory: 96Mi
    limits:
      memory: 5Gi
