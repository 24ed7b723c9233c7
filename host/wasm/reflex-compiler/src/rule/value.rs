//! Reads the value of an action's field.

use kgents_config_yaml::{Node, Value};

use super::Reader;
use super::part::Part;
use crate::cel::scope::Scope;
use crate::cel::types::of_literal;
use crate::cel::value::{ExpectedType, is_code};
use crate::diagnostic::Mistake;
use crate::program::{Expr, Literal, Type};

impl Reader<'_> {
    /// Reads an action's field: a YAML scalar, or a string with `${…}`.
    pub(super) fn value(
        &mut self,
        part: &Part<'_>,
        want: &ExpectedType,
        scope: Scope<'_>,
    ) -> Option<Expr> {
        if let Some(text) = part.node.text() {
            let mut value = self.text(
                part,
                |checker| crate::cel::value::value(text, want, checker),
                scope,
            )?;
            if is_code(text) {
                text.clone_into(&mut value.text);
            }
            return Some(value);
        }
        let literal = literal(part.node, want);
        if literal.is_none() {
            let description = match want {
                ExpectedType::Exactly(of) => format!("a value of type {of}"),
                ExpectedType::Text | ExpectedType::Scalar => "text".to_owned(),
            };
            let message = format!("expected {description}, found {}", part.node.kind());
            self.report(Mistake::at(part.node, &*part.path, message));
        }
        literal.map(of_literal)
    }
}

/// Converts a YAML scalar other than a string to a literal of the expected type.
fn literal(node: &Node, want: &ExpectedType) -> Option<Literal> {
    let of = match want {
        ExpectedType::Exactly(of) => Some(of),
        ExpectedType::Text | ExpectedType::Scalar => None,
    };
    Some(match (&node.value, of) {
        (Value::Truth(truth), None | Some(Type::Bool)) => Literal::Bool(*truth),
        (Value::Whole(number), Some(Type::Uint)) => Literal::Uint(*number),
        (Value::Whole(number), None | Some(Type::Int)) => {
            Literal::Int(i64::try_from(*number).ok()?)
        }
        (Value::Negative(number), None | Some(Type::Int)) => Literal::Int(*number),
        (Value::Whole(number), Some(Type::Double)) => Literal::Double(*number as f64),
        (Value::Negative(number), Some(Type::Double)) => Literal::Double(*number as f64),
        (Value::Real(number), None | Some(Type::Double)) => Literal::Double(*number),
        _ => return None,
    })
}
