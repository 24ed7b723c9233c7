//! The action type and the hashed input of each operation, for its audit event.

use kgents_types::{AdminOperation, Operation};

macro_rules! action_types {
    ($($variant:ident $name:literal $doc:literal,)*) => {
        /// The action type of a call in its audit event.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum ActionType {
            $(#[doc = $doc] $variant,)*
            /// An admin operation, whose route has its name.
            Admin(AdminOperation),
        }

        impl ActionType {
            const NAMES: &[&str] = &[$($name),*];

            /// Its name in audit events.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                    Self::Admin(operation) => operation.route().kind,
                }
            }
        }
    };
}

action_types! {
    HoldCall "HOLD_CALL" "A call that waits for approval.",
    Invoke "INVOKE" "A message or a tool call.",
    GetTask "GET_TASK" "A read of a task.",
    CancelTask "CANCEL_TASK" "A cancellation of a task.",
    Subscribe "SUBSCRIBE" "A subscription to a task.",
    ListTasks "LIST_TASKS" "A list of tasks.",
    PushConfig "PUSH_CONFIG" "An operation on a push notification config.",
    Notify "NOTIFY" "An agent's push notification.",
    Card "CARD" "A read of a card or a public document.",
    Route "ROUTE" "A routing decision without a call.",
    Describe "DESCRIBE" "A description of an agent, or an MCP request that calls no tool.",
    List "LIST" "A list of agents, rights or models.",
    Register "REGISTER" "A registration of an agent.",
    Remove "REMOVE" "A removal of an agent or a reflex.",
    Emit "EMIT" "An emission of a pheromone.",
    Sense "SENSE" "A read of pheromones.",
    Teach "TEACH" "An operation on routing feedback.",
    Observe "OBSERVE" "A read of reflexes.",
    Infer "INFER" "A model call.",
}

/// Whether a call can have this action type, as opposed to a notice such as `GAP`.
pub fn is_call_kind(kind: &str) -> bool {
    let mut admin = AdminOperation::ALL.iter();
    ActionType::NAMES.contains(&kind) || admin.any(|operation| operation.route().kind == kind)
}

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
        Operation::ListAgents | Operation::Rights => ActionType::List,
        Operation::DescribeAgent => ActionType::Describe,
        Operation::RegisterAgent(_) => ActionType::Register,
        Operation::RemoveAgent | Operation::ForgetReflex { .. } => ActionType::Remove,
        Operation::Emit(_) => ActionType::Emit,
        Operation::Sense(_) => ActionType::Sense,
        Operation::GiveFeedback(_) | Operation::ListFeedback | Operation::UndoFeedback { .. } => {
            ActionType::Teach
        }
        Operation::ListReflexes | Operation::DescribeReflex { .. } => ActionType::Observe,
        Operation::Admin(call) => ActionType::Admin(call.operation),
        Operation::Infer(call) if call.api.is_listing() => ActionType::List,
        Operation::Infer(_) => ActionType::Infer,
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
            assert_eq!(kind(operation).name(), operation.route().unwrap().kind);
        }
    }
}
