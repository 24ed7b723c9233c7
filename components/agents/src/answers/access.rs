//! Answers who may use what.

use super::Answer;
use super::search::ignored;
use super::text::{bullets, plain, plain_caller};
use crate::bindings::answering::{Lookup, Reply};
use crate::bindings::searching::{Access, Search};
use crate::json::{Object, list};

/// Formats the policies' decisions for the question's caller or agent.
pub fn report_access(lookup: &Lookup, search: &Search, all: &[Access], notes: &[String]) -> Reply {
    let is_asked = |entry: &&Access| {
        let tool = search.tool.as_ref();
        tool.is_none_or(|tool| entry.kind == "tool" && entry.name == *tool)
    };
    let entries: Vec<&Access> = all.iter().filter(is_asked).collect();
    let parts = [
        search
            .callers
            .first()
            .map(|name| format!(" of `{}`", plain_caller(name))),
        lookup
            .subject
            .as_ref()
            .map(|agent| format!(" to `{agent}`")),
        search
            .tool
            .as_ref()
            .map(|tool| format!(", tool `{}`", plain(tool))),
    ];
    let about: String = parts.into_iter().flatten().collect();
    let mut lines = vec![if entries.is_empty() {
        format!("The policies give no access{about}.")
    } else {
        format!("The access{about}, by the policies:")
    }];
    lines.extend(bullets(entries.iter().copied().map(line)));
    lines.extend(notes.iter().map(|note| format!("Note: {note}.")));
    lines.extend(ignored(search));
    let objects = entries.iter().map(|entry| {
        let object = Object::new().text("caller", &entry.caller);
        let object = object.text("kind", &entry.kind).text("name", &entry.name);
        object.text("verdict", &entry.verdict).finish()
    });
    let answer = Answer {
        lines,
        command: "kgents access show".to_owned(),
        data: Object::new().raw("access", &list(objects)),
    };
    answer.into_reply(&lookup.topic)
}

fn line(entry: &Access) -> String {
    let verdict = match entry.verdict.as_str() {
        "allowed" => "may use",
        "approval" => "needs approval for",
        _ => "may not use",
    };
    let server = entry.agent.as_ref().filter(|_| entry.kind != "agent");
    let server = server.map(|agent| format!(" of {agent}"));
    let condition = if entry.depends_on_arguments {
        ", depending on the arguments"
    } else {
        ""
    };
    format!(
        "{} {} {verdict} the {} {}{}{condition} (policy {})",
        entry.caller_kind,
        plain_caller(&entry.caller),
        entry.kind,
        plain(&entry.name),
        server.unwrap_or_default(),
        plain(&entry.policy),
    )
}
