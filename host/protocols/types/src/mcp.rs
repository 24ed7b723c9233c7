//! An MCP request, as the exchange receives it.

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// A request of the Model Context Protocol, in the words of revision 2026-07-28. Its answer
/// is a stream: notifications as `{"method", "params"}`, then `{"result"}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct McpCall {
    /// Such as `tools/call`.
    pub method: String,
    /// Its parameters, without what the protocol puts into `_meta`.
    pub params: Payload,
    /// What the client tells of itself: `capabilities`, `info`, `logLevel`.
    pub client: Payload,
    /// Tells clients of one caller apart, for servers that keep something for each.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub session: String,
    /// Headers `Mcp-Param-*`, as they came.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirrored: Vec<(String, String)>,
}

impl McpCall {
    /// The methods that keep their name in spans, metrics, audit events and reflexes.
    pub const METHODS: [&str; 13] = [
        "server/discover",
        "tools/list",
        "tools/call",
        "resources/list",
        "resources/templates/list",
        "resources/read",
        "prompts/list",
        "prompts/get",
        "completion/complete",
        "subscriptions/listen",
        "tasks/get",
        "tasks/update",
        "tasks/cancel",
    ];
    /// The name of any other method there.
    pub const OTHER: &str = "mcp/other";

    /// The method as spans, metrics and audit have it: a closed list.
    #[must_use]
    pub fn name(&self) -> &'static str {
        let known = Self::METHODS
            .into_iter()
            .find(|known| *known == self.method);
        known.unwrap_or(Self::OTHER)
    }

    /// Whether it may cost something and change things.
    #[must_use]
    pub fn acts(&self) -> bool {
        self.method == "tools/call"
    }

    /// Whether a piece of the answer is its end.
    #[must_use]
    pub fn is_end(piece: &Payload) -> bool {
        piece.as_bytes().starts_with(br#"{"result""#)
    }

    /// Whether it goes on until the client ends it.
    #[must_use]
    pub fn listens(&self) -> bool {
        self.method == "subscriptions/listen"
    }

    /// The tasks that it is about, which have to be the caller's own.
    #[must_use]
    pub fn tasks(&self) -> Vec<String> {
        let id = |payload: Payload| serde_json::from_slice(payload.as_bytes()).ok();
        if self.method.starts_with("tasks/") {
            return self
                .params
                .member("taskId")
                .and_then(id)
                .into_iter()
                .collect();
        }
        let filter = self
            .params
            .member("notifications")
            .filter(|_| self.listens());
        let ids = filter.and_then(|filter| filter.member("taskIds"));
        let ids = ids.map(|ids| ids.elements()).unwrap_or_default();
        ids.into_iter().filter_map(id).collect()
    }

    /// The task that a piece of the answer begins, if it does.
    #[must_use]
    pub fn begun(piece: &Payload) -> Option<String> {
        let result = piece.member("result").filter(|_| Self::is_end(piece))?;
        let text = |name| serde_json::from_slice::<String>(result.member(name)?.as_bytes()).ok();
        text("taskId").filter(|_| text("resultType").as_deref() == Some("task"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_call_tells_which_tasks_it_is_about_and_an_answer_which_it_begins() {
        let call = |method: &str, params| McpCall {
            method: method.to_owned(),
            params: Payload::of(&params),
            client: Payload::EMPTY,
            session: String::new(),
            mirrored: Vec::new(),
        };
        let one = json!({ "taskId": "t1", "notifications": { "taskIds": ["t2", "t3"] } });
        assert_eq!(call("tasks/get", one.clone()).tasks(), ["t1"]);
        assert_eq!(
            call("subscriptions/listen", one.clone()).tasks(),
            ["t2", "t3"]
        );
        assert!(call("tools/call", one).tasks().is_empty());
        let begun = |result| McpCall::begun(&Payload::of(&json!({ "result": result })));
        let task = json!({ "resultType": "task", "taskId": "t1", "status": "working" });
        assert_eq!(begun(task).as_deref(), Some("t1"));
        assert_eq!(
            begun(json!({ "resultType": "complete", "taskId": "t1" })),
            None
        );
        assert_eq!(begun(json!({ "content": [] })), None);
    }
}
