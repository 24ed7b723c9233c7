//! The type checker: resolves every name in a syntax tree and gives every node a type. It
//! reports all errors except those that only follow from another.

use super::Problem;
use super::ast::{Kind as Node, Name, Tree};
use super::functions::METHODS;
use super::scope::{self, Scope};
use super::types::{a, adopt, fits, instead, of_literal};
use crate::diagnostic::unknown;
use crate::program::{Expr, Function, Kind, Literal, Type};

/// Checks the expressions of one place of a rule.
#[derive(Debug)]
pub struct Checker<'a> {
    pub(super) scope: Scope<'a>,
    /// Everything wrong so far.
    pub found: Vec<Problem>,
    /// Variables of the macros around, innermost last.
    pub(super) locals: Vec<(String, u32, Type)>,
    /// The next variable's number, unique in the program.
    pub(super) next: &'a mut u32,
    /// Whether a comparison that can never hold is a mistake. Tests of CEL's semantics turn it off.
    pub rejects_impossible: bool,
}

impl<'a> Checker<'a> {
    /// A checker for expressions in `scope`; `next` numbers variables.
    pub const fn new(scope: Scope<'a>, next: &'a mut u32) -> Self {
        Self {
            scope,
            found: Vec::new(),
            locals: Vec::new(),
            next,
            rejects_impossible: true,
        }
    }

    pub(super) fn say(&mut self, problem: Problem) -> Option<Expr> {
        self.found.push(problem);
        None
    }

    /// The expression of type `want` that `tree` is; without one something is
    /// [`found`](Self::found).
    pub fn typed(&mut self, tree: &Tree, want: &Type) -> Option<Expr> {
        let mut expr = self.expr(tree)?;
        if adopt(&mut expr, want) {
            return Some(expr);
        }
        let message = format!("expected {}, found {}", a(want), a(&expr.of));
        let problem = Problem::new(tree.at.clone(), message);
        self.say(match instead(&expr, want) {
            Some(hint) => problem.hint(hint),
            None => problem,
        })
    }

    /// The expression that `tree` is, of whatever type.
    pub fn expr(&mut self, tree: &Tree) -> Option<Expr> {
        match &tree.kind {
            Node::Literal(literal) => Some(of_literal(literal.clone())),
            Node::Null => self.say(
                Problem::new(
                    tree.at.clone(),
                    "`null` is valid CEL but is not supported in reflexes",
                )
                .hint("use `has(…)` to test whether a value is present"),
            ),
            Node::Name(name) => self.name(name, tree),
            Node::Member(of, name) => self.member(of, name),
            Node::Call(None, name, with) => self.alone(tree, name, with),
            Node::Call(Some(on), name, with) => self.method(tree, on, name, with),
            Node::List(items) => {
                let (items, of) = self.same(items, "the items of a list")?;
                Some(Expr::new(Kind::List(items), Type::List(Box::new(of))))
            }
            Node::Map(entries) => self.map(tree, entries),
            Node::All(row) => {
                let all = self.row(row, Kind::And)?;
                match super::impossible::conjunction(&all).filter(|_| self.rejects_impossible) {
                    Some(why) => self.say(Problem::new(tree.at.clone(), why)),
                    None => Some(all),
                }
            }
            Node::Any(row) => self.row(row, Kind::Or),
            Node::If(parts) => {
                let [test, yes, no] = parts.as_ref();
                let test = self.typed(test, &Type::Bool);
                let (branches, of) = self.same(&[yes, no], "both branches of `?:`")?;
                let [yes, no] = <[Expr; 2]>::try_from(branches).ok()?.map(Box::new);
                Some(Expr::new(Kind::If(Box::new(test?), yes, no), of))
            }
            Node::Operator(function, with) => self.apply(tree, *function, with),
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
            return self.say(problem(
                "`memory` is not a value by itself; write `memory.NAME`".into(),
            ));
        }
        if let Some(who) = scope::who_has(name) {
            return self.say(problem(format!("`{name}` is only available in {who}")));
        }
        let locals = self.locals.iter().map(|(name, ..)| name.as_str());
        let message = unknown(name, self.scope.names().into_iter().chain(locals));
        self.say(problem(message))
    }

