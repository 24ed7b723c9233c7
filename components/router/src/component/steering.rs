//! WIT bindings of the `steering` interface.

use super::exports::kgents::router::steering as wit;
use super::{Router, all, same};
use crate::steer::{Contender, Ejection, Steered};

impl wit::Guest for Router {
    fn steer(contenders: Vec<wit::Contender>, accept: f32) -> wit::Steered {
        crate::steer::steer(&all(contenders), accept).into()
    }
}

impl From<wit::Ejection> for Ejection {
    fn from(ejection: wit::Ejection) -> Self {
        match ejection {
            wit::Ejection::None => Self::None,
            wit::Ejection::Ejected => Self::Ejected,
            wit::Ejection::TrialDue => Self::TrialDue,
        }
    }
}

same!(wit::Contender => Contender { agent, confidence, ejection, has_just_failed, warning, scarcity });
same!(Steered => wit::Steered { index, why });
