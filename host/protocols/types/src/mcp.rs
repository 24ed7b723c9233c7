//! An MCP request, as the exchange receives it.

use serde::{Deserialize, Serialize};

use crate::payload::Payload;

/// An MCP request, normalized to revision 2026-07-28. The response is a stream of notifications
/// (`{"method", "params"}`) that ends with `{"result"}`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct McpCall {
    /// Such as `tools/call`.
    pub method: String,
    /// The parameters, without the protocol's entries in `_meta`.
    pub params: Payload,
    /// The client's `capabilities`, `info` and `logLevel`.
    pub client: Payload,
    /// Distinguishes the clients of one caller, for servers with per-client state.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub session: String,
    /// The `Mcp-Param-*` headers as received.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mirrored: Vec<(String, String)>,
    /// Whether a reflex has changed `params`. The headers are then derived from the tool's schema.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_changed: bool,
}

impl McpCall {
    /// The methods that keep their name in spans, metrics, audit events and reflexes.
    pub const METHODS: [&str; 16] = [
        "server/discover",
        "tools/list",
        "tools/call",
        "resources/list",
        "resources/templates/list",
        "resources/read",
        "resources/directory/read",
        "skills/list",
        "skills/get",
        "prompts/list",
        "prompts/get",
        "completion/complete",
        "subscriptions/listen",
        "tasks/get",
        "tasks/update",
        "tasks/cancel",
    ];
    /// The name reported for any other method.
    pub const OTHER: &str = "mcp/other";

    /// Returns the method's name for spans, metrics and audit events, from a fixed set.
    #[must_use]
    pub fn name(&self) -> &'static str {
        let known = Self::METHODS
            .into_iter()
            .find(|known| *known == self.method);
        known.unwrap_or(Self::OTHER)
    }

    /// Whether the call may have costs and side effects.
    #[must_use]
    pub fn acts(&self) -> bool {
        self.method == "tools/call"
    }

    /// Whether the call reads the one resource, directory or skill that its `uri` names.
    #[must_use]
    pub fn reads_uri(&self) -> bool {
        matches!(
            self.method.as_str(),
            "resources/read" | "resources/directory/read" | "skills/get"
        )
    }

    /// Whether `event` is the last one of a response.
    #[must_use]
    pub fn is_end(event: &Payload) -> bool {
        event.as_bytes().starts_with(br#"{"result""#)
    }

    /// Whether `event` is the result of a tool that failed.
    #[must_use]
    pub fn is_tool_error(event: &Payload) -> bool {
        // Avoids parsing the many results that are no errors.
        let may_be = std::str::from_utf8(event.as_bytes())
            .is_ok_and(|text| text.contains(r#""isError":true"#));
        let flag = || event.member("result")?.member("isError");
        may_be && flag().is_some_and(|flag| flag.as_bytes() == "true")
    }

    /// Whether the call is a subscription, which lasts until the client ends it.
    #[must_use]
    pub fn listens(&self) -> bool {
        self.method == "subscriptions/listen"
    }

    /// Returns the ids of the tasks that the call refers to. The caller must own each of them.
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

    /// Returns the id of the task that `event` creates, if any.
    #[must_use]
    pub fn started_task_id(event: &Payload) -> Option<String> {
        let result = event.member("result").filter(|_| Self::is_end(event))?;
        let text = |name| serde_json::from_slice::<String>(result.member(name)?.as_bytes()).ok();
        text("taskId").filter(|_| text("resultType").as_deref() == Some("task"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn task_ids_are_read_from_calls_and_results() {
        let call = |method: &str, params| McpCall {
            method: method.to_owned(),
            params: Payload::of(&params),
            client: Payload::EMPTY,
            session: String::new(),
            mirrored: Vec::new(),
            is_changed: false,
        };
        let one = json!({ "taskId": "t1", "notifications": { "taskIds": ["t2", "t3"] } });
        assert_eq!(call("tasks/get", one.clone()).tasks(), ["t1"]);
        assert_eq!(
            call("subscriptions/listen", one.clone()).tasks(),
            ["t2", "t3"]
        );
        assert!(call("tools/call", one).tasks().is_empty());
        let begun = |result| McpCall::started_task_id(&Payload::of(&json!({ "result": result })));
        let task = json!({ "resultType": "task", "taskId": "t1", "status": "working" });
        assert_eq!(begun(task).as_deref(), Some("t1"));
        assert_eq!(
            begun(json!({ "resultType": "complete", "taskId": "t1" })),
            None
        );
        assert_eq!(begun(json!({ "content": [] })), None);
    }
}
