//! Type-checks calls of functions, operators and macros.

use std::ops::Range;

use kgents_timestamp::utc_offset;

use super::Problem;
use super::ast::{Kind as Node, Name, Tree};
use super::check::Checker;
use super::functions::{self, GLOBAL_FUNCTIONS, METHODS};
use super::types::{a, conversion_hint, infer_empty_operands, moment, of_literal, span};
use super::{doubtful, impossible, zone};
use crate::diagnostic::AN_AGENT;
use crate::diagnostic::unknown;
use crate::formats;
use crate::program::{Comprehension, Expr, Field, Function, Kind, Literal, Macro, Type};
use crate::spec::Role;

/// The comprehension macros, by name.
const MACROS: [(&str, Macro); 6] = [
    ("all", Macro::All),
    ("exists", Macro::Exists),
    ("exists_one", Macro::ExistsOne),
    ("existsOne", Macro::ExistsOne),
    ("filter", Macro::Filter),
    ("map", Macro::Map),
];

impl Checker<'_> {
    /// `has(a.b)`
    fn has(&mut self, tree: &Tree, arguments: &[Tree]) -> Option<Expr> {
        let [
            Tree {
                kind: Node::Member(of, name),
                ..
            },
        ] = arguments
        else {
            return self.report(Problem::new(
                tree.at.clone(),
                "`has` takes one field, for example `has(memory.last)`",
            ));
        };
        let kind = if let Some(found) = self.remembered(of, name) {
            Kind::HasMemory(found?.0)
        } else {
            match self.member(of, name)?.kind {
                Kind::Field(of, field) => Kind::HasField(of, field),
                // `member` turns `map.key` into an index expression.
                Kind::Call(_, mut arguments) => {
                    Kind::HasKey(Box::new(arguments.swap_remove(0)), name.text.clone())
                }
                _ => return None,
            }
        };
        Some(Expr::new(kind, Type::Bool))
    }

    /// Checks a call of a global function.
    pub(super) fn global_function(
        &mut self,
        tree: &Tree,
        name: &Name,
        arguments: &[Tree],
    ) -> Option<Expr> {
        match name.text.as_str() {
            "has" => return self.has(tree, arguments),
            "size" => return self.apply(tree, Function::Size, arguments),
            "hash" => return self.apply(tree, Function::Hash, arguments),
            "detects" => return self.detects(tree, arguments),
            "matches" => {
                if let [text, pattern] = arguments {
                    return self.matches(text, pattern);
                }
            }
            _ => {}
        }
        let known = GLOBAL_FUNCTIONS
            .iter()
            .find(|(known, _)| *known == name.text);
        let Some((_, Some(to))) = known else {
            return self.no_function(name, GLOBAL_FUNCTIONS.iter().map(|(known, _)| *known));
        };
        let [from] = arguments else {
            let message = format!(
                "`{}` takes one argument, found {}",
                name.text,
                arguments.len()
            );
            return self.report(Problem::new(tree.at.clone(), message));
        };
        let value = self.expr(from)?;
        if !functions::converts(&value.of, to) {
            let message = format!("cannot convert {} to {}", a(&value.of), a(to));
            return self.report(Problem::new(from.at.clone(), message));
        }
        if let Kind::Literal(Literal::String(text)) = &value.kind {
            let parsed = match to {
                Type::Timestamp => moment(text),
                Type::Duration => span(text),
                _ => Ok(Literal::String(text.clone())),
            };
            match parsed {
                Ok(Literal::String(_)) => {}
                Ok(literal) => return Some(of_literal(literal)),
                Err(error) => return self.report(Problem::new(from.at.clone(), error.to_string())),
            }
        }
        let kind = Kind::Call(Function::Convert, vec![value]);
        Some(Expr::new(kind, to.clone()))
    }

    /// Checks a method call.
    pub(super) fn method(
        &mut self,
        tree: &Tree,
        receiver: &Tree,
        name: &Name,
        arguments: &[Tree],
    ) -> Option<Expr> {
        if let Some((_, of)) = MACROS.iter().find(|(known, _)| *known == name.text) {
            return self.comprehension(tree, *of, receiver, name, arguments);
        }
        if let ("matches", [pattern]) = (name.text.as_str(), arguments) {
            return self.matches(receiver, pattern);
        }
        let known = METHODS.iter().find(|(known, _)| *known == name.text);
        let Some((_, function)) = known else {
            let methods = METHODS.iter().map(|(known, _)| *known);
            let macros = MACROS.iter().map(|(known, _)| *known);
            return self.no_function(name, methods.chain(macros).chain(["matches"]));
        };
        let mut operands = vec![self.expr(receiver)];
        if let [
            Tree {
                kind: Node::Literal(Literal::String(zone)),
                ..
            },
        ] = arguments
            && name.text.starts_with("get")
            && !matches!(zone.as_str(), "UTC" | "Z")
            && let Some(table) = zone::offsets(zone)
        {
            // Type-check with a placeholder offset, then replace it by the zone's table.
            operands.push(Some(of_literal(Literal::Int(0))));
            let mut call = self.call(tree, *function, operands)?;
            if let Kind::Call(_, operands) = &mut call.kind {
                *operands.last_mut()? = of_literal(Literal::Bytes(table));
            }
            return Some(call);
        }
        for operand in arguments {
            let text = &operand.kind;
            operands.push(match text {
                // A time zone is a string in CEL, and an offset in seconds here.
                Node::Literal(Literal::String(zone)) if name.text.starts_with("get") => {
                    self.zone(operand, zone)
                }
                _ => self.expr(operand),
            });
        }
        self.call(tree, *function, operands)
    }

    fn zone(&mut self, tree: &Tree, zone: &str) -> Option<Expr> {
        let offset = match zone {
            "UTC" | "Z" => Some(0),
            // Other CEL implementations also accept an offset without its plus sign.
            _ => utc_offset(zone).or_else(|| utc_offset(&format!("+{zone}"))),
        };
        match offset {
            Some(offset) => Some(of_literal(Literal::Int(offset))),
            None => self.report(
                Problem::new(
                    tree.at.clone(),
                    format!("invalid time zone or UTC offset `{zone}`"),
                )
                .hint("use a name such as \"Europe/Berlin\" or an offset such as \"+02:00\""),
            ),
        }
    }

    fn no_function<'n>(
        &mut self,
        name: &Name,
        known: impl Iterator<Item = &'n str>,
    ) -> Option<Expr> {
        let at = name.at.clone();
        if let Some(hint) = functions::refused(&name.text) {
            let message = format!(
                "`{}` is valid CEL but is not supported in reflexes",
                name.text
            );
            return self.report(Problem::new(at, message).hint(hint));
        }
        if let Some(reason) = functions::out_of_scope(&name.text) {
            return self.report(Problem::new(at, reason).too_complex().hint(AN_AGENT));
        }
        let message = unknown(&name.text, known);
        self.report(Problem::new(at, message))
    }

    fn comprehension(
        &mut self,
        tree: &Tree,
        of: Macro,
        receiver: &Tree,
        name: &Name,
        arguments: &[Tree],
    ) -> Option<Expr> {
        let (variable, test, each) = match (of, arguments) {
            (Macro::Map, [variable, each]) => (variable, None, Some(each)),
            (Macro::Map, [variable, test, each]) => (variable, Some(test), Some(each)),
            (Macro::Map, _) => (tree, None, None),
            (_, [variable, test]) => (variable, Some(test), None),
            _ => (tree, None, None),
        };
        let Node::Name(local) = &variable.kind else {
            let message = format!(
                "`{}` takes a variable name and an expression, for example `sensed.{}(p, {})`",
                name.text,
                name.text,
                if of == Macro::Map {
                    "p.source"
                } else {
                    "p.intensity > 0.5"
                }
            );
            return self.report(Problem::new(name.at.clone(), message));
        };
        let over = self.expr(receiver)?;
        let member = match &over.of {
            Type::List(of) => (**of).clone(),
            Type::Map(key, _) => (**key).clone(),
            other => {
                let message = format!(
                    "`{}` requires a list or a map, found {}",
                    name.text,
                    a(other)
                );
                return self.report(Problem::new(receiver.at.clone(), message));
            }
        };
        let number = *self.next;
        *self.next += 1;
        self.locals.push((local.clone(), number, member.clone()));
        let checked_test = test.map(|test| self.typed(test, &Type::Bool));
        let checked_each = each.map(|each| self.expr(each));
        self.locals.pop();
        let each = checked_each.map_or(Some(None), |checked_each| checked_each.map(Some))?;
        let test = checked_test.map_or(Some(None), |checked_test| checked_test.map(Some))?;
        let check = |test| doubtful::each_item(&over, number, test, self.scope);
        self.warn(&receiver.at, test.as_ref().and_then(check));
        let result = match (of, &each) {
            (Macro::Map, Some(each)) => Type::List(Box::new(each.of.clone())),
            (Macro::Filter, _) => Type::List(Box::new(member)),
            _ => Type::Bool,
        };
        let comprehension = Comprehension {
            of,
            over,
            local: number,
            name: local.clone(),
            test,
            each,
        };
        Some(Expr::new(Kind::Over(Box::new(comprehension)), result))
    }

    /// Checks the operands, and then the call of an operator or function.
    pub(super) fn apply(
        &mut self,
        tree: &Tree,
        function: Function,
        arguments: &[Tree],
    ) -> Option<Expr> {
        let operands: Vec<_> = arguments.iter().map(|operand| self.expr(operand)).collect();
        if let (Function::Index, [_, at], [Some(map), Some(key)])
        | (Function::In, [at, _], [Some(key), Some(map)]) =
            (function, arguments, operands.as_slice())
            && let Kind::Literal(Literal::String(key)) = &key.kind
        {
            self.key(map, key, &at.at);
        }
        self.call(tree, function, operands)
    }

    /// Reports a key that the map never has: a header that rules do not see, or an unknown role.
    pub(super) fn key(&mut self, map: &Expr, key: &str, at: &Range<usize>) {
        let message = match map.kind {
            Kind::Field(_, Field::RequestHeaders) => {
                formats::header(key).err().map(|error| error.to_string())
            }
            Kind::Field(_, Field::CallTextByRole) if !Role::NAMES.contains(&key) => {
                Some(unknown(key, Role::NAMES.into_iter()))
            }
            _ => None,
        };
        self.found
            .extend(message.map(|message| Problem::new(at.clone(), message)));
    }

    fn call(
        &mut self,
        tree: &Tree,
        function: Function,
        operands: Vec<Option<Expr>>,
    ) -> Option<Expr> {
        let mut operands = operands.into_iter().collect::<Option<Vec<Expr>>>()?;
        infer_empty_operands(function, &mut operands);
        let types: Vec<Type> = operands.iter().map(|operand| operand.of.clone()).collect();
        if let Some(of) = functions::result(function, &types) {
            if self.rejects_impossible
                && let Some(reason) = impossible::comparison(function, &operands, self.scope)
            {
                return self.report(Problem::new(tree.at.clone(), reason));
            }
            self.warn(&tree.at, doubtful::call(function, &operands, self.scope));
            return Some(Expr::new(Kind::Call(function, operands), of));
        }
        let given: Vec<String> = types.iter().map(a).collect();
        let message = format!(
            "`{}` takes {}; found {}",
            functions::written(function),
            functions::operand_types(function),
            given.join(" and ")
        );
        let problem = Problem::new(tree.at.clone(), message);
        // Prefer the hint that rewrites a literal to the one that adds a conversion.
        let hints = match operands.as_slice() {
            // As strings, 1000 is less than 500.
            [text, number] | [number, text]
                if text.of == Type::String
                    && !matches!(text.kind, Kind::Literal(_))
                    && matches!(number.of, Type::Int | Type::Uint | Type::Double)
                    && function != Function::Add =>
            {
                vec![Some("convert the string with `double(…)`".to_owned())]
            }
            [left, right] => vec![
                conversion_hint(right, &left.of),
                conversion_hint(left, &right.of),
            ],
            _ => Vec::new(),
        };
        let mut hints: Vec<String> = hints.into_iter().flatten().collect();
        hints.sort_by_key(|hint| !hint.starts_with("write"));
        let hint = hints.into_iter().next();
        self.report(match hint {
            Some(hint) if function != Function::Index => problem.hint(hint),
            _ => problem,
        })
    }
}
