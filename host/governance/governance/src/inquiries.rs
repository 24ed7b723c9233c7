//! The answers of n-gent and t-gent.

use std::collections::BTreeMap;

use kgents_audit::AgentAuditEvent;
use kgents_audit::calls::{Calls, Pairing};
use kgents_compliance::{Filter, Period};
use kgents_config::policy_tests::Question;
use kgents_engine::deciders::agents::{Inquiry, Permission};
use kgents_exchange::exchange::Interaction;
use kgents_exchange::ports::{Action, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_monitor::time;
use kgents_types::Failure;
use serde_json::{Value, json};

use crate::Governance;

const EVENTS_MAX: usize = 1000;
const LISTED_MAX: usize = 20;

impl Governance {
    /// Answers a question to n-gent or t-gent, as text and as data.
    pub async fn answer(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        inquiry: Inquiry,
    ) -> Result<(String, Value), Failure> {
        let (about, filter) = match inquiry {
            Inquiry::Permission(Permission {
                principal: named_principal,
                action,
                resource,
            }) => {
                interaction.operation = Some("explain".to_owned());
                self.context
                    .authorize(interaction, principal, Action::Explain)?;
                let context = self.review.policy_context();
                let question = Question {
                    action,
                    resource,
                    ..Question::default()
                };
                let found = match named_principal {
                    Some(principal) => context.explain(&Question {
                        principal,
                        ..question
                    })?,
                    None => context.explain_for(principal, &question)?,
                };
                return Ok((found.to_string(), json!(found)));
            }
            Inquiry::Task(id) => (
                format!("task {id}"),
                Filter {
                    task: Some(id),
                    ..Filter::of(Period::from_day_of(time(0)))
                },
            ),
            Inquiry::Activity(name) => (
                format!("calls by {name} today (UTC)"),
                Filter {
                    caller: Some(name),
                    ..Filter::of(Period::from_day_of(time(self.context.now_ms())))
                },
            ),
        };
        interaction.operation = Some("audit".to_owned());
        // Without `audit`, a caller reads its own events only; the anonymous caller has none.
        let owner = (!self
            .context
            .may(principal, PolicyRequest::new(Action::Audit, Resource::Mesh))?)
        .then(|| {
            if principal.is_identified() {
                principal.svid()
            } else {
                "none"
            }
            .to_owned()
        });
        let scope = if owner.is_some() {
            " among your own"
        } else {
            ""
        };
        let mut found = self.monitor.find_events(filter, owner, EVENTS_MAX).await?;
        let is_all = found.complete && found.events.len() < EVENTS_MAX;
        let (mut calls, mut counts) = (Calls::default(), BTreeMap::<String, u64>::new());
        found
            .events
            .retain(|event| calls.pair(event) == Pairing::First);
        found.events.iter().for_each(|event| {
            *counts
                .entry(format!("{:?}", event.spec.decision.outcome).to_lowercase())
                .or_default() += 1
        });
        let total = found.events.len();
        let latest = found.events.split_off(total.saturating_sub(LISTED_MAX));
        let summary: String = counts
            .iter()
            .map(|(outcome, count)| format!(", {count} {outcome}"))
            .collect();
        let head = format!(
            "Events of {about}{scope}: {}{total}{summary}",
            if is_all { "" } else { "at least " }
        );
        let text = [head]
            .into_iter()
            .chain(latest.iter().map(line))
            .collect::<Vec<_>>()
            .join("\n");
        Ok((
            text,
            json!({ "total": total, "complete": is_all, "outcomes": counts, "events": latest }),
        ))
    }
}

fn line(event: &AgentAuditEvent) -> String {
    let spec = &event.spec;
    let end = spec.decision.reason.as_deref().unwrap_or("ok");
    format!(
        "- {} {} {} {}: {end}, {} ms, policy {}",
        spec.timestamp,
        spec.agent.name,
        spec.action.method,
        spec.action.target,
        spec.decision.latency_ms,
        spec.decision.policy
    )
}
