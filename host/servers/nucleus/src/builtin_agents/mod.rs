//! The built-in agents: b-gent (token budgets), l-gent (the agent library) and echo. The
//! decider parses each message and formats the reply; this module runs the operation.

mod cards;

pub use cards::cards;

use kgents_audit::AgentAuditEvent;
use kgents_budget as ledger;
use kgents_budget::{Entry, MESH_ACCOUNT};
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::agents::{
    Account, Amount, Candidate, Consumer, Listing, Operation, Outcome, Unclear,
};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Catalog, Policy, PolicyRequest, Resource};
use kgents_records::journal::{Changed, Journal, Unchanged};
use kgents_registry::health::Health;
use kgents_routing::pipeline::Scored;
use kgents_types::{Failure, FailureKind, Message, Payload};
use std::sync::Arc;

/// Runs the operations of the built-in agents.
pub struct BuiltinAgents {
    /// The decider, which parses messages and formats replies.
    pub agents: kgents_engine::Agents,
    /// The ledger, for b-gent.
    pub journal: Arc<Journal>,
    /// The registered agents, for l-gent.
    pub catalog: Arc<dyn Catalog>,
    /// Their health, for l-gent.
    pub health: Arc<Health>,
    /// Decides what the caller may see.
    pub policy: Arc<dyn Policy>,
}

/// Identifies the message that a reply belongs to.
#[derive(Clone, Copy)]
pub struct ReplyTo<'a> {
    /// The ID of the audit event, which is also the reply's message ID.
    pub event: &'a str,
    /// The caller's message.
    pub message: &'a Message,
}

/// The result of an operation.
pub enum OperationResult {
    /// The ledger is unchanged.
    Unchanged(Outcome),
    /// The ledger changed. Pass the change to [`BuiltinAgents::commit`] before replying.
    Changed(Outcome, Box<Changed>),
}

/// Builds the reply to an unclear message, with examples of valid ones.
pub(crate) fn unclear_reply(unclear: &Unclear, reply_to: ReplyTo<'_>) -> Payload {
    let Unclear { message, examples } = unclear;
    let mut reply = message.clone();
    if !examples.is_empty() {
        reply.push_str("\nFor example:");
        for example in examples {
            reply.push_str("\n- ");
            reply.push_str(example);
        }
    }
    let data = serde_json::json!({ "error": "unclear", "message": message, "examples": examples });
    reply_message(reply_to, &reply, data)
}

/// Returns the policy request that authorizes an operation; `None` if the operation only shows
/// what the caller may see.
pub fn policy_request(operation: &Operation) -> Option<PolicyRequest<'_>> {
    let account = |action, account, tokens| PolicyRequest {
        tokens,
        ..PolicyRequest::new(action, Resource::Account(account))
    };
    match operation {
        Operation::Balance(name) => Some(account(
            Action::Balance,
            name.as_deref().unwrap_or(MESH_ACCOUNT),
            None,
        )),
        Operation::Allocate(amount) => Some(account(
            Action::Allocate,
            &amount.account,
            Some(amount.tokens),
        )),
        Operation::Settle(amount) => Some(account(
            Action::Settle,
            &amount.account,
            Some(amount.tokens),
        )),
        Operation::TopConsumers(_) => Some(account(Action::TopConsumers, MESH_ACCOUNT, None)),
        Operation::Find(_)
        | Operation::ListAgents
        | Operation::Describe(_)
        | Operation::Echo(_) => None,
    }
}

/// Returns the account that an operation concerns, for error messages.
pub fn subject(operation: &Operation) -> &str {
    match operation {
        Operation::Balance(Some(name)) => name,
        Operation::Allocate(amount) | Operation::Settle(amount) => &amount.account,
        _ => MESH_ACCOUNT,
    }
}

