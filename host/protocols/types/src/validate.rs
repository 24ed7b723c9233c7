//! Checks of request fields, and the failures that they produce.

use crate::failure::{Failure, FailureKind};

/// Bytes of a task, context or message id, at most. Ids are keys of our stores
/// and stand in audit events; a UUID has 36.
pub const ID_BYTES_MAX: usize = 256;

/// A field that does not fit.
pub fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::InvalidParams, message)
}

/// A required field that is absent or empty.
pub fn missing(field: &str) -> Failure {
    invalid(format!("`{field}` is missing or empty")).fact("field", field)
}

/// An id that can stand in a log, a key and a path.
pub fn check_id(field: &str, id: &str) -> Result<(), Failure> {
    if id.len() > ID_BYTES_MAX {
        return Err(invalid(format!(
            "`{field}` is longer than {ID_BYTES_MAX} bytes"
        )));
    }
    if id.chars().any(char::is_control) {
        return Err(invalid(format!("`{field}` contains a control character")));
    }
    Ok(())
}
