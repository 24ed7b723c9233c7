//! Command output: text, JSON or YAML on stdout, errors and progress on stderr.

mod answer;
mod style;
mod table;
mod time;

use std::io::Write as _;

use serde::Serialize;

use crate::exit::{Exit, Failure};

pub use answer::{Content, attribution, content_of, percent};
pub use style::{Style, one_line, safe, shell_word};
pub use table::{cut, table};
pub use time::{ago, parse_rfc3339};

/// The output format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[default]
    Text,
    /// One JSON value, or one per line when results are streamed.
    Json,
    /// YAML.
    Yaml,
}

/// When colours are used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Colour {
    /// On a terminal, unless NO_COLOR is set.
    #[default]
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

/// Prints a command's results and errors.
#[derive(Clone, Copy, Debug)]
pub struct Output {
    /// The output format.
    pub format: Format,
    /// Colours of stdout.
    pub style: Style,
    /// Colours of stderr.
    pub error_style: Style,
    /// The terminal's width; `None` when stdout is not a terminal.
    pub columns: Option<usize>,
}

impl Output {
    /// Prints a result: the output of `text`, or `value` as JSON or YAML.
    pub fn show<T: Serialize>(&self, value: &T, text: impl FnOnce(&Style) -> String) {
        match self.format {
            Format::Text => self.write(&text(&self.style)),
            Format::Json => self.write(&pretty(value)),
            Format::Yaml => self.write(&yaml(value)),
        }
    }

    /// Writes one of a stream of results: a line of JSON, or a YAML document.
    pub fn show_next<T: Serialize>(&self, value: &T, text: impl FnOnce(&Style) -> String) {
        match self.format {
            Format::Text => self.write(&text(&self.style)),
            Format::Json => self.write(&serde_json::to_string(value).unwrap_or_default()),
            Format::Yaml => self.write(&format!("---\n{}", yaml(value))),
        }
    }

    /// Writes lines to stdout. Ignores a closed pipe, as with `| head`.
    pub fn write(&self, text: &str) {
        self.write_part(text);
        if !text.ends_with('\n') && !text.is_empty() {
            self.write_part("\n");
        }
    }

    /// Writes to stdout and flushes, without adding a newline.
    pub fn write_part(&self, text: &str) {
        let mut stdout = std::io::stdout().lock();
        let _ = stdout
            .write_all(text.as_bytes())
            .and_then(|()| stdout.flush());
    }

    /// Prints a dimmed note on stderr.
    pub fn note(&self, text: &str) {
        print_stderr(&self.error_style.dim(text));
    }

    /// Prints a failure on stderr. With JSON or YAML output, also prints it on stdout.
    pub fn fail(&self, failure: &Failure) -> Exit {
        let _ = std::io::stderr()
            .lock()
            .write_all(self.failure_text(failure).as_bytes());
        let object = serde_json::json!({ "error": failure });
        match self.format {
            Format::Text => {}
            Format::Json => self.write(&pretty(&object)),
            Format::Yaml => self.write(&yaml(&object)),
        }
        failure.exit
    }

    fn failure_text(&self, failure: &Failure) -> String {
        let style = &self.error_style;
        let origin = &failure.origin;
        let message = &failure.message;
        let message = match &origin.agent {
            Some(agent) if origin.source.is_some() => format!("`{agent}` failed: {message}"),
            Some(agent)
                if !message.contains(&format!("`{}`", agent.trim_start_matches("model:"))) =>
            {
                format!("the call to `{agent}` failed: {message}")
            }
            _ => message.clone(),
        };
        let mut text = format!("{} {}\n", style.red("error:"), safe(&message));
        if let Some(hint) = &failure.hint {
            text.push_str(&format!("{} {}\n", style.cyan("hint:"), safe(hint)));
        }
        if let Some(event) = &origin.event {
            text.push_str(&self.why_line(event));
            text.push('\n');
        }
        text
    }

    /// Prints on stderr the command that explains a failed event.
    pub fn point_to_why(&self, event: &str) {
        print_stderr(&self.why_line(event));
    }

    fn why_line(&self, event: &str) -> String {
        format!(
            "{} kgents why {}",
            self.error_style.cyan("next:"),
            one_line(event)
        )
    }
}

/// Writes a line to stderr. Unlike `eprintln!`, it does not panic on a closed pipe.
pub fn print_stderr(text: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{text}");
}

fn pretty<T: Serialize>(value: &T) -> String {
    serde_json::to_string_pretty(value).unwrap_or_default()
}

/// Serializes a value as YAML.
pub fn yaml<T: Serialize>(value: &T) -> String {
    serde_saphyr::to_string(value).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_is_two_lines_and_cannot_move_the_cursor() {
        let output = Output {
            format: Format::Text,
            style: Style::plain(),
            error_style: Style::plain(),
            columns: None,
        };
        let failure = Failure::new(Exit::Failed, "X", "no \u{1b}[2Jway").hint("try that");
        assert_eq!(
            output.failure_text(&failure),
            "error: no [2Jway\nhint: try that\n"
        );
    }

    #[test]
    fn the_same_value_reads_back_from_json_and_yaml() {
        let value = serde_json::json!({"a": [1, "2", null, true], "b": {"c": "x: y\n"}});
        assert_eq!(
            serde_json::from_str::<serde_json::Value>(&pretty(&value)).unwrap(),
            value
        );
        let node = kgents_config_yaml::Node::parse(&yaml(&value)).unwrap();
        let back: serde_json::Value = serde_json::from_str(&node.to_json()).unwrap();
        assert_eq!(back, value);
    }
}
