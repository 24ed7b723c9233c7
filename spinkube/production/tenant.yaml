# The tenant `shop`. For another tenant, replace that word. rules.yaml decides whose agents are shared.
apiVersion: v1
kind: Namespace
metadata:
  name: shop
  labels: { kgents.io/inject: enabled }
---
apiVersion: policy.kgents.io/v1
kind: Policy
metadata: { name: team, namespace: shop }
spec:
  cedar: |
    permit (principal, action in Action::"use", resource)
    when { principal in [Group::"shop", Group::"namespace.shop"] };

    permit (principal is Reflex, action == Action::"screen", resource);
---
# The tenant's pods take calls only through their sidecars, from the mesh and from each other.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: { name: sidecars-only, namespace: shop }
spec:
  podSelector: {}
  policyTypes: [Ingress]
  ingress:
    - ports: [{ port: 8423 }]
      from:
        - podSelector: {}
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kgents }
    # The sidecars' metrics.
    - ports: [{ port: 8424 }]
      from:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: monitoring }
