//! Reads and writes JSON documents, such as those with the keys of CAs.

use std::io;

use kgents_storage_api::Documents;

use crate::error::Error;

/// Reads a JSON document; `None` if there is none.
///
/// # Errors
/// When it cannot be read or parsed.
pub fn read_json<T: serde::de::DeserializeOwned>(
    folder: &Documents,
    name: &str,
) -> Result<Option<T>, Error> {
    let Some(bytes) = folder.read(name).map_err(at(folder, name))? else {
        return Ok(None);
    };
    serde_json::from_slice(&bytes).map_err(|error| at(folder, name)(error.into()))
}

/// Replaces a JSON document atomically and durably.
///
/// # Errors
/// When it cannot be written.
pub fn write_json(
    folder: &Documents,
    name: &str,
    value: &impl serde::Serialize,
) -> Result<(), Error> {
    let bytes = serde_json::to_vec_pretty(value).map_err(io::Error::from);
    bytes
        .and_then(|bytes| folder.write(name, &bytes))
        .map_err(at(folder, name))
}

/// Adds the place of a document to an error.
pub fn at(folder: &Documents, name: &str) -> impl Fn(io::Error) -> Error {
    move |cause| Error::File {
        path: folder.place(name).into(),
        cause,
    }
}
