//! The subset of A2A 1.0 that the demo agents implement: messages, streams and their tasks.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use serde_json::{Value, json};

use super::{Agent, Solution};

/// How many tasks are kept; the oldest is evicted first.
const TASKS_MAX: usize = 64;

/// A reply, independent of the HTTP transport.
#[derive(Debug, PartialEq)]
pub enum Reply {
    /// One JSON-RPC response.
    Once(Value),
    /// One JSON-RPC response per stream event.
    Events(Vec<Value>),
}

/// The agent's recent tasks.
#[derive(Default)]
pub struct TaskStore {
    state: Mutex<Tasks>,
}

#[derive(Default)]
struct Tasks {
    count: u64,
    tasks: VecDeque<Value>,
}

/// A JSON-RPC error. Source: A2A 1.0, 9.5.
struct RpcError {
    code: i32,
    message: String,
}

impl RpcError {
    fn new(code: i32, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }
}

/// Handles a request. `version` is its A2A-Version header, and `now` an RFC 3339 time.
pub fn answer(
    agent: &dyn Agent,
    store: &TaskStore,
    version: Option<&str>,
    body: &[u8],
    now: &str,
) -> Reply {
    let request: Value = match serde_json::from_slice(body) {
        Ok(request) => request,
        Err(error) => {
            let error = RpcError::new(-32700, format!("invalid JSON: {error}"));
            return Reply::Once(refusal(&Value::Null, &error));
        }
    };
    let id = request.get("id").cloned().unwrap_or_default();
    match dispatch(agent, store, version, &request, now) {
        Ok(Handled::Result(result)) => Reply::Once(success(&id, result)),
        Ok(Handled::Events(events)) => {
            let events = events.into_iter().map(|event| success(&id, event));
            Reply::Events(events.collect())
        }
        Err(error) => Reply::Once(refusal(&id, &error)),
    }
}

enum Handled {
    Result(Value),
    Events(Vec<Value>),
}

fn dispatch(
    agent: &dyn Agent,
    store: &TaskStore,
    version: Option<&str>,
    request: &Value,
    now: &str,
) -> Result<Handled, RpcError> {
    let method = request.get("method").and_then(Value::as_str);
    let is_call = request.get("jsonrpc").and_then(Value::as_str) == Some("2.0");
    let Some(method) = method.filter(|_| is_call) else {
        return Err(RpcError::new(-32600, "not a JSON-RPC 2.0 request"));
    };
    if !version.is_some_and(|version| version == "1.0" || version.starts_with("1.0.")) {
        let message = "only A2A 1.0 is supported; send the header A2A-Version: 1.0";
        return Err(RpcError::new(-32009, message));
    }
    let params = request.get("params").unwrap_or(&Value::Null);
    match method {
        "SendMessage" => {
            let result = agent.solve(&text_of(params)?);
            Ok(Handled::Result(match result {
                Ok(solution) => json!({"message": store.message(agent, params, &solution)}),
                Err(why) => json!({"task": store.rejected(agent, params, &why, now)}),
            }))
        }
        "SendStreamingMessage" => {
            let result = agent.solve(&text_of(params)?);
            Ok(Handled::Events(match result {
                Ok(solution) => store.events(agent, params, &solution, now),
                Err(why) => vec![json!({"task": store.rejected(agent, params, &why, now)})],
            }))
        }
        "GetTask" => store.task(params).map(Handled::Result),
        "CancelTask" => {
            store.task(params)?;
            // Every task has ended by the time its id is known.
            Err(RpcError::new(-32002, "the task has already ended"))
        }
        _ => Err(RpcError::new(
            -32601,
            "only SendMessage, SendStreamingMessage, GetTask and CancelTask are supported",
        )),
    }
}

/// Joins the text parts of a message.
fn text_of(params: &Value) -> Result<String, RpcError> {
    let parts = params.pointer("/message/parts").and_then(Value::as_array);
    let Some(parts) = parts.filter(|parts| !parts.is_empty()) else {
        return Err(RpcError::new(-32602, "`message.parts` is missing or empty"));
    };
    let texts: Vec<&str> = parts
        .iter()
        .filter_map(|part| part.get("text").and_then(Value::as_str))
        .collect();
    if texts.is_empty() {
        return Err(RpcError::new(-32005, "only text parts are supported"));
    }
    Ok(texts.join("\n"))
}

