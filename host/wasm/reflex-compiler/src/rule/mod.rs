//! Reads a rule from a YAML document, continuing after errors so that one does not hide the
//! next.
//!
//! In reading order: [`unsupported`], [`trigger`], [`actions`], `changes`, [`warnings`],
//! `pitfalls`.

pub mod actions;
mod changes;
pub(crate) mod misplaced;
pub mod part;
mod pitfalls;
mod redact;
pub mod trigger;
pub mod unsupported;
mod value;
pub mod warnings;

use serde::de::DeserializeOwned;

use crate::cel::check::Checker;
use crate::cel::parse::parse;
use crate::cel::scope::Scope;
use crate::cel::types::of_literal;
use crate::cel::{Problem, addresses};
use crate::diagnostic::Mistake;
use crate::program::{Expr, Literal, Type};
use part::Part;

/// Reads the parts of one document.
#[derive(Debug)]
pub struct Reader<'a> {
    /// The file's text.
    pub(crate) file: &'a str,
    /// The errors found so far.
    pub mistakes: Vec<Mistake>,
    /// Valid parts that probably do not do what the author expects.
    pub warnings: Vec<Mistake>,
    /// Paths with schema errors, which are not checked further.
    invalid_paths: Vec<String>,
    /// Numbers the variables of macros.
    pub(crate) next: u32,
}

impl<'a> Reader<'a> {
    /// Creates a reader of `file` that starts with the schema's errors.
    pub fn new(file: &'a str, mistakes: Vec<Mistake>) -> Self {
        let invalid_paths = mistakes.iter().map(|mistake| mistake.path.clone());
        Self {
            file,
            invalid_paths: invalid_paths.collect(),
            mistakes,
            warnings: Vec::new(),
            next: 0,
        }
    }

    /// Records an error.
    pub fn report(&mut self, mistake: Mistake) {
        self.mistakes.push(mistake);
    }

    /// Whether a part and everything below it passed the schema.
    pub fn passed_schema(&self, part: &Part<'_>) -> bool {
        !self.invalid_paths.iter().any(|invalid_paths| {
            let below = invalid_paths.strip_prefix(part.path.as_str());
            let is_root = part.path.is_empty();
            below.is_some_and(|below| is_root || below.is_empty() || below.starts_with(['.', '[']))
        })
    }

    /// Deserializes a part; `None` if it has a schema error.
    pub fn typed<T: DeserializeOwned>(&mut self, part: &Part<'_>) -> Option<T> {
        if !self.passed_schema(part) {
            return None;
        }
        match serde_json::from_str(&part.node.to_json()) {
            Ok(value) => Some(value),
            // Report anything that the schema missed.
            Err(_) => {
                let name = part.path.rsplit('.').next().unwrap_or_default();
                let message = format!("invalid value for `{name}`");
                self.report(Mistake::at(part.node, &*part.path, message));
                None
            }
        }
    }

    /// Runs `read` with a type checker, and reports its errors at their positions in `part`.
    pub fn text(
        &mut self,
        part: &Part<'_>,
        read: impl FnOnce(&mut Checker<'_>) -> Option<Expr>,
        scope: Scope<'_>,
    ) -> Option<Expr> {
        let mut checker = Checker::new(scope, &mut self.next);
        let expr = read(&mut checker);
        let mut found = std::mem::take(&mut checker.found);
        if let Some((message, hint)) = expr.as_ref().and_then(addresses::in_comparisons) {
            let length = part.node.text().map_or(0, |text| text.trim_end().len());
            found.push(Problem::new(0..length, message).hint(hint));
        }
        let warnings = std::mem::take(&mut checker.warnings);
        self.warnings
            .extend(Mistake::of_text(self.file, part.node, &part.path, warnings));
        let is_valid = found.is_empty();
        self.problems(part, found);
        expr.filter(|_| is_valid)
    }

    fn problems(&mut self, part: &Part<'_>, found: Vec<Problem>) {
        self.mistakes
            .extend(Mistake::of_text(self.file, part.node, &part.path, found));
    }

    /// Reads the condition of the rule or of one action, which defaults to true.
    pub fn when(&mut self, spec: &Part<'_>, scope: Scope<'_>) -> Option<Expr> {
        let constant = |truth| Some(of_literal(Literal::Bool(truth)));
        let Some(part) = spec.get("when") else {
            return constant(true);
        };
        if !self.passed_schema(&part) {
            return None;
        }
        let Some(text) = part.node.text() else {
            return constant(part.node.value != kgents_config_yaml::Value::Truth(false));
        };
        let read = |checker: &mut Checker<'_>| match parse(text, 0, false) {
            Ok((tree, _)) => checker.typed(&tree, &Type::Bool),
            Err(problem) => {
                checker.found.push(problem);
                None
            }
        };
        let mut when = self.text(&part, read, scope)?;
        text.trim().clone_into(&mut when.text);
        Some(when)
    }

    /// Reports only the syntax errors of `when`, for a rule whose trigger is unknown.
    pub fn grammar(&mut self, spec: &Part<'_>) {
        if let Some(part) = spec.get("when")
            && let Some(text) = part.node.text()
            && let Err(problem) = parse(text, 0, false)
        {
            self.problems(&part, vec![problem]);
        }
    }
}
