//! The API groups and names of the kinds that kgents reads.

use kgents_client::sync::Kind;
use kube::api::ApiResource;

/// Every kind of kgents.
pub const ALL: [Kind; 6] = [
    Kind::Policy,
    Kind::Budget,
    Kind::AgentCard,
    Kind::RoutingExamples,
    Kind::Pheromone,
    Kind::Reflex,
];

/// The API resource of a kind.
pub fn resource(kind: Kind) -> ApiResource {
    let (group, plural) = match kind {
        Kind::Policy => ("policy.kgents.io", "policies"),
        Kind::Budget => ("policy.kgents.io", "budgets"),
        Kind::AgentCard => ("a2a.kgents.io", "agentcards"),
        Kind::RoutingExamples => ("routing.kgents.io", "routingexamples"),
        Kind::Pheromone => ("kgents.io", "pheromones"),
        Kind::Reflex => ("reflex.kgents.io", "reflexes"),
    };
    named(group, "v1", &format!("{kind:?}"), plural)
}

/// The API resource of any kind; the core group is empty.
pub fn named(group: &str, version: &str, kind: &str, plural: &str) -> ApiResource {
    let kind = kube::api::GroupVersionKind::gvk(group, version, kind);
    ApiResource::from_gvk_with_plural(&kind, plural)
}

/// Deployments.
pub fn deployments() -> ApiResource {
    named("apps", "v1", "Deployment", "deployments")
}
