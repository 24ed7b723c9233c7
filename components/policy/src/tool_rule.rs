//! Rewrites the policies that read a call's tool, prompt, resource or arguments.
//!
//! A list must show what the caller could call, before there are arguments. So such a policy has
//! one form for each [`Known`], in which a condition on something unknown has the value that favours
//! the caller. Arguments have no declared type, so a further form hides them from the validator.

use std::collections::BTreeSet;

use cedar_policy::{Effect, Policy, ResourceConstraint};
use serde_json::{Value, json};

use crate::comparison::{Comparison, Test, View};
use crate::condition::{Call, Condition};
use crate::expression::{
    ARGUMENTS, CALL, VIEWS, argument_paths, attribute, binary, comparison, context, context_path,
    has, has_argument, of_call, reads, tool_names, view, walk,
};
use crate::logic::Logic;
use crate::policy_id::id_of;
use crate::problem::Mistake;
use crate::views;

/// The context attribute with the results of [`Comparison`]s. The schema lacks it, so no policy can
/// name it.
pub(crate) const RESULTS: &str = "comparisons";

/// How much of a call a query describes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Known {
    All,
    /// The tool or prompt without its arguments, or a resource without its URI.
    Name,
    /// Only the agent.
    Agent,
}

/// What a policy says about calls.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Summary {
    /// The policy's id.
    pub id: String,
    /// The text of its `@approval`.
    pub approval: Option<String>,
    /// Whether it reads `context.args`.
    pub reads_arguments: bool,
    /// The agent that its scope names.
    pub agent: Option<String>,
    /// The names and patterns that it compares `context.tool` with.
    pub tools: BTreeSet<String>,
    /// The top-level arguments that it reads.
    pub arguments: BTreeSet<String>,
}

/// A policy that reads the call, or requires approval.
#[derive(Debug)]
pub(crate) struct ToolRule {
    pub summary: Summary,
    /// Whether it uses `context.args` as a whole.
    pub reads_all_arguments: bool,
    /// Whether it is a `forbid` with `@approval`. Its forms are permits, because a matching forbid
    /// would hide the permits from Cedar's response.
    pub only_holds: bool,
    pub condition: Condition,
    /// Each with its attribute name in [`RESULTS`].
    pub comparisons: Vec<(String, Comparison)>,
    pub for_validation: Policy,
    for_all: Policy,
    for_name: Policy,
    for_agent: Policy,
}

impl ToolRule {
    /// Analyzes a policy. Returns `None` for one that is no such rule.
    pub fn of(policy: &Policy) -> Result<Option<Self>, Mistake> {
        let approval = policy.annotation("approval").map(str::to_owned);
        let text = policy.to_string();
        let may_read = text.contains("context")
            && (text.contains('\\') || CALL.iter().any(|name| text.contains(name)));
        if !may_read && approval.is_none() {
            return Ok(None);
        }
        let complex = |error: &dyn std::fmt::Display| (error.to_string(), "simplify the condition");
        let json = policy.to_json().map_err(|error| complex(&error))?;
        if !reads(&json, &CALL) && approval.is_none() {
            return Ok(None);
        }
        let condition = Condition::of(&json);
        views::check(&condition)?;
        let is_permit = policy.effect() == Effect::Permit || approval.is_some();
        let only_holds = policy.effect() == Effect::Forbid && approval.is_some();
        let mut rewriter = Rewriter {
            id: id_of(policy),
            is_permit,
            restricts: policy.effect() == Effect::Forbid || approval.is_some(),
            comparisons: Vec::new(),
        };
        let mut form = |known| {
            let rewritten = rewriter.rewrite(&condition, known, true);
            let when = |it: &Condition| json!({ "kind": "when", "body": it.to_json() });
            let mut json = json.clone();
            if let Some(fields) = json.as_object_mut() {
                let effect = if is_permit { "permit" } else { "forbid" };
                fields.insert("effect".to_owned(), effect.into());
                let clauses = rewritten.conjuncts().iter().map(when);
                fields.insert("conditions".to_owned(), clauses.collect());
            }
            Policy::from_json(Some(policy.id().clone()), json).map_err(|error| complex(&error))
        };
        let paths = argument_paths(&json);
        let summary = summarize(policy, &json, approval);
        Ok(Some(Self {
            for_validation: if summary.reads_arguments {
                form(None)?
            } else {
                policy.clone()
            },
            for_all: form(Some(Known::All))?,
            for_name: form(Some(Known::Name))?,
            for_agent: form(Some(Known::Agent))?,
            summary,
            reads_all_arguments: paths.iter().any(|(_, path)| path.is_empty()),
            only_holds,
            condition,
            comparisons: rewriter.comparisons,
        }))
    }

    /// The form that is evaluated when this much is known.
    pub const fn policy(&self, known: Known) -> &Policy {
        match known {
            Known::All => &self.for_all,
            Known::Name => &self.for_name,
            Known::Agent => &self.for_agent,
        }
    }

    /// The paths of the arguments on which its result for a call can depend.
    // INVARIANT: if there are none, the form for `Known::Name` gives the call's result.
    pub fn arguments_read(&self, call: Call<'_>) -> Vec<Vec<String>> {
        let atoms = self.condition.for_call(call).1.into_iter();
        let paths = atoms.flat_map(|(atom, _)| argument_paths(atom));
        paths.map(|(_, path)| path).collect()
    }
}

