//! What an approval is bound to, and what is stored of a held call's chain.

use crate::request_path::AuditContext;
use crate::request_path::arrival::follow_up::task_of;
use kgents_approvals::{Chain, definition_digest};
use kgents_directory::Agent;
use kgents_types::{Call, Message, Operation};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use crate::tools::Tool;
use kgents_ports::delegation::{OpenCalls, Token, cancellation_key};
use kgents_ports::ownership::{caller, on_behalf_of};
use kgents_ports::principal::Principal;

/// The digest of a call with these canonical arguments. `login_ms` stands for the user's account at
/// the server, since the mesh cannot tell whether two logins have the same one.
pub(crate) fn digest(
    principal: &Principal,
    agent: &Agent,
    tool: Option<&Tool>,
    arguments: &str,
    login_ms: Option<u64>,
) -> String {
    let mut bound = vec![
        json!(caller(principal)),
        json!(agent.name),
        json!(agent.origin.namespace()),
        json!(tool.map(|tool| definition_digest(&tool.definition))),
        json!(arguments),
    ];
    // INVARIANT: without a chain and a login, the digest is that of the approvals of earlier releases.
    bound.extend(on_behalf_of(principal).map(Value::from));
    bound.extend(login_ms.map(Value::from));
    hex::encode(Sha256::digest(Value::from(bound).to_string()))
}

/// The call's chain, as reviewers see it.
pub(crate) fn chain(context: &AuditContext, principal: &Principal) -> Option<Chain> {
    Some(Chain {
        on_behalf_of: on_behalf_of(principal)?,
        via: principal.chain()?.via.iter().map(caller).collect(),
        request: context.trace.hop.as_ref()?.request.to_string(),
    })
}

/// The names of the cancellations that withdraw the approval: those of the calls that led to this
/// one, and that of the task which it continues.
pub(crate) fn ancestors(
    calls: &OpenCalls,
    context: &AuditContext,
    agent: &Agent,
    call: &Call,
) -> Vec<String> {
    let continued = task_of(call).and_then(|task| calls.of_task(&agent.name, task));
    let hop = context.trace.hop.iter();
    hop.flat_map(|hop| hop.ancestors.clone())
        .chain(continued.map(|open| cancellation_key(&agent.name, &open.hop.event)))
        .collect()
}

/// The message to store. It has no token: it is sent with the chain of the call that reads its task.
pub(crate) fn stored(call: &Call, message: &Message) -> Call {
    let mut stored = Call {
        operation: Operation::SendMessage(message.clone()),
        ..call.clone()
    };
    Token::remove(&mut stored.propagated);
    stored
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_ports::delegation::Flags;

    #[test]
    fn a_stored_message_keeps_its_baggage_but_not_the_token() {
        let token = OpenCalls::new().unwrap().issue(Flags::default());
        let message = Message {
            params: kgents_types::Payload::EMPTY,
            text: "pay".to_owned(),
            data: None,
            task_id: None,
            context_id: None,
            skill: None,
            message_id: "m".to_owned(),
            reference_task_ids: Vec::new(),
            push: None,
        };
        let call = Call {
            target: kgents_types::Target::Mesh,
            tenant: None,
            operation: Operation::StreamMessage(message.clone()),
            traceparent: None,
            propagated: vec![("baggage".to_owned(), token.baggage(Some("team=a")))],
            extensions: None,
            headers: Vec::new(),
        };
        let expected = [("baggage".to_owned(), "team=a".to_owned())];
        assert_eq!(stored(&call, &message).propagated, expected);
    }
}
