//! Calls a tool that runs only as a task of revision 2025-11-25, and waits for its result. Callers
//! of every revision thus see an ordinary tool. Source: MCP 2025-11-25, "Tasks".

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::ready;
use futures_util::stream::{self, StreamExt};
use tracing::debug;

use super::http_transport::report_keep_alive;
use super::legacy::{answered, request};
use super::notification_stream::Messages;
use super::session::Session;
use super::{PROBE, Server, outcome};
use crate::ask::{Ask, Client, META};
use crate::fault::Fault;
use crate::message::Message;
use crate::object::{Object, Raw};

/// The method that waits for a task's result. The server's requests arrive in its response.
pub(super) const RESULT: &str = "tasks/result";
/// In `_meta`: the task that a message belongs to.
const RELATED_TASK: &str = "io.modelcontextprotocol/related-task";
/// The limit on the pages that are searched for a tool, in case pagination never ends.
const PAGES_MAX: usize = 256;
/// The bounds of a server's `pollInterval`. A poll keeps the call from timing out as silent.
const POLL_MIN: Duration = Duration::from_millis(500);
const POLL_MAX: Duration = Duration::from_secs(5);

/// Whether each tool that a session has listed needs a task.
pub(super) type TaskTools = parking_lot::Mutex<HashMap<String, bool>>;

fn supports_tasks(session: &Session) -> bool {
    let tasks = session.initialize_result.object("capabilities");
    let requests = tasks.object("tasks").object("requests");
    requests.object("tools").has("call")
}

/// Notes which tools of a `tools/list` result need a task, and lists them as ordinary tools.
pub(super) fn as_ordinary(session: &Session, mut listed: Object) -> Object {
    let is_marked = |tools: &serde_json::value::RawValue| tools.get().contains("\"taskSupport\"");
    if !supports_tasks(session) && !listed.get("tools").is_some_and(is_marked) {
        return listed;
    }
    let mut tools: Vec<Raw> = listed.read("tools").unwrap_or_default();
    let mut known = session.task_tools.lock();
    let mut is_changed = false;
    for raw in &mut tools {
        let mut tool: Object = serde_json::from_str(raw.get()).unwrap_or_default();
        let support = tool.object("execution").text("taskSupport");
        let is_required = support.as_deref() == Some("required");
        known.extend(tool.text("name").map(|name| (name, is_required)));
        if is_required {
            tool.remove("execution");
            if let Ok(ordinary) = serde_json::value::to_raw_value(&tool) {
                *raw = ordinary;
                is_changed = true;
            }
        }
    }
    if is_changed {
        listed.set("tools", &tools);
    }
    listed
}

/// Whether a request calls a tool that needs a task. Lists the session's tools if that is unknown.
pub(super) async fn is_needed(server: &Server, session: &Arc<Session>, ask: &Ask) -> bool {
    if ask.method != "tools/call" || !supports_tasks(session) {
        return false;
    }
    let name = ask.name().unwrap_or_default();
    let known = || session.task_tools.lock().get(&name).copied();
    let mut params = Object::default();
    for _ in 0..PAGES_MAX {
        if known().is_some() {
            break;
        }
        let Ok(Ok(page)) = answered(server, session, "tools/list", params.clone()).await else {
            debug!("cannot list the tools of an MCP session; calling the tool without a task");
            break;
        };
        match as_ordinary(session, page).text("nextCursor") {
            Some(cursor) if params.text("cursor").as_ref() != Some(&cursor) => {
                params.set("cursor", &cursor);
            }
            _ => break,
        }
    }
    known().unwrap_or_default()
}

/// Continues the response that creates a task with the response that has the task's result.
pub(super) fn until_result(
    server: &Arc<Server>,
    session: &Arc<Session>,
    client: &Client,
    messages: Messages,
) -> Messages {
    let caller = TaskCaller {
        server: Arc::clone(server),
        session: Arc::clone(session),
        client: client.clone(),
    };
    let continued = messages.flat_map(move |message| {
        let created = match &message {
            Ok(Message::Response {
                outcome: Ok(result),
                ..
            }) => result.object("task"),
            _ => Object::default(),
        };
        let Some(id) = created.text("taskId") else {
            return stream::iter([message]).boxed();
        };
        let interval = Duration::from_millis(created.read("pollInterval").unwrap_or_default());
        let mut params = Object::default();
        params.set("taskId", &id);
        let task = Task {
            caller: caller.clone(),
            params,
            has_ended: false,
        };
        task.messages(interval.clamp(POLL_MIN, POLL_MAX))
    });
    continued.map(|message| message.map(without_task)).boxed()
}

/// The caller knows of no task.
fn without_task(mut message: Message) -> Message {
    let (Message::Request { params: body, .. }
    | Message::Notification { params: body, .. }
    | Message::Response {
        outcome: Ok(body), ..
    }) = &mut message
    else {
        return message;
    };
    let mut meta = body.object(META);
    if meta.remove(RELATED_TASK).is_some() {
        body.remove(META);
        if !meta.is_empty() {
            body.set(META, &meta);
        }
    }
    message
}

#[derive(Clone)]
struct TaskCaller {
    server: Arc<Server>,
    session: Arc<Session>,
    client: Client,
}

impl TaskCaller {
    /// Sends a request that is answered at once, and takes no part in the call's messages.
    async fn ask(&self, method: &str, params: Object) -> Result<Object, Fault> {
        let client = Client {
            lacks_standalone_stream: false,
            ..self.client.clone()
        };
        let sending = request(&self.server, &self.session, method, params, Some(&client));
        let (received, mut pending) = sending.await?;
        pending.id = None;
        outcome(received.messages).await
    }
}

/// A running task. Dropping it cancels the task.
struct Task {
    caller: TaskCaller,
    /// The parameters of every request about it.
    params: Object,
    has_ended: bool,
}

impl Task {
    fn messages(mut self, interval: Duration) -> Messages {
        let caller = self.caller.clone();
        let params = self.params.clone();
        let polls = stream::repeat((caller.clone(), params.clone())).then(
            move |(caller, params)| async move {
                tokio::time::sleep(interval).await;
                if caller.ask("tasks/get", params).await.is_ok() {
                    report_keep_alive();
                }
            },
        );
        let waiting = async move {
            let client = Some(&caller.client);
            match request(&caller.server, &caller.session, RESULT, params, client).await {
                Ok((received, mut pending)) => {
                    // `tasks/cancel` ends this request too.
                    pending.id = None;
                    received.messages
                }
                Err(fault) => stream::iter([Err(fault)]).boxed(),
            }
        };
        let result = stream::once(waiting).flatten();
        // The polls are endless, so signal the end of the response explicitly.
        let result = result.chain(stream::iter([Err(super::ended_early())]));
        let result = result.map(move |message| self.note(message));
        stream::select(result, polls.filter_map(|()| ready(None))).boxed()
    }

    fn note(&mut self, message: Result<Message, Fault>) -> Result<Message, Fault> {
        self.has_ended |= matches!(message, Ok(Message::Response { .. }));
        // The tool has run, so the call must not be repeated.
        message.map_err(|fault| Fault {
            is_undelivered: false,
            ..fault
        })
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        // No runtime means that the process and its connections are shutting down.
        if let (false, Ok(runtime)) = (self.has_ended, tokio::runtime::Handle::try_current()) {
            debug!("cancelling the MCP task of an abandoned call");
            let caller = self.caller.clone();
            let params = std::mem::take(&mut self.params);
            runtime.spawn(async move {
                drop(tokio::time::timeout(PROBE, caller.ask("tasks/cancel", params)).await);
            });
        }
    }
}
