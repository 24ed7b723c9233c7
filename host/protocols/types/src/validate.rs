//! Checks of request fields, and the failures that they produce.

use crate::failure::{Failure, FailureKind};

/// The maximum length of a task, context or message id. Ids become store keys and appear in audit
/// events; a UUID has 36 bytes.
pub const ID_BYTES_MAX: usize = 256;

/// Returns an `InvalidParams` failure.
pub fn invalid(message: impl Into<String>) -> Failure {
    Failure::new(FailureKind::InvalidParams, message)
}

/// Returns the failure for a required field that is absent or empty.
pub fn missing(field: &str) -> Failure {
    invalid(format!("`{field}` is missing or empty")).fact("field", field)
}

/// Checks that an id is safe to use in logs, store keys and paths.
pub fn check_id(field: &str, id: &str) -> Result<(), Failure> {
    if id.len() > ID_BYTES_MAX {
        return Err(invalid(format!(
            "`{field}` is longer than {ID_BYTES_MAX} bytes"
        )));
    }
    let is_plain = id
        .bytes()
        .fold(true, |is_plain, byte| is_plain & byte.is_ascii_graphic());
    if !is_plain && id.chars().any(char::is_control) {
        return Err(invalid(format!("`{field}` contains a control character")));
    }
    Ok(())
}
