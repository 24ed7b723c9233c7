//! Parses `spin.toml`, version 2, strictly.
//!
//! Settings for other tools are accepted and ignored: `targets`, other `tool` tables, `build` and
//! unselected profiles. Every other setting either takes effect or is rejected by name.

mod checks;
mod dependencies;
mod schema;
mod source;

use std::collections::BTreeMap;

use crate::error::{AppError, document_error};
use crate::files::Mount;
use crate::limits::LimitsTable;
use crate::lock::{Inherit, LockedVariable};
use crate::names::{DependencyName, quoted};

/// Size limit of a manifest, far above any real one.
pub(crate) const BYTES_MAX: u64 = 1 << 20;

/// The manifest's name in errors when its file name is unknown.
const DOCUMENT: &str = "spin.toml";

/// A validated manifest, with an id for each trigger and component. The files that it names are
/// checked only when it is packed.
#[derive(Debug, Clone)]
pub struct Manifest {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) description: String,
    pub(crate) authors: Vec<String>,
    pub(crate) artifact_per_component: bool,
    pub(crate) variables: BTreeMap<String, LockedVariable>,
    pub(crate) triggers: Vec<ManifestTrigger>,
    pub(crate) components: BTreeMap<String, ManifestComponent>,
}

impl Manifest {
    /// The name of the application.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// The names of the components.
    pub fn component_ids(&self) -> impl Iterator<Item = &str> {
        self.components.keys().map(String::as_str)
    }
}

/// A trigger for HTTP.
#[derive(Debug, Clone)]
pub(crate) struct ManifestTrigger {
    pub id: String,
    /// The lock's `trigger_config`.
    pub config: serde_json::Value,
}

/// A component, with the selected profile applied.
#[derive(Debug, Clone)]
pub(crate) struct ManifestComponent {
    pub source: Source,
    pub description: String,
    pub variables: BTreeMap<String, String>,
    pub environment: BTreeMap<String, String>,
    pub files: Vec<Mount>,
    pub exclude_files: Vec<String>,
    pub allowed_outbound_hosts: Vec<String>,
    pub key_value_stores: Vec<String>,
    pub dependencies: BTreeMap<DependencyName, ManifestDependency>,
    pub limits: Option<LimitsTable>,
}

/// A file path as written: absolute, or relative to the manifest's folder.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Source(pub String);

#[derive(Debug, Clone)]
pub(crate) struct ManifestDependency {
    pub source: Source,
    pub export: Option<String>,
    pub inherit: Inherit,
}

/// Parses a version 2 manifest without a profile. Rejects unknown keys, inconsistent settings
/// and unsupported features.
pub fn parse(text: &str) -> Result<Manifest, AppError> {
    parse_with_profile(text, None)
}

/// Like [`parse`], and applies the overrides of `profile`. Fails if no component has that profile.
pub fn parse_with_profile(text: &str, profile: Option<&str>) -> Result<Manifest, AppError> {
    let bytes = u64::try_from(text.len()).unwrap_or(u64::MAX);
    if bytes > BYTES_MAX {
        return Err(AppError::TooLarge {
            at: DOCUMENT.to_owned(),
            bytes,
            bytes_max: BYTES_MAX,
        });
    }
    // Check the version first, since schema errors for another version would be misleading.
    let table: toml::Table =
        toml::from_str(text).map_err(|error| document_error(DOCUMENT, text, &error))?;
    check_version(&table)?;
    let document: schema::Document =
        toml::from_str(text).map_err(|error| document_error(DOCUMENT, text, &error))?;
    checks::manifest(document, profile)
}

fn check_version(table: &toml::Table) -> Result<(), AppError> {
    const FIELD: &str = "spin_manifest_version";
    let hint = "only version 2 is, and `spin doctor` upgrades a version 1 manifest";
    match table.get(FIELD) {
        Some(toml::Value::Integer(2)) => Ok(()),
        Some(toml::Value::String(version)) if version.trim() == "2" => Err(AppError::invalid(
            FIELD,
            "must be a number, not a string; write `spin_manifest_version = 2`",
        )),
        Some(toml::Value::String(version)) => {
            Err(AppError::unsupported(FIELD, quoted(version), hint))
        }
        Some(toml::Value::Integer(version)) => Err(AppError::unsupported(
            FIELD,
            format!("version {version}"),
            hint,
        )),
        Some(_) => Err(AppError::invalid(FIELD, "must be a number; write `2`")),
        None if table.contains_key("spin_version") => {
            Err(AppError::unsupported("spin_version", "version 1", hint))
        }
        None => Err(AppError::invalid(
            FIELD,
            "is missing; start the manifest with `spin_manifest_version = 2`",
        )),
    }
}

#[cfg(test)]
mod tests;
