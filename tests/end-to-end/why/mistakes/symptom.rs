//! What a user sees of a failure: in a command's output, in a response, and in `kgents why`.

use std::process::Command;

use kgents_tests::{Answer, Client, Mesh};
use serde_json::{Value, json};

pub type Outcome = Result<(), Symptom>;

#[derive(Clone, Debug, Default)]
pub struct Symptom {
    /// The error's message. If it is empty, `why` supplies that of the cause.
    pub message: String,
    /// The error, and what `why` says before its advice.
    pub text: String,
    /// The `Next:` of `why`. For a failure without an audit event, the error's hint.
    pub advice: String,
    /// The command in the advice.
    pub command: Option<String>,
    pub event: Option<String>,
}

impl Symptom {
    /// A failure without an audit event.
    pub fn new(message: &str, hint: &str) -> Self {
        let is_runnable = |quoted: &&str| {
            let is_placeholder = |word: &str| word.chars().all(|it| it.is_ascii_uppercase());
            quoted.starts_with("kgents ") && !quoted.split(' ').any(is_placeholder)
        };
        Self {
            message: message.to_owned(),
            text: format!("{message}\n{hint}"),
            advice: hint.to_owned(),
            command: hint.split('`').find(is_runnable).map(str::to_owned),
            event: None,
        }
    }

    /// Reads an error as the command line prints it.
    pub fn printed(output: &str) -> Self {
        let line = |label| output.lines().find_map(|line| line.strip_prefix(label));

        let message = line("error: ").unwrap_or(output.trim());
        Self {
            text: output.to_owned(),
            event: event_in(output),
            ..Self::new(message, line("hint: ").unwrap_or_default())
        }
    }

    /// An error whose last clause is its fix.
    pub fn with_fix(text: &str) -> Self {
        let (message, fix) = text.rsplit_once("; ").unwrap_or((text, text));
        Self::new(message, fix)
    }

    /// Adds what `kgents why EVENT` tells the operator.
    pub fn explained(mut self, mesh: &Mesh) -> Result<Self, String> {
        let Some(event) = &self.event else {
            return Ok(self);
        };
        let output = mesh.cli(&["why", event, "--output", "json"]);
        if output.code != 0 {
            return Err(format!("`why` fails: {output:?}"));
        }
        let why = output.json();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        if why["next"].is_null() {
            return Err(format!(
                "`why` has no advice: {}\n{}",
                self.text, why["text"]
            ));
        }
        if self.message.is_empty() {
            self.message = text(&why["cause"]["message"]);
        }
        let explanation = text(&why["text"]);
        let (diagnosis, _) = explanation.rsplit_once("Next: ").unwrap();
        self.text = format!("{}\n{diagnosis}", self.text);
        self.advice = text(&why["next"]["text"]);
        self.command = why["next"]["command"].as_str().map(str::to_owned);
        if let Some(command) = &self.command {
            assert!(explanation.ends_with(command), "{explanation}");
            self.advice += &format!(" `{command}`");
        }
        Ok(self)
    }
}

fn event_in(text: &str) -> Option<String> {
    let mut words = text.split(|it: char| !it.is_alphanumeric() && it != '-');
    words.find(|it| it.starts_with("evt-")).map(str::to_owned)
}

fn outcome(command: &mut Command) -> Outcome {
    let output = command.output().unwrap();
    if output.status.success() {
        Ok(())
    } else {
        Err(Symptom::printed(&String::from_utf8_lossy(&output.stderr)))
    }
}

/// Runs a command as the operator.
pub fn cli(mesh: &Mesh, args: &[&str]) -> Outcome {
    outcome(mesh.command().args(args))
}

/// Runs a command as a user without rights of her own.
pub fn cli_as(mesh: &Mesh, user: &str, args: &[&str]) -> Outcome {
    let mut command = mesh.command();
    command.env("KGENTS_TOKEN", mesh.token(&["--user", user]));
    outcome(command.args(["--server", mesh.url()]).args(args))
}

/// The first problem with these words that `kgents check` finds.
pub fn checked(mesh: &Mesh, about: &str) -> Outcome {
    let report = mesh.cli(&["check", "--output", "json"]).json();
    let mut findings = report["findings"].as_array().unwrap().iter();
    findings
        .find(|it| it["level"] != "ok" && it.to_string().contains(about))
        .map_or(Ok(()), |it| {
            let [message, fix] = ["message", "mend"].map(|key| it[key].as_str().unwrap());
            // A message can have a more exact fix than its finding.
            let exact = Some(Symptom::with_fix(message)).filter(|it| it.command.is_some());
            Err(exact.unwrap_or_else(|| Symptom::new(message, fix)))
        })
}

/// The outcome of a response of A2A, MCP or a model API.
pub fn answered(answer: &Answer) -> Outcome {
    let text = answer.text();
    let mut documents = text.lines().map(|line| line.trim_start_matches("data:"));
    let body: Option<Value> = documents.find_map(|line| serde_json::from_str(line).ok());
    let body = body.unwrap_or_default();
    let (message, hint) = if body["result"]["isError"] == true {
        let message = body["result"]["content"][0]["text"].as_str().unwrap();
        (message.to_owned(), String::new())
    } else if let Some(message) = body["error"]["message"].as_str() {
        let hint = body["error"]["data"][0]["metadata"]["hint"].as_str();
        (message.to_owned(), hint.unwrap_or_default().to_owned())
    } else if answer.status != 200 {
        (text, String::new())
    } else {
        return Ok(());
    };
    Err(Symptom {
        event: event_in(answer.header("kgents-event").unwrap_or(&message)),
        ..Symptom::new(&message, &hint)
    })
}

/// Sends a message to the agent `expenses`.
pub fn say(client: &Client, text: &str) -> Outcome {
    answered(&client.say("/agents/expenses", text))
}

/// Calls a tool as an MCP client.
pub fn call_tool(client: &Client, server: &str, tool: &str, arguments: &Value) -> Outcome {
    let params = json!({ "name": tool, "arguments": arguments });
    let path = format!("/agents/{server}/mcp");
    answered(&client.mcp(&path, "tools/call", &params).send())
}
