//! Why an outbound call goes through the nucleus, and not directly to the callee's sidecar.

use std::fmt;

/// The first condition that rules out a direct call. It is written to the debug log.
#[derive(Debug)]
pub enum RelayReason {
    NoSidecar,
    DataSubject,
    /// The name of a reflex that sees the call, and cannot run in a sidecar.
    Reflex(String),
    NotReserved,
    RulesBeforeRouting,
    Capped,
    ChainAtNucleus,
    OtherCallersTasks,
    ChargesOrigin,
    OldProof,
    OriginPolicies,
    ChainVisibility,
}

impl fmt::Display for RelayReason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(match self {
            Self::NoSidecar => "the agent has no sidecar",
            Self::DataSubject => "only the nucleus has the keys of data subjects",
            Self::Reflex(name) => {
                return write!(formatter, "the reflex `{name}` runs only in the nucleus");
            }
            Self::NotReserved => "the call has no reservation in the lease",
            Self::RulesBeforeRouting => "rules would run twice if routing chose a relayed agent",
            Self::Capped => "the request has a cap",
            Self::ChainAtNucleus => "only the nucleus has the call's chain",
            Self::OtherCallersTasks => "the message refers to tasks of earlier callers",
            Self::ChargesOrigin => "the original caller is charged",
            Self::OldProof => "the proof of the chain is about to expire",
            Self::OriginPolicies => "the callee's sidecar lacks the original caller's policies",
            Self::ChainVisibility => "only the nucleus knows which agents the chain may use",
        })
    }
}
