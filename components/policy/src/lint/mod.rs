//! Finds valid policies that do not do what they seem to say, and corrects them.
//!
//! Reading order: `scope` (what a policy opens), `patterns` (how it compares strings), `names` and
//! `arguments` (whether the mesh and its servers have what it names).

mod arguments;
mod names;
mod patterns;
mod scope;

use serde_json::Value;

use crate::comparison::Comparison;
use crate::condition::Condition;
use crate::expression::of_call;
use crate::load::{LocatedPolicy, load};
use crate::logic::Logic;
use crate::policy_id::id_of;
use crate::problem::Source;
use crate::schema::Vocabulary;

/// The mesh's agents, servers, models and groups. `None` is unknown.
#[derive(Debug, Default)]
pub struct Mesh {
    /// The names of all agents.
    pub agents: Option<Vec<String>>,
    /// Each MCP server's name, and a JSON object with its `tools` and `prompts`.
    pub servers: Option<Vec<(String, Option<String>)>>,
    /// The aliases, and the names and patterns of the models that providers serve.
    pub models: Option<Vec<String>>,
    /// The groups of the API keys.
    pub groups: Vec<String>,
    /// Whether further sets of policies apply.
    pub has_other_policies: bool,
}

/// The findings about one policy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Warning {
    /// The name of its file.
    pub source: String,
    /// Its first line, from 1.
    pub line: u32,
    /// Its id.
    pub policy: String,
    /// One sentence for each finding, without the policy as its subject.
    pub messages: Vec<String>,
    /// The policy with every finding corrected that can be.
    pub correction: Option<String>,
}

/// A valid policy, in Cedar's JSON format.
struct Parsed<'a> {
    located: LocatedPolicy<'a>,
    json: Value,
    condition: Condition,
}

/// A policy under review.
struct Review<'a> {
    policy: &'a Parsed<'a>,
    corrected: Value,
    messages: Vec<String>,
}

/// Returns the warnings, sorted by policy id; none if the sources are invalid.
#[must_use]
pub fn lint(sources: &[Source], mesh: &Mesh) -> Vec<Warning> {
    let loaded = Vocabulary::get().ok().and_then(|it| load(it, sources).ok());
    let policies: Vec<Parsed<'_>> = loaded
        .into_iter()
        .flatten()
        .filter_map(Parsed::new)
        .collect();
    let servers = arguments::Servers::parse(mesh);
    let review = |policy| {
        let mut review = Review::new(policy);
        let declarations = servers.check(&mut review, &policies);
        names::check(&mut review, mesh);
        patterns::check(&mut review, &declarations);
        scope::check(&mut review, &policies, mesh);
        review.into_warning()
    };
    policies.iter().filter_map(review).collect()
}

impl<'a> Parsed<'a> {
    fn new(located: LocatedPolicy<'a>) -> Option<Self> {
        let json = located.written().to_json().ok()?;
        let condition = Condition::of(&json);
        Some(Self {
            located,
            json,
            condition,
        })
    }

    fn is_permit(&self) -> bool {
        self.located.policy.effect() == cedar_policy::Effect::Permit
    }

    fn has(&self, annotation: &str) -> bool {
        self.located.policy.annotation(annotation).is_some()
    }

    /// Reads an atom of its condition as a comparison of an argument.
    fn comparison(&self, atom: &Value, is_positive: bool) -> Option<Comparison> {
        let restricts = !self.is_permit() || self.has("approval");
        let comparison = of_call(&Logic::Atom(atom.clone()), is_positive == restricts);
        comparison.filter(|it| it.path.len() > 1)
    }
}

impl<'a> Review<'a> {
    fn new(policy: &'a Parsed<'a>) -> Self {
        Self {
            policy,
            corrected: policy.json.clone(),
            messages: Vec::new(),
        }
    }

    /// Adds a finding. Returns whether it is new.
    fn warn(&mut self, message: String) -> bool {
        let is_new = !self.messages.contains(&message);
        self.messages.extend(is_new.then_some(message));
        is_new
    }

    /// Replaces each occurrence of an expression in the correction.
    fn replace(&mut self, old: &Value, new: &Value) {
        replace(&mut self.corrected, old, new);
    }

    /// Replaces a field of the correction.
    fn set(&mut self, field: &str, value: Value) {
        if let Some(fields) = self.corrected.as_object_mut() {
            fields.insert(field.to_owned(), value);
        }
    }

    fn into_warning(self) -> Option<Warning> {
        let located = &self.policy.located;
        let corrected = Some(self.corrected).filter(|it| *it != self.policy.json);
        let correction = corrected.and_then(|json| {
            let policy = cedar_policy::Policy::from_json(None, json).ok()?;
            let text = crate::tooling::format(policy.to_string()).ok()?;
            let source = [Source {
                name: String::new(),
                text,
            }];
            load(Vocabulary::get().ok()?, &source).ok()?;
            source.into_iter().next().map(|it| it.text)
        });
        (!self.messages.is_empty()).then(|| Warning {
            source: located.source.name.clone(),
            line: located.line(),
            policy: id_of(&located.policy),
            messages: self.messages,
            correction: correction.map(|text| text.trim_end().to_owned()),
        })
    }
}

fn replace(within: &mut Value, old: &Value, new: &Value) {
    match within {
        _ if within == old => within.clone_from(new),
        Value::Array(elements) => elements.iter_mut().for_each(|it| replace(it, old, new)),
        Value::Object(members) => members.values_mut().for_each(|it| replace(it, old, new)),
        _ => {}
    }
}

/// The name of a compared argument, such as `order.amount`.
fn argument_name(comparison: &Comparison) -> String {
    comparison.path.get(1..).unwrap_or_default().join(".")
}