impl TaskStore {
    /// A new id, unique while the agent runs.
    fn id(&self, agent: &dyn Agent, kind: &str) -> String {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.count += 1;
        format!("{}-{kind}-{}", agent.name(), state.count)
    }

    fn context(&self, agent: &dyn Agent, params: &Value) -> String {
        let given = params.pointer("/message/contextId").and_then(Value::as_str);
        given.map_or_else(|| self.id(agent, "context"), str::to_owned)
    }

    fn message(&self, agent: &dyn Agent, params: &Value, solution: &Solution) -> Value {
        json!({
            "messageId": self.id(agent, "message"),
            "contextId": self.context(agent, params),
            "role": "ROLE_AGENT",
            "parts": [{"text": solution.answer}, {"data": solution.data}],
            // These agents use no model, so they report their word count as tokens.
            "metadata": {"usage": {"totalTokens": solution.answer.split_whitespace().count()}},
        })
    }

    fn rejected(&self, agent: &dyn Agent, params: &Value, why: &str, now: &str) -> Value {
        let message_with = json!({
            "messageId": self.id(agent, "message"),
            "role": "ROLE_AGENT",
            "parts": [{"text": why}],
        });
        let task = json!({
            "id": self.id(agent, "task"),
            "contextId": self.context(agent, params),
            "status": {"state": "TASK_STATE_REJECTED", "timestamp": now, "message": message_with},
        });
        self.keep(task.clone());
        task
    }

    /// Returns a task's stream events: started, each step, the answer, completed.
    fn events(
        &self,
        agent: &dyn Agent,
        params: &Value,
        solution: &Solution,
        now: &str,
    ) -> Vec<Value> {
        let task = self.id(agent, "task");
        let context = self.context(agent, params);
        let status = |state: &str| json!({"state": state, "timestamp": now});
        let mut events = vec![json!({"task": {
            "id": task, "contextId": context, "status": status("TASK_STATE_WORKING"),
        }})];
        let count = solution.steps.len();
        for (index, step) in solution.steps.iter().enumerate() {
            let text = if index + 1 < count {
                format!("{step}\n")
            } else {
                step.clone()
            };
            events.push(json!({"artifactUpdate": {
                "taskId": task, "contextId": context,
                "append": index > 0, "lastChunk": index + 1 == count,
                "artifact": {"artifactId": "steps", "name": "Steps", "parts": [{"text": text}]},
            }}));
        }
        let answer = json!({
            "artifactId": "answer", "name": "Answer",
            "parts": [{"text": solution.answer}, {"data": solution.data}],
        });
        events.push(json!({"artifactUpdate": {
            "taskId": task, "contextId": context, "lastChunk": true, "artifact": answer,
        }}));
        events.push(json!({"statusUpdate": {
            "taskId": task, "contextId": context, "status": status("TASK_STATE_COMPLETED"),
        }}));
        self.keep(json!({
            "id": task, "contextId": context, "status": status("TASK_STATE_COMPLETED"),
            "artifacts": [
                {"artifactId": "steps", "name": "Steps", "parts": [{"text": solution.steps.join("\n")}]},
                answer,
            ],
        }));
        events
    }

    fn keep(&self, task: Value) {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        state.tasks.push_back(task);
        if state.tasks.len() > TASKS_MAX {
            state.tasks.pop_front();
        }
    }

    fn task(&self, params: &Value) -> Result<Value, RpcError> {
        let Some(id) = params.get("id").and_then(Value::as_str) else {
            return Err(RpcError::new(-32602, "`id` is missing"));
        };
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let found = state
            .tasks
            .iter()
            .find(|task| task.get("id").and_then(Value::as_str) == Some(id));
        found
            .cloned()
            .ok_or_else(|| RpcError::new(-32001, "task not found"))
    }
}

pub(super) fn success(id: &Value, result: Value) -> Value {
    json!({"jsonrpc": "2.0", "id": id, "result": result})
}

fn refusal(id: &Value, error: &RpcError) -> Value {
    json!({"jsonrpc": "2.0", "id": id, "error": {"code": error.code, "message": error.message}})
}

