//! Exposes long-running agent tasks through the MCP tasks extension, so a client can poll
//! instead of waiting. No state is kept here: the task id encodes the agent and the start time,
//! and access is authorized as for any task. Source: MCP Tasks, 2026-07-28.

use std::fmt;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kgents_types::{
    Failure, FailureKind, Operation, Payload, ResultMetadata, Target, TaskCall, TaskState,
};
use serde_json::{Value, json};

use super::{Answered, CallResponse, Mesh, a2a_content, refusal};
use crate::ask::{Ask, Client, RESULT_TYPE, TASKS};
use crate::fault::{self, Fault};
use crate::object::Object;

/// Delays of the initial polls, so that a short task returns its result directly.
const GRACE: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
/// The polling interval suggested to clients.
const POLL_MS: u64 = 2_000;
/// The year 10000, which RFC 3339 cannot represent.
const TIMESTAMP_MS_MAX: u64 = 253_402_300_800_000;

const WORKING: &str = "working";
const COMPLETED: &str = "completed";

/// Whether the client declares the tasks extension.
pub(super) fn client_supports_tasks(client: &Client) -> bool {
    client.capabilities.object("extensions").has(TASKS)
}

/// Builds the error for a task request from a client without the extension.
pub(super) fn missing() -> Fault {
    let needed = json!({ "requiredCapabilities": { "extensions": { TASKS: {} } } });
    Fault::new(
        fault::MISSING_CAPABILITY,
        "this method requires the tasks extension",
    )
    .data(&needed)
}

/// Sets `returnImmediately`, so the agent responds as soon as it has a task.
pub(super) fn return_immediately(operation: Operation) -> Operation {
    let Operation::SendMessage(mut message) = operation else {
        return operation;
    };
    let configuration = Payload::of(&json!({ "returnImmediately": true }));
    message.params = message
        .params
        .amended(&[("configuration", Some(configuration))]);
    Operation::SendMessage(message)
}

/// The decoded parts of an MCP task id.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TaskRef {
    agent: String,
    began_ms: u64,
    task: String,
}

impl TaskRef {
    fn read(id: &str) -> Option<Self> {
        let mut parts = id.splitn(3, '+');
        let agent = parts.next()?;
        let began = parts.next()?;
        let task = parts.next()?;
        let began_ms = u64::from_str_radix(began, 16).ok()?;
        (began_ms < TIMESTAMP_MS_MAX).then(|| Self {
            agent: agent.to_owned(),
            began_ms,
            task: task.to_owned(),
        })
    }
}

impl fmt::Display for TaskRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}+{:x}+{}", self.agent, self.began_ms, self.task)
    }
}

impl Mesh {
    /// Returns the result of a call sent with [`return_immediately`] if it finishes quickly, else its task.
    pub(super) async fn result_or_task(&self, replied: CallResponse) -> Result<Object, Fault> {
        let task_ref = match (&replied.body, &replied.head.agent) {
            (Answered::Once(Ok(answer)), Some(agent)) => running_task(agent, answer),
            _ => None,
        };
        let Some(task_ref) = task_ref else {
            return a2a_content::result(replied).await;
        };
        let mut latest = None;
        for wait in GRACE {
            tokio::time::sleep(wait).await;
            let Ok(answer) = self.poll_task(&task_ref).await else {
                break;
            };
            if status(&answer) != WORKING {
                return Ok(a2a_content::with_reply_meta(
                    a2a_content::answered(&answer),
                    &replied.head,
                ));
            }
            latest = Some(answer);
        }
        let mut task = task_object(&task_ref, latest.as_ref(), WORKING);
        task.set(RESULT_TYPE, &"task");
        Ok(a2a_content::with_reply_meta(task, &replied.head))
    }

