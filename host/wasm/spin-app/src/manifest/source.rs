//! Validates the `source` of a component or a dependency.

use super::Source;
use super::schema::{SourceTable, TextOr};
use crate::error::AppError;

/// Accepts only the path of a local file.
pub(super) fn source(
    source: Option<&TextOr<SourceTable>>,
    location: &str,
) -> Result<Source, AppError> {
    let Some(source) = source else {
        return Err(AppError::invalid(
            location,
            "is missing; set it to the path of a WebAssembly file",
        ));
    };
    match source {
        TextOr::Text(path) if path.is_empty() => Err(AppError::invalid(
            location,
            "is empty; set it to the path of a WebAssembly file",
        )),
        TextOr::Text(path) => Ok(Source(path.clone())),
        TextOr::Table(SourceTable {
            url: Some(_),
            digest: Some(_),
            ..
        }) => Err(remote_source_error(location, "WebAssembly from a URL")),
        TextOr::Table(SourceTable {
            package: Some(_),
            version: Some(_),
            ..
        }) => Err(remote_source_error(
            location,
            "WebAssembly from a package registry",
        )),
        TextOr::Table(_) => Err(AppError::invalid(
            location,
            "is not a valid source; set it to the path of a WebAssembly file",
        )),
    }
}

/// Rejects a remote source. Packing reads only local files, so that it is reproducible.
pub(super) fn remote_source_error(location: &str, feature: &str) -> AppError {
    AppError::unsupported(
        location,
        feature,
        "download it first (for example with `wkg get`) and use the path of the file",
    )
}
