//! Checks that the target can take the call: its protocol, its pause, the user's login and streaming.

use crate::request_path::operation_facts::message_of;
use crate::request_path::{AuditContext, Refusal};
use kgents_directory::Agent;
use kgents_ports::Upstream;
use kgents_ports::trace::TraceContext;
use kgents_types::{Call, Failure, FailureKind, Operation, TOOL_CALL_HEADER, Target};

/// Fails for an MCP request to an agent that is not an MCP server.
pub(super) fn check_protocol(call: &Call, agent: Option<&Agent>) -> Result<(), Failure> {
    match (&call.operation, &call.target) {
        (Operation::Mcp(_), Target::Agent(name))
            if !agent.is_some_and(|agent| agent.card.is_server()) =>
        {
            let message = format!("agent `{name}` is not an MCP server");
            Err(Failure::new(FailureKind::Unsupported, message)
                .hint("its skills are available as tools at /mcp"))
        }
        (Operation::SendMessage(_) | Operation::StreamMessage(_), Target::Agent(name))
            if call
                .headers
                .iter()
                .any(|(header, _)| header == TOOL_CALL_HEADER)
                && !agent.is_some_and(|agent| agent.card.is_server()) =>
        {
            let message = format!("agent `{name}` is not an MCP server, so it has no tools");
            Err(
                Failure::new(FailureKind::Unsupported, message).hint(format!(
                    "send it a message, without --tool: kgents call {name} TEXT"
                )),
            )
        }
        _ => Ok(()),
    }
}

/// Refuses new work for a paused agent. Its tasks can be continued, and its tools listed.
/// Another cluster enforces its own pause, of which this one learns only later.
pub(super) fn check_not_paused(call: &Call, agent: Option<&Agent>) -> Result<(), Failure> {
    let Some(agent) = agent.filter(|agent| agent.is_paused_here() && is_new_work(call)) else {
        return Ok(());
    };
    let name = &agent.name;
    Err(
        Failure::new(FailureKind::Unavailable, format!("`{name}` is paused"))
            .hint(format!(
                "an operator can end the pause: kgents agents resume {name}"
            ))
            .caused_by(kgents_types::Cause::Paused)
            .undelivered(),
    )
}

/// Refuses new work for an agent that another cluster has paused. It is for a call that needs
/// approval, which would reach that cluster only after a person has decided.
pub(super) fn check_not_paused_at_home(call: &Call, agent: &Agent) -> Result<(), Failure> {
    if !(agent.is_paused_at_home() && is_new_work(call)) {
        return Ok(());
    }
    let cluster = &agent.cluster;
    let message = format!("`{}` is paused in `{cluster}`", agent.home_name());
    Err(Failure::new(FailureKind::Unavailable, message)
        .hint(format!(
            "an operator of `{cluster}` can end the pause with `kgents agents resume`"
        ))
        .caused_by(kgents_types::Cause::Paused)
        .undelivered())
}

fn is_new_work(call: &Call) -> bool {
    match &call.operation {
        Operation::Mcp(request) => {
            request.reads_uri() || matches!(&*request.method, "tools/call" | "prompts/get")
        }
        _ => message_of(call).is_some_and(|message| message.task_id.is_none()),
    }
}

/// Refuses a user who has not logged in at a server that needs that. Returns when she has.
pub(super) fn check_connection(
    upstream: &dyn Upstream,
    trace: &TraceContext,
    call: &Call,
    agent: Option<&Agent>,
) -> Result<Option<u64>, Refusal> {
    let Some(server) = agent.filter(|agent| !agent.card.credentials.is_empty()) else {
        return Ok(None);
    };
    upstream
        .check_connection(server, &call.operation, trace)
        .map_err(|failure| Refusal::by_rule("not-connected", failure))
}

/// Tells the sender of a message that its agent is deprecated.
pub(super) fn note_deprecation(context: &mut AuditContext, call: &Call, agent: Option<&Agent>) {
    if let Some(agent) =
        agent.filter(|agent| message_of(call).is_some() && agent.card.deprecated().is_some())
    {
        context.routing.deprecated = Some(agent.name.clone());
    }
}

/// Downgrades a routed streaming message to a unary one if the agent cannot stream, since the
/// mesh's own card promises streaming. A caller that names the agent gets an error instead.
/// Source: A2A 1.0.1 §3.3.4.
pub(super) fn without_stream(call: &Call, agent: Option<&Agent>) -> Result<Option<Call>, Failure> {
    let (Operation::StreamMessage(message), Some(agent)) = (&call.operation, agent) else {
        return Ok(None);
    };
    if agent.card.streaming || agent.card.is_server() || agent.is_builtin() {
        return Ok(None);
    }
    if call.target != Target::Mesh {
        return Err(no_streams(agent).hint("send SendMessage"));
    }
    Ok(Some(Call {
        operation: Operation::SendMessage(message.clone()),
        ..call.clone()
    }))
}

/// The failure for a streaming call to an agent that does not support streaming.
pub(crate) fn no_streams(agent: &Agent) -> Failure {
    let message = format!(
        "`{}` does not support streaming, according to its card",
        agent.name
    );
    Failure::new(FailureKind::Unsupported, message)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use kgents_types::Message;
    use kgents_types::resources::{Credentials, HeaderCredential};
    use serde_json::json;

    #[test]
    fn an_a2a_agent_takes_no_mcp_request() {
        check_protocol(&send(message()), Some(&agent())).unwrap();
        let failure = check_protocol(&call_tool(&json!({})), Some(&agent())).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Unsupported);
    }

    #[test]
    fn a_paused_agent_only_continues_its_tasks() {
        let agent = agent();
        let check = |message| check_not_paused(&send(message), Some(&agent));
        check(message()).unwrap();
        agent.set_paused(true);
        assert_eq!(check(message()).unwrap_err().kind, FailureKind::Unavailable);
        check(Message {
            task_id: Some("t1".to_owned()),
            ..message()
        })
        .unwrap();
    }

    #[test]
    fn a_pause_in_another_cluster_refuses_new_work_before_its_approval() {
        let agent = agent();
        let check = |message| check_not_paused_at_home(&send(message), &agent);
        check(message()).unwrap();
        agent.set_paused_at_home(true);
        let cause = check(message()).unwrap_err().cause();
        assert_eq!(cause, Some(kgents_types::Cause::Paused));
        check(Message {
            task_id: Some("t1".to_owned()),
            ..message()
        })
        .unwrap();
    }

    #[test]
    fn a_server_with_credentials_can_need_a_login() {
        let mut server = agent();
        server
            .card
            .credentials
            .push(Credentials::Header(HeaderCredential::default()));
        let call = send(message());
        let trace = context(&call, &[ada()]).trace;
        let check = |needs_login| {
            check_connection(&FakeUpstream { needs_login }, &trace, &call, Some(&server))
        };
        check(false).unwrap();
        assert_eq!(check(true).unwrap_err().policy(), Some("not-connected"));
    }

    #[test]
    fn only_a_routed_stream_is_downgraded() {
        let mut call = call(Operation::StreamMessage(message()));
        let failure = without_stream(&call, Some(&agent())).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Unsupported);
        call.target = Target::Mesh;
        let unary = without_stream(&call, Some(&agent())).unwrap().unwrap();
        assert_eq!(unary.operation, Operation::SendMessage(message()));
    }
}
