# Appends each SpinApp's component to its image: an index past the last part adds a part. If you
# remove a SpinApp, remove its entry.
apiVersion: builtin
kind: ReplacementTransformer
metadata:
  name: component-tags
replacements:
  - source: {kind: SpinApp, name: gateway, fieldPath: spec.components.0}
    targets:
      - {select: {kind: SpinApp, name: gateway}, fieldPaths: [spec.image], options: {delimiter: "-", index: 999}}
  - source: {kind: SpinApp, name: decide, fieldPath: spec.components.0}
    targets:
      - {select: {kind: SpinApp, name: decide}, fieldPaths: [spec.image], options: {delimiter: "-", index: 999}}
  - source: {kind: SpinApp, name: router, fieldPath: spec.components.0}
    targets:
      - {select: {kind: SpinApp, name: router}, fieldPaths: [spec.image], options: {delimiter: "-", index: 999}}
  - source: {kind: SpinApp, name: policy, fieldPath: spec.components.0}
    targets:
      - {select: {kind: SpinApp, name: policy}, fieldPaths: [spec.image], options: {delimiter: "-", index: 999}}
  - source: {kind: SpinApp, name: pheromone, fieldPath: spec.components.0}
    targets:
      - {select: {kind: SpinApp, name: pheromone}, fieldPaths: [spec.image], options: {delimiter: "-", index: 999}}
  - source: {kind: SpinApp, name: health, fieldPath: spec.components.0}
    targets:
      - {select: {kind: SpinApp, name: health}, fieldPaths: [spec.image], options: {delimiter: "-", index: 999}}
