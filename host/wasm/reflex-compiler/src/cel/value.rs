//! String interpolation in action values. `"${e}"` alone keeps the type of e, within a longer
//! string it is `string(e)`, and `$${` is a literal `${`.

use super::Problem;
use super::ast::Tree;
use super::check::Checker;
use super::functions;
use super::parse::parse;
use super::types::{moment, of_literal, span};
use crate::program::{Expr, Function, Kind, Literal, Type};

/// What a value has to be.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ExpectedType {
    /// Of this type; text as written is read as one.
    Exactly(Type),
    /// Text for people: whatever is no text is written as one.
    Text,
    /// Anything but lists, maps and records.
    Scalar,
}

/// A piece of a text.
#[derive(Clone, Debug, PartialEq)]
enum Piece {
    Text(String),
    Code(Tree),
}

/// The expression that a text stands for; without one something is in
/// [`Checker::found`].
pub fn value(text: &str, want: &ExpectedType, checker: &mut Checker<'_>) -> Option<Expr> {
    let mut pieces = match pieces(text) {
        Ok(pieces) => pieces,
        Err(problem) => {
            checker.found.push(problem);
            return None;
        }
    };
    match pieces.as_slice() {
        [Piece::Code(tree)] => whole(tree, want, checker),
        [] | [Piece::Text(_)] => {
            let written = match pieces.pop() {
                Some(Piece::Text(written)) => written,
                _ => String::new(),
            };
            as_written(text, written, want, checker)
        }
        _ => joined(text, &pieces, want, checker),
    }
}

/// Whether there is CEL in a text.
pub fn is_code(text: &str) -> bool {
    text.replace("$${", "").contains("${")
}

fn pieces(text: &str) -> Result<Vec<Piece>, Problem> {
    let (mut pieces, mut written, mut place) = (Vec::new(), String::new(), 0);
    while let Some(found) = text.get(place..).and_then(|rest| rest.find("${")) {
        let begin = place + found;
        let before = text.get(place..begin).unwrap_or_default();
        if let Some(before) = before.strip_suffix('$') {
            written.push_str(before);
            written.push_str("${");
            place = begin + 2;
            continue;
        }
        written.push_str(before);
        if !written.is_empty() {
            pieces.push(Piece::Text(std::mem::take(&mut written)));
        }
        let (tree, end) = parse(text, begin + 2, true)?;
        if end >= text.len() {
            let message = "`${` has no closing `}`";
            return Err(
                Problem::new(begin..begin + 2, message).hint("write `$${` for a literal `${`")
            );
        }
        pieces.push(Piece::Code(tree));
        place = end + 1;
    }
    written.push_str(text.get(place..).unwrap_or_default());
    if !written.is_empty() {
        pieces.push(Piece::Text(written));
    }
    Ok(pieces)
}

/// `"${e}"`
fn whole(tree: &Tree, want: &ExpectedType, checker: &mut Checker<'_>) -> Option<Expr> {
    if let ExpectedType::Exactly(of) = want {
        return checker.typed(tree, of);
    }
    let expr = checker.expr(tree)?;
    if !functions::scalar(&expr.of) {
        checker.found.push(no_text(tree, &expr));
        return None;
    }
    Some(if *want == ExpectedType::Text {
        text_of(expr)
    } else {
        expr
    })
}

fn no_text(tree: &Tree, expr: &Expr) -> Problem {
    let message = format!("cannot convert a {} to a string", expr.of);
    Problem::new(tree.at.clone(), message).hint("use one of its values, or its `size()`")
}

/// `string(e)`, unless it is one.
fn text_of(expr: Expr) -> Expr {
    if expr.of == Type::String {
        return expr;
    }
    Expr::new(Kind::Call(Function::Convert, vec![expr]), Type::String)
}

/// Text without CEL.
fn as_written(
    text: &str,
    written: String,
    want: &ExpectedType,
    checker: &mut Checker<'_>,
) -> Option<Expr> {
    let literal = match want {
        ExpectedType::Text | ExpectedType::Scalar | ExpectedType::Exactly(Type::String) => {
            Ok(Literal::String(written))
        }
        ExpectedType::Exactly(Type::Duration) => span(&written),
        ExpectedType::Exactly(Type::Timestamp) => moment(&written),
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

/// Text with CEL in it.
fn joined(
    text: &str,
    pieces: &[Piece],
    want: &ExpectedType,
    checker: &mut Checker<'_>,
) -> Option<Expr> {
    let parts = pieces.iter().map(|piece| match piece {
        Piece::Text(text) => Some(of_literal(Literal::String(text.clone()))),
        Piece::Code(tree) => {
            let expr = checker.expr(tree)?;
            let fits = functions::converts(&expr.of, &Type::String);
            if !fits {
                checker.found.push(no_text(tree, &expr));
            }
            fits.then_some(expr)
        }
    });
    let parts: Vec<Option<Expr>> = parts.collect();
    let parts = parts.into_iter().collect::<Option<_>>()?;
    let joined = Expr::new(Kind::Join(parts), Type::String);
    match want {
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
