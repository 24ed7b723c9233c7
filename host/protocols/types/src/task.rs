//! Calls about existing tasks, and the states of a task. Source: A2A 1.0.1.

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::payload::Payload;

/// The maximum page size. Source: A2A 1.0.1, ListTasksRequest.
pub const TASKS_MAX: u32 = 100;

/// A call about an existing task.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskCall {
    /// The task's id.
    pub task_id: String,
    /// The A2A request object exactly as received (JSON-RPC), or built from the
    /// path and query (HTTP+JSON).
    pub params: Payload,
}

/// The id prefix of a task that waits for approval. The approval's id follows it.
pub const APPROVAL_TASK_PREFIX: &str = "kgents-";

/// In the metadata of such a task's status message, while the approval is pending: how long an MCP
/// request should wait for the decision, in milliseconds.
pub const APPROVAL_WAIT_MS: &str = "kgents.io/approvalWaitMs";

/// The approval that a task id may stand for.
#[must_use]
pub fn approval_of_task(task_id: &str) -> Option<&str> {
    task_id
        .strip_prefix(APPROVAL_TASK_PREFIX)
        .filter(|id| id.starts_with("apr-"))
}

/// The filters and paging of a ListTasks request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TaskList {
    /// Only tasks of this conversation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub context_id: Option<String>,
    /// 1 to [`TASKS_MAX`]; 50 if it is not given.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_size: Option<u32>,
    /// The `nextPageToken` that the mesh returned with the previous page.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub page_token: Option<String>,
    /// Only tasks in this state.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<TaskState>,
    /// Only tasks whose status timestamp is at or after this time. ISO 8601, not yet parsed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// The maximum number of recent messages per task; unlimited if absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub history_length: Option<u32>,
    /// Whether to include artifacts.
    #[serde(default)]
    pub has_artifacts: bool,
    /// The whole `ListTasksRequest`.
    pub params: Payload,
}

/// An operation on a task's push configurations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PushVerb {
    /// Add a configuration.
    Create,
    /// Read one configuration.
    Get,
    /// List a task's configurations.
    List,
    /// Remove a configuration.
    Delete,
}

impl PushVerb {
    /// The A2A method.
    #[must_use]
    pub const fn method(self) -> &'static str {
        match self {
            Self::Create => "CreateTaskPushNotificationConfig",
            Self::Get => "GetTaskPushNotificationConfig",
            Self::List => "ListTaskPushNotificationConfigs",
            Self::Delete => "DeleteTaskPushNotificationConfig",
        }
    }

    /// The verb of an A2A method.
    #[must_use]
    pub fn of_method(method: &str) -> Option<Self> {
        [Self::Create, Self::Get, Self::List, Self::Delete]
            .into_iter()
            .find(|verb| verb.method() == method)
    }
}

/// A call about a task's push configurations.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct PushCall {
    /// The operation.
    pub verb: PushVerb,
    /// The task's id.
    pub task_id: String,
    /// The configuration's id; present for `Get` and `Delete`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    /// The A2A request object.
    pub params: Payload,
}

/// States of a task. Source: A2A 1.0.1 §4.1.3.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TaskState {
    /// Accepted, but not started.
    Submitted,
    /// In progress.
    Working,
    /// Done; terminal.
    Completed,
    /// Ended by an error; terminal.
    Failed,
    /// Ended by its caller; terminal.
    Canceled,
    /// Waiting for input from the caller; a stream ends here.
    InputRequired,
    /// Rejected by the agent; terminal.
    Rejected,
    /// Waiting for credentials; a stream may continue.
    AuthRequired,
}

impl TaskState {
    /// Whether the task can never change again.
    #[must_use]
    pub const fn is_terminal(self) -> bool {
        matches!(
            self,
            Self::Completed | Self::Failed | Self::Canceled | Self::Rejected
        )
    }

    /// Whether the task is waiting for input or credentials.
    #[must_use]
    pub const fn is_interrupted(self) -> bool {
        matches!(self, Self::InputRequired | Self::AuthRequired)
    }

    /// Parses the enum's name or number, both of which ProtoJSON allows.
    #[must_use]
    pub fn of(raw: &RawValue) -> Option<Self> {
        let state = match raw.get().trim_matches('"') {
            "TASK_STATE_SUBMITTED" | "1" => Self::Submitted,
            "TASK_STATE_WORKING" | "2" => Self::Working,
            "TASK_STATE_COMPLETED" | "3" => Self::Completed,
            "TASK_STATE_FAILED" | "4" => Self::Failed,
            "TASK_STATE_CANCELED" | "5" => Self::Canceled,
            "TASK_STATE_INPUT_REQUIRED" | "6" => Self::InputRequired,
            "TASK_STATE_REJECTED" | "7" => Self::Rejected,
            "TASK_STATE_AUTH_REQUIRED" | "8" => Self::AuthRequired,
            _ => return None,
        };
        Some(state)
    }
}
