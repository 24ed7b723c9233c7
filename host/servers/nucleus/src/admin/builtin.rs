//! Handles a message to a built-in agent: parses it into an operation, authorizes and runs
//! that, and formats the reply.

use super::Admin;
use super::questions::Question;
use crate::builtin_agents::{OperationResult, ReplyTo, policy_request, reply_message, subject};
use kgents_audit::DecisionOutcome;
use kgents_engine::deciders::agents::{Operation, Outcome, Step};
use kgents_exchange::Done;
use kgents_exchange::Interaction;
use kgents_exchange::denied;
use kgents_ports::principal::Principal;
use kgents_ports::{blocking, bug};
use kgents_types::{Failure, FailureKind, Message};
use std::sync::Arc;

impl Admin {
    pub(super) async fn handle_builtin(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &str,
        message: &Message,
    ) -> Result<Done, Failure> {
        let event = interaction.context().event.clone();
        let reply_to = ReplyTo {
            event: &event,
            message,
        };
        let question = Question {
            principal,
            agent,
            reply_to,
        };
        let (step, agents) = self.interpret(question).await?;
        let reply = match step {
            Step::Run(operation) => return self.run_plan(interaction, question, &operation).await,
            // Boxed, so that it does not enlarge the future of every operation.
            Step::LookUp(lookup) => {
                Box::pin(self.report(interaction, question, lookup, &agents)).await?
            }
            Step::Inquire(inquiry) => {
                let answering = self.governance()?.answer(interaction, principal, inquiry);
                let (text, data) = answering.await?;
                reply_message(reply_to, &text, data)
            }
            Step::Unclear(unclear) => self.unclear(question, unclear),
            Step::Need(_) => return Err(bug()),
        };
        Ok(Done::Once(reply))
    }

    /// Lists the agents that can do `task`.
    async fn find(&self, question: Question<'_>, task: &str) -> Result<Done, Failure> {
        let routing = &self.services.routing;
        let agents = &self.services.builtin_agents;
        let routing = Arc::clone(routing);
        let text = task.to_owned();
        let principal = question.principal.clone();
        let scored = blocking(move || routing.look_up(&principal, &text)).await?;
        let listings = scored.iter().map(|found| agents.listing(&found.agent));
        let found = Outcome::Found(listings.collect());
        match self.redact_listings(question.principal, found, Some(task))? {
            Outcome::Found(visible) => {
                let reply = agents.found(&scored, visible, question.reply_to)?;
                Ok(Done::Once(reply))
            }
            _ => Err(bug()),
        }
    }

    async fn run_plan(
        &self,
        interaction: &mut Interaction,
        question: Question<'_>,
        operation: &Operation,
    ) -> Result<Done, Failure> {
        let Question {
            principal,
            reply_to,
            ..
        } = question;
        // A denial has the name in the question, so it does not reveal a user's account.
        let named = subject(operation);
        let of_user = match operation {
            Operation::Balance(Some(name)) => self.account_of_user(name),
            _ => None,
        };
        let of_user = of_user.map(|account| Operation::Balance(Some(account)));
        let operation = of_user.as_ref().unwrap_or(operation);
        if let Some(request) = policy_request(operation) {
            let action = request.action;
            interaction.set_operation(format!("{} {}", action.name(), subject(operation)));
            if !self.judge(interaction, principal, request)? {
                let failure = denied(
                    principal,
                    action,
                    named,
                    interaction.context().decision.judgement.as_ref(),
                );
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
            let accepted = interaction.bound_claim(amount.tokens);
            if accepted < amount.tokens {
                let message = format!(
                    "one call may claim {accepted} tokens, but {} were reported",
                    amount.tokens
                );
                return Err(Failure::new(FailureKind::Refused, message)
                    .hint("the operator can raise `limits.claim_tokens` in mesh.yaml"));
            }
        }
        if let Operation::Find(text) = operation {
            return self.find(question, text).await;
        }
        let outcome = || {
            interaction
                .context()
                .outcome(&self.cluster, DecisionOutcome::Allowed, None)
        };
        let now_ms = self.clock.now_ms();
        match self
            .services
            .builtin_agents
            .perform(principal, operation, now_ms, outcome)?
        {
            OperationResult::Unchanged(result) => {
                let result = self.redact_listings(principal, result, None)?;
                let mut notes = match &result {
                    Outcome::Balance(account) => self.cost_notes(principal, &account.name)?,
                    _ => Vec::new(),
                };
                if matches!(operation, Operation::Balance(None)) {
                    notes.extend(self.separate_budgets(principal)?);
                }
                if matches!(result, Outcome::Balance(_) | Outcome::TopConsumers(_)) {
                    notes.extend(self.window_note(&reply_to.message.text, subject(operation))?);
                }
                let agents = &self.services.builtin_agents;
                Ok(Done::Once(agents.phrase_with(&result, &notes, reply_to)?))
            }
            OperationResult::Changed(result, changed) => {
                interaction.recorded();
                self.services.builtin_agents.commit(*changed).await?;
                let reply = self
                    .services
                    .builtin_agents
                    .phrase(&result, reply_to)
                    .map_err(|failure| {
                        failure.hint("the operation succeeded and was recorded; do not repeat it")
                    })?;
                Ok(Done::Recorded(reply))
            }
        }
    }
}
