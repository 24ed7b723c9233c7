//! Reads a rule from a YAML document, continuing after errors so that one does not hide the
//! next.
//!
//! In reading order: [`unsupported`], [`trigger`], [`actions`].

pub mod actions;
pub mod part;
pub mod trigger;
pub mod unsupported;

use serde::de::DeserializeOwned;

use crate::cel::Problem;
use crate::cel::check::Checker;
use crate::cel::parse::parse;
use crate::cel::scope::Scope;
use crate::cel::types::of_literal;
use crate::diagnostic::Mistake;
use crate::program::{Expr, Literal, Type};
use part::Part;

/// Reads the parts of one document.
#[derive(Debug)]
pub struct Reader<'a> {
    /// The file's text.
    file: &'a str,
    /// Everything wrong so far.
    pub mistakes: Vec<Mistake>,
    /// Where the schema found something; these parts are not read any further.
    broken: Vec<String>,
    /// Numbers the variables of macros.
    next: u32,
}

impl<'a> Reader<'a> {
    /// A reader of `file`, in which these mistakes are known.
    pub fn new(file: &'a str, mistakes: Vec<Mistake>) -> Self {
        let broken = mistakes.iter().map(|mistake| mistake.path.clone());
        Self {
            file,
            broken: broken.collect(),
            mistakes,
            next: 0,
        }
    }

    /// One more mistake.
    pub fn say(&mut self, mistake: Mistake) {
        self.mistakes.push(mistake);
    }

    /// Whether the schema found nothing in a part.
    pub fn sound(&self, part: &Part<'_>) -> bool {
        !self.broken.iter().any(|broken| {
            let below = broken.strip_prefix(part.path.as_str());
            let is_whole = part.path.is_empty();
            below.is_some_and(|below| is_whole || below.is_empty() || below.starts_with(['.', '[']))
        })
    }

    /// A part as its type; none where the schema found something in it.
    pub fn typed<T: DeserializeOwned>(&mut self, part: &Part<'_>) -> Option<T> {
        if !self.sound(part) {
            return None;
        }
        match serde_json::from_str(&part.node.to_json()) {
            Ok(value) => Some(value),
            // What the schema might miss still ends as a mistake.
            Err(_) => {
                let name = part.path.rsplit('.').next().unwrap_or_default();
                let message = format!("invalid value for `{name}`");
                self.say(Mistake::at(part.node, &*part.path, message));
                None
            }
        }
    }

    /// What `read` makes of the text of a part; what it finds wrong is shown there.
    pub fn text(
        &mut self,
        part: &Part<'_>,
        read: impl FnOnce(&mut Checker<'_>) -> Option<Expr>,
        scope: Scope<'_>,
    ) -> Option<Expr> {
        let mut checker = Checker::new(scope, &mut self.next);
        let expr = read(&mut checker);
        let found = std::mem::take(&mut checker.found);
        let whole = found.is_empty();
        self.problems(part, found);
        expr.filter(|_| whole)
    }

    fn problems(&mut self, part: &Part<'_>, found: Vec<Problem>) {
        self.mistakes
            .extend(Mistake::of_text(self.file, part.node, &part.path, found));
    }

    /// The condition; true where there is none.
    pub fn when(&mut self, spec: &Part<'_>, scope: Scope<'_>) -> Option<Expr> {
        let fixed = |truth| Some(of_literal(Literal::Bool(truth)));
        let Some(part) = spec.get("when") else {
            return fixed(true);
        };
        if !self.sound(&part) {
            return None;
        }
        let Some(text) = part.node.text() else {
            return fixed(part.node.value != kgents_config_yaml::Value::Truth(false));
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

    /// What is wrong with the grammar of expressions where no type can be known.
    pub fn grammar(&mut self, spec: &Part<'_>) {
        if let Some(part) = spec.get("when")
            && let Some(text) = part.node.text()
            && let Err(problem) = parse(text, 0, false)
        {
            self.problems(&part, vec![problem]);
        }
    }
}
