//! Authorizes questions to the built-in agents n-gent and t-gent, and reads their data.

use std::collections::BTreeMap;

use crate::monitor::time;
use jiff::Timestamp;
use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::{ActionType, AgentAuditEvent, DecisionOutcome};
use kgents_compliance::{Filter, Period};
use kgents_config::policy_tests::Question;
use kgents_engine::deciders::agents::{Entry, History, Inquiry, Permission, Search};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::caller::display_name;
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind};
use serde_json::{Value, json};

use crate::governance::Governance;

const EVENTS_MAX: usize = 1000;
const LISTED_MAX: usize = 20;
/// Limit of each field that is passed to the decider, since a sidecar writes its own events.
const FIELD_BYTES_MAX: usize = 2048;

impl Governance {
    /// Answers a question to n-gent or t-gent, as text and as data.
    pub async fn answer(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        inquiry: Inquiry,
    ) -> Result<(String, Value), Failure> {
        let (subject, filter) = match inquiry {
            Inquiry::Permission(Permission {
                principal: named_principal,
                action,
                resource,
            }) => {
                interaction.set_operation("explain".to_owned());
                self.context
                    .authorize(interaction, principal, Action::Explain)?;
                let question = Question {
                    action,
                    resource,
                    ..Question::default()
                };
                let found = match named_principal {
                    Some(name) => {
                        let question = Question {
                            principal: name,
                            ..question
                        };
                        self.explain(principal, question).await?
                    }
                    None => self
                        .review
                        .policy_context()
                        .explain_for(principal, &question)?,
                };
                return Ok((found.to_string(), json!(found)));
            }
            Inquiry::Task(id) => (
                id.clone(),
                Filter {
                    task: Some(id),
                    ..Filter::of(Period::from_day_of(time(0)))
                },
            ),
            Inquiry::Activity(name) => (
                name.clone(),
                Filter {
                    caller: Some(self.monitor.caller_filter(&name)),
                    ..Filter::of(Period::from_day_of(time(self.context.now_ms())))
                },
            ),
        };
        interaction.set_operation("audit".to_owned());
        let owner = self.events_owner(principal)?;
        let is_task = filter.task.is_some();
        let is_auditor = owner.is_none();
        let mut found = self
            .monitor
            .find_events(principal, filter, owner, EVENTS_MAX)
            .await?;
        let is_all = found.complete && found.events.len() < EVENTS_MAX;
        let mut calls = Calls::default();
        let mut counts = BTreeMap::<String, u64>::new();
        found
            .events
            .retain(|event| calls.pair(event) == Pairing::First);
        found.events.iter().for_each(|event| {
            *counts
                .entry(format!("{:?}", event.spec.decision.outcome).to_lowercase())
                .or_default() += 1
        });
        let total = found.events.len();
        let mut latest = found.events.split_off(total.saturating_sub(LISTED_MAX));
        // An agent may read its own events, but not the groups of the users that it serves.
        let chains = latest
            .iter_mut()
            .filter_map(|event| event.metadata.chain.as_mut());
        for chain in chains.filter(|_| !is_auditor) {
            chain.origin_groups.clear();
            chain.origin_groups_digest = None;
        }
        let history = History {
            subject,
            is_task,
            is_auditor,
            is_complete: is_all,
            outcomes: counts.clone().into_iter().collect(),
            latest: latest.iter().map(entry).collect(),
        };
        let text = self.agents_decider.narrate(&history).map_err(|error| {
            tracing::error!(code = error.code(), %error, "the agents decider failed");
            let message = "this agent is temporarily unavailable";
            Failure::new(FailureKind::Unavailable, message).hint("try again")
        })?;
        Ok((
            text,
            json!({ "total": total, "complete": is_all, "outcomes": counts, "events": latest }),
        ))
    }

