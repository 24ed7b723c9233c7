//! Calls an agent for a client that waits for the result. A2A cancels by task id, which a unary
//! response reveals only at the end, so a streaming agent is asked for a stream. The first
//! event names the task, which is cancelled if the client gives up; the other events are merged
//! into the result. Source: A2A 1.0.1 §3.1.2, §4.2.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::stream::{BoxStream, StreamExt};
use kgents_types::{
    APPROVAL_WAIT_MS, Failure, FailureKind, Operation, Payload, ResultMetadata, Target, TaskCall,
    TaskState, approval_of_task,
};
use serde_json::json;
use tokio::time::Instant;

use super::{Answered, CallResponse, Mesh, agent_part, call};
use crate::exchange_adapter::REPEAT_HELD_CALL;
use crate::object::{Object, Raw};

/// The total size limit of artifact events, because the merged result is held in memory.
const ARTIFACT_BYTES_MAX: usize = 16 * 1024 * 1024;

impl Mesh {
    /// Runs a call and returns its merged response. Dropping the future cancels the task, if its
    /// id is known by then.
    pub(super) async fn call_blocking(&self, target: Target, operation: Operation) -> CallResponse {
        let operation = match operation {
            // A caller that continues a task already knows its id.
            Operation::SendMessage(new) if new.task_id.is_none() && self.streams(&target) => {
                Operation::StreamMessage(new)
            }
            other => other,
        };
        let CallResponse { head, mut body } = self.exchange.run(call(target, operation)).await;
        if let Answered::Events(events) = body {
            let target = head
                .agent
                .clone()
                .map(String::from)
                .map_or(Target::Mesh, Target::Agent);
            let mut waiting = CancelOnDrop {
                mesh: self,
                target,
                task: None,
            };
            body = Answered::Once(merge_events(events, &mut waiting.task).await);
            waiting.task = None;
        } else if let Answered::Once(Ok(answer)) = &body {
            let mut summary = TaskSummary::default();
            summary.add(&serde_json::from_slice(answer.as_bytes()).unwrap_or_default());
            if let Some((_, failure)) = summary.hold() {
                body = Answered::Once(Err(failure));
            }
        }
        CallResponse { head, body }
    }

    /// Whether the target accepts streaming calls. The mesh adapts them for unary agents.
    fn streams(&self, target: &Target) -> bool {
        let Target::Agent(name) = target else {
            return true;
        };
        let agents = self.exchange.agents(agent_part(name));
        agents
            .iter()
            .any(|agent| agent.name == *name && agent.streams)
    }
}

/// Cancels a task on the caller's behalf when dropped.
struct CancelOnDrop<'a> {
    mesh: &'a Mesh,
    target: Target,
    task: Option<String>,
}

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        // A client that timed out can repeat its call, and use the approval that it waited for.
        if let Some(task_id) = self.task.take().filter(|id| approval_of_task(id).is_none())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let params = Payload::of(&json!({ "id": task_id }));
            let cancel = Operation::CancelTask(TaskCall { task_id, params });
            // The audit trail records the outcome.
            runtime.spawn(self.mesh.exchange.run(call(self.target.clone(), cancel)));
        }
    }
}

/// Merges events into one response, and stores the task id in `task` as soon as it is known.
async fn merge_events(
    mut events: BoxStream<'static, Result<Payload, Failure>>,
    task: &mut Option<String>,
) -> Result<Payload, Failure> {
    let mut summary = TaskSummary::default();
    let mut bytes = 0;
    let started = Instant::now();
    while let Some(event) = events.next().await.transpose()? {
        let metadata = ResultMetadata::of(&event);
        let fields: Object = serde_json::from_slice(event.as_bytes()).unwrap_or_default();
        if task.is_none() && fields.has("message") {
            return Ok(event);
        }
        if metadata
            .task_id
            .is_some_and(|id| *task.get_or_insert_with(|| id.clone()) != id)
        {
            continue;
        }
        if fields.has("task") || fields.has("artifactUpdate") {
            bytes += event.as_bytes().len();
        }
        if bytes > ARTIFACT_BYTES_MAX {
            let message = format!("the agent's artifacts exceed {ARTIFACT_BYTES_MAX} bytes");
            let failure = Failure::new(FailureKind::InvalidAgentResponse, message);
            return Err(failure.hint("request a stream from it over A2A"));
        }
        summary.add(&fields);
        // A held task reports its status every few seconds.
        if let Some((_, failure)) = summary
            .hold()
            .filter(|(wait, _)| started.elapsed() >= *wait)
        {
            return Err(failure);
        }
        if metadata.state.is_some_and(TaskState::is_interrupted) {
            break;
        }
    }
    Ok(summary.answer(task.as_deref()))
}

/// The status and artifacts of a task, merged from its events.
#[derive(Default)]
struct TaskSummary {
    status: Object,
    /// The parts of each artifact.
    artifacts: Vec<Vec<Raw>>,
    /// Maps artifact ids to indexes in `artifacts`.
    indexes: HashMap<String, usize>,
}

