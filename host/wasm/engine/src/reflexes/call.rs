//! The records of `wit/call-reflex`. They are declared here instead of generated, so that they share
//! the types of `wit/reflex`. Wasmtime checks them against a component when it is loaded.
#![expect(
    missing_docs,
    reason = "the fields are documented where they are defined, in wit/call-reflex"
)]

use serde::{Deserialize, Serialize};
use wasmtime::component::{ComponentType, Lift, Lower};

use super::{Action, Entry, Moment, Span};

/// The exported interface.
pub const INTERFACE: &str = "kgents:call-reflex/inspect@0.1.0";

/// The kind of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub enum Kind {
    #[component(name = "message")]
    Message,
    #[component(name = "tool")]
    Tool,
    #[component(name = "model")]
    Model,
}

/// The author of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub enum Role {
    #[component(name = "system")]
    System,
    #[component(name = "user")]
    User,
    #[component(name = "assistant")]
    Assistant,
    #[component(name = "tool")]
    Tool,
    #[component(name = "definition")]
    Definition,
}

/// One text of a request or response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lower)]
#[component(record)]
pub struct Part {
    pub role: Role,
    pub start: u32,
    #[component(name = "scan-from")]
    pub scan_from: u32,
    pub end: u32,
    #[component(name = "is-open")]
    pub is_open: bool,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lower)]
#[component(enum)]
#[repr(u8)]
pub enum Outcome {
    #[component(name = "ok")]
    Ok,
    #[component(name = "error")]
    Error,
    #[component(name = "timeout")]
    Timeout,
}

/// The state of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lower)]
#[component(record)]
pub struct Response {
    #[component(name = "is-last")]
    pub is_last: bool,
    pub outcome: Outcome,
    pub latency: Span,
}

/// The input of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ComponentType, Lower)]
#[component(record)]
pub struct Call {
    pub now: Moment,
    pub group: Option<String>,
    pub kind: Kind,
    pub method: String,
    pub caller: String,
    pub groups: Vec<String>,
    pub origin: String,
    pub target: Option<String>,
    pub skill: Option<String>,
    pub tool: String,
    pub arguments: Vec<(String, String)>,
    pub model: String,
    #[component(name = "budget-left")]
    pub budget_left: f64,
    pub headers: Vec<(String, String)>,
    pub text: String,
    pub parts: Vec<Part>,
    pub response: Option<Response>,
}

impl Call {
    /// Adds the input [`super::Input::Names`]. `names` returns the names of the part with an index.
    pub fn add_names<'a, N: IntoIterator<Item = &'a str>>(&mut self, names: impl Fn(usize) -> N) {
        let mut starts = std::collections::HashMap::new();
        for (index, part) in std::mem::take(&mut self.parts).into_iter().enumerate() {
            for name in names(index).into_iter().filter(|name| !name.is_empty()) {
                let start = *starts.entry(name).or_insert_with(|| {
                    self.text.extend(["\n", name]);
                    (self.text.len() - name.len()) as u32
                });
                let end = start + name.len() as u32;
                self.parts.push(Part {
                    start,
                    scan_from: end,
                    end,
                    ..part
                });
            }
            self.parts.push(part);
        }
    }

    /// A request of this kind without a caller or content.
    pub const fn empty(kind: Kind, now: Moment) -> Self {
        Self {
            now,
            group: None,
            kind,
            method: String::new(),
            caller: String::new(),
            groups: Vec::new(),
            origin: String::new(),
            target: None,
            skill: None,
            tool: String::new(),
            arguments: Vec::new(),
            model: String::new(),
            budget_left: 1.0,
            headers: Vec::new(),
            text: String::new(),
            parts: Vec::new(),
            response: None,
        }
    }

    /// The size of its text and arguments, which scales the limits of a run.
    pub fn content_bytes(&self) -> usize {
        let arguments = self.arguments.iter();
        let arguments: usize = arguments
            .map(|(name, value)| 16 + name.len() + value.len())
            .sum();
        self.text.len() + self.parts.len() * size_of::<Part>() + arguments
    }
}

/// Replaces a range of the text.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lift)]
#[component(record)]
pub struct Redaction {
    pub start: u32,
    pub end: u32,
    pub category: String,
    pub replacement: String,
}

/// Sets a tool's argument.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lift)]
#[component(record)]
pub struct Argument {
    pub name: String,
    pub value: String,
    #[component(name = "is-default")]
    pub is_default: bool,
}

/// Limits a model's output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, ComponentType, Lift)]
#[component(record)]
pub struct OutputCap {
    pub tokens: u32,
    #[component(name = "is-default")]
    pub is_default: bool,
}

/// Sends a share of new conversations to another agent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ComponentType, Lift)]
#[component(record)]
pub struct Canary {
    pub agent: String,
    pub share: f64,
}

/// A change to the call.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, ComponentType, Lift)]
#[component(variant)]
pub enum Change {
    #[component(name = "redact")]
    Redact(Redaction),
    #[component(name = "hold")]
    Hold(u32),
    #[component(name = "set-argument")]
    SetArgument(Argument),
    #[component(name = "cap-output")]
    CapOutput(OutputCap),
    #[component(name = "route-model")]
    RouteModel(String),
    #[component(name = "canary")]
    Canary(Canary),
}

/// The result of a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, ComponentType, Lift)]
#[component(record)]
pub struct Reaction {
    pub fired: bool,
    pub actions: Vec<Action>,
    pub changes: Vec<Change>,
    pub memory: Option<Vec<Entry>>,
}

impl From<super::Reaction> for Reaction {
    fn from(reaction: super::Reaction) -> Self {
        Self {
            fired: reaction.fired,
            actions: reaction.actions,
            changes: Vec::new(),
            memory: reaction.memory,
        }
    }
}
