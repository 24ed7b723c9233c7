//! The metadata that ties an error to its call: the audit event and the agent.

use crate::cause::CAUSE;
use crate::failure::{Failure, FailureKind};

/// The metadata key of the call's audit event.
pub const EVENT: &str = "event";
/// The metadata key of the called agent, or of `model:NAME`.
pub const AGENT: &str = "agent";
/// The metadata key whose value is [`AGENT`] if the error's message is the agent's own.
pub const SOURCE: &str = "source";

impl Failure {
    /// Names the call that failed, in place of the call that an earlier hop has named. Without an
    /// `agent`, that hop's agent stays.
    #[must_use]
    pub fn in_call(mut self, event: &str, agent: Option<&str>) -> Self {
        let source = (self.kind == FailureKind::Agent).then_some(AGENT);
        for (key, value) in [(EVENT, Some(event)), (AGENT, agent), (SOURCE, source)] {
            if let Some(value) = value {
                self.metadata.retain(|(name, _)| name != key);
                self = self.fact(key, value);
            }
        }
        self
    }

    /// The metadata of [`Self::in_call`] and the cause, for a format that has no room for the rest.
    pub fn origin(&self) -> impl Iterator<Item = (&'static str, &str)> {
        let keys = [EVENT, AGENT, SOURCE, CAUSE].into_iter();
        keys.filter_map(|key| Some((key, self.find_fact(key)?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_hop_replaces_the_event_and_repeats_no_key() {
        let failure = Failure::new(FailureKind::Agent, "no").in_call("evt-1", Some("a"));
        let failure = failure.in_call("evt-2", None);
        assert_eq!(
            Vec::from_iter(failure.origin()),
            [(EVENT, "evt-2"), (AGENT, "a"), (SOURCE, AGENT)]
        );
        assert_eq!(failure.metadata.len(), 3);
    }
}
