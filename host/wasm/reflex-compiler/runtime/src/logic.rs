//! `&&` and `||` over operands that can fault. An operand that decides the result wins over a
//! fault. Of two faults the first is reported, except that out-of-memory takes priority,
//! because the mesh denies the request for it.

use crate::fault::{Fault, Outcome};

/// `a && b`: false if either operand is false, even if the other faults.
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

/// `a || b`: true if either operand is true, even if the other faults.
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
