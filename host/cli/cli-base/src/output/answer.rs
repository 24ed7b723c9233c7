//! Extracts the text of an A2A response, and formats the line that names its agent.

use kgents_types::artifact;
use serde_json::Value;

use super::style::{Style, one_line, safe};
use crate::client::Head;

/// The printable content of an A2A response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Content {
    /// The texts joined by newlines, or else the data parts as JSON. An artifact has one text.
    pub text: String,
    /// The task's state, for example `TASK_STATE_COMPLETED`, if it is a task.
    pub state: Option<String>,
    /// The task's id, if it is a task.
    pub task: Option<String>,
}

impl Content {
    /// Whether the task failed, was rejected or was canceled.
    pub fn is_failed(&self) -> bool {
        let failed = [
            "TASK_STATE_FAILED",
            "TASK_STATE_REJECTED",
            "TASK_STATE_CANCELED",
        ];
        self.state
            .as_deref()
            .is_some_and(|state| failed.contains(&state))
    }

    /// Whether the task is still running and needs no input.
    pub fn is_running(&self) -> bool {
        matches!(
            self.state.as_deref(),
            Some("TASK_STATE_SUBMITTED" | "TASK_STATE_WORKING")
        )
    }

    /// Returns the state in lower case, unless the task completed.
    pub fn state_label(&self) -> Option<String> {
        let state = self.state.as_deref()?;
        let plain = state.strip_prefix("TASK_STATE_").unwrap_or(state);
        let plain = plain.to_lowercase().replace('_', " ");
        (plain != "completed").then_some(plain)
    }
}

/// Extracts the content of a SendMessageResponse or StreamResponse (A2A 1.0, 4.1): the message,
/// or the task's artifacts and status.
pub fn content_of(response: &Value) -> Content {
    let mut parts = Parts::default();
    let mut content = Content::default();
    if let Some(message) = response.get("message") {
        parts.add_message(message);
    }
    if let Some(task) = response.get("task") {
        content.task = text_at(task, "id");
        content.state = task
            .get("status")
            .and_then(|status| text_at(status, "state"));
        for artifact in task
            .get("artifacts")
            .and_then(Value::as_array)
            .into_iter()
            .flatten()
        {
            parts.add_artifact(artifact);
        }
        parts.add_message(task.pointer("/status/message").unwrap_or_default());
        // Some frameworks leave the answer in the history only.
        if parts.all.is_empty() && !content.is_running() {
            let last = task
                .get("history")
                .and_then(Value::as_array)
                .and_then(|all| all.last());
            let reply =
                last.filter(|message| text_at(message, "role").as_deref() == Some("ROLE_AGENT"));
            parts.add_message(reply.unwrap_or_default());
        }
    }
    if let Some(update) = response.get("statusUpdate") {
        content.task = text_at(update, "taskId");
        content.state = update
            .get("status")
            .and_then(|status| text_at(status, "state"));
        parts.add_message(update.pointer("/status/message").unwrap_or_default());
    }
    if let Some(update) = response.get("artifactUpdate") {
        content.task = text_at(update, "taskId");
        parts.add_artifact(update.get("artifact").unwrap_or_default());
    }
    content.text = parts.printable();
    content
}

/// The parts of a response, and the texts among them.
#[derive(Default)]
struct Parts<'a> {
    all: Vec<&'a Value>,
    texts: Vec<String>,
}

impl<'a> Parts<'a> {
    fn add_message(&mut self, message: &'a Value) {
        self.all.extend(parts_of(message));
        let texts = parts_of(message).filter_map(|part| text_at(part, "text"));
        self.texts.extend(texts);
    }

    fn add_artifact(&mut self, artifact: &'a Value) {
        self.all.extend(parts_of(artifact));
        let text = artifact::text(parts_of(artifact), |part| part.get("text")?.as_str());
        self.texts.extend(text);
    }

    fn printable(&self) -> String {
        if !self.texts.is_empty() {
            return safe(&self.texts.join("\n"));
        }
        let others = self.all.iter().filter_map(|part| describe_part(part));
        safe(&others.collect::<Vec<_>>().join("\n"))
    }
}

/// Describes a data or file part.
fn describe_part(part: &Value) -> Option<String> {
    if let Some(data) = part.get("data") {
        return serde_json::to_string_pretty(data).ok();
    }
    let name = part
        .get("filename")
        .and_then(Value::as_str)
        .unwrap_or("a file");
    if let Some(url) = part.get("url").and_then(Value::as_str) {
        return Some(format!("{name}: {url}"));
    }
    let raw = part.get("raw").and_then(Value::as_str)?;
    Some(format!(
        "{name}, about {} bytes (use --output json to get it)",
        raw.len() / 4 * 3
    ))
}

fn parts_of(holder: &Value) -> impl Iterator<Item = &Value> {
    holder
        .get("parts")
        .and_then(Value::as_array)
        .into_iter()
        .flatten()
}

fn text_at(value: &Value, name: &str) -> Option<String> {
    value.get(name).and_then(Value::as_str).map(str::to_owned)
}

