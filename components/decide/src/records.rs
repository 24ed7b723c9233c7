//! The deciders' argument and return types. `wit/` documents every item.

/// Records of the router.
pub mod router {
    pub use crate::bindings::kgents::router::contextual::{Context, Outcome, Overlap};
    pub use crate::bindings::kgents::router::routing::{
        Alternative, Candidate, Classed, Classified, Decision, Evidence, Features, Found, Holder,
        Method, Named, Question, Remembered, Ruled, Rung, Similar, Step, Tier,
    };
}

/// Records of the policy decider.
pub mod policy {
    pub use crate::bindings::kgents::policy::authorization::{
        Attribute, Kind, Problem, Query, Source, Subject, Value, Verdict,
    };
}

/// Records of the pheromone decider.
pub mod pheromone {
    pub use crate::bindings::kgents::pheromone::sensing::{
        Draft, Filter, Pheromone, Problem, Sensed,
    };
}

/// Records of the health decider.
pub mod health {
    pub use crate::bindings::kgents::health::judging::{Limits, Outcome, Probe, Status, Verdict};
    pub use crate::bindings::kgents::health::outcomes::{Assessment, Call, Ejection, Fault};
}
