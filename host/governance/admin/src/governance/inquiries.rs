//! Answers questions to the built-in agents n-gent and t-gent.

use std::collections::BTreeMap;

use crate::monitor::time;
use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_compliance::{Filter, Period};
use kgents_config::policy_tests::Question;
use kgents_engine::deciders::agents::{Inquiry, Permission};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::Failure;
use serde_json::{Value, json};

use crate::governance::Governance;

const EVENTS_MAX: usize = 1000;
const LISTED_MAX: usize = 20;
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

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
                interaction.set_operation("explain".to_owned());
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
        interaction.set_operation("audit".to_owned());
        let owner = self.events_owner(principal)?;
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

    /// Finds the latest events since the start of yesterday (UTC), oldest first and each call
    /// once. Without `audit`, a caller gets only its own.
    pub async fn recent_events(
        &self,
        principal: &Principal,
        target: Option<String>,
        outcome: Option<DecisionOutcome>,
        actions: &[&str],
    ) -> Result<Vec<AgentAuditEvent>, Failure> {
        let yesterday = time(self.context.now_ms().saturating_sub(DAY_MS));
        let filter = Filter {
            target,
            outcome,
            actions: actions.iter().map(|action| (*action).to_owned()).collect(),
            ..Filter::of(Period::from_day_of(yesterday))
        };
        let owner = self.events_owner(principal)?;
        let mut found = self.monitor.find_events(filter, owner, EVENTS_MAX).await?;
        let mut calls = Calls::default();
        found
            .events
            .retain(|event| calls.pair(event) == Pairing::First);
        Ok(found.events)
    }

    /// Without `audit`, a caller reads its own events only; the anonymous caller has none.
    fn events_owner(&self, principal: &Principal) -> Result<Option<String>, Failure> {
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let owner = match principal.is_identified() {
            true => principal.svid(),
            false => "none",
        };
        Ok((!self.context.may(principal, audit)?).then(|| owner.to_owned()))
    }
}

fn line(event: &AgentAuditEvent) -> String {
    let spec = &event.spec;
    let end = spec.decision.reason.as_deref().unwrap_or("ok");
    let details: Vec<String> = spec
        .action
        .details()
        .map(|(field, value)| format!(", {field} {}", value.escape_debug()))
        .collect();
    let details = details.concat();
    let method = match spec.action.kind.as_str() {
        "HOLD_CALL" => "waited for approval to call",
        _ => spec.action.method.as_str(),
    };
    format!(
        "- {} {} {method} {}{details}: {end}, {} ms, policy {}",
        spec.timestamp,
        spec.agent.name,
        spec.action.target,
        spec.decision.latency_ms,
        spec.decision.policy
    )
}