    /// Answers a request about a task.
    pub(super) async fn task(&self, ask: &Ask) -> Result<Object, Fault> {
        let id = ask
            .name()
            .ok_or_else(|| Fault::params("`taskId` is missing"))?;
        let task_ref = TaskRef::read(&id).ok_or_else(not_found)?;
        match ask.method.as_str() {
            "tasks/cancel" => match self.about(&task_ref, Operation::CancelTask).await {
                Err(failure) if !has_kind(&failure, FailureKind::TaskNotCancelable) => {
                    Err(refused(&failure))
                }
                // A task that has already ended needs no cancellation.
                _ => Ok(Object::default()),
            },
            // An agent's input request ends the task here; the input comes with the next tool call.
            "tasks/update" => self.poll_task(&task_ref).await.map(|_| Object::default()),
            _ => {
                let answer = self.poll_task(&task_ref).await?;
                let status = status(&answer);
                let mut task = task_object(&task_ref, Some(&answer), status);
                if status == COMPLETED {
                    task.set("result", &a2a_content::answered(&answer));
                }
                Ok(task)
            }
        }
    }

    /// Fetches a task and wraps it like a `SendMessage` response.
    async fn poll_task(&self, task_ref: &TaskRef) -> Result<Payload, Fault> {
        let task = self.about(task_ref, Operation::GetTask).await;
        let mut answer = Object::default();
        answer.set("task", &task.map_err(|failure| refused(&failure))?);
        Ok(Payload::of(&answer))
    }

    async fn about(
        &self,
        task_ref: &TaskRef,
        operation: fn(TaskCall) -> Operation,
    ) -> Result<Payload, Failure> {
        let about = TaskCall {
            task_id: task_ref.task.clone(),
            params: Payload::of(&json!({ "id": task_ref.task })),
        };
        let target = Target::Agent(task_ref.agent.clone());
        self.document(target, operation(about)).await
    }
}

/// Returns the response's task, if it is still running.
fn running_task(agent: &str, answer: &Payload) -> Option<TaskRef> {
    let task = ResultMetadata::of(answer).task_id?;
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    (status(answer) == WORKING).then(|| TaskRef {
        agent: agent.to_owned(),
        began_ms: u64::try_from(now.as_millis()).unwrap_or(0),
        task,
    })
}

fn status(answer: &Payload) -> &'static str {
    match ResultMetadata::of(answer).state {
        Some(TaskState::Submitted | TaskState::Working) => WORKING,
        Some(TaskState::Canceled) => "cancelled",
        // Failures and input requests are tool results too.
        _ => COMPLETED,
    }
}

/// Builds the MCP task object.
fn task_object(task_ref: &TaskRef, answer: Option<&Payload>, status: &str) -> Object {
    let answer = answer.map_or(&b"null"[..], |answer| answer.as_bytes());
    let answer: Value = serde_json::from_slice(answer).unwrap_or_default();
    let text = |at: &str| answer.pointer(at).and_then(Value::as_str);
    let began = UNIX_EPOCH + Duration::from_millis(task_ref.began_ms);
    let began = humantime::format_rfc3339_millis(began).to_string();
    let mut task = Object::of(&json!({
        "taskId": task_ref.to_string(),
        "status": status,
        "createdAt": began,
        "lastUpdatedAt": text("/task/status/timestamp").unwrap_or(&began),
        "ttlMs": null,
        "pollIntervalMs": POLL_MS,
    }));
    if let Some(message) = text("/task/status/message/parts/0/text") {
        task.set("statusMessage", message);
    }
    task
}

fn has_kind(failure: &Failure, kind: FailureKind) -> bool {
    failure.codes().reason == kind.code()
}

fn refused(failure: &Failure) -> Fault {
    if has_kind(failure, FailureKind::TaskNotFound) || has_kind(failure, FailureKind::UnknownAgent)
    {
        not_found()
    } else {
        refusal(failure)
    }
}