impl BuiltinAgents {
    /// Runs an authorized operation other than `Find`, for which see [`Self::found`]. `outcome` builds
    /// the audit record that stores a ledger change.
    ///
    /// # Errors
    /// `Unavailable` if the log or a decider fails, `Refused` if the ledger rejects the change.
    pub fn perform(
        &self,
        principal: &Principal,
        operation: &Operation,
        now_ms: u64,
        outcome: impl FnOnce() -> AgentAuditEvent,
    ) -> Result<OperationResult, Failure> {
        Ok(OperationResult::Unchanged(match operation {
            Operation::Balance(name) => {
                self.balance(name.as_deref().unwrap_or(MESH_ACCOUNT), now_ms)
            }
            Operation::Allocate(amount) => {
                let entry = Entry::Allocate {
                    account: amount.account.clone(),
                    tokens: amount.tokens,
                };
                return self.change(entry, amount, outcome(), Outcome::Allocated);
            }
            Operation::Settle(amount) => {
                let entry = Entry::Charge {
                    account: amount.account.clone(),
                    consumer: principal.entity().to_owned(),
                    tokens: amount.tokens,
                };
                return self.change(entry, amount, outcome(), Outcome::Settled);
            }
            Operation::TopConsumers(limit) => {
                let limit = usize::try_from(*limit).unwrap_or(usize::MAX);
                let shown = self.accounts_with_visible_consumers(principal)?;
                let top = self
                    .journal
                    .ledger(|ledger| ledger.top_consumers(&shown, limit, now_ms));
                let named = |(name, tokens)| Consumer { name, tokens };
                Outcome::TopConsumers(top.into_iter().map(named).collect())
            }
            Operation::Find(_) => {
                return Err(Failure::new(
                    FailureKind::Internal,
                    "internal error: a search was dispatched without its question",
                ));
            }
            Operation::ListAgents => Outcome::Agents(self.visible(principal)?),
            Operation::Describe(name) => self.describe(principal, name)?,
            Operation::Echo(text) => Outcome::Echoed(text.clone()),
        }))
    }

    /// Formats the answer to `Find`. `listings` has the agents of `scored` that the caller may see,
    /// in the same order. Fails with `Unavailable` if the decider fails.
    pub fn found(
        &self,
        scored: &[Scored],
        listings: Vec<Listing>,
        reply_to: ReplyTo<'_>,
    ) -> Result<Payload, Failure> {
        let mut scored = scored.iter();
        let candidates = listings.into_iter().filter_map(|listing| {
            let found = scored.find(|found| found.agent.name == listing.name)?;
            Some(Candidate {
                listing,
                cluster: found.agent.cluster.to_string(),
                is_copy: found.is_copy,
                routed: found.routed,
                alone: found.alone,
                cosine: found.cosine,
                coverage: found.coverage,
            })
        });
        let reply = self.agents.list_matches(&candidates.collect::<Vec<_>>());
        let reply = reply.map_err(|error| failed(&error))?;
        let data = serde_json::from_str(&reply.data).unwrap_or_default();
        Ok(reply_message(reply_to, &reply.text, data))
    }

    /// Formats an outcome as an A2A message. Fails with `Unavailable` if the decider fails.
    pub fn phrase(&self, outcome: &Outcome, reply_to: ReplyTo<'_>) -> Result<Payload, Failure> {
        self.phrase_with(outcome, &[], reply_to)
    }

    /// Like [`Self::phrase`], with further lines after the text.
    pub(crate) fn phrase_with(
        &self,
        outcome: &Outcome,
        notes: &[String],
        reply_to: ReplyTo<'_>,
    ) -> Result<Payload, Failure> {
        let mut reply = self
            .agents
            .phrase(outcome)
            .map_err(|error| failed(&error))?;
        for note in notes {
            reply.text.push('\n');
            reply.text.push_str(note);
        }
        let data = serde_json::from_str(&reply.data).unwrap_or_default();
        Ok(reply_message(reply_to, &reply.text, data))
    }

    /// Waits until a ledger change is durable. If the write fails, rolls the change back and returns
    /// `Unavailable`.
    pub async fn commit(&self, changed: Changed) -> Result<(), Failure> {
        self.journal.keep(changed).await
    }

    fn accounts_with_visible_consumers(
        &self,
        principal: &Principal,
    ) -> Result<Vec<String>, Failure> {
        let names: Vec<String> = self.journal.ledger(|ledger| {
            let names = ledger.accounts().map(|(name, _)| name.to_owned());
            names.collect()
        });
        let requests: Vec<_> = names
            .iter()
            .map(|name| PolicyRequest::new(Action::TopConsumers, Resource::Account(name)))
            .collect();
        let judged = self.policy.judge(principal, &requests)?;
        let visible = names
            .into_iter()
            .zip(judged)
            .filter(|(_, decision)| decision.allowed);
        Ok(visible.map(|(name, _)| name).collect())
    }

    fn balance(&self, name: &str, now_ms: u64) -> Outcome {
        match self.journal.ledger(|ledger| ledger.account(name, now_ms)) {
            Some(account) => Outcome::Balance(account_summary(name, &account)),
            None => Outcome::NoAccount(name.to_owned()),
        }
    }

