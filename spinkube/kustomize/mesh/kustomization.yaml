# The chart with default values, for the namespace `kgents`, which must exist.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../crds
  - rendered.yaml
