//! Validates computed action values. An invalid value becomes a fault at its place in the
//! specification and never reaches the mesh.

use crate::fault::{Fault, Outcome};
use crate::records::Status;
use crate::time::Span;

/// A strength or a share.
///
/// # Errors
/// When it is not between 0.0 and 1.0.
pub fn share(number: f64) -> Outcome<f64> {
    if (0.0..=1.0).contains(&number) {
        Ok(number)
    } else {
        Err(Fault::Share)
    }
}

/// A number that is remembered: what keeps it, and what carries it, has no word for others.
///
/// # Errors
/// When it is infinite, or no number at all.
pub fn finite(number: f64) -> Outcome<f64> {
    if number.is_finite() {
        Ok(number)
    } else {
        Err(Fault::Infinite)
    }
}

/// How long something is to last.
///
/// # Errors
/// When it is no time at all.
pub const fn above_zero(span: Span) -> Outcome<Span> {
    if span.0 > 0 {
        Ok(span)
    } else {
        Err(Fault::Past)
    }
}

/// How many requests.
///
/// # Errors
/// Beyond 32 bits.
pub fn small(number: u64) -> Outcome<u32> {
    u32::try_from(number).map_err(|_| Fault::Range)
}

/// An agent's state, by its name.
///
/// # Errors
/// When there is no such state.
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
