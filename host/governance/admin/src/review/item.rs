//! Evaluates the tool, prompt or resource of a question, in the steps of a real call.

use kgents_authorization::PolicyStore;
use kgents_config::policy_tests::Question;
use kgents_directory::Agent;
use kgents_exchange::Exchange;
use kgents_ports::bug;
use kgents_ports::principal::Principal;
use kgents_ports::{
    Action, Annotations, DependsOn, Item, Policy as _, PolicyDecision, PolicyRequest,
};
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind};
use serde_json::json;

/// Stands for the deciding policy of a call that is refused for its tool's name or its arguments.
const INVALID_CALL: &str = "invalid-call";

/// Returns the item that a question names, if any.
pub(crate) fn of(question: &Question) -> Result<Option<Item>, Failure> {
    if question.annotations.is_some() && question.tool.is_none() {
        return Err(invalid("`annotations` needs a `tool`"));
    }
    let arguments = question
        .arguments
        .as_ref()
        .map(|given| json!(given).to_string());
    let item = match (
        question.tool.clone(),
        question.prompt.clone(),
        question.uri.clone(),
    ) {
        (Some(name), None, None) => Item::Tool {
            name,
            annotations: match &question.annotations {
                Some(given) => serde_json::from_value(json!(given)).map_err(|_| bug())?,
                None => Annotations::default(),
            },
            arguments,
        },
        (None, Some(name), None) => Item::Prompt { name, arguments },
        (None, None, _) if arguments.is_some() => {
            return Err(invalid("`arguments` needs a `tool` or a `prompt`"));
        }
        (None, None, Some(uri)) => Item::Resource { uri },
        (None, None, None) => return Ok(None),
        _ => return Err(invalid("give only one of `tool`, `prompt` and `uri`")),
    };
    if question.action != Action::Invoke.name() {
        return Err(invalid(
            "only the action `invoke` has a tool, prompt or uri",
        ));
    }
    Ok(Some(item))
}

/// Names an item in a sentence.
pub(crate) fn describe(item: &Item) -> String {
    let (kind, name) = match item {
        Item::Tool { name, .. } => ("tool", name),
        Item::Prompt { name, .. } => ("prompt", name),
        Item::Resource { uri } => ("resource", uri),
        Item::AnyResource => return "any resource".to_owned(),
        Item::Other => return "another method".to_owned(),
    };
    format!("{kind} `{}`", kgents_types::json::clip(name, 256))
}

/// The decision about an item.
pub(crate) struct Outcome {
    pub decision: PolicyDecision,
    /// Why the call is refused, if that is not a policy's verdict.
    pub refusal: Option<String>,
    /// Whether the call is allowed so far, and policies read the arguments that were not given.
    pub needs_arguments: bool,
}

/// A caller's request to a server that it may invoke.
pub(crate) struct ServerCall<'a> {
    pub policies: &'a PolicyStore,
    /// Supplies the server's tools. Without it, the item is taken as given.
    pub exchange: Option<&'a Exchange>,
    pub principal: &'a Principal,
    pub server: &'a Agent,
}

impl ServerCall<'_> {
    /// Refines the decision about the server: by the item's name, and then by its arguments.
    pub fn decide(&self, item: &Item, on_server: PolicyDecision) -> Result<Outcome, Failure> {
        let mut outcome = Outcome {
            decision: on_server,
            refusal: None,
            needs_arguments: false,
        };
        if outcome.decision.depends_on == DependsOn::Agent && !self.server.card.is_pinned() {
            return Ok(outcome);
        }
        let mut named = item.clone();
        let has_arguments = match &mut named {
            Item::Tool { arguments, .. } | Item::Prompt { arguments, .. } => {
                Some(arguments.take().is_some())
            }
            Item::Resource { .. } | Item::AnyResource | Item::Other => None,
        };
        self.step(&named, &mut outcome)?;
        if outcome.decision.allowed && outcome.decision.depends_on == DependsOn::Arguments {
            match has_arguments {
                Some(true) => self.step(item, &mut outcome)?,
                Some(false) => outcome.needs_arguments = true,
                None => {}
            }
        }
        Ok(outcome)
    }

    fn step(&self, item: &Item, outcome: &mut Outcome) -> Result<(), Failure> {
        let checked = match self.exchange {
            Some(exchange) => match exchange.catalog.directory().agent(&self.server.name) {
                // The registered server has the tools; `self.server` may have assumed labels.
                Some(registered) => exchange.checked_item(registered, item, &outcome.decision),
                None => Ok(item.clone()),
            },
            None => Ok(item.clone()),
        };
        match checked {
            Ok(item) => {
                let request = PolicyRequest::for_item(self.server, &item);
                let decision = self.policies.judge(self.principal, &[request])?.pop();
                outcome.decision = decision.ok_or_else(|| bug())?;
            }
            Err(failure) if failure.kind == FailureKind::Unavailable => return Err(failure),
            Err(failure) => {
                outcome.refusal = Some(crate::context::sentence(&failure));
                outcome.decision = PolicyDecision {
                    policy: INVALID_CALL.into(),
                    checked: outcome.decision.checked.clone(),
                    ..PolicyDecision::none()
                };
            }
        }
        Ok(())
    }
}
