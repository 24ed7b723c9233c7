//! Names the stage that decided.

use kgents_engine::deciders::router::{Decision, Method};
use kgents_types::audit::RoutingMethod;

/// Returns the API name of the stage that decided.
pub fn method_name(decision: &Decision) -> &'static str {
    routing_method(decision).label()
}

/// The stage that decided, as audit events record it.
pub(super) fn routing_method(decision: &Decision) -> RoutingMethod {
    match decision.method {
        Method::Exact => RoutingMethod::Exact,
        Method::Rule => RoutingMethod::Rule,
        Method::Conversation => RoutingMethod::Conversation,
        Method::Cache => RoutingMethod::Cache,
        Method::Similar => RoutingMethod::Similar,
        Method::Classifier => RoutingMethod::Classifier,
        Method::Search => RoutingMethod::Search,
        Method::Fallback => RoutingMethod::Fallback,
    }
}