fn summarize(policy: &Policy, json: &Value, approval: Option<String>) -> Summary {
    let mut tools = BTreeSet::new();
    walk(json, |value| tools.extend(tool_names(value)));
    let paths = argument_paths(json).into_iter();
    Summary {
        id: id_of(policy),
        approval,
        reads_arguments: reads(json, &VIEWS),
        agent: match policy.resource_constraint() {
            ResourceConstraint::Eq(agent) => Some(agent.id().unescaped().to_owned()),
            _ => None,
        },
        tools,
        arguments: paths
            .filter_map(|(_, path)| path.into_iter().next())
            .collect(),
    }
}

struct Rewriter {
    id: String,
    /// Whether its forms are permits.
    is_permit: bool,
    /// Whether a match makes a call harder to allow.
    restricts: bool,
    comparisons: Vec<(String, Comparison)>,
}

impl Rewriter {
    /// `known` is `None` in the form for validation. `is_positive` is whether the policy is more
    /// likely to match if the formula is true.
    fn rewrite(
        &mut self,
        formula: &Condition,
        known: Option<Known>,
        is_positive: bool,
    ) -> Condition {
        let (operands, is_any) = match formula {
            Logic::Atom(atom) if !reads(atom, &CALL) => return formula.clone(),
            Logic::Atom(atom) => return self.atom(atom, known, is_positive),
            Logic::Not(operand) => return self.rewrite(operand, known, !is_positive).negated(),
            Logic::All(operands) => (operands, false),
            Logic::Any(operands) => (operands, true),
        };
        let rewritten = operands
            .iter()
            .map(|it| self.rewrite(it, known, is_positive));
        let mut rewritten: Vec<Condition> = rewritten.collect();
        let strict_result = is_positive == self.restricts;
        if known == Some(Known::All) && is_any != strict_result {
            let joined = allowlists(operands, strict_result);
            rewritten.extend(joined.into_iter().map(|it| self.result_of(it)));
        }
        if is_any {
            Logic::Any(rewritten)
        } else {
            Logic::All(rewritten)
        }
    }

    fn atom(&mut self, atom: &Value, known: Option<Known>, is_positive: bool) -> Condition {
        let is_unknown = match known {
            None => return Logic::Atom(for_validation(atom)),
            Some(Known::All) => false,
            Some(Known::Name) => {
                reads(atom, &VIEWS) || comparison(atom).is_some_and(|(path, _)| path == ["uri"])
            }
            Some(Known::Agent) => true,
        };
        if is_unknown {
            return Logic::Atom(json!({ "Value": is_positive == self.is_permit }));
        }
        let unchanged = Logic::Atom(atom.clone());
        if let Some([first, path @ ..]) =
            atom.get("has").and_then(|_| context_path(atom)).as_deref()
            && view(first).is_some_and(|view| view != View::Written)
        {
            return has_argument(path);
        }
        // In an allowlist, Cedar's equality already refuses other types and spellings.
        let needs_more = |it: &Comparison| {
            let mut tests = it.signed_tests();
            let is_subset_test = atom.get("containsAll").is_some();
            it.view != View::Written
                || tests.any(|(test, is_denylist)| {
                    (is_denylist && !is_subset_test) || !matches!(test, Test::OneOf(_))
                })
        };
        match of_call(&unchanged, is_positive == self.restricts).filter(needs_more) {
            Some(comparison) => self.result_of(comparison),
            None => unchanged,
        }
    }

    fn result_of(&mut self, comparison: Comparison) -> Condition {
        // A missing result fails the policy with this name, so it says which value is missing.
        let path = comparison.path.join(".");
        let number = self.comparisons.len();
        let name = format!("{path} ({} #{number})", self.id);
        let result = attribute(attribute(context(), RESULTS), &name);
        self.comparisons.push((name, comparison));
        Logic::Atom(result)
    }
}

/// Joins the alternatives that allow values of the same argument, so that each element of a list
/// may pass another one. Denylists stay apart: two of them can forbid a combination of elements.
fn allowlists(alternatives: &[Condition], strict_result: bool) -> Vec<Comparison> {
    let mut groups: Vec<Vec<Comparison>> = Vec::new();
    let comparisons = alternatives
        .iter()
        .filter_map(|it| of_call(it, strict_result));
    for new in comparisons.filter(|it| it.signed_tests().any(|(_, is_denylist)| !is_denylist)) {
        let is_same = |known: &Comparison| (&known.path, known.view) == (&new.path, new.view);
        match groups.iter_mut().find(|group| group.iter().any(is_same)) {
            Some(group) => group.push(new),
            None => groups.push(vec![new]),
        }
    }
    let is_pattern = |it: &Comparison| {
        it.view != View::Written || it.signed_tests().any(|it| matches!(it.0, Test::Like(_)))
    };
    groups.retain(|group| group.len() > 1 && group.iter().any(is_pattern));
    let join = |group: Vec<Comparison>| {
        let tests = group.iter().map(|it| it.tests.clone());
        let tests = if strict_result {
            Logic::all(tests)
        } else {
            Logic::any(tests)
        };
        Some(Comparison {
            tests,
            needs_list: false,
            ..group.into_iter().next()?
        })
    };
    groups.into_iter().filter_map(join).collect()
}

/// Replaces a condition on arguments by one that only needs them to be present. They are whenever a
/// tool or prompt is.
fn for_validation(atom: &Value) -> Value {
    let tested = context_path(atom).filter(|_| atom.pointer("/has/left") == Some(&context()));
    match tested
        .as_ref()
        .and_then(|path| path.first())
        .map(String::as_str)
    {
        Some("tool" | "prompt") => binary("&&", atom.clone(), has(context(), ARGUMENTS)),
        Some(name) if view(name).is_some() => has(context(), ARGUMENTS),
        _ if reads(atom, &VIEWS) => binary(
            "==",
            attribute(context(), ARGUMENTS),
            attribute(context(), ARGUMENTS),
        ),
        _ => atom.clone(),
    }
}
