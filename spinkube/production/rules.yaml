# The policies and rules of the whole mesh. Apply them in the namespace `kgents` of both clusters.
apiVersion: policy.kgents.io/v1
kind: Policy
metadata: { name: federation }
spec:
  cedar: |
    // Only the tenant `shop` shares agents with other clusters, and only those that it labels. For another
    // tenant, add copies of the three statements whose ids have `shop`, and replace that word in the copies.
    // A tenant's own Policy cannot permit `export`.
    @id("shop-exports")
    permit (principal, action == Action::"export", resource is Agent)
    when { resource has namespace && resource.namespace == "shop" }
    when { resource has labels && resource.labels.contains("shared-by=shop") };

    @id("imports")
    permit (principal, action == Action::"import", resource);

    // In the caller's cluster. An agent of another cluster has no namespace.
    @id("shop-calls-other-clusters")
    permit (principal, action in Action::"use", resource is Agent)
    when { principal in [Group::"shop", Group::"namespace.shop"] }
    when { resource has labels && resource.labels.contains("shared-by=shop") }
    unless { resource has namespace };

    // In the agent's cluster. Callers arrive without their groups, so their own cluster has checked those.
    @id("other-clusters-call-shop")
    permit (principal in Group::"clusters", action in Action::"use", resource is Agent)
    when { resource has namespace && resource.namespace == "shop" }
    when { resource has labels && resource.labels.contains("shared-by=shop") };

    // Name your administrators here, so that their reports, erasures and removals reach both clusters.
    // `k8s.ada` is the Kubernetes user `ada`.
    @id("administrators-of-other-clusters")
    permit (
      principal in Group::"clusters",
      action in [Action::"audit", Action::"erase", Action::"overrule", Action::"approve"],
      resource
    )
    when { principal has spiffe_id && principal.spiffe_id like "spiffe://*/users/k8s.ada" };
---
apiVersion: policy.kgents.io/v1
kind: Policy
metadata: { name: residency }
spec:
  cedar: |
    // List each data class that you use. Otherwise a misspelt class would escape the next two statements.
    @id("known-data-classes")
    forbid (principal, action in [Action::"route", Action::"invoke", Action::"infer"], resource)
    when { context has data_class }
    unless { context has data_class && ["eu-personal"].contains(context.data_class) };

    @id("eu-data-stays-with-eu-agents")
    forbid (principal, action in [Action::"route", Action::"invoke"], resource)
    when { context has data_class && context.data_class == "eu-personal" }
    unless { resource has region && resource.region like "eu-*" };

    @id("eu-data-stays-with-eu-models")
    forbid (principal, action == Action::"infer", resource)
    when { context has data_class && context.data_class == "eu-personal" }
    unless { context has region && context.region like "eu-*" };
---
apiVersion: policy.kgents.io/v1
kind: Policy
metadata: { name: models-and-reviews }
spec:
  cedar: |
    @id("everyone-uses-models")
    permit (principal in Group::"everyone", action == Action::"infer", resource);

    @id("finance-reviews-refunds")
    permit (principal in Group::"finance", action == Action::"approve", resource)
    when { context.target like "Call/payments/*" };

    @id("mask-secrets")
    permit (principal == Reflex::"mask-secrets", action == Action::"screen", resource);
---
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: mask-secrets }
spec:
  trigger: { request: { calls: [models] } }
  then:
    # An address gets a value back only at a host that its request pairs it with. `restore_at` lists further hosts.
    - redact: { detect: [secret, email], restore: true }