    /// Finds the latest events, oldest first and each call once, and tells whether they are all that
    /// match. Without `audit`, a caller gets only its own. For a total, a user also gets the calls
    /// that agents made for her, whose names she must not be told.
    pub async fn recent_events(
        &self,
        principal: &Principal,
        target: Option<String>,
        outcome: Option<DecisionOutcome>,
        actions: Vec<String>,
        search: Search,
    ) -> Result<(Vec<AgentAuditEvent>, bool), Failure> {
        let since = time(search.since_ms);
        let day = |time: Timestamp| time.strftime("%F").to_string();
        let last_day = search.until_ms.map(|end| day(time(end.saturating_sub(1))));
        let period = Period::parse(Some(&day(since)), last_day.as_deref(), "UTC")
            .map_err(|error| invalid(error.to_string()))?;
        let own = search.is_own.then(|| principal.svid().to_owned());
        let callers: Vec<Option<&String>> = if search.callers.is_empty() {
            vec![own.as_ref()]
        } else {
            search.callers.iter().map(Some).collect()
        };
        let is_recent = |event: &AgentAuditEvent| {
            let time = event.spec.timestamp.parse::<Timestamp>();
            time.is_ok_and(|time| time >= since)
        };
        let mut events = Vec::new();
        let mut is_complete = true;
        for caller in callers {
            let filter = Filter {
                caller: caller.map(|name| self.monitor.caller_filter(name)),
                target: target.as_ref().map(|name| self.monitor.caller_filter(name)),
                tool: search.tool.clone(),
                outcome,
                actions: actions.clone(),
                ..Filter::of(period.clone())
            };
            let owner = self.events_owner(principal)?;
            let is_total = is_total_of(&filter, principal);
            let is_readable = move |event: &AgentAuditEvent| {
                let served = event.served_user().filter(|_| is_total);
                owner.as_deref().is_none_or(|owner| {
                    owner == event.attributed_caller().1
                        || served.is_some_and(|user| user.svid == owner)
                })
            };
            let found = self
                .monitor
                .find_wanted(principal, filter, is_readable, EVENTS_MAX)
                .await?;
            let is_all = found.complete && found.events.len() < EVENTS_MAX;
            is_complete &= is_all || found.events.first().is_some_and(|one| !is_recent(one));
            events.extend(found.events.into_iter().filter(is_recent));
        }
        let mut calls = Calls::default();
        events.retain(|event| calls.pair(event) == Pairing::First);
        // The decider's memory holds no more.
        is_complete &= events.len() <= EVENTS_MAX;
        events.truncate(EVENTS_MAX);
        Ok((events, is_complete))
    }

    /// Returns the prefixes that the mesh's issuers put before their users' names.
    pub fn user_prefixes(&self) -> &[String] {
        &self.context.user_prefixes
    }

    /// Without `audit`, a caller reads its own events only; the anonymous caller has none.
    fn events_owner(&self, principal: &Principal) -> Result<Option<String>, Failure> {
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let owner = if principal.is_identified() {
            principal.svid()
        } else {
            "none"
        };
        Ok((!self.context.may(principal, audit)?).then(|| owner.to_owned()))
    }
}

/// Whether the filter selects all of a user's calls of some kinds. A narrower filter would let her
/// test for the agents, tools and models behind those that she calls.
fn is_total_of(filter: &Filter, user: &Principal) -> bool {
    let calls = [ActionType::Invoke, ActionType::Infer];
    let is_call = |kind: &String| calls.iter().any(|call| call.as_str() == kind);
    let caller = filter.caller.as_ref();
    caller.is_none_or(|caller| caller.matches(user.svid()))
        && filter.target.is_none()
        && filter.tool.is_none()
        && filter.outcome.is_none()
        && !filter.actions.is_empty()
        && filter.actions.iter().all(is_call)
}

fn entry(event: &AgentAuditEvent) -> Entry {
    let field = |text: &str| {
        text.split_at(text.floor_char_boundary(FIELD_BYTES_MAX))
            .0
            .to_owned()
    };
    let action = &event.spec.action;
    let decision = &event.spec.decision;
    let details = action
        .details()
        .map(|(name, value)| (name.to_owned(), field(value)));
    let served = event.served_user();
    let served = served.map(|user| ("for".to_owned(), field(&display_name(&user.name))));
    Entry {
        timestamp: field(&event.spec.timestamp),
        caller: field(&event.spec.agent.name),
        kind: field(action.kind.as_str()),
        method: field(action.method.as_str()),
        target: field(&action.target),
        details: details.chain(served).collect(),
        reason: decision
            .reason
            .as_ref()
            .map(|reason| field(reason.as_str())),
        policy: field(&decision.policy),
        latency_ms: decision.latency_ms,
    }
}
