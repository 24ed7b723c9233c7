# The suite as pods of containerd-shim-spin, which must be on the nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kgents
resources:
  - ../suite
  - runtimeclass-wasmtime-spin-v2.yaml
  - spinappexecutor-containerd-shim-spin.yaml
configurations:
  - image-fields.yaml
# spin-operator's webhook refuses a SpinApp whose executor does not exist yet.
sortOptions:
  order: legacy
  legacySortOptions:
    orderFirst: [Namespace, RuntimeClass, SpinAppExecutor]
    orderLast: []
