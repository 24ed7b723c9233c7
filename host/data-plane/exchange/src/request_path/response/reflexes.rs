//! Passes a response through the reflexes that see it. They can change it, hold events back, or
//! withhold the rest of it.

use crate::request_path::admission::reflexes::{reflex_decision, with_rule_names};
use crate::request_path::{Exchange, Interaction, Refusal};
use kgents_ports::ownership::{TaskOwner, caller};
use kgents_ports::principal::Principal;
use kgents_ports::{Ending, InterceptedCall, ResponseOutcome, ResponseRules, RuleDenial, bug};
use kgents_types::{Call, Failure, FailureKind, Operation, Payload};

/// The response reflexes for tasks and events that are not the response to a call of their own.
pub struct DocumentRules(Option<Box<dyn ResponseRules>>);

impl DocumentRules {
    /// Whether a reflex can change or withhold a document.
    pub fn is_guarded(&self) -> bool {
        self.0.as_ref().is_some_and(|rules| rules.is_guarded())
    }

    /// Returns the document as the reflexes have changed it.
    ///
    /// # Errors
    /// The reflex that withholds it.
    pub fn filter(&mut self, document: Payload) -> Result<Payload, RuleDenial> {
        match &mut self.0 {
            Some(rules) => rules.filter(document),
            None => Ok(document),
        }
    }

    /// Adds what the reflexes matched to the interaction's audit event.
    pub fn record(self, interaction: &mut Interaction) {
        let matches = self.0.into_iter().flat_map(|rules| rules.into_matches());
        interaction.context.processing.reflexes.extend(matches);
    }
}

impl From<Option<Box<dyn ResponseRules>>> for DocumentRules {
    fn from(rules: Option<Box<dyn ResponseRules>>) -> Self {
        Self(rules)
    }
}

impl Exchange {
    /// Selects the reflexes for the response of the interaction's agent or model.
    pub(crate) fn begin_response_rules(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &Call,
    ) {
        let agent = interaction.context.action.agent.as_deref();
        let task_tool = agent.and_then(|agent| self.task_tool(principal, agent, call));
        let reflexes = self.reflexes();
        let intercepted = InterceptedCall {
            model: interaction.context.model(),
            task_tool: task_tool.as_deref(),
            ..reflexes.intercepted(
                &interaction.context,
                &interaction.reflex_state,
                principal,
                call,
            )
        };
        interaction.response_rules = self.interceptor.response_rules(&intercepted, agent);
    }

    /// The tool that started the MCP task whose result `call` reads.
    fn task_tool(&self, principal: &Principal, agent: &str, call: &Call) -> Option<String> {
        let Operation::Mcp(request) = &call.operation else {
            return None;
        };
        let task = request.tasks().into_iter().next()?;
        let key = TaskOwner::new(agent.to_owned(), task, caller(principal));
        self.catalog.locate(&key)?.tool
    }

    /// Selects the reflexes for documents of `agent` that `call` carries or lists.
    pub fn document_rules(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        call: &Call,
        agent: &str,
    ) -> DocumentRules {
        let reflexes = self.reflexes();
        let intercepted = reflexes.intercepted(
            &interaction.context,
            &interaction.reflex_state,
            principal,
            call,
        );
        DocumentRules(self.interceptor.response_rules(&intercepted, Some(agent)))
    }
}

impl Interaction {
    /// Passes an event that is not the last to the response reflexes. Returns the events to send now.
    ///
    /// # Errors
    /// The denial that ends the stream.
    pub fn push_to_response_rules(&mut self, event: Payload) -> Result<Vec<Payload>, Failure> {
        let Some(rules) = &mut self.response_rules else {
            return Ok(vec![event]);
        };
        rules.push(event).map_err(|denial| {
            self.close_response_rules();
            self.revoke(withheld(denial))
        })
    }

    /// Whether any reflex sees the response.
    pub const fn has_response_rules(&self) -> bool {
        self.response_rules.is_some()
    }

    /// Ends the response with `last`. Returns the events that were held back, and the last one.
    pub(crate) fn end_response_rules(
        &mut self,
        last: Payload,
    ) -> (Vec<Payload>, Result<Payload, Failure>) {
        if !self.has_response_rules() {
            return (Vec::new(), Ok(last));
        }
        match self.flush_response_rules(Some(last)) {
            Ok(mut events) => {
                let last = events.pop().ok_or_else(|| bug());
                (events, last)
            }
            Err(failure) => (Vec::new(), Err(failure)),
        }
    }

    /// Ends the response, and returns its remaining events.
    pub(crate) fn flush_response_rules(
        &mut self,
        last: Option<Payload>,
    ) -> Result<Vec<Payload>, Failure> {
        let ending = self.ending(match self.reported_failure {
            Some(_) => ResponseOutcome::Error,
            None => ResponseOutcome::Ok,
        });
        let Some(rules) = &mut self.response_rules else {
            return Ok(Vec::from_iter(last));
        };
        let ended = rules.end(last, ending);
        self.close_response_rules();
        ended.map_err(|denial| self.refuse(withheld(denial)))
    }

    /// Ends the response with a failure, and returns that as the reflexes have changed it.
    pub(crate) fn fail_response_rules(&mut self, failure: Failure) -> Failure {
        let ending = self.ending(match failure.kind {
            FailureKind::TimedOut => ResponseOutcome::Timeout,
            _ => ResponseOutcome::Error,
        });
        let Some(rules) = &mut self.response_rules else {
            return failure;
        };
        let is_undelivered = failure.is_undelivered;
        let failed = rules.fail(failure, ending);
        self.close_response_rules();
        failed.unwrap_or_else(|denial| Failure {
            is_undelivered,
            ..self.refuse(withheld(denial))
        })
    }

    /// Moves what the response reflexes matched to the audit event. They see nothing after that.
    pub(crate) fn close_response_rules(&mut self) {
        DocumentRules(self.response_rules.take()).record(self);
    }

    fn ending(&self, outcome: ResponseOutcome) -> Ending {
        Ending {
            outcome,
            latency: self.context.timing.started.elapsed(),
        }
    }
}

fn withheld(RuleDenial { reflex, reason }: RuleDenial) -> Refusal {
    let name = with_rule_names(&reflex);
    let message = format!("the rule `{name}` withheld the response: {reason}");
    let failure = Failure::new(FailureKind::Denied, message);
    Refusal::new(reflex_decision(&reflex), failure).naming_policy()
}
