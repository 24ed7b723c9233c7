//! Generates code for `&&` and `||`, whose operands can fault.

use quote::quote;

use super::code::{Code, Level};
use super::expression::Writer;
use crate::program::{Expr, Kind};

/// Operands that stand in one row. Rust's tools go through a row from its end, one
/// within the other, and a rule may have ten thousand of them.
const ROW: usize = 32;

impl Writer<'_> {
    /// `a && b && …` or `a || b || …`. Rust's own operators will do as long as only the
    /// last operand may have no value: what decides is found before it.
    pub(super) fn logic(&mut self, expr: &Expr, and: bool) -> Code {
        let mut operands = Vec::new();
        flatten(expr, and, &mut operands);
        // Neighbours that always have a value become one operand, not too long a one.
        let mut merged: Vec<Code> = Vec::new();
        let mut together = 0;
        for operand in operands {
            let code = self.code(operand);
            match merged.last_mut() {
                Some(last) if !last.can_fail() && together < ROW => {
                    *last = plain(last, &code, and);
                    together += 1;
                }
                _ => {
                    merged.push(code);
                    together = 1;
                }
            }
        }
        absorbing(&merged, and)
    }
}

/// The operands of `a && b && …`, however they are bracketed.
fn flatten<'e>(expr: &'e Expr, and: bool, into: &mut Vec<&'e Expr>) {
    match &expr.kind {
        Kind::And(a, b) if and => [a, b].into_iter().for_each(|part| flatten(part, and, into)),
        Kind::Or(a, b) if !and => [a, b].into_iter().for_each(|part| flatten(part, and, into)),
        _ => into.push(expr),
    }
}

/// `a && b` or `a || b` in Rust, where `a` always has a value.
fn plain(a: &Code, b: &Code, and: bool) -> Code {
    let level = if and { Level::And } else { Level::Or };
    let (first, second) = (a.at(level), b.at(Level::Compare));
    let tokens = if and {
        quote!(#first && #second)
    } else {
        quote!(#first || #second)
    };
    Code::new(tokens, level).of(&[a, b])
}

/// The same where operands may have no value. Halved, so that a long chain is not
/// nested as deep as it is long.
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
        return plain(&first, &second, and);
    }
    let (a, b) = (first.whole(), second.whole());
    let name = if and { quote!(and) } else { quote!(or) };
    Code::outcome(quote!(#name(|| #a, || #b)))
}
