//! The Kubernetes actions of reflexes. The released WIT variant `action` cannot get new cases, so
//! they are encoded as emissions with a reserved type. The emission's target is the agent, and its
//! payload holds the other fields.

use serde::Deserialize;

use super::manifest::ReflexAction;

/// The prefix of the reserved types, followed by the action's YAML key. It cannot collide with a
/// pheromone type, since those have no colon.
pub const PREFIX: &str = "kubernetes:";

/// The reserved type of the action `propose`, whose payload is the proposal.
pub const PROPOSE: &str = "mesh:propose";

/// An operation on an agent's Kubernetes objects.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase", deny_unknown_fields)]
pub enum Operation {
    /// Records an Event on the AgentCard.
    Event {
        /// One word in upper camel case.
        reason: String,
        /// The message.
        text: String,
        /// Whether its type is `Warning` rather than `Normal`.
        #[serde(default)]
        warning: bool,
    },
    /// Sets an annotation on the Deployment.
    Annotate {
        /// The annotation's key.
        key: String,
        /// Its value.
        value: String,
    },
    /// Scales the Deployment.
    Scale {
        /// The number of pods.
        replicas: u16,
    },
}

/// An emission has a reserved type, but is not a valid operation.
#[derive(Debug, thiserror::Error)]
#[error("invalid `{action}` action")]
pub struct DecodeError {
    action: String,
    source: serde_json::Error,
}

/// The action that an emission of this type stands for; `None` for a pheromone.
pub fn reflex_action(kind: &str) -> Option<ReflexAction> {
    if kind == PROPOSE {
        return Some(ReflexAction::Propose);
    }
    match kind.strip_prefix(PREFIX)? {
        "event" => Some(ReflexAction::Event),
        "annotate" => Some(ReflexAction::Annotate),
        "scale" => Some(ReflexAction::Scale),
        _ => None,
    }
}

impl Operation {
    /// Decodes an emission's type and JSON payload; `None` for a pheromone.
    pub fn decode(kind: &str, payload: &[u8]) -> Option<Result<Self, DecodeError>> {
        let name = kind.strip_prefix(PREFIX)?;
        let decoded = serde_json::from_slice::<serde_json::Value>(payload)
            .and_then(|fields| serde_json::from_value(serde_json::json!({ name: fields })));
        Some(decoded.map_err(|source| DecodeError {
            action: name.to_owned(),
            source,
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_reserved_types_are_operations() {
        let scale = Operation::decode("kubernetes:scale", br#"{"replicas":3}"#);
        assert_eq!(scale.unwrap().unwrap(), Operation::Scale { replicas: 3 });
        assert!(Operation::decode("WARNING", b"{}").is_none());
        let negative = Operation::decode("kubernetes:scale", br#"{"replicas":-1}"#);
        assert!(
            negative
                .unwrap()
                .unwrap_err()
                .to_string()
                .contains("`scale`")
        );
        assert!(
            Operation::decode("kubernetes:delete", b"{}")
                .unwrap()
                .is_err()
        );
    }
}
