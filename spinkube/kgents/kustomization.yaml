# The suite as pods of kgents itself; nothing has to be on the nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kgents
resources:
  - ../suite
  - spinappexecutor-kgents.yaml
patches:
  - target:
      kind: SpinApp
    patch: |-
      - op: replace
        path: /spec/executor
        value: kgents
configurations:
  - image-fields.yaml
# spin-operator's webhook refuses a SpinApp whose executor does not exist yet.
sortOptions:
  order: legacy
  legacySortOptions:
    orderFirst: [Namespace, RuntimeClass, SpinAppExecutor]
    orderLast: []
