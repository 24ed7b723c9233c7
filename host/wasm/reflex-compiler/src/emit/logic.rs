//! Generates code for `&&` and `||`, whose operands can fault.

use quote::quote;

use super::code::{Code, Level};
use super::expression::Writer;
use crate::program::{Expr, Kind};

/// Maximum operands in one flat chain. syn and rustc recurse once per operand, and a rule may
/// have ten thousand.
const CHAIN_MAX: usize = 32;

impl Writer<'_> {
    /// Generates `a && b && …` or `a || b || …`. Rust's operators match CEL's as long as only the last
    /// operand can fault.
    pub(super) fn logic(&mut self, expr: &Expr, and: bool) -> Code {
        let mut operands = Vec::new();
        flatten(expr, and, &mut operands);
        // Merge runs of infallible operands, up to `CHAIN_MAX` at a time.
        let mut merged: Vec<Code> = Vec::new();
        let mut chain_length = 0;
        for operand in operands {
            let code = self.code(operand);
            match merged.last_mut() {
                Some(last) if !last.can_fail() && chain_length < CHAIN_MAX => {
                    *last = native_operator(last, &code, and);
                    chain_length += 1;
                }
                _ => {
                    merged.push(code);
                    chain_length = 1;
                }
            }
        }
        absorbing(&merged, and)
    }
}

/// Flattens the operands of `a && b && …` or `a || b || …`.
fn flatten<'e>(expr: &'e Expr, and: bool, into: &mut Vec<&'e Expr>) {
    match &expr.kind {
        Kind::And(a, b) if and => [a, b].into_iter().for_each(|part| flatten(part, and, into)),
        Kind::Or(a, b) if !and => [a, b].into_iter().for_each(|part| flatten(part, and, into)),
        _ => into.push(expr),
    }
}

/// Generates Rust's `a && b` or `a || b`. `a` must be infallible.
fn native_operator(a: &Code, b: &Code, and: bool) -> Code {
    let level = if and { Level::And } else { Level::Or };
    let first = a.at(level);
    let second = b.at(Level::Compare);
    let tokens = if and {
        quote!(#first && #second)
    } else {
        quote!(#first || #second)
    };
    Code::new(tokens, level).of(&[a, b])
}

/// Combines fallible operands with the runtime's `and` or `or`, as a balanced tree to limit nesting.
fn absorbing(operands: &[Code], and: bool) -> Code {
    let (first, second) = match operands {
        [] => return Code::tight(quote!(#and)),
        [one] => return one.clone(),
        [one, other] => (one.clone(), other.clone()),
        more => {
            let (first, second) = more.split_at(more.len() / 2);
            (absorbing(first, and), absorbing(second, and))
        }
    };
    if !first.can_fail() {
        return native_operator(&first, &second, and);
    }
    let a = first.as_outcome();
    let b = second.as_outcome();
    let name = if and { quote!(and) } else { quote!(or) };
    Code::outcome(quote!(#name(|| #a, || #b)))
}
