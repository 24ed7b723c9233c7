//! Renders a report. Names from callers and cards are untrusted, so every format escapes them.

mod html;
mod sections;

pub use html::html;

use crate::report::Report;
use sections::{period, sections};

const TITLE: &str = "kgents compliance report";

/// Renders the report as plain text, for a terminal.
pub fn text(report: &Report) -> String {
    let mut lines = vec![TITLE.to_uppercase(), format!("Period: {}", period(report))];
    lines.extend(report.warnings.iter().map(|warning| format!("! {warning}")));
    for section in sections(report) {
        lines.extend([String::new(), section.title.to_uppercase()]);
        lines.extend(
            section
                .figures
                .iter()
                .map(|(label, value)| format!("{label}: {value}")),
        );
        for (item, events) in &section.items {
            lines.push(format!("- {item}"));
            lines.extend(
                events.first().map(|event| {
                    format!("  {}{event}", if events.len() > 1 { "from " } else { "" })
                }),
            );
        }
    }
    join(&lines)
}

/// Renders the report as CommonMark, with a table for each section.
pub fn markdown(report: &Report) -> String {
    let mut lines = vec![
        format!("# {TITLE}"),
        String::new(),
        format!("Period: {}", escape_markdown(&period(report))),
    ];
    lines.extend(
        report
            .warnings
            .iter()
            .flat_map(|warning| [String::new(), format!("> {}", escape_markdown(warning))]),
    );
    for section in sections(report) {
        lines.extend([
            String::new(),
            format!("## {}", section.title),
            String::new(),
            "| Figure | Value |".to_owned(),
            "|---|---|".to_owned(),
        ]);
        lines.extend(section.figures.iter().map(|(label, value)| {
            format!(
                "| {} | {} |",
                escape_markdown(label),
                escape_markdown(value)
            )
        }));
        lines.extend((!section.items.is_empty()).then(String::new));
        let with_events = |(item, events): &(String, Vec<String>)| {
            if events.is_empty() {
                item.clone()
            } else {
                format!("{item} ({})", events.join(", "))
            }
        };
        lines.extend(
            section
                .items
                .iter()
                .map(|item| format!("- {}", escape_markdown(&with_events(item)))),
        );
    }
    join(&lines)
}

/// Escapes markup. An `@` inside a word, as in an email address, cannot mention anyone.
fn escape_markdown(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        let is_markup = match character {
            '@' => !escaped.ends_with(|last: char| last.is_ascii_alphanumeric()),
            _ => "\\`*_[]<>|&~!#".contains(character),
        };
        if is_markup {
            escaped.push('\\');
        }
        escaped.push(character);
    }
    escaped
}

/// Renders the report as CSV: one row per JSON value, keyed by its path. Missing values are empty.
pub fn csv(report: &Report) -> String {
    fn flatten(path: &str, value: &serde_json::Value, lines: &mut Vec<String>) {
        use serde_json::Value;
        let mut child = |key: &str, value| flatten(&format!("{path}.{key}"), value, lines);
        match value {
            Value::Object(members) => members.iter().for_each(|(key, value)| child(key, value)),
            Value::Array(items) => items
                .iter()
                .enumerate()
                .for_each(|(index, value)| child(&index.to_string(), value)),
            Value::String(text) => lines.push(format!("{path},{}", csv_cell(text))),
            Value::Null => lines.push(format!("{path},")),
            other => lines.push(format!("{path},{other}")),
        }
    }
    let json = serde_json::to_value(report).unwrap_or_default();
    let mut members: Vec<_> = json.as_object().into_iter().flatten().collect();
    members.sort_by_key(|(key, _)| *key != "warnings");
    let mut lines = vec!["figure,value".to_owned()];
    members
        .into_iter()
        .for_each(|(key, value)| flatten(key, value, &mut lines));
    lines.join("\r\n") + "\r"
}

/// Escapes a CSV cell, and guards against spreadsheet formula injection.
pub fn csv_cell(text: &str) -> String {
    let guard =
        if text.trim_start().starts_with(['=', '+', '-', '@']) || text.starts_with(['\t', '\r']) {
            "'"
        } else {
            ""
        };
    format!("\"{guard}{}\"", text.replace('"', "\"\""))
}

fn join(lines: &[String]) -> String {
    lines
        .iter()
        .map(|line| line.replace(char::is_control, "\u{fffd}"))
        .collect::<Vec<_>>()
        .join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markdown_keeps_an_address_and_escapes_a_mention() {
        let escaped = escape_markdown("ada@example.com @all *x*");
        assert_eq!(escaped, r"ada@example.com \@all \*x\*");
    }
}