    fn change(
        &self,
        entry: Entry,
        amount: &Amount,
        event: AgentAuditEvent,
        done: impl FnOnce((Account, u64)) -> Outcome,
    ) -> Result<OperationResult, Failure> {
        let refused = match self.journal.change(entry, event) {
            Ok(changed) => {
                let outcome = match &changed.account {
                    Some(account) => {
                        done((account_summary(&amount.account, account), amount.tokens))
                    }
                    None => Outcome::NoAccount(amount.account.clone()),
                };
                return Ok(OperationResult::Changed(outcome, Box::new(changed)));
            }
            Err(Unchanged::Lost(failure)) => return Err(failure),
            Err(Unchanged::Refused(refused)) => refused,
        };
        Ok(OperationResult::Unchanged(match refused {
            ledger::Error::NoAccount { account } => Outcome::NoAccount(account),
            ledger::Error::Insufficient {
                account,
                asked,
                available,
            } => Outcome::Insufficient((account, asked, available)),
            ledger::Error::TooManyUsers { account } => Outcome::NoAccount(account),
            ledger::Error::CostLimit { .. } | ledger::Error::OtherWindow { .. } => {
                return Err(Failure::new(FailureKind::Refused, refused.to_string())
                    .hint("set the same `window` for both in budgets/"));
            }
        }))
    }

    fn describe(&self, principal: &Principal, name: &str) -> Result<Outcome, Failure> {
        let directory = self.catalog.directory();
        let hidden = || Outcome::NoAgent(name.to_owned());
        let Some(agent) = directory.agent(name) else {
            return Ok(hidden());
        };
        let ask = PolicyRequest::new(Action::List, Resource::Agent(agent));
        let judged = self.policy.judge(principal, &[ask])?;
        let shown = judged.iter().any(|judgement| judgement.allowed);
        Ok(if shown {
            Outcome::Described(self.listing(agent))
        } else {
            hidden()
        })
    }

    fn visible(&self, principal: &Principal) -> Result<Vec<Listing>, Failure> {
        let agents = self.visible_agents(principal)?;
        Ok(agents.iter().map(|agent| self.listing(agent)).collect())
    }

    /// Returns the agents that the caller may list.
    pub(crate) fn visible_agents(&self, principal: &Principal) -> Result<Vec<Arc<Agent>>, Failure> {
        let directory = self.catalog.directory();
        let agents: Vec<&Arc<Agent>> = directory.agents().collect();
        let requests: Vec<PolicyRequest<'_>> = agents
            .iter()
            .map(|agent| PolicyRequest::new(Action::List, Resource::Agent(agent)))
            .collect();
        let judged = self.policy.judge(principal, &requests)?;
        let visible_agents = agents
            .into_iter()
            .zip(judged)
            .filter(|(_, judgement)| judgement.allowed);
        Ok(visible_agents.map(|(agent, _)| Arc::clone(agent)).collect())
    }

    /// Names an agent's health as operators see it. Unlike [`Health::shown`], it never waits for a
    /// remote decider.
    pub(crate) fn health_of(&self, agent: &Agent) -> &'static str {
        match agent.health() {
            _ if agent.is_paused() => "paused",
            // Built-in agents are not probed.
            _ if agent.is_builtin() => Status::Healthy.name(),
            Status::Healthy | Status::Unknown if self.health.has_failing_calls(agent) => {
                Status::Degraded.name()
            }
            health => health.name(),
        }
    }

    pub(crate) fn listing(&self, agent: &Agent) -> Listing {
        Listing {
            name: agent.name.clone(),
            description: agent.card.description.clone(),
            skills: agent
                .card
                .skills
                .iter()
                .map(|skill| skill.name.clone())
                .collect(),
            health: self.health_of(agent).to_owned(),
            confidence: None,
        }
    }
}

fn account_summary(name: &str, account: &ledger::Account) -> Account {
    Account {
        name: name.to_owned(),
        allocated: account.allocated(),
        spent: account.spent,
        reserved: account.reserved,
        free: account.free(),
        window: account.window.name().to_owned(),
    }
}

/// Builds a built-in agent's A2A reply, which serves as a `SendMessageResponse` or as the only
/// event of a stream.
pub(crate) fn reply_message(reply_to: ReplyTo<'_>, text: &str, data: serde_json::Value) -> Payload {
    let mut message = serde_json::json!({
        "messageId": reply_to.event,
        "role": "ROLE_AGENT",
        "parts": [{ "text": text }, { "data": data }],
    });
    if let (Some(object), Some(context)) = (message.as_object_mut(), &reply_to.message.context_id) {
        object.insert("contextId".to_owned(), context.as_str().into());
    }
    Payload::of(&serde_json::json!({ "message": message }))
}

pub(crate) fn failed(error: &kgents_engine::Error) -> Failure {
    tracing::error!(code = error.code(), %error, "the agents decider failed");
    Failure::new(
        FailureKind::Unavailable,
        "this agent is temporarily unavailable",
    )
    .hint("try again")
}
