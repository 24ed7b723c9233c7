# Kustomize's `newTag` replaces a whole tag, so every SpinApp would name the whole suite. List this
# folder under `transformers`, in the kustomization that has the `newTag`, to get TAG-COMPONENT again.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - component-tags.yaml
