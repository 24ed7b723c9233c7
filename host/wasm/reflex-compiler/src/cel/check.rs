//! The type checker: resolves every name in a syntax tree and gives every node a type. It
//! reports all errors except those that only follow from another.

use std::ops::Range;

use super::Problem;
use super::ast::{Kind as Node, Name, Tree};
use super::doubtful::{self, Doubt};
use super::functions::METHODS;
use super::scope::{self, Scope};
use super::types::{a, adopt, conversion_hint, fits, of_literal};
use crate::diagnostic::unknown;
use crate::program::{Expr, Field, Function, Kind, Literal, Record, Type};

/// Type-checks the expressions in one field of a rule.
#[derive(Debug)]
pub struct Checker<'a> {
    pub(super) scope: Scope<'a>,
    /// The errors found so far.
    pub found: Vec<Problem>,
    /// Valid expressions that are probably mistakes.
    pub warnings: Vec<Problem>,
    /// Variables of the enclosing macros, innermost last.
    pub(super) locals: Vec<(String, u32, Type)>,
    /// The next variable's number, unique in the program.
    pub(super) next: &'a mut u32,
    /// Whether to report comparisons that can never be true. The CEL semantics tests turn it off.
    pub rejects_impossible: bool,
}

impl<'a> Checker<'a> {
    /// Creates a checker for expressions in `scope`. `next` is the counter that numbers variables.
    pub const fn new(scope: Scope<'a>, next: &'a mut u32) -> Self {
        Self {
            scope,
            found: Vec::new(),
            warnings: Vec::new(),
            locals: Vec::new(),
            next,
            rejects_impossible: true,
        }
    }

    pub(super) fn report(&mut self, problem: Problem) -> Option<Expr> {
        self.found.push(problem);
        None
    }

    /// Records a warning about the text at `at`, if there is a doubt.
    pub(super) fn warn(&mut self, at: &Range<usize>, doubt: Option<Doubt>) {
        let problem = |(message, hint)| Problem::new(at.clone(), message).hint(hint);
        self.warnings.extend(doubt.map(problem));
    }

    /// Checks that `tree` has the type `expected`. On `None`, an error is in [`found`](Self::found).
    pub fn typed(&mut self, tree: &Tree, expected: &Type) -> Option<Expr> {
        let mut expr = self.expr(tree)?;
        if adopt(&mut expr, expected) {
            return Some(expr);
        }
        let message = format!("expected {}, found {}", a(expected), a(&expr.of));
        let problem = Problem::new(tree.at.clone(), message);
        self.report(match conversion_hint(&expr, expected) {
            Some(hint) => problem.hint(hint),
            None => problem,
        })
    }

    /// Checks `tree` and infers its type.
    pub fn expr(&mut self, tree: &Tree) -> Option<Expr> {
        match &tree.kind {
            Node::Literal(literal) => Some(of_literal(literal.clone())),
            Node::Null => self.report(
                Problem::new(
                    tree.at.clone(),
                    "`null` is valid CEL but is not supported in reflexes",
                )
                .hint("use `has(…)` to test whether a value is present"),
            ),
            Node::Name(name) => self.name(name, tree),
            Node::Member(of, name) => self.member(of, name),
            Node::Call(None, name, arguments) => self.global_function(tree, name, arguments),
            Node::Call(Some(receiver), name, arguments) => {
                self.method(tree, receiver, name, arguments)
            }
            Node::List(items) => {
                let (items, of) = self.common_type(items, "the items of a list")?;
                Some(Expr::new(Kind::List(items), Type::List(Box::new(of))))
            }
            Node::Map(entries) => self.map(tree, entries),
            Node::All(chain) => {
                let all = self.chain(chain, Kind::And)?;
                self.warn(&tree.at, doubtful::chain(&all, Function::Equal));
                match super::impossible::conjunction(&all).filter(|_| self.rejects_impossible) {
                    Some(why) => self.report(Problem::new(tree.at.clone(), why)),
                    None => Some(all),
                }
            }
            Node::Any(chain) => {
                let any = self.chain(chain, Kind::Or)?;
                self.warn(&tree.at, doubtful::chain(&any, Function::NotEqual));
                Some(any)
            }
            Node::If(parts) => {
                let [test, yes, no] = parts.as_ref();
                let test = self.typed(test, &Type::Bool);
                let (branches, of) = self.common_type(&[yes, no], "both branches of `?:`")?;
                let [yes, no] = <[Expr; 2]>::try_from(branches).ok()?.map(Box::new);
                Some(Expr::new(Kind::If(Box::new(test?), yes, no), of))
            }
            Node::Operator(function, arguments) => self.apply(tree, *function, arguments),
        }
    }

