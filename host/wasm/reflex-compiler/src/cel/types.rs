//! Type compatibility, inference for empty lists and maps, and conversion hints.

use kgents_engine::reflexes::Moment;

use super::functions;
use crate::formats::FormatError;
use crate::program::{Expr, Function, Kind, Literal, Type};
use crate::time;

/// Infers the type of an empty list or map from the other operand.
pub fn infer_empty_operands(function: Function, operands: &mut [Expr]) {
    let [left, right] = operands else {
        return;
    };
    match function {
        Function::In => {
            let of = Box::new(left.of.clone());
            let _ = match &right.of {
                Type::Map(_, value) => adopt(right, &Type::Map(of, value.clone())),
                _ => adopt(right, &Type::List(of)),
            };
        }
        Function::Equal | Function::NotEqual | Function::Add => {
            let _ = adopt(right, &left.of) || adopt(left, &right.of);
        }
        _ => {}
    }
}

/// Whether an expression has or can take this type. An empty list fits any list type.
pub fn fits(expr: &Expr, want: &Type) -> bool {
    match (&expr.kind, want) {
        _ if expr.of == *want => true,
        (Kind::List(items), Type::List(of)) => items.iter().all(|item| fits(item, of)),
        (Kind::Map(entries), Type::Map(key, value)) => {
            entries.iter().all(|(k, v)| fits(k, key) && fits(v, value))
        }
        (Kind::If(_, yes, no), Type::List(_) | Type::Map(..)) => fits(yes, want) && fits(no, want),
        _ => false,
    }
}

/// Gives an expression this type, if it [`fits`].
pub fn adopt(expr: &mut Expr, want: &Type) -> bool {
    if expr.of == *want {
        return true;
    }
    if !fits(expr, want) {
        return false;
    }
    match (&mut expr.kind, want) {
        (Kind::List(items), Type::List(of)) => {
            for item in items {
                let _ = adopt(item, of);
            }
        }
        (Kind::Map(entries), Type::Map(key, value)) => {
            for (k, v) in entries {
                let _ = (adopt(k, key), adopt(v, value));
            }
        }
        (Kind::If(_, yes, no), _) => {
            let _ = (adopt(yes, want), adopt(no, want));
        }
        _ => {}
    }
    expr.of = want.clone();
    true
}

/// Wraps a literal in a typed expression.
pub const fn of_literal(literal: Literal) -> Expr {
    let of = match literal {
        Literal::Bool(_) => Type::Bool,
        Literal::Int(_) => Type::Int,
        Literal::Uint(_) => Type::Uint,
        Literal::Double(_) => Type::Double,
        Literal::String(_) => Type::String,
        Literal::Bytes(_) => Type::Bytes,
        Literal::Timestamp(..) => Type::Timestamp,
        Literal::Duration(..) => Type::Duration,
    };
    Expr::new(Kind::Literal(literal), of)
}

/// Suggests how to rewrite an expression so that it has the type `want`.
pub fn conversion_hint(expr: &Expr, want: &Type) -> Option<String> {
    match (&expr.kind, want) {
        (Kind::Literal(Literal::Int(number)), Type::Double) => Some(format!("write `{number}.0`")),
        (Kind::Literal(Literal::Int(number)), Type::Uint) if *number >= 0 => {
            Some(format!("write `{number}u`"))
        }
        (Kind::Literal(Literal::String(text)), Type::Duration) if time::span(text).is_ok() => {
            Some(format!("write `duration(\"{text}\")`"))
        }
        (Kind::Literal(Literal::String(text)), Type::Timestamp)
            if text.parse::<Moment>().is_ok() =>
        {
            Some(format!("write `timestamp(\"{text}\")`"))
        }
        _ if expr.of != *want && functions::converts(&expr.of, want) => {
            Some(format!("convert it with `{want}(…)`"))
        }
        _ => None,
    }
}

/// Formats a type with its indefinite article.
pub fn a(of: &Type) -> String {
    let article = if *of == Type::Int { "an" } else { "a" };
    match of {
        Type::Bytes => "bytes".to_owned(),
        _ => format!("{article} {of}"),
    }
}

/// Parses a timestamp literal.
pub fn moment(text: &str) -> Result<Literal, FormatError> {
    let read: Moment = text.parse()?;
    Ok(Literal::Timestamp(read.seconds, read.nanoseconds))
}

/// Parses a duration literal.
pub fn span(text: &str) -> Result<Literal, FormatError> {
    let (seconds, nanos) = time::span(text)?;
    Ok(Literal::Duration(seconds, nanos))
}
