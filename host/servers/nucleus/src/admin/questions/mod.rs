//! Reads the data that the agents decider requests to interpret and answer a question.
//!
//! Every request only reads, and yields only what the caller could get from the API.

mod access;
mod state;
mod trail;

use super::Admin;
use crate::builtin_agents::{ReplyTo, failed, reply_message, unclear_reply};
use kgents_directory::Agent;
use kgents_engine::deciders::agents::{
    Evidence, Facts, Lookup, Message, Need, Source, Step, Unclear,
};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource, RouteRequest, blocking, bug};
use kgents_types::{AdminCall, AdminOperation, Failure, Payload};
use serde_json::{Map, Value, json};
use std::sync::Arc;

/// The decider requests each of the five kinds of evidence at most once.
const NEEDS_MAX: usize = 5;

/// A message to a built-in agent.
#[derive(Clone, Copy)]
pub(super) struct Question<'a> {
    pub principal: &'a Principal,
    pub agent: &'a str,
    pub reply_to: ReplyTo<'a>,
}

impl Admin {
    /// Gathers evidence until the decider knows what the message asks for. Also returns the visible
    /// agents that the message names.
    pub(super) async fn interpret(
        &self,
        question: Question<'_>,
    ) -> Result<(Step, Vec<String>), Failure> {
        let data = question.reply_to.message.data.as_ref();
        let message = Message {
            agent: question.agent.to_owned(),
            text: question.reply_to.message.text.clone(),
            data: data.map(|data| String::from_utf8_lossy(data.as_bytes()).into_owned()),
        };
        let mut evidence = Evidence {
            agents: None,
            accounts: None,
            is_action: None,
            skill: None,
            is_routable: None,
        };
        let decider = &self.services.builtin_agents.agents;
        for _ in 0..=NEEDS_MAX {
            let step = decider.interpret(&message, &evidence);
            match step.map_err(|error| failed(&error))? {
                // Boxed, so that it does not enlarge the future of every operation.
                Step::Need(need) => Box::pin(self.gather(question, need, &mut evidence)).await?,
                step => return Ok((step, evidence.agents.unwrap_or_default())),
            }
        }
        tracing::error!("the agents decider requested the same evidence twice");
        Err(bug())
    }

    async fn gather(
        &self,
        question: Question<'_>,
        need: Need,
        evidence: &mut Evidence,
    ) -> Result<(), Failure> {
        let principal = question.principal;
        match need {
            Need::Agents(names) => {
                let mut listed = Vec::new();
                for name in names {
                    listed.extend(self.listed_agent(principal, &name)?.map(|_| name));
                }
                evidence.agents = Some(listed);
            }
            Need::Accounts(names) => {
                evidence.accounts = Some(self.readable_accounts(principal, &names)?);
            }
            Need::IsAction(name) => {
                evidence.is_action = Some(Action::ALL.iter().any(|action| action.name() == name));
            }
            Need::Skill => evidence.skill = Some(self.skill_for(question).await?),
            Need::IsRoutable => evidence.is_routable = Some(self.is_routable(question).await?),
        }
        Ok(())
    }

