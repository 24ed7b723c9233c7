//! Validates computed action values. An invalid value becomes a fault at its place in the
//! specification and never reaches the mesh.

use crate::fault::{Fault, Outcome};
use crate::records::Status;
use crate::time::Span;

/// Checks that an intensity or a factor is between 0.0 and 1.0.
pub fn share(number: f64) -> Outcome<f64> {
    if (0.0..=1.0).contains(&number) {
        Ok(number)
    } else {
        Err(Fault::Share)
    }
}

/// Checks that a number to remember is finite: memory is stored and sent as JSON.
pub fn finite(number: f64) -> Outcome<f64> {
    if number.is_finite() {
        Ok(number)
    } else {
        Err(Fault::Infinite)
    }
}

/// Checks that a duration is positive.
pub const fn above_zero(span: Span) -> Outcome<Span> {
    if span.0 > 0 {
        Ok(span)
    } else {
        Err(Fault::Past)
    }
}

/// Checks that a request count fits in 32 bits.
pub fn small(number: u64) -> Outcome<u32> {
    u32::try_from(number).map_err(|_| Fault::Range)
}

/// Checks that a number of tokens is positive and fits in 32 bits.
pub fn tokens(number: u64) -> Outcome<u32> {
    small(number).and_then(|tokens| (tokens > 0).then_some(tokens).ok_or(Fault::Range))
}

/// Parses the name of a health status.
pub fn status(name: &str) -> Outcome<Status> {
    [
        Status::Unknown,
        Status::Healthy,
        Status::Degraded,
        Status::Failed,
    ]
    .into_iter()
    .find(|status| status.name() == name)
    .ok_or(Fault::Status)
}
