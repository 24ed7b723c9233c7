//! Classifies the failure of a statement.

use super::describe;

/// The SQLSTATE classes and codes of a server that is starting, stopping, read-only or busy.
const TRANSIENT: [&str; 6] = ["08", "25006", "40", "53300", "55P03", "57"];
const PERMISSION_DENIED: &str = "42501";

/// Why a statement failed.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    /// The server's SQLSTATE, if it answered.
    pub code: Option<String>,
    pub message: String,
    /// Whether the server is up, but this process cannot log in or lacks a right.
    pub is_refusal: bool,
}

impl Fault {
    pub fn of(error: &tokio_postgres::Error) -> Self {
        let code = error.code().map(|code| code.code());
        Self {
            code: code.map(str::to_owned),
            message: describe(error),
            is_refusal: code == Some(PERMISSION_DENIED),
        }
    }

    pub fn new(message: impl ToString) -> Self {
        Self {
            code: None,
            message: message.to_string(),
            is_refusal: false,
        }
    }

    pub fn is_transient(&self) -> bool {
        self.code
            .as_ref()
            .is_none_or(|code| TRANSIENT.iter().any(|class| code.starts_with(class)))
    }
}
