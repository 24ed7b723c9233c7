//! Routes a question again from its text, under both the current and the candidate settings. A
//! question that already routes differently under the current settings says nothing about the
//! candidate.

use super::ReplayOverrides;
use super::report::{RouteOutcome, Undetermined};
use super::rights::principal;
use super::tally::PendingQuestion;
use crate::error::Error;
use crate::trial::{Question, Trial};
use kgents_ports::Rule;
use kgents_routing::pipeline::method_name;

/// Two trials that differ only in the settings under test.
pub struct Rerouter {
    /// The current settings.
    pub today: Trial,
    /// The candidate settings.
    pub tried: Trial,
    /// The mesh's trust domain, whose callers policies refer to by short name.
    pub home: String,
}

impl Rerouter {
    pub(super) fn decide(
        &self,
        tried: &ReplayOverrides,
        pending: &PendingQuestion,
        text: &str,
    ) -> Result<Result<RouteOutcome, Undetermined>, Error> {
        let Some(who) = principal(&pending.who, &self.home) else {
            return Ok(Err(Undetermined::Unknown));
        };
        let rule = pending.rule.as_ref();
        let question = Question {
            text,
            has_context: pending.turn.is_some(),
            holder: pending.holder.as_deref(),
            has_asked: pending.has_asked,
            memory: pending.turn.as_ref().and_then(|turn| turn.memory.as_ref()),
            rule: rule.map(|rule| Rule {
                name: &rule.rule,
                agent: &rule.agent,
            }),
        };
        let before = self.today.decide_for(&who, question, pending.accept)?;
        if before.agent != pending.led.agent {
            return Ok(Err(Undetermined::Drifted));
        }
        let accept = tried.accept.unwrap_or(pending.accept);
        let after = self.tried.decide_for(&who, question, accept)?;
        Ok(Ok(RouteOutcome {
            method: method_name(&after).to_owned(),
            agent: after.agent,
            confidence: after.confidence,
        }))
    }
}
