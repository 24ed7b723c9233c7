//! Answers questions about the mesh that the built-in agents' grammar does not cover. Keywords
//! or the classifier choose the answer, and known names in the text are its arguments.
//!
//! Every answer only reads, and shows only what the caller could get from the API.

mod guides;
mod keywords;
mod state;
mod text;
mod totals;
mod trail;

use super::Admin;
use crate::builtin_agents::{Plan, ReplyTo, reply_message};
use kgents_budget::MESH_ACCOUNT;
use kgents_directory::Agent;
use kgents_engine::deciders::agents::{Inquiry, Operation};
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource, RouteRequest};
use kgents_types::{Failure, Payload};
use serde_json::Value;
use std::sync::Arc;
use text::Words;

/// The length of a ranking, as for "top consumers".
const CONSUMERS: u32 = 5;

/// A message to a built-in agent.
#[derive(Clone, Copy)]
pub(super) struct Question<'a> {
    pub principal: &'a Principal,
    pub agent: &'a str,
    pub reply_to: ReplyTo<'a>,
}

/// The meaning of a message to b-gent, l-gent or echo.
pub(super) enum Reading {
    /// An operation is left to run, or the message is unclear.
    Planned(Plan),
    /// The reply.
    Answered(Payload),
}

/// A reply before it is formatted.
struct Answer {
    lines: Vec<String>,
    /// The command that shows more.
    command: String,
    /// The same facts as a JSON object.
    data: Value,
}

impl Question<'_> {
    fn words(&self) -> Words {
        Words::of(&self.reply_to.message.text)
    }
}

/// Whether the message asks for a change or a search, whatever keywords it has.
fn is_command(question: Question<'_>, plan: &Plan) -> bool {
    match plan.operation() {
        Some(Operation::Allocate(_) | Operation::Settle(_)) => true,
        Some(Operation::Find(_)) => question.words().asks_who_can(),
        Some(_) => false,
        None => question.words().is_command(),
    }
}

impl Admin {
    /// Keeps a plan that the grammar is sure of, and otherwise asks the classifier.
    pub(super) async fn reconsider(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
        plan: Plan,
    ) -> Result<Reading, Failure> {
        if question.reply_to.message.data.is_some() {
            return Ok(Reading::Planned(plan));
        }
        if !is_command(question, &plan)
            && let Some(reply) = self.answer_by_keywords(interaction, question).await?
        {
            return Ok(Reading::Answered(reply));
        }
        if self.is_certain(question, &plan)? {
            return Ok(Reading::Planned(plan));
        }
        let Some(skill) = self.skill_for(question).await? else {
            return Ok(Reading::Planned(plan));
        };
        // INVARIANT: no operation that the classifier chooses changes anything.
        let operation = match skill.as_str() {
            "balance" => match self.named_accounts(question)?.as_slice() {
                [] if !question.words().has("team") => Some(Operation::Balance(None)),
                [account] => Some(Operation::Balance(Some(account.clone()))),
                _ => None,
            },
            "top-consumers" => Some(Operation::TopConsumers(CONSUMERS)),
            "list-agents" => (!self.finds_agent(question).await?).then_some(Operation::ListAgents),
            _ => match self.answer_skill(interaction, question, &skill).await? {
                Some(reply) => return Ok(Reading::Answered(reply)),
                None => None,
            },
        };
        Ok(Reading::Planned(operation.map_or(plan, Plan::Clear)))
    }

    /// Answers a question to n-gent or t-gent, unless the grammar is sure of its `inquiry`.
    pub(super) async fn reconsider_inquiry(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
        inquiry: Option<&Inquiry>,
    ) -> Result<Option<Payload>, Failure> {
        let words = question.words();
        let is_certain = match inquiry {
            Some(Inquiry::Task(_)) => true,
            Some(Inquiry::Activity(_)) => words.has("do done doing") && !words.has("i we"),
            Some(Inquiry::Permission(permission)) => {
                let mut actions = Action::ALL.iter();
                actions.any(|action| action.name() == permission.action)
                    && (words.starts_with("may can could is am")
                        || self.is_listed(question.principal, &permission.resource)?)
            }
            None => false,
        };
        if is_certain {
            return Ok(None);
        }
        if let Some(reply) = self.answer_by_keywords(interaction, question).await? {
            return Ok(Some(reply));
        }
        // "activity of NAME" is certain only now: "number of calls" has the same form.
        if matches!(inquiry, Some(Inquiry::Activity(_))) && words.has("of") && !words.has("i we") {
            return Ok(None);
        }
        match self.skill_for(question).await? {
            Some(skill) => self.answer_skill(interaction, question, &skill).await,
            None => Ok(None),
        }
    }

    async fn answer_by_keywords(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
    ) -> Result<Option<Payload>, Failure> {
        let has_subject = if question.agent == "b-gent" {
            let accounts = self.named_accounts(question)?;
            accounts.iter().any(|name| name != MESH_ACCOUNT)
        } else {
            self.named_agent(question)?.is_some()
        };
        match keywords::topic(question.agent, &question.words(), has_subject) {
            Some(topic) => self.answer_skill(interaction, question, topic).await,
            None => Ok(None),
        }
    }

