# The SpinApps of the suite, each from its own artifact. `decide` has all four deciders, and the last four
# have one each: remove what you do not use. Apply an overlay: ../shim or ../kgents.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: kgents
resources:
  - namespace-kgents.yaml
  - spinapp-gateway.yaml
  - spinapp-decide.yaml
  - spinapp-router.yaml
  - spinapp-policy.yaml
  - spinapp-pheromone.yaml
  - spinapp-health.yaml