fn not_found() -> Fault {
    Fault::params("task not found or expired")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{AgentToolInfo, Exchange};
    use futures_util::future::BoxFuture;
    use kgents_types::{Call, ReplyHead};
    use parking_lot::Mutex;
    use std::sync::Arc;

    /// An agent whose task goes through these states and stays in the last.
    struct Agent {
        states: Mutex<Vec<&'static str>>,
        operations: Mutex<Vec<&'static str>>,
    }

    impl Exchange for Agent {
        fn run(&self, call: Call) -> BoxFuture<'static, CallResponse> {
            let is_message = matches!(call.operation, Operation::SendMessage(_));
            self.operations.lock().push(call.operation.name());
            let mut states = self.states.lock();
            let state = if states.len() > 1 {
                states.remove(0)
            } else {
                states[0]
            };
            let task = json!({ "id": "t+1", "contextId": "c", "status": { "state": state,
                "timestamp": "2026-12-01T00:00:00Z",
                "message": { "messageId": "m", "role": "ROLE_AGENT", "parts": [{ "text": state }] },
            }});
            let answer = if is_message {
                json!({ "task": task })
            } else {
                task
            };
            let head = ReplyHead {
                agent: Some("slow".into()),
                ..ReplyHead::default()
            };
            let body = Answered::Once(Ok(Payload::of(&answer)));
            Box::pin(async { CallResponse { head, body } })
        }

        fn revision(&self) -> crate::mesh::Revision {
            crate::mesh::Revision::default()
        }

        fn agents(&self, _: &str) -> Vec<AgentToolInfo> {
            Vec::new()
        }
    }

    fn mesh(states: &[&'static str]) -> (Mesh, Arc<Agent>) {
        let agent = Arc::new(Agent {
            states: Mutex::new(states.to_vec()),
            operations: Mutex::default(),
        });
        (Mesh::new(Arc::clone(&agent) as Arc<dyn Exchange>), agent)
    }

    fn about(method: &str, id: &str) -> Ask {
        Ask {
            method: method.to_owned(),
            params: Object::of(&json!({ "taskId": id })),
            ..Ask::default()
        }
    }

    #[tokio::test]
    async fn task_status_follows_the_a2a_state() {
        let id = "slow+19aef1f7c00+t+1";
        for (state, status, has_result) in [
            ("TASK_STATE_WORKING", "working", false),
            ("TASK_STATE_COMPLETED", "completed", true),
            ("TASK_STATE_FAILED", "completed", true),
            ("TASK_STATE_INPUT_REQUIRED", "completed", true),
            ("TASK_STATE_CANCELED", "cancelled", false),
        ] {
            let (mesh, _) = mesh(&[state]);
            let task = mesh.task(&about("tasks/get", id)).await.unwrap();
            let task = serde_json::to_value(task).unwrap();
            assert_eq!(task["taskId"], id);
            assert_eq!(task["status"], status, "{state}");
            assert_eq!(task["statusMessage"], state);
            assert_eq!(task["lastUpdatedAt"], "2026-12-01T00:00:00Z");
            assert_eq!(task.get("result").is_some(), has_result, "{state}");
        }
        let (mesh, agent) = mesh(&["TASK_STATE_WORKING"]);
        for method in ["tasks/update", "tasks/cancel"] {
            assert!(mesh.task(&about(method, id)).await.unwrap().is_empty());
        }
        assert_eq!(*agent.operations.lock(), ["GetTask", "CancelTask"]);
    }

    #[tokio::test]
    async fn malformed_task_ids_are_rejected() {
        let (mesh, agent) = mesh(&["TASK_STATE_WORKING"]);
        for id in ["", "t1", "slow+x+t", "slow+ffffffffffffffff+t", "slow+1"] {
            let refused = mesh.task(&about("tasks/get", id)).await.unwrap_err();
            assert_eq!(refused.code, fault::INVALID_PARAMS, "{id}");
        }
        assert!(agent.operations.lock().is_empty());
    }

    #[test]
    fn task_ids_round_trip() {
        for task in ["t1", "a+b", "", "größe"] {
            let task_ref = TaskRef {
                agent: "slow".to_owned(),
                began_ms: 1_765_000_000_000,
                task: task.to_owned(),
            };
            assert_eq!(TaskRef::read(&task_ref.to_string()), Some(task_ref));
        }
    }
}
