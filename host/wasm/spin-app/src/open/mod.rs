//! Validates a lock and its content, and builds an [`App`].

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::app::{App, Component, GuestFile, HttpTrigger, Packed, Target, Variable};
use crate::component::{self, check_http_handler, interfaces};
use crate::compose::{Dependency, compose};
use crate::digest::Digest;
use crate::error::AppError;
use crate::files::{FILE_BYTES_MAX, FileTree, guest_path};
use crate::hosts::{AllowedHosts, ChainedTo};
use crate::limits::{Limits, LimitsTable};
use crate::lock::{ContentRef, LockedApp, LockedComponent, LockedSource};
use crate::names::{component_id, quoted, store_label, variable_name};
use crate::problem::Problem;
use crate::routes::Router;
use crate::template::Template;
use crate::trigger::{parse_trigger, trigger_location};

impl App {
    /// Validates a packed application. If `component_ids` is not empty, keeps only those components
    /// and their triggers. Components without a trigger are unreachable and are dropped.
    ///
    /// The error names the first missing, corrupt, inconsistent or unsupported item.
    pub fn open(packed: &Packed, component_ids: &[String]) -> Result<App, AppError> {
        let lock = &packed.lock;
        lock.check()?;
        for id in component_ids {
            if lock.component(id).is_none() {
                return Err(no_such_component(
                    id,
                    lock.components.iter().map(|c| c.id.as_str()),
                ));
            }
        }
        let variables = variables(lock)?;
        let triggers = triggers(lock, component_ids)?;
        Router::new(&triggers)?;
        let named: BTreeSet<&str> = triggers.iter().filter_map(component_of).collect();
        let mut components = Vec::with_capacity(named.len());
        for id in &named {
            let Some(locked) = lock.component(id) else {
                return Err(no_such_component(
                    id,
                    lock.components.iter().map(|c| c.id.as_str()),
                ));
            };
            let component = Validator {
                packed,
                variables: &variables,
            }
            .component(locked)?;
            if !component_ids.is_empty() {
                check_chaining(&component, &named)?;
            }
            components.push(component);
        }
        let text = |key: &str| lock.metadata.get(key).and_then(Value::as_str);
        let name = text("name")
            .filter(|name| !name.is_empty())
            .ok_or_else(|| {
                AppError::invalid("metadata.name", "is missing; an application needs a name")
            })?;
        Ok(App {
            name: name.to_owned(),
            version: text("version").unwrap_or_default().to_owned(),
            variables,
            triggers,
            components,
        })
    }
}

/// Builds the error for an unknown component id, with a list of the available ones.
pub(crate) fn no_such_component<'a>(id: &str, all: impl Iterator<Item = &'a str>) -> AppError {
    let all: Vec<String> = all.take(20).map(quoted).collect();
    AppError::invalid(
        "component",
        format!(
            "unknown component {}; available components: {}",
            quoted(id),
            all.join(", ")
        ),
    )
}

fn component_of(trigger: &HttpTrigger) -> Option<&str> {
    match &trigger.target {
        Target::Component(id) => Some(id),
        Target::Static(_) => None,
    }
}

fn variables(lock: &LockedApp) -> Result<BTreeMap<String, Variable>, AppError> {
    let mut variables = BTreeMap::new();
    for (name, locked) in &lock.variables {
        variable_name(name).map_err(|problem| problem.at("variables"))?;
        let variable = Variable {
            default: locked.default.clone(),
            secret: locked.secret,
        };
        variables.insert(name.clone(), variable);
    }
    Ok(variables)
}

fn triggers(lock: &LockedApp, component_ids: &[String]) -> Result<Vec<HttpTrigger>, AppError> {
    let mut triggers = Vec::with_capacity(lock.triggers.len());
    for locked in &lock.triggers {
        let location = trigger_location(&locked.id, &locked.trigger_config);
        if locked.trigger_type != "http" {
            return Err(AppError::unsupported(
                location,
                format!("the trigger {}", quoted(&locked.trigger_type)),
                "only `http` triggers are, so run the others with Spin",
            ));
        }
        let trigger = parse_trigger(&locked.id, &locked.trigger_config)?;
        // As in Spin, selecting components drops the triggers with static responses.
        let is_selected = component_ids.is_empty()
            || component_of(&trigger).is_some_and(|id| component_ids.iter().any(|c| c == id));
        if !is_selected {
            continue;
        }
        if !locked.trigger_dependencies.is_empty() {
            return Err(middleware_error(&location));
        }
        triggers.push(trigger);
    }
    if triggers.is_empty() {
        return Err(AppError::invalid(
            "triggers",
            "the application has no triggers; add `[[trigger.http]]`",
        ));
    }
    Ok(triggers)
}