    /// Reads the data of `lookup`, and has the decider format it.
    pub(super) async fn report(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
        lookup: Lookup,
        agents: &[String],
    ) -> Result<Payload, Failure> {
        let principal = question.principal;
        if lookup.topic == "explain-request" {
            return self
                .explain(interaction, question, lookup.subject, lookup.topic)
                .await;
        }
        let subject = match &lookup.subject {
            Some(name) => self.listed_agent(principal, name)?,
            None => None,
        };
        // An answer without the subject would be about all agents.
        if let (Some(name), None) = (&lookup.subject, &subject) {
            return Err(kgents_directory::unknown(name));
        }
        let decider = &self.services.builtin_agents.agents;
        let text = &question.reply_to.message.text;
        let narrow = || {
            let search = decider.narrow(text, &lookup, agents, self.clock.now_ms());
            search.map_err(|error| failed(&error))
        };
        let report = |facts: Facts| decider.report(text, &lookup, &facts);
        let mut data = Map::new();
        let mut notes = Vec::new();
        let reply = match &lookup.source {
            Source::Nothing if lookup.topic == "list-access" => {
                let search = narrow()?;
                let agent = lookup.subject.as_deref();
                let reading = self.access_facts(interaction, principal, agent, &search);
                let (entries, notes) = reading.await?;
                let reply = decider.report_access(&lookup, &search, &entries, &notes);
                reply.map(Some)
            }
            Source::Nothing => report(Facts::Nothing),
            Source::Spending => {
                let spending = self.own_spending(principal)?;
                if let Some(readable) = spending.as_ref().filter(|own| own.free.is_some()) {
                    notes = self.cost_notes(principal, &readable.account)?;
                }
                report(Facts::Spending(spending))
            }
            Source::Tools(detailed_max) => {
                let (toolsets, ids) = self.toolsets(principal, subject, *detailed_max)?;
                data.insert("tools".to_owned(), ids);
                report(Facts::Tools(toolsets))
            }
            Source::Health => report(self.health_facts(interaction, principal, subject).await?),
            Source::Approvals => report(self.pending_approvals(interaction, principal).await?),
            Source::Policies => report(self.policy_sources(interaction, principal).await?),
            Source::Budgets => report(Facts::Budgets(self.visible_budgets(principal)?)),
            Source::Events(queries) => {
                let search = narrow()?;
                let reading = self.readable_events(principal, queries, &search);
                let (events, is_complete) = reading.await?;
                let health = subject.map(|agent| self.services.builtin_agents.health_of(&agent));
                decider.report_events(text, &lookup, &search, &events, is_complete, health)
            }
        };
        let reply = reply
            .map_err(|error| failed(&error))?
            .ok_or_else(|| bug())?;
        data.extend(serde_json::from_str::<Map<_, _>>(&reply.data).map_err(|_| bug())?);
        let mut text = reply.text;
        if !notes.is_empty() {
            let (answer, more) = text.rsplit_once('\n').unwrap_or_default();
            text = format!("{answer}\n{}\n{more}", notes.join("\n"));
        }
        if let Some(event) = data.get("event").and_then(Value::as_str) {
            let why = self
                .why(interaction, principal, Some(event.to_owned()))
                .await?;
            let (choice, more) = text.rsplit_once('\n').unwrap_or_default();
            text = format!("{choice}\n\n{}\n{more}", text_of(&why));
            data.insert("explanation".to_owned(), why);
        }
        interaction.set_operation(lookup.topic);
        Ok(reply_message(question.reply_to, &text, data.into()))
    }

    /// Answers as `kgents why` does.
    async fn explain(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
        id: Option<String>,
        topic: String,
    ) -> Result<Payload, Failure> {
        let why = self.why(interaction, question.principal, id).await?;
        let data = json!({ "operation": topic, "explanation": why });
        interaction.set_operation(topic);
        Ok(reply_message(question.reply_to, text_of(&why), data))
    }

    async fn why(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: Option<String>,
    ) -> Result<Value, Failure> {
        let mut call = AdminCall::new(AdminOperation::ExplainRequest, None);
        call.query.extend(id.map(|id| ("id".to_owned(), id)));
        // The event keeps the decision that allowed the message.
        let decision = interaction.context().decision.judgement.clone();
        let why = self
            .governance()?
            .perform(interaction, principal, &call)
            .await;
        interaction.set_decision(decision);
        serde_json::from_slice(why?.as_bytes()).map_err(|_| bug())
    }

    /// Builds the reply to an unclear message. Examples default to those on the agent's card.
    pub(super) fn unclear(&self, question: Question<'_>, mut unclear: Unclear) -> Payload {
        if unclear.examples.is_empty()
            && let Some(agent) = self.catalog.directory().agent(question.agent)
        {
            let skills = agent.card.skills.iter();
            let examples = skills.flat_map(|skill| skill.examples.iter().take(2));
            unclear.examples = examples.cloned().collect();
        }
        unclear_reply(&unclear, question.reply_to)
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

    /// Whether the text describes what one of the user's agents does.
    async fn is_routable(&self, question: Question<'_>) -> Result<bool, Failure> {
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

    fn may_read_balance(&self, principal: &Principal, account: &str) -> Result<bool, Failure> {
        let request = PolicyRequest::new(Action::Balance, Resource::Account(account));
        self.is_permitted(principal, request)
    }

    /// Returns the agent with this name, if the caller may see it.
    fn listed_agent(
        &self,
        principal: &Principal,
        name: &str,
    ) -> Result<Option<Arc<Agent>>, Failure> {
        let Some(agent) = self.catalog.directory().agent(name).cloned() else {
            return Ok(None);
        };
        let request = PolicyRequest::new(Action::List, Resource::Agent(&agent));
        Ok(self.is_permitted(principal, request)?.then_some(agent))
    }

    /// Returns those of `names` that are accounts whose balance the caller may read, each once.
    fn readable_accounts(
        &self,
        principal: &Principal,
        names: &[String],
    ) -> Result<Vec<String>, Failure> {
        let known: Vec<String> = self.services.builtin_agents.journal.ledger(|ledger| {
            let named = |(account, _)| names.iter().find(|name| *name == account).cloned();
            ledger.accounts().filter_map(named).collect()
        });
        let mut visible = Vec::new();
        for name in known {
            visible.extend(self.may_read_balance(principal, &name)?.then_some(name));
        }
        Ok(visible)
    }
}

fn text_of(why: &Value) -> &str {
    why.get("text").and_then(Value::as_str).unwrap_or_default()
}
