//! Validates the `dependencies` table of a component.

use std::collections::BTreeMap;

use super::schema::{ComponentTable, DependencyTable, InheritValue, TextOr};
use super::source::{remote_source_error, source};
use super::{ManifestDependency, Source};
use crate::error::AppError;
use crate::lock::Inherit;
use crate::names::{DependencyName, quoted};
use crate::problem::Problem;

/// The permissions that a dependency can inherit, by Spin's names.
const INHERITABLE: [&str; 7] = [
    "ai_models",
    "allowed_outbound_hosts",
    "environment",
    "files",
    "key_value_stores",
    "sqlite_databases",
    "variables",
];

/// Validates a component's dependencies and resolves each to a file.
pub(super) fn dependencies(
    id: &str,
    table: &ComponentTable,
    all_components: &BTreeMap<String, ComponentTable>,
) -> Result<BTreeMap<DependencyName, ManifestDependency>, AppError> {
    let mut dependencies: BTreeMap<DependencyName, ManifestDependency> = BTreeMap::new();
    for (text, dependency) in &table.dependencies {
        let location = format!("component.{id}.dependencies.{}", quoted(text));
        let name: DependencyName = text
            .parse()
            .map_err(|problem: Problem| problem.at(format!("component.{id}.dependencies")))?;
        if let Some(other) = dependencies.keys().find(|other| other.overlaps(&name)) {
            return Err(AppError::invalid(
                location,
                format!(
                    "{} matches the same imports; an import can have only one source",
                    quoted(&other.to_string())
                ),
            ));
        }
        let dependency = match dependency {
            TextOr::Text(_) => {
                return Err(remote_source_error(
                    &location,
                    "a dependency from a package registry",
                ));
            }
            TextOr::Table(dependency) => dependency,
        };
        if dependency.inherit_configuration.is_some()
            && table.dependencies_inherit_configuration.is_some()
        {
            return Err(AppError::invalid(
                location,
                "`inherit_configuration` and `dependencies_inherit_configuration` are both set; \
                 use only one of them",
            ));
        }
        let is_whole_package = matches!(
            &name,
            DependencyName::Package {
                interface: None,
                ..
            }
        );
        if is_whole_package && dependency.export.is_some() {
            return Err(AppError::invalid(
                format!("{location}.export"),
                "a package name matches all its interfaces; name one \
                 (`namespace:name/interface`) to choose the export that satisfies it",
            ));
        }
        let inherit = inherit(
            dependency,
            table.dependencies_inherit_configuration,
            &location,
        )?;
        let source = dependency_source(id, dependency, all_components, &location)?;
        let export = dependency.export.clone();
        dependencies.insert(
            name,
            ManifestDependency {
                source,
                export,
                inherit,
            },
        );
    }
    Ok(dependencies)
}

fn inherit(
    dependency: &DependencyTable,
    component_default: Option<bool>,
    location: &str,
) -> Result<Inherit, AppError> {
    match (&dependency.inherit_configuration, component_default) {
        (Some(InheritValue::All(true)), _) | (None, Some(true)) => Ok(Inherit::All),
        (Some(InheritValue::Named(named)), _) => {
            match named
                .iter()
                .find(|name| !INHERITABLE.contains(&name.as_str()))
            {
                None => Ok(Inherit::Some(named.clone())),
                Some(name) => Err(AppError::invalid(
                    format!("{location}.inherit_configuration"),
                    format!(
                        "{} cannot be inherited; expected one of {}",
                        quoted(name),
                        INHERITABLE.join(", ")
                    ),
                )),
            }
        }
        _ => Ok(Inherit::default()),
    }
}

fn dependency_source(
    id: &str,
    dependency: &DependencyTable,
    all_components: &BTreeMap<String, ComponentTable>,
    location: &str,
) -> Result<Source, AppError> {
    let DependencyTable {
        path,
        component,
        url,
        digest,
        version,
        registry,
        package,
        ..
    } = dependency;
    let mut forms = 0usize;
    forms += usize::from(path.is_some());
    forms += usize::from(component.is_some());
    forms += usize::from(url.is_some() || digest.is_some());
    forms += usize::from(version.is_some() || registry.is_some() || package.is_some());
    if forms != 1 {
        return Err(AppError::invalid(
            location,
            "set exactly one of `path`, `component`, `url` with `digest`, or `version`",
        ));
    }
    match (path, component) {
        (Some(path), _) if path.is_empty() => Err(AppError::invalid(
            format!("{location}.path"),
            "is empty; set it to the path of a file",
        )),
        (Some(path), _) => Ok(Source(path.clone())),
        (None, Some(component)) => component_as_dependency(id, component, all_components, location),
        (None, None) if url.is_some() || digest.is_some() => {
            Err(remote_source_error(location, "a dependency from a URL"))
        }
        (None, None) => Err(remote_source_error(
            location,
            "a dependency from a package registry",
        )),
    }
}

/// Resolves a dependency that names another component. That component may have no permissions or
/// dependencies of its own, which also rules out cycles.
fn component_as_dependency(
    id: &str,
    dependency: &str,
    all_components: &BTreeMap<String, ComponentTable>,
    location: &str,
) -> Result<Source, AppError> {
    let location = format!("{location}.component");
    if dependency == id {
        return Err(AppError::invalid(
            location,
            "is the component itself; name a different one",
        ));
    }
    let Some(table) = all_components.get(dependency) else {
        return Err(AppError::invalid(
            location,
            format!(
                "unknown component {}; add it as `[component.NAME]`",
                quoted(dependency)
            ),
        ));
    };
    if let Some(nested) = table.dependencies.values().find_map(|nested| match nested {
        TextOr::Table(table) if table.component.as_deref() == Some(id) => Some(dependency),
        _ => None,
    }) {
        return Err(AppError::invalid(
            location,
            format!("{} and {} depend on each other", quoted(id), quoted(nested)),
        ));
    }
    let configured_keys = [
        ("dependencies", table.dependencies.is_empty()),
        ("variables", table.variables.is_empty()),
        ("environment", table.environment.is_empty()),
        ("files", table.files.is_empty()),
        ("allowed_http_hosts", table.allowed_http_hosts.is_empty()),
        (
            "allowed_outbound_hosts",
            table.allowed_outbound_hosts.is_empty(),
        ),
        ("key_value_stores", table.key_value_stores.is_empty()),
        ("sqlite_databases", table.sqlite_databases.is_empty()),
        ("ai_models", table.ai_models.is_empty()),
    ];
    let configured_keys: Vec<&str> = configured_keys
        .into_iter()
        .filter(|(_, is_empty)| !is_empty)
        .map(|(key, _)| key)
        .collect();
    if configured_keys.is_empty() {
        return source(
            table.source.as_ref(),
            &format!("component.{dependency}.source"),
        );
    }
    Err(AppError::invalid(
        location,
        format!(
            "component {} cannot be a dependency, because it has its own {}; compose nested \
             dependencies first, and grant permissions to {}",
            quoted(dependency),
            configured_keys.join(", "),
            quoted(id)
        ),
    ))
}