    /// `memory.NAME`, if that is what it is.
    pub(super) fn remembered(&mut self, of: &Tree, name: &Name) -> Option<Option<(usize, Type)>> {
        let Node::Name(memory) = &of.kind else {
            return None;
        };
        let hidden = self.locals.iter().any(|(local, ..)| local == memory);
        if hidden || memory.trim_start_matches('.') != "memory" || !self.scope.remembers() {
            return None;
        }
        let found = self.scope.remembered(&name.text);
        if found.is_none() && !self.scope.lost.contains(&name.text) {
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
            Type::Record(record) => {
                let members = scope::members(*record);
                let found = members.iter().find(|(known, _)| *known == name.text);
                let Some((_, field)) = found else {
                    let message = unknown(&name.text, members.iter().map(|(name, _)| *name));
                    return self.say(Problem::new(name.at.clone(), message));
                };
                let kind = Kind::Field(Box::new(of), *field);
                Some(Expr::new(kind, scope::member(*field)))
            }
            Type::Map(key, value) if **key == Type::String => {
                let value = (**value).clone();
                self.header(&of, &name.text, &name.at);
                let key = of_literal(Literal::String(name.text.clone()));
                let kind = Kind::Call(Function::Index, vec![of, key]);
                Some(Expr::new(kind, value))
            }
            of => {
                let message = format!("{} has no field `{}`", a(of), name.text);
                let problem = Problem::new(name.at.clone(), message);
                self.say(if METHODS.iter().any(|(known, _)| *known == name.text) {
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

    /// `&&` and `||` in a row, as a tree that is no deeper than it must be: which of
    /// them are taken together changes nothing.
    fn row(&mut self, row: &[Tree], join: fn(Box<Expr>, Box<Expr>) -> Kind) -> Option<Expr> {
        let typed: Vec<Option<Expr>> = row
            .iter()
            .map(|part| self.typed(part, &Type::Bool))
            .collect();
        let mut row: Vec<Expr> = typed.into_iter().collect::<Option<_>>()?;
        while row.len() > 1 {
            let mut halved = Vec::with_capacity(row.len().div_ceil(2));
            let mut parts = row.into_iter();
            while let Some(left) = parts.next() {
                halved.push(match parts.next() {
                    Some(right) => Expr::new(join(Box::new(left), Box::new(right)), Type::Bool),
                    None => left,
                });
            }
            row = halved;
        }
        row.pop()
    }

    fn map(&mut self, tree: &Tree, entries: &[(Tree, Tree)]) -> Option<Expr> {
        let keys: Vec<&Tree> = entries.iter().map(|(key, _)| key).collect();
        let values: Vec<&Tree> = entries.iter().map(|(_, value)| value).collect();
        let keys = self.same(&keys, "the keys of a map");
        let (values, value) = self.same(&values, "the values of a map")?;
        let (keys, key) = keys?;
        if !matches!(key, Type::Bool | Type::Int | Type::Uint | Type::String) {
            let message = format!("{} cannot be a map key", a(&key));
            return self.say(Problem::new(tree.at.clone(), message));
        }
        let kind = Kind::Map(keys.into_iter().zip(values).collect());
        Some(Expr::new(kind, Type::Map(Box::new(key), Box::new(value))))
    }

    /// Expressions that must be of one type, and that type; of none at all it is int,
    /// until something asks for another.
    fn same<T: AsRef<Tree>>(&mut self, trees: &[T], what: &str) -> Option<(Vec<Expr>, Type)> {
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
        let odd = exprs.iter().position(|expr| !fits(expr, &first))?;
        let (expr, tree) = (exprs.get(odd)?, trees.get(odd)?.as_ref());
        let message = format!(
            "{what} must have one type; found {} after {}",
            a(&expr.of),
            a(&first)
        );
        let problem = Problem::new(tree.at.clone(), message);
        self.found.push(match instead(expr, &first) {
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