    /// The grammar tolerates unknown words in questions, so it may take one for a name.
    fn is_certain(&self, question: Question<'_>, plan: &Plan) -> Result<bool, Failure> {
        let words = question.words();
        Ok(match plan.operation() {
            None => words.has_digit() || words.has("least lowest fewest") || words.is_command(),
            Some(Operation::Balance(None)) => !words.has("i my me mine myself"),
            Some(Operation::Balance(Some(name))) => {
                words.marks_as_account(name) || self.named_accounts(question)?.contains(name)
            }
            Some(Operation::Describe(name)) => {
                words.starts_with("describe") || self.is_listed(question.principal, name)?
            }
            Some(Operation::Find(_)) => words.asks_who_can(),
            Some(Operation::ListAgents) => !words.starts_with("is are") || words.has("there"),
            Some(_) => true,
        })
    }

    async fn skill_for(&self, question: Question<'_>) -> Result<Option<String>, Failure> {
        let Some(agent) = self.catalog.directory().agent(question.agent).cloned() else {
            return Ok(None);
        };
        let routing = Arc::clone(&self.services.routing);
        let principal = question.principal.clone();
        let text = question.reply_to.message.text.clone();
        blocking(move || routing.skill_of(&principal, &agent, &text)).await
    }

    /// Returns `None` for a skill that only the grammar serves.
    async fn answer_skill(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
        skill: &str,
    ) -> Result<Option<Payload>, Failure> {
        let mut answer = match skill {
            "my-spending" => self.own_spending(question.principal)?,
            "list-tools" => self.tool_list(question)?,
            "mesh-health" => self.health_report(interaction, question).await?,
            "pending-approvals" => self.pending_approvals(interaction, question).await?,
            "agent-callers" => self.caller_list(question).await?,
            "recent-activity" => self.recent_activity(question).await?,
            "last-denial" => self.last_denial(question).await?,
            "list-budgets" => self.budget_list(question.principal)?,
            "model-cost" => self.model_cost(question.principal).await?,
            "call-counts" => self.call_counts(question.principal).await?,
            "slowest-agents" => self.slowest_agents(question.principal).await?,
            "list-policies" => self.policy_list(interaction, question).await?,
            _ => match guides::guide(skill) {
                Some(answer) => answer,
                None => return Ok(None),
            },
        };
        interaction.set_operation(skill.to_owned());
        if let Some(data) = answer.data.as_object_mut() {
            data.insert("operation".to_owned(), skill.into());
            data.insert("command".to_owned(), answer.command.as_str().into());
        }
        let text = format!("{}\nMore: {}", answer.lines.join("\n"), answer.command);
        Ok(Some(reply_message(question.reply_to, &text, answer.data)))
    }

    /// Whether the text describes what one of the user's agents does.
    async fn finds_agent(&self, question: Question<'_>) -> Result<bool, Failure> {
        let request = RouteRequest {
            text: &question.reply_to.message.text,
            without: Some(question.agent),
            ..RouteRequest::default()
        };
        let routed = self.resolve_visible(question.principal, &request).await?;
        let is_found = routed.agent.is_some_and(|agent| !agent.is_builtin());
        Ok(is_found && !routed.decision.fallback)
    }

    fn is_permitted(
        &self,
        principal: &Principal,
        request: PolicyRequest<'_>,
    ) -> Result<bool, Failure> {
        let decisions = self.evaluate_all(principal, &[request])?;
        Ok(decisions.iter().any(|decision| decision.allowed))
    }

    /// Whether an agent has this name and the caller may see it.
    fn is_listed(&self, principal: &Principal, name: &str) -> Result<bool, Failure> {
        let directory = self.catalog.directory();
        directory.agent(name).map_or(Ok(false), |agent| {
            let request = PolicyRequest::new(Action::List, Resource::Agent(agent));
            self.is_permitted(principal, request)
        })
    }

    /// Returns the last agent that the text names. A hidden agent's name is an ordinary word.
    fn named_agent(&self, question: Question<'_>) -> Result<Option<Arc<Agent>>, Failure> {
        let words = question.words();
        for word in words.iter().rev() {
            if word != question.agent && self.is_listed(question.principal, word)? {
                return Ok(self.catalog.directory().agent(word).cloned());
            }
        }
        Ok(None)
    }

    /// Returns the accounts that the text names, among those whose balance the caller may read.
    fn named_accounts(&self, question: Question<'_>) -> Result<Vec<String>, Failure> {
        let words = question.words();
        let named: Vec<String> = self.services.builtin_agents.journal.ledger(|ledger| {
            let names = ledger.accounts().map(|(name, _)| name);
            let named = names.filter(|name| words.iter().any(|word| word == *name));
            named.map(str::to_owned).collect()
        });
        let mut visible = Vec::new();
        for name in named {
            let request = PolicyRequest::new(Action::Balance, Resource::Account(&name));
            if self.is_permitted(question.principal, request)? {
                visible.push(name);
            }
        }
        Ok(visible)
    }
}
