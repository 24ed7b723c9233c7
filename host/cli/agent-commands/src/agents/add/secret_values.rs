//! Takes the values that may be secrets out of a card, and makes the card refer to files instead.
//!
//! Every value of a variable or header moves, since no rule tells a password from a setting. An
//! argument or URL moves if it seems to have a credential, because those say what the agent is.

use std::cell::Cell;
use std::path::Path;

use kgents_config::secrets::credentials_mut;
use kgents_types::resources::{Credentials, EnvValue, Spec, secret_reference};
use kgents_upstream::dial::variables::expand;
use kgents_upstream::masking::{SCHEMES, Secrets, masked_url};

/// Well below the limit of file systems.
const FILE_NAME_CHARS_MAX: usize = 100;

/// Rewrites `spec` to refer to files in `folder`, and returns their names and contents. `expanded` has
/// the values that an import took from its environment.
pub fn take(spec: &mut Spec, expanded: &[String], folder: &str) -> Vec<(String, String)> {
    let mut files = Files {
        folder,
        all: Vec::new(),
    };
    // A folder such as that of `${HOME}` is no secret.
    let is_secret = |value: &&String| !value.is_empty() && !is_existing_path(value);
    let has_expanded = |text: &str| {
        let mut secrets = expanded.iter().filter(is_secret);
        secrets.any(|secret| secret.split_whitespace().any(|word| text.contains(word)))
    };
    for interface in &mut spec.interfaces {
        if masked_url(&interface.url) != interface.url || has_expanded(&interface.url) {
            files.replace("url", &mut interface.url);
        }
    }
    if let Some(program) = &mut spec.program {
        let arguments = program.command.get_mut(1..).unwrap_or_default();
        let mut credentials = Secrets::default();
        credentials.add_arguments(arguments);
        for (number, argument) in (1..).zip(arguments) {
            if credentials.is_in(argument) || has_expanded(argument) {
                files.replace(&format!("argument-{number}"), argument);
            }
        }
        for (name, value) in &mut program.env {
            if let EnvValue::Text(text) = value
                && let Some(file) = files.take_value(name, text)
            {
                *value = EnvValue::File { file };
            }
        }
    }
    for credentials in credentials_mut(spec.credentials.as_mut()) {
        if let Credentials::Header(header) = credentials
            && let Some(text) = &mut header.value
            && let Some(file) = files.take_value(&header.name, text)
        {
            header.value = None;
            header.file = Some(file);
        }
    }
    files.all
}

fn is_existing_path(value: &str) -> bool {
    let path = Path::new(value);
    path.is_absolute() && path.exists()
}

struct Files<'a> {
    /// Relative to the mesh folder.
    folder: &'a str,
    all: Vec<(String, String)>,
}

impl Files<'_> {
    /// Moves the value of a variable or header, in which `${NAME}` expands. Returns the file if the
    /// card is to name it under `file`. Otherwise `text` has no secret, or has become a reference.
    fn take_value(&mut self, name: &str, text: &mut String) -> Option<String> {
        let has_variable = Cell::new(false);
        let literal = expand(text, |_| {
            has_variable.set(true);
            Some(String::new())
        });
        let literal = literal.unwrap_or_else(|_| text.clone());
        if literal.trim().is_empty() || (has_variable.get() && is_only_scheme(&literal)) {
            return None;
        }
        // The mesh trims the content of a `file`, and expands nothing in it.
        if has_variable.get() || literal.trim() != literal {
            self.replace(name, text);
            return None;
        }
        Some(self.add(name, literal))
    }

    /// Moves `text` as it is, and leaves a reference.
    fn replace(&mut self, name: &str, text: &mut String) {
        // The mesh drops one line ending.
        let file = self.add(name, format!("{text}\n"));
        *text = secret_reference::to(&file);
    }

    /// Returns the path of the new file. Names differ also on a file system that ignores case.
    fn add(&mut self, name: &str, content: String) -> String {
        let is_safe = |char: char| char.is_ascii_alphanumeric() || char == '-';
        let safe = name.replace(|char| !is_safe(char), "_");
        let first = format!("{safe:_<1.FILE_NAME_CHARS_MAX$}");
        let mut name = first.clone();
        for number in 2.. {
            let mut taken = self.all.iter();
            if !taken.any(|(taken, _)| taken.eq_ignore_ascii_case(&name)) {
                break;
            }
            name = format!("{first}.{number}");
        }
        let path = format!("{}/{name}", self.folder);
        self.all.push((name, content));
        path
    }
}

