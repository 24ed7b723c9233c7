//! Validates a deserialised manifest.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::dependencies::dependencies;
use super::schema::{Application, ComponentTable, Document, HttpTable, TextOr, VariableTable};
use super::source::source;
use super::{Manifest, ManifestComponent, ManifestTrigger};
use crate::error::AppError;
use crate::files::Mount;
use crate::hosts::AllowedHosts;
use crate::lock::LockedVariable;
use crate::names::{component_id, quoted, store_label, variable_name};
use crate::template::Template;
use crate::trigger::{parse_trigger, trigger_location};

/// Far more than a real application has. It bounds the work on untrusted input.
const TRIGGERS_MAX: usize = 1000;

/// Validates a manifest and applies `profile`. Stops at the first error.
pub(super) fn manifest(document: Document, profile: Option<&str>) -> Result<Manifest, AppError> {
    let Document {
        application,
        variables,
        trigger,
        component: mut components,
        ..
    } = document;
    check_application(&application)?;
    let variables = variables
        .into_iter()
        .map(|(name, table)| variable(&name, table).map(|variable| (name, variable)))
        .collect::<Result<BTreeMap<_, _>, _>>()?;
    if let Some(kind) = trigger.others.first() {
        return Err(AppError::unsupported(
            format!("trigger.{kind}"),
            format!("the trigger {}", quoted(kind)),
            "only `[[trigger.http]]` is, so run the others with Spin",
        ));
    }
    if trigger.http.is_empty() || trigger.http.len() > TRIGGERS_MAX {
        return Err(AppError::invalid(
            "trigger.http",
            format!(
                "found {} triggers; an application needs 1 to {TRIGGERS_MAX} `[[trigger.http]]` \
                 entries",
                trigger.http.len()
            ),
        ));
    }
    let triggers = triggers(trigger.http, &mut components)?;
    for id in components.keys() {
        component_id(id).map_err(|problem| problem.at("component"))?;
    }
    apply_profile(&mut components, profile)?;
    let checked = components
        .iter()
        .map(|(id, table)| component(id, table, &components, &variables).map(|c| (id.clone(), c)))
        .collect::<Result<BTreeMap<_, _>, _>>()?;
    Ok(Manifest {
        name: application.name,
        version: application.version,
        description: application.description,
        authors: application.authors,
        artifact_per_component: application.tool.kgents.artifact_per_component,
        variables,
        triggers,
        components: checked,
    })
}

fn check_application(application: &Application) -> Result<(), AppError> {
    if application.name.trim().is_empty() {
        return Err(AppError::invalid(
            "application.name",
            "is empty; give the application a name",
        ));
    }
    for (kind, settings) in &application.trigger {
        let location = format!("application.trigger.{kind}");
        if kind != "http" {
            return Err(AppError::unsupported(
                location,
                format!("the trigger {}", quoted(kind)),
                "remove its settings",
            ));
        }
        for (key, value) in settings {
            if key != "base" {
                return Err(AppError::invalid(
                    location,
                    format!("unknown key {}", quoted(key)),
                ));
            }
            if value.as_str() != Some("/") {
                return Err(AppError::unsupported(
                    format!("{location}.base"),
                    "a base path for all routes",
                    "put the prefix in each `route`, as Spin also requires",
                ));
            }
        }
    }
    Ok(())
}

fn variable(name: &str, table: VariableTable) -> Result<LockedVariable, AppError> {
    let location = format!("variables.{name}");
    variable_name(name).map_err(|problem| problem.at("variables"))?;
    if table.required == table.default.is_some() {
        return Err(AppError::invalid(
            location,
            "set either `required = true` or a `default`",
        ));
    }
    Ok(LockedVariable {
        description: table.description,
        default: table.default,
        secret: table.secret,
    })
}

/// Generates missing trigger ids as Spin does, and moves inline components into `components`.
fn triggers(
    tables: Vec<HttpTable>,
    components: &mut BTreeMap<String, ComponentTable>,
) -> Result<Vec<ManifestTrigger>, AppError> {
    let mut taken: BTreeSet<String> = BTreeSet::new();
    for table in &tables {
        if !table.id.is_empty() && !taken.insert(table.id.clone()) {
            return Err(AppError::invalid(
                "trigger.http",
                format!("duplicate id {}; ids must be unique", quoted(&table.id)),
            ));
        }
    }
    let mut triggers = Vec::with_capacity(tables.len());
    for mut table in tables {
        let named = match &table.component {
            Some(TextOr::Text(component)) => Some(format!("{component}-http-trigger")),
            _ => None,
        };
        let id = if table.id.is_empty() {
            free_name(named, "http-trigger", |name| taken.contains(name))
        } else {
            table.id.clone()
        };
        taken.insert(id.clone());
        let component = match table.component.take() {
            None => None,
            Some(TextOr::Text(component)) => Some(component),
            Some(TextOr::Table(inline)) => {
                let named = Some(format!("{id}-component")).filter(|n| component_id(n).is_ok());
                let name = free_name(named, "inline-component", |name| {
                    components.contains_key(name)
                });
                components.insert(name.clone(), *inline);
                Some(name)
            }
        };
        triggers.push(trigger(id, component, table)?);
    }
    for ManifestTrigger { id, config } in &triggers {
        let component = config.get("component").and_then(Value::as_str);
        if let Some(component) = component.filter(|name| !components.contains_key(*name)) {
            return Err(AppError::invalid(
                format!("{}: component", trigger_location(id, config)),
                format!(
                    "unknown component {}; add it as `[component.NAME]`",
                    quoted(component)
                ),
            ));
        }
    }
    Ok(triggers)
}

