//! Opens a mesh's state for a command.

use std::path::Path;

use kgents_storage_backend::{Error, State};

use crate::exit::{Exit, Failure};

/// Opens the state of a data folder: its own, or that of the database it is linked to. Blocks.
///
/// # Errors
/// If that database cannot be used.
pub fn open(data_dir: &Path) -> Result<State, Failure> {
    State::of(data_dir).map_err(|error| {
        let exit = match error {
            Error::Database(_) => Exit::Unavailable,
            _ => Exit::Failed,
        };
        Failure::new(exit, error.code(), error.to_string()).hint(error.hint())
    })
}
