//! Lists the changelog's upgrade steps that concern a mesh folder, until this release has run it.

mod steps;

use std::path::Path;

use kgents_api_keys::{KeyList, Status};
use kgents_config::folder::{self, RuleFile};
use kgents_config::mesh_id;
use kgents_engine::deciders::policy::Statement;
use kgents_records::store::Store;
use kgents_registry::registered_names;
use kgents_storage_backend::State;
use kgents_types::caller::{CallerRef, PrincipalKind};
use kgents_types::error_chain;
use serde::Deserialize;

use super::runtime::is_same;
use super::{Finding, files};
use crate::commands::Context;
use crate::config::Config;
use crate::config::run::{self, Found};
use crate::up;
use steps::{STEPS, Step};

const SUBJECT: &str = "upgrade";
/// The `source` of a built-in agent.
const BUILT_IN: &str = "own";
/// How many files, Budgets or agents a finding names.
const NAMED_MAX: usize = 20;

/// What the steps' conditions read.
struct Facts<'a> {
    config: &'a Config,
    policies: Vec<Statement>,
    reflexes: Vec<RuleFile>,
    stored: StoredAgents,
}

/// What the mesh's state says about agents.
#[derive(Default)]
struct StoredAgents {
    /// The agents that it has, at least those that were added through the API.
    registered: Vec<String>,
    /// The agents whose card was deleted. A running mesh tells only which callers have no card.
    cardless: Vec<String>,
}

/// One warning for each step that concerns the folder `dir`. `config` is its content, unless a file is
/// invalid. `is_running` says that a mesh runs on it.
pub async fn findings(
    context: &Context,
    dir: &Path,
    config: Option<&Config>,
    found: &Found,
    is_running: bool,
) -> Vec<Finding> {
    let last_dir = kgents_backup::last_mesh_folder(&context.data_dir);
    let has_run = is_same(last_dir.as_deref(), Some(dir));
    // Only this release's `kgents init` writes an id.
    let is_new = !has_run && mesh_id::read(dir).is_ok_and(|id| id.is_some());
    let upgraded = run::upgraded_folder(&context.data_dir, found);
    if is_new || is_same(upgraded.as_deref(), Some(dir)) {
        return Vec::new();
    }
    let Some(config) = config else {
        let message = "the upgrade steps cannot be listed while a file is invalid".to_owned();
        return vec![Finding::warn(
            SUBJECT,
            message,
            "fix the file, and check again",
        )];
    };

    let stored = if is_running {
        ask_mesh(context).await
    } else if has_run && !context.has_token() {
        read_state(&context.data_dir)
    } else {
        Ok(StoredAgents::default())
    };
    let unread = stored.as_ref().err().map(|why| {
        let message =
            format!("the steps about registered and deleted agents were not checked: {why}");
        Finding::warn(SUBJECT, message, "read the upgrade steps in CHANGELOG.md")
    });
    // Other checks report the files that cannot be read or parsed.
    let split = |decider: kgents_engine::Policy| {
        let sources = up::sources(&config.policies);
        let valid = sources
            .chunks(1)
            .filter_map(|source| decider.split(source).ok());
        valid.flatten().collect()
    };
    let facts = Facts {
        config,
        policies: up::policy().map(split).unwrap_or_default(),
        reflexes: folder::read_rules(dir).unwrap_or_default(),
        stored: stored.unwrap_or_default(),
    };
    let listed = STEPS.iter().filter_map(|step| finding(step, &facts));
    listed.chain(unread).collect()
}

fn finding(step: &Step, facts: &Facts<'_>) -> Option<Finding> {
    let mut places = (step.affected)(facts);
    places.sort();
    places.dedup();
    if places.len() > NAMED_MAX {
        let rest = places.split_off(NAMED_MAX).len();
        places.push(format!("and {rest} more"));
    }
    (!places.is_empty()).then(|| {
        let message = format!("{}: {}", step.title, places.join(", "));
        let fix = format!("{}; CHANGELOG.md has this step", step.advice);
        Finding::warn(SUBJECT, message, fix)
    })
}

async fn ask_mesh(context: &Context) -> Result<StoredAgents, String> {
    #[derive(Deserialize)]
    struct Listed {
        agents: Vec<Named>,
    }
    #[derive(Deserialize)]
    struct Named {
        name: String,
        source: String,
    }
    let mesh = context.mesh().map_err(|error| error_chain(&error))?;
    let listed = mesh.get::<Listed>("/v1/agents").await;
    let agents = listed.map_err(|error| error_chain(&error))?.agents;
    let keys = mesh.get::<KeyList>("/v1/keys").await;
    let keys = keys.map_err(|error| error_chain(&error))?.keys;
    let cardless = keys
        .iter()
        .filter(|key| key.status == Status::Active)
        .filter_map(|key| CallerRef::of(&key.subject))
        .filter(|caller| caller.kind() == PrincipalKind::Agent)
        .map(|agent| agent.name().to_owned())
        .filter(|name| agents.iter().all(|agent| agent.name != *name))
        .collect();
    let registered = agents.into_iter().filter(|agent| agent.source != BUILT_IN);
    Ok(StoredAgents {
        registered: registered.map(|agent| agent.name).collect(),
        cardless,
    })
}

fn read_state(data_dir: &Path) -> Result<StoredAgents, String> {
    let read = |store: Store| {
        let reserved = store.reserved_names()?.into_iter();
        Ok(StoredAgents {
            registered: registered_names(&store)?,
            cardless: reserved.map(|(name, _)| name).collect(),
        })
    };
    let state = State::of(data_dir).map_err(|error| error.to_string())?;
    let stored = match state.tables() {
        Some(tables) => Some(read(Store::in_database(tables, data_dir))),
        None => files::with_store(data_dir, |opened| opened.and_then(read)),
    };
    let stored = stored.unwrap_or_else(|| Ok(StoredAgents::default()));
    stored.map_err(|error| error_chain(&error))
}
