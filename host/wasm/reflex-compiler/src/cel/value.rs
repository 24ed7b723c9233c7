//! String interpolation in action values. `"${e}"` alone keeps the type of e, within a longer
//! string it is `string(e)`, and `$${` is a literal `${`.

use super::Problem;
use super::ast::Tree;
use super::check::Checker;
use super::functions;
use super::parse::parse;
use super::types::{moment, of_literal, span};
use crate::program::{Expr, Function, Kind, Literal, Type};

/// The type that an action's field requires.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedType {
    /// Exactly this type. Plain text is parsed as a duration or timestamp if required.
    Exactly(Type),
    /// A string. Other scalars are converted with `string()`.
    Text,
    /// Anything but lists, maps and records.
    Scalar,
}

/// A segment of an interpolated string.
#[derive(Clone, Debug, PartialEq)]
enum Piece {
    Text(String),
    Code(Tree),
}

/// Compiles an interpolated string to an expression. On `None`, an error is in [`Checker::found`].
pub fn value(text: &str, expected: &ExpectedType, checker: &mut Checker<'_>) -> Option<Expr> {
    let mut pieces = match pieces(text) {
        Ok(pieces) => pieces,
        Err(problem) => {
            checker.found.push(problem);
            return None;
        }
    };
    match pieces.as_slice() {
        [Piece::Code(tree)] => single_expression(tree, expected, checker),
        [] | [Piece::Text(_)] => {
            let plain = match pieces.pop() {
                Some(Piece::Text(plain)) => plain,
                _ => String::new(),
            };
            plain_text(text, plain, expected, checker)
        }
        _ => joined(text, &pieces, expected, checker),
    }
}

/// Whether a string contains `${…}`.
pub fn is_code(text: &str) -> bool {
    text.replace("$${", "").contains("${")
}

fn pieces(text: &str) -> Result<Vec<Piece>, Problem> {
    let mut pieces = Vec::new();
    let mut plain = String::new();
    let mut offset = 0;
    while let Some(found) = text.get(offset..).and_then(|rest| rest.find("${")) {
        let begin = offset + found;
        let before = text.get(offset..begin).unwrap_or_default();
        if let Some(before) = before.strip_suffix('$') {
            plain.push_str(before);
            plain.push_str("${");
            offset = begin + 2;
            continue;
        }
        plain.push_str(before);
        if !plain.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut plain)));
        }
        let (tree, end) = parse(text, begin + 2, true)?;
        if end >= text.len() {
            let message = "`${` has no closing `}`";
            return Err(
                Problem::new(begin..begin + 2, message).hint("write `$${` for a literal `${`")
            );
        }
        pieces.push(Piece::Code(tree));
        offset = end + 1;
    }
    plain.push_str(text.get(offset..).unwrap_or_default());
    if !plain.is_empty() {
        pieces.push(Piece::Text(plain));
    }
    Ok(pieces)
}

/// Checks a string that is a single `${e}`.
fn single_expression(
    tree: &Tree,
    expected: &ExpectedType,
    checker: &mut Checker<'_>,
) -> Option<Expr> {
    if let ExpectedType::Exactly(of) = expected {
        return checker.typed(tree, of);
    }
    let expr = checker.expr(tree)?;
    if !functions::scalar(&expr.of) {
        checker.found.push(not_convertible(tree, &expr));
        return None;
    }
    Some(if *expected == ExpectedType::Text {
        text_of(expr)
    } else {
        expr
    })
}

fn not_convertible(tree: &Tree, expr: &Expr) -> Problem {
    let message = format!("cannot convert a {} to a string", expr.of);
    Problem::new(tree.at.clone(), message).hint("use one of its values, or its `size()`")
}

/// Wraps an expression in `string()`, unless it is already a string.
fn text_of(expr: Expr) -> Expr {
    if expr.of == Type::String {
        return expr;
    }
    Expr::new(Kind::Call(Function::Convert, vec![expr]), Type::String)
}

/// Checks a string without interpolation.
fn plain_text(
    text: &str,
    plain: String,
    expected: &ExpectedType,
    checker: &mut Checker<'_>,
) -> Option<Expr> {
    let literal = match expected {
        ExpectedType::Text | ExpectedType::Scalar | ExpectedType::Exactly(Type::String) => {
            Ok(Literal::String(plain))
        }
        ExpectedType::Exactly(Type::Duration) => span(&plain).map_err(|error| error.to_string()),
        ExpectedType::Exactly(Type::Timestamp) => moment(&plain).map_err(|error| error.to_string()),
        ExpectedType::Exactly(of) => Err(format!(
            "expected a value of type {of}, found a string; for CEL, write \"${{…}}\""
        )),
    };
    match literal {
        Ok(literal) => Some(of_literal(literal)),
        Err(message) => {
            checker.found.push(Problem::new(0..text.len(), message));
            None
        }
    }
}

/// Checks a string that mixes text and `${…}`.
fn joined(
    text: &str,
    pieces: &[Piece],
    expected: &ExpectedType,
    checker: &mut Checker<'_>,
) -> Option<Expr> {
    let parts = pieces.iter().map(|piece| match piece {
        Piece::Text(text) => Some(of_literal(Literal::String(text.clone()))),
        Piece::Code(tree) => {
            let expr = checker.expr(tree)?;
            let fits = functions::converts(&expr.of, &Type::String);
            if !fits {
                checker.found.push(not_convertible(tree, &expr));
            }
            fits.then_some(expr)
        }
    });
    let parts: Vec<Option<Expr>> = parts.collect();
    let parts = parts.into_iter().collect::<Option<_>>()?;
    let joined = Expr::new(Kind::Join(parts), Type::String);
    match expected {
        ExpectedType::Exactly(of @ (Type::Duration | Type::Timestamp)) => {
            let kind = Kind::Call(Function::Convert, vec![joined]);
            Some(Expr::new(kind, of.clone()))
        }
        ExpectedType::Exactly(of) if *of != Type::String => {
            let message = format!("expected a value of type {of}, found a string");
            let problem = Problem::new(0..text.len(), message);
            checker
                .found
                .push(problem.hint("remove the text around `${…}`"));
            None
        }
        _ => Some(joined),
    }
}