    fn name(&mut self, name: &str, tree: &Tree) -> Option<Expr> {
        let local = self.locals.iter().rev().find(|(local, ..)| local == name);
        if let Some((_, number, of)) = local {
            return Some(Expr::new(Kind::Local(*number), of.clone()));
        }
        let name = name.strip_prefix('.').unwrap_or(name);
        if let Some((kind, of)) = self.scope.variable(name) {
            return Some(Expr::new(kind, of));
        }
        let problem = |message: String| Problem::new(tree.at.clone(), message);
        if name == "memory" && self.scope.remembers() {
            return self.report(problem(
                "`memory` is not a value by itself; write `memory.NAME`".into(),
            ));
        }
        if let Some(triggers) = scope::triggers_with(name) {
            return self.report(problem(format!("`{name}` is only available in {triggers}")));
        }
        let locals = self.locals.iter().map(|(name, ..)| name.as_str());
        let message = unknown(name, self.scope.names().into_iter().chain(locals));
        self.report(problem(message))
    }

    /// Resolves `memory.NAME`. The outer `None` means that this is not a memory access.
    pub(super) fn remembered(&mut self, of: &Tree, name: &Name) -> Option<Option<(usize, Type)>> {
        let Node::Name(memory) = &of.kind else {
            return None;
        };
        let is_shadowed = self.locals.iter().any(|(local, ..)| local == memory);
        if is_shadowed || memory.trim_start_matches('.') != "memory" || !self.scope.remembers() {
            return None;
        }
        let found = self.scope.remembered(&name.text);
        if found.is_none() && !self.scope.invalid_cells.contains(&name.text) {
            let known = self.scope.memory.iter().map(|cell| cell.name.as_str());
            let message = unknown(&name.text, known);
            self.found.push(Problem::new(name.at.clone(), message));
        }
        Some(found)
    }

    pub(super) fn member(&mut self, of: &Tree, name: &Name) -> Option<Expr> {
        if let Some(found) = self.remembered(of, name) {
            let (place, of) = found?;
            return Some(Expr::new(Kind::Memory(place), of));
        }
        let mut of = self.expr(of)?;
        if matches!(&of.kind, Kind::Map(entries) if entries.is_empty()) {
            let _ = adopt(
                &mut of,
                &Type::Map(Box::new(Type::String), Box::new(Type::Int)),
            );
        }
        match &of.of {
            Type::Record(record) => match self.field(*record, &name.text) {
                Ok(field) => Some(Expr::new(
                    Kind::Field(Box::new(of), field),
                    scope::member(field),
                )),
                Err(message) => self.report(Problem::new(name.at.clone(), message)),
            },
            Type::Map(key, value) if **key == Type::String => {
                let value = (**value).clone();
                self.key(&of, &name.text, &name.at);
                let key = of_literal(Literal::String(name.text.clone()));
                let operands = vec![of, key];
                self.warn(
                    &name.at,
                    doubtful::call(Function::Index, &operands, self.scope),
                );
                Some(Expr::new(Kind::Call(Function::Index, operands), value))
            }
            of => {
                let message = format!("{} has no field `{}`", a(of), name.text);
                let problem = Problem::new(name.at.clone(), message);
                self.report(if METHODS.iter().any(|(known, _)| *known == name.text) {
                    problem.hint(format!(
                        "to call the method, add parentheses: `{}()`",
                        name.text
                    ))
                } else {
                    problem
                })
            }
        }
    }