/// Returns `preferred` if it is unused, otherwise the first unused of `PREFIX1`, `PREFIX2`, ….
fn free_name(preferred: Option<String>, prefix: &str, is_taken: impl Fn(&str) -> bool) -> String {
    let numbered = (1u64..).map(|number| format!("{prefix}{number}"));
    preferred
        .into_iter()
        .chain(numbered)
        .find(|name| !is_taken(name))
        .unwrap_or_default()
}

fn trigger(
    id: String,
    component: Option<String>,
    table: HttpTable,
) -> Result<ManifestTrigger, AppError> {
    let mut config = Map::new();
    if let Some(component) = component {
        config.insert("component".to_owned(), component.into());
    }
    if let Some(response) = table.static_response {
        config.insert(
            "static_response".to_owned(),
            without_nulls(json!({
                "status_code": response.status_code,
                "headers": response.headers,
                "body": response.body,
            })),
        );
    }
    let route = match table.route {
        TextOr::Text(route) => Value::String(route),
        TextOr::Table(private) => json!({ "private": private.private }),
    };
    config.insert("route".to_owned(), route);
    if let Some(executor) = table.executor {
        // Any key besides `type` is rejected later, so its value does not matter.
        let rest = executor.rest.into_iter().map(|(key, _)| (key, Value::Null));
        let kind = ("type".to_owned(), Value::String(executor.kind));
        let written = rest.chain([kind]).collect();
        config.insert("executor".to_owned(), Value::Object(written));
    }
    let config = Value::Object(config);
    for (key, value) in [
        ("components", &table.components),
        ("dependencies", &table.dependencies),
    ] {
        if value.is_some() {
            return Err(AppError::unsupported(
                format!("{}: {key}", trigger_location(&id, &config)),
                "a middleware component",
                "compose the components first",
            ));
        }
    }
    // Apply the same validation as for a trigger in a lock.
    parse_trigger(&id, &config)?;
    Ok(ManifestTrigger { id, config })
}

fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .into_iter()
            .filter(|(_, value)| !value.is_null())
            .collect(),
        other => other,
    }
}

fn apply_profile(
    components: &mut BTreeMap<String, ComponentTable>,
    profile: Option<&str>,
) -> Result<(), AppError> {
    let Some(profile) = profile else {
        return Ok(());
    };
    let mut found = false;
    for component in components.values_mut() {
        let Some(overrides) = component.profile.remove(profile) else {
            continue;
        };
        found = true;
        if overrides.source.is_some() {
            component.source = overrides.source;
        }
        component.environment.extend(overrides.environment);
        component.dependencies.extend(overrides.dependencies);
    }
    if found {
        return Ok(());
    }
    Err(AppError::invalid(
        "profile",
        format!(
            "no component has the profile {}; check its name",
            quoted(profile)
        ),
    ))
}

fn component(
    id: &str,
    table: &ComponentTable,
    all_components: &BTreeMap<String, ComponentTable>,
    variables: &BTreeMap<String, LockedVariable>,
) -> Result<ManifestComponent, AppError> {
    let location = format!("component.{id}");
    refuse_unsupported(table, &location)?;
    let template = |text: &str, at: &str| -> Result<Template, AppError> {
        Template::parse_checked(text, |name| variables.contains_key(name))
            .map_err(|problem| problem.at(at))
    };
    for (name, value) in &table.variables {
        variable_name(name).map_err(|problem| problem.at(format!("{location}.variables")))?;
        template(value, &format!("{location}.variables.{name}"))?;
    }
    let hosts_location = format!("{location}.allowed_outbound_hosts");
    for host in &table.allowed_outbound_hosts {
        let template = template(host, &hosts_location)?;
        AllowedHosts::check(&template).map_err(|problem| problem.at(&hosts_location))?;
    }
    for label in &table.key_value_stores {
        store_label(label).map_err(|problem| problem.at(format!("{location}.key_value_stores")))?;
    }
    if let Some(limits) = &table.tool.kgents {
        limits.limits(&format!("{location}.tool.kgents"))?;
    }
    let files = table.files.iter().map(|mount| match mount {
        TextOr::Text(pattern) => Mount::Pattern(pattern.clone()),
        TextOr::Table(placed) => Mount::Placed {
            source: placed.source.clone(),
            destination: placed.destination.clone(),
        },
    });
    Ok(ManifestComponent {
        source: source(table.source.as_ref(), &format!("{location}.source"))?,
        description: table.description.clone(),
        variables: table.variables.clone(),
        environment: table.environment.clone(),
        files: files.collect(),
        exclude_files: table.exclude_files.clone(),
        allowed_outbound_hosts: table.allowed_outbound_hosts.clone(),
        key_value_stores: table.key_value_stores.clone(),
        dependencies: dependencies(id, table, all_components)?,
        limits: table.tool.kgents.clone(),
    })
}

fn refuse_unsupported(table: &ComponentTable, location: &str) -> Result<(), AppError> {
    let refused = [
        (
            "sqlite_databases",
            table.sqlite_databases.is_empty(),
            "an SQLite database",
            "keep the data in a key-value store",
        ),
        (
            "ai_models",
            table.ai_models.is_empty(),
            "a local AI model",
            "call one over HTTP, with its host in `allowed_outbound_hosts`",
        ),
        (
            "allowed_http_hosts",
            table.allowed_http_hosts.is_empty(),
            "the deprecated host list",
            "write `allowed_outbound_hosts = [\"https://example.com\"]`",
        ),
    ];
    match refused.into_iter().find(|(_, is_empty, _, _)| !is_empty) {
        None => Ok(()),
        Some((key, _, feature, hint)) => Err(AppError::unsupported(
            format!("{location}.{key}"),
            feature,
            hint,
        )),
    }
}
