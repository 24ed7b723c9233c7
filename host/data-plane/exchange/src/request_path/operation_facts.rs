//! The action type and the hashed input of each operation, for its audit event.

use kgents_types::audit::ActionType;
use kgents_types::{Call, Message, Operation};

/// Returns the action type of `operation` in audit events.
pub(super) fn kind(operation: &Operation) -> ActionType {
    match operation {
        Operation::SendMessage(_) | Operation::StreamMessage(_) => ActionType::Invoke,
        Operation::GetTask(_) => ActionType::GetTask,
        Operation::CancelTask(_) => ActionType::CancelTask,
        Operation::SubscribeToTask(_) => ActionType::Subscribe,
        Operation::ListTasks(_) => ActionType::ListTasks,
        Operation::PushConfig(_) => ActionType::PushConfig,
        Operation::Notify(_) => ActionType::Notify,
        Operation::ExtendedCard
        | Operation::Card
        | Operation::OriginalCard
        | Operation::CardKeys
        | Operation::NotificationKeys
        | Operation::SvidKeys
        | Operation::OpenApi => ActionType::Card,
        Operation::Route(_) => ActionType::Route,
        Operation::Mcp(call) if call.acts() => ActionType::Invoke,
        Operation::Mcp(_) => ActionType::Describe,
        Operation::ListAgents | Operation::Catalog | Operation::Rights => ActionType::List,
        Operation::DescribeAgent => ActionType::Describe,
        Operation::RegisterAgent(_) => ActionType::Register,
        Operation::RemoveAgent | Operation::ForgetReflex { .. } => ActionType::Remove,
        Operation::Emit(_) => ActionType::Emit,
        Operation::Sense(_) => ActionType::Sense,
        Operation::GiveFeedback(_) | Operation::ListFeedback | Operation::UndoFeedback { .. } => {
            ActionType::Teach
        }
        Operation::ListReflexes | Operation::DescribeReflex { .. } => ActionType::Observe,
        Operation::Admin(call) => call.operation.route().kind.clone(),
        Operation::Infer(call) if call.api.is_listing() => ActionType::List,
        Operation::Infer(_) => ActionType::Infer,
    }
}

/// The message of a call that sends one.
pub(crate) const fn message_of(call: &Call) -> Option<&Message> {
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => Some(message),
        _ => None,
    }
}

/// Returns the bytes of `operation` that are hashed into its audit event.
pub(super) fn input(operation: &Operation) -> &[u8] {
    match operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            message.params.as_bytes()
        }
        Operation::GetTask(task)
        | Operation::CancelTask(task)
        | Operation::SubscribeToTask(task) => task.params.as_bytes(),
        Operation::ListTasks(list) => list.params.as_bytes(),
        Operation::PushConfig(push) => push.params.as_bytes(),
        Operation::Notify(notice) => notice.event.as_bytes(),
        Operation::Mcp(call) => call.params.as_bytes(),
        Operation::Route(call) => call.text.as_bytes(),
        Operation::RegisterAgent(registration) => match &registration.card {
            Some(card) => card.as_bytes(),
            None => {
                let from = registration.url.as_ref().or(registration.mcp.as_ref());
                from.map_or(&[][..], String::as_bytes)
            }
        },
        Operation::Emit(draft) => draft.payload.as_ref().map_or(&[][..], |p| p.as_bytes()),
        Operation::GiveFeedback(draft) => draft.text.as_ref().unwrap_or(&draft.decision).as_bytes(),
        Operation::UndoFeedback { id } => id.as_bytes(),
        Operation::Infer(call) => call.body.as_bytes(),
        // Such a request may name a data subject.
        Operation::Admin(_)
        | Operation::Card
        | Operation::ExtendedCard
        | Operation::OriginalCard
        | Operation::CardKeys
        | Operation::NotificationKeys
        | Operation::SvidKeys
        | Operation::OpenApi
        | Operation::ListFeedback
        | Operation::ListAgents
        | Operation::Catalog
        | Operation::DescribeAgent
        | Operation::RemoveAgent
        | Operation::Rights
        | Operation::ListReflexes
        | Operation::DescribeReflex { .. }
        | Operation::ForgetReflex { .. }
        | Operation::Sense(_) => &[],
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_have_the_action_types_of_their_rows() {
        let operations: Vec<Operation> = serde_json::from_str(
            r#"["list_agents", "describe_agent", "remove_agent", "original_card", "list_feedback",
                "list_reflexes", {"route": {"text": "a"}}, {"register_agent": {}}, {"sense": {}},
                {"emit": {"type": "A"}}, {"give_feedback": {"decision": "a", "verdict": "right"}},
                {"undo_feedback": {"id": "a"}}, {"describe_reflex": {"name": "a"}},
                {"forget_reflex": {"name": "a"}}]"#,
        )
        .unwrap();
        assert_eq!(operations.len(), kgents_types::NucleusOperation::ALL.len());
        for operation in &operations {
            assert_eq!(&kind(operation), operation.route().unwrap().kind);
        }
    }
}