    /// Resolves a field of a record, or returns an error message.
    fn field(&self, record: Record, name: &str) -> Result<Field, String> {
        let find = |record| {
            scope::members(record)
                .iter()
                .find(|(known, _)| *known == name)
        };
        match find(record) {
            Some((_, field)) => match self.scope.lacks(*field) {
                Some(reason) => Err(format!("`{name}` {reason}")),
                None => Ok(*field),
            },
            None if record == Record::Request && find(Record::Call).is_some() => Err(format!(
                "`{name}` needs `calls` in the trigger, for example `calls: [messages, tools, \
                 models]`"
            )),
            None => Err(unknown(
                name,
                scope::members(record).iter().map(|(name, _)| *name),
            )),
        }
    }

    /// Builds a balanced tree from a chain of `&&` or `||`, which are associative.
    fn chain(&mut self, chain: &[Tree], join: fn(Box<Expr>, Box<Expr>) -> Kind) -> Option<Expr> {
        let typed: Vec<Option<Expr>> = chain
            .iter()
            .map(|part| self.typed(part, &Type::Bool))
            .collect();
        let mut chain: Vec<Expr> = typed.into_iter().collect::<Option<_>>()?;
        while chain.len() > 1 {
            let mut halved = Vec::with_capacity(chain.len().div_ceil(2));
            let mut parts = chain.into_iter();
            while let Some(left) = parts.next() {
                halved.push(match parts.next() {
                    Some(right) => Expr::new(join(Box::new(left), Box::new(right)), Type::Bool),
                    None => left,
                });
            }
            chain = halved;
        }
        chain.pop()
    }

    fn map(&mut self, tree: &Tree, entries: &[(Tree, Tree)]) -> Option<Expr> {
        let keys: Vec<&Tree> = entries.iter().map(|(key, _)| key).collect();
        let values: Vec<&Tree> = entries.iter().map(|(_, value)| value).collect();
        let keys = self.common_type(&keys, "the keys of a map");
        let (values, value) = self.common_type(&values, "the values of a map")?;
        let (keys, key) = keys?;
        if !matches!(key, Type::Bool | Type::Int | Type::Uint | Type::String) {
            let message = format!("{} cannot be a map key", a(&key));
            return self.report(Problem::new(tree.at.clone(), message));
        }
        let kind = Kind::Map(keys.into_iter().zip(values).collect());
        Some(Expr::new(kind, Type::Map(Box::new(key), Box::new(value))))
    }

    /// Checks expressions that must share a type, and returns that type. An empty list defaults to
    /// int until its context requires another type.
    fn common_type<T: AsRef<Tree>>(
        &mut self,
        trees: &[T],
        what: &str,
    ) -> Option<(Vec<Expr>, Type)> {
        let checked: Vec<Option<Expr>> =
            trees.iter().map(|tree| self.expr(tree.as_ref())).collect();
        let mut exprs: Vec<Expr> = checked.into_iter().collect::<Option<_>>()?;
        let mut types: Vec<Type> = Vec::new();
        for expr in &exprs {
            if !types.contains(&expr.of) {
                types.push(expr.of.clone());
            }
        }
        let common = types
            .iter()
            .find(|of| exprs.iter().all(|expr| fits(expr, of)));
        let first = types.first().cloned().unwrap_or(Type::Int);
        if let Some(of) = common
            .cloned()
            .or_else(|| exprs.is_empty().then_some(first.clone()))
        {
            for expr in &mut exprs {
                let _ = adopt(expr, &of);
            }
            return Some((exprs, of));
        }
        let mismatch = exprs.iter().position(|expr| !fits(expr, &first))?;
        let expr = exprs.get(mismatch)?;
        let tree = trees.get(mismatch)?.as_ref();
        let message = format!(
            "{what} must have one type; found {} after {}",
            a(&expr.of),
            a(&first)
        );
        let problem = Problem::new(tree.at.clone(), message);
        self.found.push(match conversion_hint(expr, &first) {
            Some(hint) => problem.hint(hint),
            None => problem,
        });
        None
    }
}

impl AsRef<Self> for Tree {
    fn as_ref(&self) -> &Self {
        self
    }
}
