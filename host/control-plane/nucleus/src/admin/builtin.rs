//! Handles a message to a built-in agent: parses it into an operation, authorizes and runs
//! that, and formats the reply.

use super::Admin;
use crate::builtin_agents::{Address, Performed, ask, subject};
use kgents_audit::DecisionOutcome;
use kgents_engine::deciders::agents::Operation;
use kgents_exchange::exchange::Done;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::exchange::denied;
use kgents_exchange::ports::RouteRequest;
use kgents_exchange::principal::Principal;
use kgents_types::{Failure, FailureKind, Message};
use std::sync::Arc;

impl Admin {
    pub(super) async fn own(
        &self,
        it: &mut Interaction,
        who: &Principal,
        agent: &str,
        message: &Message,
    ) -> Result<Done, Failure> {
        let event = it.event.clone();
        let to = Address {
            event: &event,
            message,
        };
        if matches!(agent, "n-gent" | "t-gent") {
            return self.inquire(it, who, agent, to).await.map(Done::Once);
        }
        let asked = self.services.own.plan(agent, message)?;
        let Some(operation) = asked.operation() else {
            return Ok(Done::Once(asked.unclear(to)));
        };
        if let Some(ask) = ask(operation) {
            let action = ask.action;
            it.operation = Some(format!("{} {}", action.name(), subject(operation)));
            if !self.judge(it, who, ask)? {
                let failure = denied(who, action, subject(operation), it.judgement.as_ref());
                return Err(match operation {
                    Operation::Allocate(_) => failure.hint(
                        "policies must permit `allocate` on this account and on its source, \
                         `Account::\"mesh\"`",
                    ),
                    _ => failure,
                });
            }
        }
        if let Operation::Settle(amount) = operation {
            let believed = it.bound_claim(amount.tokens);
            if believed < amount.tokens {
                let message = format!(
                    "one call may claim {believed} tokens, but {} were reported",
                    amount.tokens
                );
                return Err(Failure::new(FailureKind::Refused, message)
                    .hint("the operator can raise `limits.claim_tokens` in mesh.yaml"));
            }
        }
        if let Operation::Find(text) = operation {
            let asking = RouteRequest {
                text,
                // The question that was routed to l-gent would find l-gent again.
                without: Some("l-gent"),
                ..RouteRequest::default()
            };
            let routed = Arc::clone(&self.services.routing)
                .resolve(who, &asking)
                .await?;
            self.metrics.count_decision(routed.method());
            let found = self.services.own.found(&routed);
            return Ok(Done::Once(self.services.own.phrase(&found, to)?));
        }
        let outcome = || it.outcome(&self.cluster, DecisionOutcome::Allowed, None);
        let now_ms = self.clock.now_ms();
        match self.services.own.perform(who, operation, now_ms, outcome)? {
            Performed::Told(told) => Ok(Done::Once(self.services.own.phrase(&told, to)?)),
            Performed::Changed(told, changed) => {
                it.recorded();
                self.services.own.keep(*changed).await?;
                let said = self.services.own.phrase(&told, to).map_err(|failure| {
                    failure.hint("the operation succeeded and was recorded; do not repeat it")
                })?;
                Ok(Done::Recorded(said))
            }
        }
    }
}
