//! Estimates the stack that a rule's generated code needs. Its actions, and its lists with computed
//! items, are arrays on the stack before they move to the arena.

use super::expression::constant;
use crate::program::{Expr, Kind, Program};

/// With this much stack, an instance fits in one page of memory. Half of it is left for arrays.
const USUAL_BYTES: usize = 32 * 1024;
/// Half of an instance's memory.
const BYTES_MAX: usize = 512 * 1024;
/// Room for the largest action, and for a copy of it.
const ACTION_BYTES: usize = 384;
/// The same for a value.
const VALUE_BYTES: usize = 48;

/// Returns the size of the stack to link a rule with, in bytes; a multiple of 16.
pub fn stack_bytes(program: &Program) -> usize {
    let mut pending: Vec<&Expr> = program.values().collect();
    let mut values = pending.len();
    while let Some(expr) = pending.pop() {
        let parts = expr.parts();
        let is_array = matches!(expr.kind, Kind::List(_) | Kind::Map(_) | Kind::Join(_));
        if is_array && !parts.iter().copied().all(constant) {
            values += parts.len();
        }
        pending.extend(parts);
    }
    let arrays = program.then.len() * ACTION_BYTES + values * VALUE_BYTES;
    (USUAL_BYTES / 2 + arrays).clamp(USUAL_BYTES, BYTES_MAX)
}