#[cfg(test)]
mod tests {
    use super::super::Calc;
    use super::*;
    use proptest::prelude::*;

    const NOW: &str = "2026-01-01T00:00:00.000Z";

    fn once(store: &TaskStore, version: Option<&str>, body: &Value) -> Value {
        match answer(&Calc, store, version, body.to_string().as_bytes(), NOW) {
            Reply::Once(value) => value,
            Reply::Events(events) => panic!("events: {events:?}"),
        }
    }

    fn call(method: &str, params: Value) -> Value {
        json!({"jsonrpc": "2.0", "id": 7, "method": method, "params": params})
    }

    fn message_with(text: &str) -> Value {
        json!({"message": {"messageId": "m", "role": "ROLE_USER", "parts": [{"text": text}]}})
    }

    #[test]
    fn a_message_is_answered_with_words_and_data() {
        let response = once(
            &TaskStore::default(),
            Some("1.0"),
            &call("SendMessage", message_with("35 + 7")),
        );
        assert_eq!(response["id"], 7);
        let parts = &response["result"]["message"]["parts"];
        assert_eq!(parts[0]["text"], "42");
        assert_eq!(parts[1]["data"]["result"], 42);
    }

    #[test]
    fn a_stream_sends_each_step_and_its_task_can_be_read_but_not_cancelled() {
        let store = TaskStore::default();
        let body = call("SendStreamingMessage", message_with("1 + 2 + 3")).to_string();
        let Reply::Events(events) = answer(&Calc, &store, Some("1.0"), body.as_bytes(), NOW) else {
            panic!("no events")
        };
        let text = |index: usize| {
            events[index]["result"]["artifactUpdate"]["artifact"]["parts"][0]["text"].clone()
        };
        assert_eq!(events.len(), 5);
        assert_eq!(
            (text(1), text(2), text(3)),
            (json!("1 + 2 = 3\n"), json!("3 + 3 = 6"), json!("6"))
        );
        let id = events[0]["result"]["task"]["id"].clone();
        let task = once(&store, Some("1.0"), &call("GetTask", json!({"id": id})));
        assert_eq!(task["result"]["status"]["state"], "TASK_STATE_COMPLETED");
        let cancelled = once(&store, Some("1.0"), &call("CancelTask", json!({"id": id})));
        assert_eq!(cancelled["error"]["code"], -32002);
    }

    #[test]
    fn bad_requests_get_the_errors_of_the_protocol() {
        let store = TaskStore::default();
        let ok = call("SendMessage", message_with("1+1"));
        for (version, body, code) in [
            (Some("1.0"), json!([]), -32600),
            (
                Some("1.0"),
                json!({"jsonrpc": "1.0", "method": "SendMessage"}),
                -32600,
            ),
            (None, ok.clone(), -32009),
            (Some("0.3"), ok.clone(), -32009),
            (Some("1.0"), call("Nonsense", json!({})), -32601),
            (Some("1.0"), call("SendMessage", json!({})), -32602),
            (
                Some("1.0"),
                call("SendMessage", json!({"message": {"parts": [{"data": 1}]}})),
                -32005,
            ),
            (Some("1.0"), call("GetTask", json!({"id": "x"})), -32001),
        ] {
            assert_eq!(
                once(&store, version, &body)["error"]["code"],
                code,
                "{body}"
            );
        }
        let broken = answer(&Calc, &store, Some("1.0"), b"{", NOW);
        let Reply::Once(response) = broken else {
            panic!("events")
        };
        assert_eq!(response["error"]["code"], -32700);
    }

    #[test]
    fn an_unsupported_request_is_a_rejected_task() {
        let store = TaskStore::default();
        let response = once(
            &store,
            Some("1.0"),
            &call("SendMessage", message_with("good morning")),
        );
        let status = &response["result"]["task"]["status"];
        assert_eq!(status["state"], "TASK_STATE_REJECTED");
    }

    proptest! {
        #[test]
        fn any_message_gets_a_result(text in "([0-9]{1,20}|[-+,. ]|and|é){0,12}") {
            let request = call("SendMessage", message_with(&text));
            prop_assert!(once(&TaskStore::default(), Some("1.0"), &request)["result"].is_object());
        }
    }
}
