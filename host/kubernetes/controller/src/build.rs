//! Compiles Reflex resources, one at a time, and runs their examples.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_client::sync::{Content, Key, Kind, Problem};
use kgents_engine::reflexes::{ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::Mistake;
use kgents_reflex_compiler::build::Builder;
use kgents_reflex_compiler::examples::prove;
use serde_json::Value;

use crate::cache::{Item, digest};
use crate::pace::Backoff;
use crate::shared::Shared;
use crate::{plan, spinkube};

const RECHECK_EVERY: Duration = Duration::from_secs(1);
const FAILED: &str = "BuildFailed";

/// The retry delay for a build that failed for a reason outside the resource.
type Retries = BTreeMap<Key, (Backoff, Instant)>;

/// When each namespace last had a build, since the queue was empty.
type Turns = BTreeMap<String, Instant>;

pub(crate) async fn run(shared: &Shared) {
    let builder = Arc::new(Builder::new(&shared.settings.cache_dir));
    let mut changes = shared.changes();
    let mut retries = Retries::new();
    let mut turns = Turns::new();
    loop {
        let Some(item) = next(shared, &mut retries, &turns) else {
            turns.clear();
            changes.wait(RECHECK_EVERY).await;
            continue;
        };
        turns.insert(item.key.namespace.clone(), Instant::now());
        tracing::debug!(resource = %item.key, is_retry = retries.contains_key(&item.key), "building a reflex");
        let content = build(shared, &builder, &item).await;
        let content = content.map_err(|problem| plan::with_spec(problem, &item));
        let mut version = item.digest.clone();
        match &content {
            Err(problem) if problem.reason != Problem::INVALID => {
                // Use a different digest, so that the next leader retries too.
                version = format!("{version}-{}", digest(&problem.message));
                let mut backoff = retries
                    .get(&item.key)
                    .map(|(backoff, _)| *backoff)
                    .unwrap_or_default();
                let delay = backoff.next();
                tracing::debug!(resource = %item.key, reason = problem.reason, ?delay, "will build the reflex again");
                let at = Instant::now() + delay;
                retries.insert(item.key.clone(), (backoff, at));
            }
            _ => drop(retries.remove(&item.key)),
        }
        let desired = plan::desired(&item, version, content);
        shared.built.lock().insert(item.key.clone(), desired);
        shared.notify();
    }
}

/// A reflex that needs building; new ones come before retries. Forgets finished builds.
///
/// Calls wait for a guard's build, so the mesh's namespace comes first, and tenants take turns.
fn next(shared: &Shared, retries: &mut Retries, turns: &Turns) -> Option<Arc<Item>> {
    let observed = shared.mesh.lock().resources.clone()?;
    let cache = shared.cache.lock();
    let is_missing = |item: &&Arc<Item>| {
        let known = observed.get(&item.key);
        known.is_none_or(|known| known.digest != item.digest)
    };
    let missing = cache.current(Kind::Reflex)?.values().filter(is_missing);
    let missing: BTreeMap<&Key, &Arc<Item>> = missing.map(|item| (&item.key, item)).collect();
    let mut built = shared.built.lock();
    built.retain(|key, desired| {
        missing
            .get(key)
            .is_some_and(|item| desired.digest.starts_with(&item.digest))
    });
    retries.retain(|key, _| built.contains_key(key));
    let is_due = |key: &Key| {
        retries
            .get(key)
            .is_some_and(|(_, at)| *at <= Instant::now())
    };
    let new = missing
        .values()
        .filter(|item| !built.contains_key(&item.key));
    let new = new.min_by_key(|item| {
        let namespace = &item.key.namespace;
        let is_tenant = shared.settings.mesh().is_tenant(namespace);
        (is_tenant, turns.get(namespace))
    });
    let item = new.or_else(|| missing.values().find(|item| is_due(&item.key)))?;
    Some(Arc::clone(item))
}

async fn build(shared: &Shared, builder: &Arc<Builder>, item: &Item) -> Result<Content, Problem> {
    let name = item.key.reflex_name(&shared.settings.namespace);
    let name = name.map_err(|error| Problem::invalid(error.to_string()))?;
    let mut document = item.document.clone();
    if let Some(written) = document.pointer_mut("/metadata/name") {
        *written = name.clone().into();
    }
    let builder = Arc::clone(builder);
    let compiled = tokio::task::spawn_blocking(move || compile(&builder, &document)).await;
    let component = compiled.map_err(|error| Problem::new(FAILED, error.to_string()))??;
    let app = match item.spec("runtime").and_then(Value::as_str) {
        Some("spinkube") => Some(spinkube::publish(shared, &name, &component).await?),
        _ => None,
    };
    let component = STANDARD.encode(component);
    Ok(Content::Reflex { component, app })
}

fn compile(builder: &Builder, document: &Value) -> Result<Vec<u8>, Problem> {
    let text = format!("{document:#}");
    let checked = kgents_reflex_compiler::check(&text).map_err(|mistakes| {
        let lines: Vec<String> = mistakes
            .iter()
            .map(|mistake| describe(mistake, &text))
            .collect();
        Problem::invalid(lines.join("; "))
    })?;
    let built = builder.build(&checked.program, &checked.manifest);
    let built = built.map_err(|error| {
        if error.is_of_rule() {
            Problem::invalid(error.to_string())
        } else if error.is_of_toolchain() {
            Problem::new(
                FAILED,
                format!("{error} (the controller needs the `-toolchain` image)"),
            )
        } else {
            Problem::new(FAILED, error.to_string())
        }
    })?;
    let reflex = ReflexEngine::new(ReflexConfig::default())
        .and_then(|engine| engine.load(&built.component, None))
        .map_err(|error| Problem::new(FAILED, error.to_string()))?;
    match prove(&reflex, &checked.examples).first() {
        Some(unmet) => Err(Problem::invalid(format!(
            "spec.examples: `{}` failed: {}",
            unmet.name, unmet.reason
        ))),
        None => Ok(built.component),
    }
}

/// The API server does not keep the author's YAML, so lines and columns count within the field.
fn describe(mistake: &Mistake, json: &str) -> String {
    let place =
        position(mistake, json).map(|(line, column)| format!(", line {line}, column {column}"));
    let hint = mistake.hint.as_ref().map(|hint| format!(" ({hint})"));
    let place = place.unwrap_or_default();
    let hint = hint.unwrap_or_default();
    format!("{}{place}: {}{hint}", mistake.path, mistake.message)
}

/// `None` unless the mistake is inside a string value of the pretty-printed `json`.
fn position(mistake: &Mistake, json: &str) -> Option<(usize, usize)> {
    let line = json
        .lines()
        .nth(usize::try_from(mistake.line).ok()?.checked_sub(1)?)?;
    let column = usize::try_from(mistake.column).ok()?.checked_sub(1)?;
    let before: String = line.chars().take(column).collect();
    let (_, value) = before.split_once("\": \"")?;
    let value: String = serde_json::from_str(&format!("\"{value}\"")).ok()?;
    let last = value.rsplit('\n').next()?;
    Some((value.matches('\n').count() + 1, last.chars().count() + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_has_its_line_and_column_within_the_field() {
        let document = serde_json::json!({
            "apiVersion": "reflex.kgents.io/v1", "kind": "Reflex", "metadata": {"name": "r"},
            "spec": {"trigger": {"request": {}}, "then": [{"allow": {}}],
                "when": "request.text == \"a\" &&\n  request.txt == \"b\""},
        });
        let problem = compile(&Builder::new("unused"), &document).unwrap_err();
        assert_eq!(problem.reason, Problem::INVALID);
        assert!(
            problem
                .message
                .starts_with("spec.when, line 2, column 11: "),
            "{problem:?}"
        );
    }
}