/// Whether the text around variables is only punctuation and a word such as `Bearer`.
fn is_only_scheme(literal: &str) -> bool {
    let mut words = literal.split(|char: char| !char.is_alphanumeric());
    let is_scheme = |word: &str| SCHEMES.iter().any(|own| own.eq_ignore_ascii_case(word));
    words.all(|word| word.is_empty() || is_scheme(word))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Returns the rewritten spec, and the files by name.
    fn check(mut spec: Value, expanded: &[&str]) -> (Value, Value) {
        spec["description"] = json!("");
        let mut spec: Spec = serde_json::from_value(spec).unwrap();
        let expanded: Vec<String> = expanded.iter().map(ToString::to_string).collect();
        let files = take(&mut spec, &expanded, "secrets/a");
        (json!(spec), files.into_iter().collect())
    }

    #[test]
    fn every_value_of_a_variable_moves_unless_it_is_empty_or_only_refers() {
        let env = json!({
            "KEY": "a$${b}", "key": "lower", "../x": "1", "EMPTY": "", "SAME": "${env:SAME}",
            "PEM": "line\n", "MIXED": "hunter2@${HOST}", "DEFAULT": "${A:-hunter2}",
        });
        let (spec, files) = check(json!({"program": {"command": ["a"], "env": env}}), &[]);
        let expected = json!({
            "KEY": {"file": "secrets/a/KEY"}, "key": {"file": "secrets/a/key.2"},
            "../x": {"file": "secrets/a/___x"}, "EMPTY": "", "SAME": "${env:SAME}",
            "PEM": "${file:secrets/a/PEM}", "MIXED": "${file:secrets/a/MIXED}",
            "DEFAULT": "${file:secrets/a/DEFAULT}",
        });
        assert_eq!(spec["program"]["env"], expected);
        let expected = json!({
            "KEY": "a${b}", "key.2": "lower", "___x": "1", "PEM": "line\n\n",
            "MIXED": "hunter2@${HOST}\n", "DEFAULT": "${A:-hunter2}\n",
        });
        assert_eq!(files, expected);
    }

    #[test]
    fn an_argument_moves_if_it_has_a_credential_or_the_value_of_a_variable() {
        let command = "npx -y server /docs --token pw1 postgres://app:hunter2@db/app opensesame";
        let command: Vec<&str> = command.split(' ').collect();
        let spec = json!({"program": {"command": command}});
        let (spec, files) = check(spec, &["opensesame", "/", ""]);
        assert_eq!(
            spec["program"]["command"][7],
            "${file:secrets/a/argument-7}"
        );
        let expected = json!({
            "argument-5": "pw1\n", "argument-6": "postgres://app:hunter2@db/app\n",
            "argument-7": "opensesame\n",
        });
        assert_eq!(files, expected);
    }

    #[test]
    fn headers_and_a_url_with_a_key_move() {
        let header = |name, value| json!({"header": {"name": name, "value": value}});
        let (spec, files) = check(
            json!({
                "interfaces": [{"url": "https://a.example/mcp?k=1"}, {"url": "https://a.example/mcp"}],
                "credentials": [header("Authorization", "Bearer ${KEY}"), header("X-Key", "Bearer b")],
            }),
            &[],
        );
        let moved = json!({"header": {"name": "X-Key", "file": "secrets/a/X-Key"}});
        assert_eq!(
            spec["credentials"],
            json!([header("Authorization", "Bearer ${KEY}"), moved])
        );
        let expected = json!({"url": "https://a.example/mcp?k=1\n", "X-Key": "Bearer b"});
        assert_eq!(files, expected);
    }
}
