//! Loads the deciders: those embedded in this binary, or remote ones.

mod remote;

pub use remote::HttpRemote;

use crate::config::PolicyFile;
use anyhow::Context as _;
use kgents_engine::deciders::policy::Source;
use kgents_engine::{
    Artifact, Artifacts, Deciders, Engine, EngineConfig, Error, LoadError, Pheromones, Policy,
    Precompiled, Router,
};
use std::num::NonZeroUsize;
use std::sync::Arc;

macro_rules! embedded {
    ($name:literal) => {
        Artifact {
            name: $name,
            wasm: include_bytes!(concat!(env!("KGENTS_COMPONENTS"), "/", $name, ".wasm")),
            precompiled: Some(Precompiled {
                cwasm: include_bytes!(concat!(env!("KGENTS_COMPONENTS"), "/", $name, ".cwasm")),
                stamp: include_str!(concat!(
                    env!("KGENTS_COMPONENTS"),
                    "/",
                    $name,
                    ".cwasm.sha256"
                )),
            }),
        }
    };
}

/// Loads all five; with the URL of others, only the one behind the mesh's own
/// agents, and the router for the models that are judged here, and asks those for
/// the rest.
///
/// # Errors
/// When one cannot be loaded, by name, or the URL cannot be used. Nothing is asked
/// yet.
pub fn load(elsewhere: Option<&str>) -> anyhow::Result<Deciders> {
    let Some(url) = elsewhere else {
        return Ok(built_in()?);
    };
    let remote = HttpRemote::new(url)
        .map_err(anyhow::Error::msg)
        .with_context(|| format!("`deciders`: cannot use `{url}`"))?;
    tracing::info!(url, "using remote deciders");
    let engine = Engine::new(EngineConfig::default())?;
    Ok(Deciders::remote(
        &engine,
        &embedded!("router"),
        &embedded!("agents"),
        Arc::new(remote),
    )?)
}

/// The router alone, in one instance, for measuring how it decides.
///
/// # Errors
/// When it cannot be loaded.
pub fn router() -> Result<Router, Error> {
    Router::load(&Engine::new(single_instance())?, &embedded!("router"))
}

/// The deciders of a sidecar.
///
/// # Errors
/// When one cannot be loaded.
pub fn sidecar() -> anyhow::Result<kgents_sidecar::Deciders> {
    kgents_sidecar::Deciders::load(&embedded!("router"), &embedded!("policy"))
}

fn built_in() -> Result<Deciders, Error> {
    let artifacts = Artifacts {
        router: embedded!("router"),
        policy: embedded!("policy"),
        pheromone: embedded!("pheromone"),
        health: embedded!("health"),
        agents: embedded!("agents"),
    };
    Deciders::load(&Engine::new(EngineConfig::default())?, &artifacts)
}

/// Policy files as the decider takes them.
pub fn sources(files: &[PolicyFile]) -> Vec<Source> {
    let source = |file: &PolicyFile| Source {
        name: file.name.clone(),
        text: file.text.clone(),
    };
    files.iter().map(source).collect()
}

/// The router of some file, in one instance, to try it.
///
/// # Errors
/// When it cannot be loaded, or imports anything.
pub fn router_of(wasm: &[u8]) -> Result<Router, Error> {
    let artifact = Artifact {
        name: "router",
        wasm,
        precompiled: None,
    };
    Router::load(&Engine::new(single_instance())?, &artifact)
}

/// The pheromone decider alone, in one instance, to tell how strong they were.
///
/// # Errors
/// When it cannot be loaded.
pub fn pheromones() -> Result<Pheromones, Error> {
    Pheromones::load(&Engine::new(single_instance())?, &embedded!("pheromone"))
}

/// The policy decider alone, in one instance.
///
/// # Errors
/// When it cannot be loaded.
pub fn policy() -> Result<Policy, Error> {
    Policy::load_decider(&Engine::new(single_instance())?, &embedded!("policy"))
}

fn single_instance() -> EngineConfig {
    EngineConfig {
        instances: NonZeroUsize::MIN,
        ..EngineConfig::default()
    }
}

/// Loads policies in a decider of its own, for checking them.
///
/// # Errors
/// What is wrong with them, one line each.
pub fn validate_policies(files: &[PolicyFile]) -> Result<Vec<String>, Vec<String>> {
    let line = |error: &dyn std::fmt::Display| vec![error.to_string()];
    match policy().map_err(|e| line(&e))?.load(&sources(files)) {
        Ok(set) => Ok(set.ids().to_vec()),
        Err(LoadError::Problems(problems)) => Err(problems
            .iter()
            .map(kgents_authorization::describe)
            .collect()),
        Err(LoadError::Engine(error)) => Err(line(&error)),
    }
}
