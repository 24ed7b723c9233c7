//! The token that the user gives a command.

use std::path::PathBuf;

use crate::client::ConnectError;

/// The variable with the token. Unlike other variables, it counts as set when it is empty: a failed
/// `KGENTS_TOKEN=$(…)` must not leave a script with the operator's rights.
pub const TOKEN_VARIABLE: &str = "KGENTS_TOKEN";

/// A token or an API key.
#[derive(Clone, PartialEq, Eq)]
pub enum GivenToken {
    /// The file of `--token-file`. It is read for each request, since Kubernetes rotates projected tokens.
    File(PathBuf),
    /// The value of [`TOKEN_VARIABLE`].
    Variable(String),
}

impl GivenToken {
    /// The option or variable that gave it.
    pub const fn option(&self) -> &'static str {
        match self {
            Self::File(_) => "--token-file",
            Self::Variable(_) => TOKEN_VARIABLE,
        }
    }

    /// Returns the token.
    ///
    /// # Errors
    /// When its file cannot be read, or it is empty or not one word of visible ASCII.
    pub fn read(&self) -> Result<String, ConnectError> {
        let token = match self {
            Self::File(path) => kgents_upstream::dial::secret_file(path).map_err(|error| {
                ConnectError::TokenFile {
                    path: path.clone(),
                    why: error.to_string(),
                }
            })?,
            Self::Variable(token) => token.trim().to_owned(),
        };
        if token.is_empty() {
            Err(ConnectError::EmptyToken(self.option()))
        } else if token.bytes().all(|byte| byte.is_ascii_graphic()) {
            Ok(token)
        } else {
            Err(ConnectError::MalformedToken(self.option()))
        }
    }
}