pub(super) fn middleware_error(location: &str) -> AppError {
    AppError::unsupported(
        location,
        "a middleware component",
        "compose the components first",
    )
}

/// Rejects service chaining to a component that was not selected.
fn check_chaining(component: &Component, selected: &BTreeSet<&str>) -> Result<(), AppError> {
    let location = format!("component.{}.allowed_outbound_hosts", component.id);
    for template in &component.allowed_outbound_hosts {
        match AllowedHosts::chained_to(template) {
            Some(ChainedTo::All) => {
                return Err(AppError::invalid(
                    location,
                    "`*.spin.internal` allows all components, but only some are selected; \
                     remove the selection to run all of them",
                ));
            }
            Some(ChainedTo::Component(other)) if !selected.contains(other.as_str()) => {
                return Err(AppError::invalid(
                    location,
                    format!(
                        "component {} is not selected; select it as well",
                        quoted(&other)
                    ),
                ));
            }
            _ => {}
        }
    }
    Ok(())
}

/// Validates components against the application's blobs and variables.
struct Validator<'a> {
    packed: &'a Packed,
    variables: &'a BTreeMap<String, Variable>,
}

impl Validator<'_> {
    fn component(&self, locked: &LockedComponent) -> Result<Component, AppError> {
        let location = format!("component.{}", locked.id);
        component_id(&locked.id).map_err(|problem| problem.at("component"))?;
        if !locked.trigger_dependencies.is_empty() {
            return Err(middleware_error(&location));
        }
        let wasm = self.wasm(locked, &location)?;
        let mut variables = BTreeMap::new();
        for (name, text) in &locked.config {
            variable_name(name).map_err(|problem| problem.at(format!("{location}.variables")))?;
            let template = self.template(text, &format!("{location}.variables.{name}"))?;
            variables.insert(name.clone(), template);
        }
        let (allowed_outbound_hosts, key_value_stores) = self.permissions(locked, &location)?;
        Ok(Component {
            id: locked.id.clone(),
            digest: Digest::of(&wasm),
            wasm,
            environment: environment(locked, &location)?,
            variables,
            files: self.files(locked, &location)?,
            allowed_outbound_hosts,
            key_value_stores,
            limits: limits(locked, &location)?,
        })
    }

    /// Returns the component's WebAssembly, composing it now if the lock still lists dependencies.
    fn wasm(&self, locked: &LockedComponent, location: &str) -> Result<Bytes, AppError> {
        let at = format!("{location}.source");
        let mut wasm = self.source(&locked.source, &at)?;
        if !locked.dependencies.is_empty() {
            let mut dependencies = Vec::with_capacity(locked.dependencies.len());
            for (name, dependency) in &locked.dependencies {
                let at = format!("{location}.dependencies.{}", quoted(&name.to_string()));
                dependencies.push(Dependency {
                    name: name.clone(),
                    wasm: self.source(&dependency.source, &at)?,
                    export: dependency.export.clone(),
                    inherit: dependency.inherit.clone(),
                });
            }
            wasm = compose(&locked.id, &wasm, &dependencies)?;
        }
        let component_interfaces = interfaces(&wasm).map_err(|problem| problem.at(&at))?;
        check_http_handler(&component_interfaces, &at)?;
        Ok(wasm)
    }

    fn source(&self, source: &LockedSource, at: &str) -> Result<Bytes, AppError> {
        if source.content_type != "application/wasm" {
            return Err(AppError::unsupported(
                at,
                format!("content of type {}", quoted(&source.content_type)),
                "`application/wasm` is",
            ));
        }
        self.content(&source.content, at, component::BYTES_MAX)
    }

    /// Resolves a content reference, and checks its size and digest.
    fn content(&self, content: &ContentRef, at: &str, bytes_max: u64) -> Result<Bytes, AppError> {
        let expected: Option<Digest> = match &content.digest {
            Some(digest) => Some(digest.parse().map_err(|problem: Problem| problem.at(at))?),
            None => None,
        };
        let bytes = match (&content.inline, expected) {
            (Some(inline), _) => Bytes::copy_from_slice(inline),
            (None, Some(digest)) => {
                self.packed
                    .blobs
                    .get(&digest)
                    .cloned()
                    .ok_or_else(|| AppError::Missing {
                        at: at.to_owned(),
                        digest,
                    })?
            }
            (None, None) => {
                return Err(AppError::invalid(
                    at,
                    "has neither content nor a digest; pack the application again",
                ));
            }
        };
        let size = u64::try_from(bytes.len()).unwrap_or(u64::MAX);
        if size > bytes_max {
            return Err(AppError::TooLarge {
                at: at.to_owned(),
                bytes: size,
                bytes_max,
            });
        }
        if let Some(expected) = expected {
            let found = Digest::of(&bytes);
            if found != expected {
                return Err(AppError::Digest {
                    at: at.to_owned(),
                    expected,
                    found,
                });
            }
        }
        Ok(bytes)
    }

    fn template(&self, text: &str, at: &str) -> Result<Template, AppError> {
        Template::parse_checked(text, |name| self.variables.contains_key(name))
            .map_err(|problem| problem.at(at))
    }

    fn files(&self, locked: &LockedComponent, location: &str) -> Result<Vec<GuestFile>, AppError> {
        let at = format!("{location}.files");
        let mut tree = FileTree::default();
        for file in &locked.files {
            let path = guest_path(&file.path).map_err(|problem| problem.at(&at))?;
            if tree.contains(&path) {
                return Err(AppError::invalid(
                    at,
                    format!(
                        "duplicate file path {}; paths must be unique",
                        quoted(&path)
                    ),
                ));
            }
            let bytes = self.content(
                &file.content,
                &format!("{at} {}", quoted(&path)),
                FILE_BYTES_MAX,
            )?;
            tree.add(path, bytes, &at)?;
        }
        tree.into_files(&at)
    }

    fn permissions(
        &self,
        locked: &LockedComponent,
        location: &str,
    ) -> Result<(Vec<Template>, Vec<String>), AppError> {
        for (key, field, feature) in [
            ("databases", "sqlite_databases", "an SQLite database"),
            ("ai_models", "ai_models", "a local AI model"),
        ] {
            let at = format!("{location}.{field}");
            let requested: Vec<String> = metadata(locked, key, &at)?.unwrap_or_default();
            if !requested.is_empty() {
                return Err(AppError::unsupported(
                    at,
                    feature,
                    "run the application with Spin",
                ));
            }
        }
        let at = format!("{location}.allowed_outbound_hosts");
        let texts: Vec<String> =
            metadata(locked, "allowed_outbound_hosts", &at)?.unwrap_or_default();
        let mut hosts = Vec::with_capacity(texts.len());
        for text in texts {
            let template = self.template(&text, &at)?;
            AllowedHosts::check(&template).map_err(|problem| problem.at(&at))?;
            hosts.push(template);
        }
        let at = format!("{location}.key_value_stores");
        let stores: Vec<String> = metadata(locked, "key_value_stores", &at)?.unwrap_or_default();
        for label in &stores {
            store_label(label).map_err(|problem| problem.at(&at))?;
        }
        Ok((hosts, stores))
    }
}

fn environment(
    locked: &LockedComponent,
    location: &str,
) -> Result<BTreeMap<String, String>, AppError> {
    for (name, value) in &locked.env {
        if name.is_empty() || name.contains(['=', '\0']) || value.contains('\0') {
            return Err(AppError::invalid(
                format!("{location}.environment"),
                format!("invalid environment variable name {}", quoted(name)),
            ));
        }
    }
    Ok(locked.env.clone())
}

fn limits(locked: &LockedComponent, location: &str) -> Result<Limits, AppError> {
    let at = format!("{location}.tool.kgents");
    match metadata::<LimitsTable>(locked, "kgents", &at)? {
        Some(table) => table.limits(&at),
        None => Ok(Limits::default()),
    }
}

fn metadata<T: DeserializeOwned>(
    locked: &LockedComponent,
    key: &str,
    at: &str,
) -> Result<Option<T>, AppError> {
    locked
        .metadata
        .get(key)
        .map(|value| {
            T::deserialize(value).map_err(|error| AppError::invalid(at, error.to_string()))
        })
        .transpose()
}

#[cfg(test)]
mod tests;
