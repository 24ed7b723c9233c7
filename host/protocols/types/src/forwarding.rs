//! Changes a request before it is forwarded to an agent.

use crate::call::{Message, Operation};
use crate::payload::Payload;
use crate::task::{PushCall, TaskCall, TaskList};

impl Operation {
    /// Returns a copy whose request object has `tenant` set.
    #[must_use]
    pub fn for_tenant(&self, tenant: &str) -> Self {
        let with_tenant =
            |params: &Payload| params.amended(&[("tenant", Some(Payload::of(&tenant)))]);
        let message = |message: &Message| Message {
            params: with_tenant(&message.params),
            ..message.clone()
        };
        let task = |task: &TaskCall| TaskCall {
            params: with_tenant(&task.params),
            ..task.clone()
        };
        match self {
            Self::SendMessage(sent) => Self::SendMessage(message(sent)),
            Self::StreamMessage(sent) => Self::StreamMessage(message(sent)),
            Self::GetTask(call) => Self::GetTask(task(call)),
            Self::CancelTask(call) => Self::CancelTask(task(call)),
            Self::SubscribeToTask(call) => Self::SubscribeToTask(task(call)),
            Self::ListTasks(list) => Self::ListTasks(TaskList {
                params: with_tenant(&list.params),
                ..list.clone()
            }),
            Self::PushConfig(push) => Self::PushConfig(PushCall {
                params: with_tenant(&push.params),
                ..push.clone()
            }),
            other => other.clone(),
        }
    }
}

impl Message {
    /// Returns a copy without the push configuration. The mesh notifies the caller itself, so
    /// agents never see the webhook.
    #[must_use]
    pub fn without_push(&self) -> Self {
        const CONFIGURATION: &str = "configuration";
        let config = self.params.member(CONFIGURATION).map(|config| {
            config.amended(&[
                ("taskPushNotificationConfig", None),
                ("pushNotificationConfig", None),
            ])
        });
        Self {
            params: self.params.amended(&[(CONFIGURATION, config)]),
            push: None,
            ..self.clone()
        }
    }
}