/// Formats the line below an answer: the agent, the routing method and its confidence.
pub fn attribution(head: &Head, content: &Content, style: &Style) -> String {
    let mut facts = vec![match (&head.agent, &head.cluster) {
        (Some(agent), Some(cluster)) => format!("{agent} in {cluster}"),
        (Some(agent), None) => agent.clone(),
        _ => "the mesh".to_owned(),
    }];
    if head.fallback {
        facts.push("fallback, no agent matched".to_owned());
    } else if let Some(method) = &head.method {
        facts.push(match head.confidence {
            Some(confidence) => format!("{method}, {} confidence", percent(confidence)),
            None => method.clone(),
        });
    }
    facts.extend(head.degraded.iter().map(|why| format!("degraded: {why}")));
    facts.extend(head.deprecated.as_ref().map(|old| {
        if head.agent == head.deprecated {
            "deprecated".to_owned()
        } else {
            format!("in place of {old}, which is deprecated")
        }
    }));
    if let Some(state_label) = content.state_label() {
        facts.push(state_label);
        facts.extend(
            content
                .task
                .iter()
                .filter(|_| !content.is_failed())
                .map(|id| format!("task {id}")),
        );
    }
    facts.extend(head.event.clone());
    style.dim(&one_line(&format!("— {}", facts.join(" · "))))
}

/// Formats a probability in whole percent. Rounds down, as the router's reasons do, so that a
/// value below a threshold never appears to reach it.
pub fn percent(share: f64) -> String {
    // The epsilon keeps 0.29, stored as 0.28999999, from printing as 28.
    format!("{:.0} %", (share * 100.0 + 1e-3).floor())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn text_is_extracted_from_every_response_type() {
        let parts = |text: &str| json!([{ "text": text }]);
        for (response, expected) in [
            (
                json!({"message": {"parts": [{"text": "a"}, {"data": {"n": 1}}, {"text": "b"}]}}),
                "a\nb",
            ),
            (
                json!({"message": {"parts": [{"data": {"n": 1}}]}}),
                "{\n  \"n\": 1\n}",
            ),
            (
                json!({"task": {"id": "t", "status": {"state": "TASK_STATE_COMPLETED", "message": {"parts": parts("done")}},
                       "artifacts": [{"parts": parts("one")}, {"parts": parts("two")}]}}),
                "one\ntwo\ndone",
            ),
            (
                json!({"statusUpdate": {"status": {"state": "TASK_STATE_WORKING", "message": {"parts": parts("on it")}}}}),
                "on it",
            ),
            (
                json!({"artifactUpdate": {"artifact": {"parts": parts("bit")}}}),
                "bit",
            ),
            (
                json!({"message": {"parts": [{"url": "http://x/y", "filename": "y"}]}}),
                "y: http://x/y",
            ),
            (json!(null), ""),
            (json!({"message": {"parts": "?"}}), ""),
        ] {
            assert_eq!(content_of(&response).text, expected, "{response}");
        }
    }

    #[test]
    fn the_chunks_of_an_artifact_are_printed_as_one_text() {
        let artifact = json!({"parts": [{"text": "It is 1"}, {"data": {}}, {"text": "250."}]});
        let task = json!({"task": {"artifacts": [artifact, artifact]}});
        assert_eq!(content_of(&task).text, "It is 1250.\nIt is 1250.");
        let update = json!({"artifactUpdate": {"artifact": artifact}});
        assert_eq!(content_of(&update).text, "It is 1250.");
    }

    #[test]
    fn a_failed_task_is_not_a_success() {
        let state = |state: &str| content_of(&json!({"task": {"status": {"state": state}}}));
        assert!(state("TASK_STATE_FAILED").is_failed());
        assert!(!state("TASK_STATE_COMPLETED").is_failed());
        assert_eq!(
            state("TASK_STATE_INPUT_REQUIRED").state_label().as_deref(),
            Some("input required")
        );
        assert_eq!(state("TASK_STATE_COMPLETED").state_label(), None);
    }

    #[test]
    fn the_attribution_shows_agent_method_and_confidence() {
        let head = Head {
            agent: Some("b-gent".into()),
            cluster: Some("local".into()),
            method: Some("search".into()),
            confidence: Some(0.934),
            event: Some("evt-1".into()),
            ..Head::default()
        };
        let line = |head: &Head| attribution(head, &Content::default(), &Style::plain());
        assert_eq!(
            line(&head),
            "— b-gent in local · search, 93 % confidence · evt-1"
        );
        for (old, expected) in [
            ("b-gent", "· deprecated ·"),
            ("a-gent", "· in place of a-gent,"),
        ] {
            let deprecated = Some(old.into());
            assert!(
                line(&Head {
                    deprecated,
                    ..head.clone()
                })
                .contains(expected)
            );
        }
        let degraded = Head {
            degraded: Some("it is late".into()),
            ..head.clone()
        };
        assert!(line(&degraded).contains("confidence · degraded: it is late · evt-1"));
        let fallback = Head {
            fallback: true,
            ..head
        };
        assert_eq!(
            line(&fallback),
            "— b-gent in local · fallback, no agent matched · evt-1"
        );
        assert_eq!(line(&Head::default()), "— the mesh");
    }
}
