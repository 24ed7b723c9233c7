//! A rule's examples, which are its tests. Each has a [`Stimulus`] and a memory as input, and
//! [`Example::unmet`] checks the reaction.
//!
//! In reading order: `given` and `call` (input), `expected` (assertions), `action_view` and `change_view` (the form in which
//! actions are compared), `run`.

mod action_view;
mod call;
mod change_view;
mod expected;
mod given;
mod run;

use kgents_config_yaml::{Key, Node, Value, schema_of, shape};
use kgents_engine::reflexes::{Entry, Manifest, Stimulus, call::Call};

pub use run::{FailedExample, prove};

use crate::cel::scope::Scope;
use crate::diagnostic::Mistake;
use crate::program::Program;
use crate::rule::Reader;
use crate::rule::part::Part;
use crate::{formats, spec};
pub use action_view::{ActionView, ViewValue};

/// An example, ready to be run.
#[derive(Clone, Debug, PartialEq)]
pub struct Example {
    /// The example's title.
    pub name: String,
    /// Line of the file where it begins, 1-based.
    pub line: u64,
    /// The event that triggers the rule.
    pub stimulus: Stimulus,
    /// For a rule with `calls`, the input in place of `stimulus`.
    pub call: Option<Call>,
    /// The rule's memory before the run.
    pub memory: Vec<Entry>,
    /// The expected actions, each once; empty if the rule must not fire.
    wanted: Vec<ActionView>,
}

impl Example {
    /// The actions that must occur; empty if the rule must not act.
    pub fn wanted(&self) -> &[ActionView] {
        &self.wanted
    }
}

/// The input of one run.
#[derive(Clone, Debug, PartialEq)]
pub struct Given {
    /// The event that triggers the rule.
    pub stimulus: Stimulus,
    /// For a rule with `calls`, the input in place of `stimulus`.
    pub call: Option<Call>,
    /// The memory, if the text has one.
    pub memory: Option<Vec<Entry>>,
}

/// Like [`parse_stimulus`], for any reflex.
///
/// # Errors
/// Every mistake, with its place in `text`.
pub fn parse_given(text: &str, manifest: &Manifest) -> Result<Given, Vec<Mistake>> {
    let scope = Scope {
        trigger: &manifest.trigger,
        calls: manifest.calls.as_ref(),
        memory: &manifest.memory,
        invalid_cells: &[],
    };
    parse(text, scope)
}

/// Parses a stimulus in the syntax of an example's `given`, such as `{ group: a, sensed: [ {} ] }`.
/// Also returns the memory, if the text has one.
///
/// # Errors
/// Every mistake, with its place in `text`.
pub fn parse_stimulus(
    text: &str,
    program: &Program,
) -> Result<(Stimulus, Option<Vec<Entry>>), Vec<Mistake>> {
    let scope = Scope {
        trigger: &program.trigger,
        calls: program.calls.as_ref(),
        memory: &program.memory,
        invalid_cells: &[],
    };
    parse(text, scope).map(|given| (given.stimulus, given.memory))
}

fn parse(text: &str, scope: Scope<'_>) -> Result<Given, Vec<Mistake>> {
    let mut node = Node::parse(text).map_err(|mistake| vec![mistake.into()])?;
    if node.value == Value::Null {
        node.value = Value::Map(Vec::new());
    }
    let wrong = shape::check(&node, &schema_of::<spec::Given>(), formats::check);
    let mut reader = Reader::new(text, wrong.into_iter().map(Mistake::from).collect());
    let given: Option<spec::Given> = reader.typed(&Part::whole(&node));
    let line = node.line;
    let column = node.column;
    let key = Key {
        name: "given".to_owned(),
        line,
        column,
    };
    let example = Node {
        value: Value::Map(vec![(key, node)]),
        line,
        column,
    };
    let part = Part::whole(&example);
    let read = given.and_then(|given| {
        let remembers = part.get("given")?.get("memory").is_some();
        let memory = reader.facts(&part, "given.memory", &given.memory, scope);
        let (stimulus, call) = reader.input(&part, given, scope)?;
        Some(Given {
            stimulus,
            call,
            memory: remembers.then_some(memory),
        })
    });
    match read {
        Some(read) if reader.mistakes.is_empty() => Ok(read),
        _ => Err(reader.mistakes),
    }
}

impl Reader<'_> {
    /// Reads the examples, skipping invalid ones.
    pub fn examples(&mut self, spec: &Part<'_>, scope: Scope<'_>) -> Vec<Example> {
        let Some(part) = spec.get("examples") else {
            return Vec::new();
        };
        let mut examples = Vec::new();
        for part in part.items() {
            // Read `given` and `expect` separately, so that an error in one does not hide the other's.
            let given: Option<spec::Given> = match part.get("given") {
                Some(given) => self.typed(&given),
                None => Some(spec::Given::default()),
            };
            let expect = part.get("expect");
            let expect: Option<spec::Expect> = expect.and_then(|expect| self.typed(&expect));
            let situation = given.and_then(|given| {
                let memory = self.facts(&part, "given.memory", &given.memory, scope);
                Some((self.input(&part, given, scope)?, memory))
            });
            let wanted = expect.map(|expect| self.expected(&part, expect, scope));
            let name = part.get("name");
            let name = name.as_ref().and_then(|name| name.node.text());
            if let (Some(((stimulus, call), memory)), Some(wanted), Some(name)) =
                (situation, wanted, name)
            {
                examples.push(Example {
                    name: name.to_owned(),
                    line: part.node.line,
                    stimulus,
                    call,
                    memory,
                    wanted,
                });
            }
        }
        examples
    }
}