impl TaskSummary {
    fn add(&mut self, event: &Object) {
        for (kind, _) in event.iter() {
            let fields = event.object(kind);
            match kind {
                "task" | "statusUpdate" => self.status = fields.object("status"),
                "artifactUpdate" => self.put(
                    &fields.object("artifact"),
                    fields.read("append") == Some(true),
                ),
                // The agent's final message.
                "message" => {
                    self.status.set("message", &fields);
                    self.status.remove("state");
                }
                _ => continue,
            }
            for artifact in fields.read::<Vec<Object>>("artifacts").unwrap_or_default() {
                self.put(&artifact, false);
            }
        }
    }

    /// If the task waits for approval: how long to wait for that, and what to tell the client then.
    fn hold(&self) -> Option<(Duration, Failure)> {
        let message = self.status.object("message");
        let wait_ms = message.object("metadata").read(APPROVAL_WAIT_MS)?;
        approval_of_task(&message.text("taskId")?)?;
        let text = message
            .read::<Vec<Object>>("parts")?
            .first()?
            .text("text")?;
        let failure = Failure::new(FailureKind::TimedOut, text).hint(REPEAT_HELD_CALL);
        Some((Duration::from_millis(wait_ms), failure))
    }

    fn put(&mut self, artifact: &Object, appends: bool) {
        let id = artifact.text("artifactId");
        let next = self.artifacts.len();
        let index = id.map_or(next, |id| *self.indexes.entry(id).or_insert(next));
        let parts: Vec<Raw> = artifact.read("parts").unwrap_or_default();
        match self.artifacts.get_mut(index) {
            Some(known) if appends => known.extend(parts),
            Some(known) => *known = parts,
            None => self.artifacts.push(parts),
        }
    }

    fn answer(self, id: Option<&str>) -> Payload {
        let artifact = |parts: &Vec<Raw>| {
            let mut artifact = Object::default();
            artifact.set("parts", parts);
            artifact
        };
        let artifacts: Vec<Object> = self.artifacts.iter().map(artifact).collect();
        let [mut task, mut answer] = <[Object; 2]>::default();
        task.set("id", &id);
        task.set("status", &self.status);
        task.set("artifacts", &artifacts);
        answer.set("task", &task);
        Payload::of(&answer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mesh::{AgentMessage, AgentToolInfo, Exchange, Revision, a2a_content, send_message};
    use futures_util::future::{BoxFuture, FutureExt};
    use futures_util::stream;
    use kgents_types::{Call, ReplyHead};
    use parking_lot::Mutex;
    use serde_json::Value;
    use std::sync::Arc;

    /// Sends these events, then hangs.
    struct Agent(Vec<Value>, Mutex<Vec<&'static str>>);

    impl Exchange for Agent {
        fn run(&self, call: Call) -> BoxFuture<'static, CallResponse> {
            self.1.lock().push(call.operation.name());
            let events = stream::iter(self.0.clone()).map(|event| Ok(Payload::of(&event)));
            let body = Answered::Events(events.chain(stream::pending()).boxed());
            let head = ReplyHead::default();
            Box::pin(async { CallResponse { head, body } })
        }

        fn revision(&self) -> Revision {
            Revision::default()
        }

        fn agents(&self, _: &str) -> Vec<AgentToolInfo> {
            Vec::new()
        }
    }

    /// Returns the immediate reply, if any, and the operations that the agent received.
    fn check(events: Vec<Value>) -> (Option<CallResponse>, Vec<&'static str>) {
        let agent = Arc::new(Agent(events, Mutex::default()));
        let mesh = Mesh::new(Arc::clone(&agent) as Arc<dyn Exchange>);
        let replied = mesh
            .call_blocking(Target::Mesh, send_message(AgentMessage::default()))
            .now_or_never();
        (replied, agent.1.lock().clone())
    }

    fn status(state: &str) -> Value {
        json!({ "statusUpdate": { "taskId": "t", "status": { "state": state } } })
    }

    fn piece(task: &str, id: &str, text: &str, append: bool) -> Value {
        let artifact = json!({ "artifactId": id, "parts": [{ "text": text }] });
        json!({ "artifactUpdate": { "taskId": task, "artifact": artifact, "append": append } })
    }

    #[tokio::test]
    async fn dropping_the_call_cancels_the_task() {
        let (_, operations) = check(vec![status("TASK_STATE_WORKING")]);
        assert_eq!(operations, ["SendStreamingMessage", "CancelTask"]);
    }

    #[tokio::test]
    async fn the_events_of_a_task_are_merged_into_one_response() {
        let (replied, operations) = check(vec![
            piece("t", "a", "one", false),
            piece("t", "b", "a draft", false),
            piece("another", "a", "foreign", true),
            piece("t", "a", "two", true),
            piece("t", "b", "three", false),
            status("TASK_STATE_AUTH_REQUIRED"),
        ]);
        assert_eq!(operations, ["SendStreamingMessage"]);
        let result = a2a_content::result(replied.unwrap()).await.unwrap();
        let content: Vec<Object> = result.read("content").unwrap();
        let texts: Vec<String> = content.iter().filter_map(|one| one.text("text")).collect();
        assert_eq!(texts[..2], ["onetwo", "three"]);
        assert!(texts[2].contains("task_id `t`"), "{texts:?}");
    }

    #[tokio::test]
    async fn oversized_artifacts_fail_the_call() {
        let half = piece("t", "a", &"x".repeat(ARTIFACT_BYTES_MAX / 2), true);
        let (replied, _) = check(vec![half; 2]);
        assert!(matches!(replied.unwrap().body, Answered::Once(Err(_))));
    }
}
