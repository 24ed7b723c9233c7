//! Implements Spin's `variables` interface for guests.

use crate::bindings::fermyon::spin::variables::{Error, Host};
use crate::state::Guest;

/// A name is truncated to this many characters in an error.
const NAME_CHARS_SHOWN: usize = 100;

impl Host for Guest {
    async fn get(&mut self, name: String) -> wasmtime::Result<Result<String, Error>> {
        if let Some(value) = self.permissions.variables.get(&name) {
            return Ok(Ok(value.clone()));
        }
        let shown: String = name.chars().take(NAME_CHARS_SHOWN).collect();
        Ok(Err(if is_name(&name) {
            Error::Undefined(format!("the component declares no variable `{shown}`"))
        } else {
            Error::InvalidName(format!(
                "invalid variable name `{shown}`; start with a letter, and use lowercase \
                 letters, digits and single underscores"
            ))
        }))
    }
}

/// Spin's rule for names of variables.
fn is_name(name: &str) -> bool {
    name.split('_').all(|word| {
        !word.is_empty()
            && word
                .bytes()
                .all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit())
    }) && name.starts_with(|c: char| c.is_ascii_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variable_names_are_validated_as_in_spin() {
        for good in ["a", "nucleus_url", "body_max_2"] {
            assert!(is_name(good), "{good}");
        }
        for bad in ["", "A", "1a", "_a", "a_", "a__b", "a-b", "é"] {
            assert!(!is_name(bad), "{bad}");
        }
    }
}
