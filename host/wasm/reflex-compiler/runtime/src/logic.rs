//! `&&` and `||` over operands that can fault. An operand that decides the result wins over a
//! fault. Of two faults the first is reported, except that out-of-memory takes priority,
//! because the mesh denies the request for it.

use crate::fault::{Fault, Outcome};

/// `a && b`: false if either is, whatever the other.
///
/// # Errors
/// When one has no value and the other is not false.
pub fn and(a: impl FnOnce() -> Outcome<bool>, b: impl FnOnce() -> Outcome<bool>) -> Outcome<bool> {
    match a() {
        Ok(false) => Ok(false),
        Ok(true) => b(),
        fault => match b() {
            Ok(false) => Ok(false),
            Err(Fault::Memory) => Err(Fault::Memory),
            _ => fault,
        },
    }
}

/// `a || b`: true if either is, whatever the other.
///
/// # Errors
/// When one has no value and the other is not true.
pub fn or(a: impl FnOnce() -> Outcome<bool>, b: impl FnOnce() -> Outcome<bool>) -> Outcome<bool> {
    match a() {
        Ok(true) => Ok(true),
        Ok(false) => b(),
        fault => match b() {
            Ok(true) => Ok(true),
            Err(Fault::Memory) => Err(Fault::Memory),
            _ => fault,
        },
    }
}
