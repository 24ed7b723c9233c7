//! Loads the deciders: those embedded in this binary, or remote ones.

mod remote;

pub use remote::HttpRemote;

use anyhow::Context as _;
use kgents_config::PolicyFile;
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
                path: None,
            }),
        }
    };
}

/// A static, so that every use has the same address. The other deciders are small.
static POLICY: Artifact<'static> = embedded!("policy");

/// Loads the five embedded deciders, or connects to remote ones without sending a request yet. The
/// decider of the built-in agents, and a router that evaluates trained models, always run locally.
pub(crate) fn load(remote_url: Option<&str>) -> anyhow::Result<Deciders> {
    let Some(url) = remote_url else {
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

/// Loads one instance of the embedded router, for evaluation.
pub fn router() -> Result<Router, Error> {
    Router::load(&Engine::new(single_instance())?, &embedded!("router"))
}

/// Loads the deciders of a sidecar.
pub fn sidecar() -> anyhow::Result<kgents_sidecar::Deciders> {
    let deciders = kgents_sidecar::Deciders::load(&embedded!("router"), &POLICY);
    release_pages(&POLICY);
    deciders
}

fn built_in() -> Result<Deciders, Error> {
    let artifacts = Artifacts {
        router: embedded!("router"),
        policy: POLICY,
        pheromone: embedded!("pheromone"),
        health: embedded!("health"),
        agents: embedded!("agents"),
    };
    let deciders = Deciders::load(&Engine::new(EngineConfig::default())?, &artifacts);
    release_pages(&POLICY);
    deciders
}

/// Drops an embedded decider from the resident set. Loading has read all of it, and runs a copy.
#[cfg(target_os = "linux")]
fn release_pages(artifact: &Artifact<'static>) {
    use rustix::mm::{Advice, madvise};
    // A multiple of every page size. `rustix::param::page_size` crashes under valgrind.
    let page_bytes = 64 * 1024;
    let cwasm = artifact.precompiled.map(|code| code.cwasm);
    for bytes in cwasm.into_iter().chain([artifact.wasm]) {
        let first_page = bytes.as_ptr().align_offset(page_bytes);
        let pages = bytes.get(first_page..).unwrap_or_default();
        let length = pages.len() - pages.len() % page_bytes;
        let start = pages.as_ptr().cast_mut().cast();
        // SAFETY: these are whole pages of `include_bytes!` data, a mapping of the executable that
        // is never written. A later read faults the same bytes in again.
        #[expect(unsafe_code, reason = "the only way to release mapped pages")]
        let released = unsafe { madvise(start, length, Advice::LinuxDontNeed) };
        if let Err(error) = released {
            tracing::debug!(%error, "cannot release the pages of an embedded decider");
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn release_pages(_: &Artifact<'static>) {}

/// Converts policy files to the decider's input.
pub fn sources(files: &[PolicyFile]) -> Vec<Source> {
    let source = |file: &PolicyFile| Source {
        name: file.name.clone(),
        text: file.text.clone(),
    };
    files.iter().map(source).collect()
}

/// Loads one instance of a router component. Fails if the component has any imports.
pub fn router_of(wasm: &[u8]) -> Result<Router, Error> {
    let artifact = Artifact {
        name: "router",
        wasm,
        precompiled: None,
    };
    Router::load(&Engine::new(single_instance())?, &artifact)
}

/// Loads one instance of the pheromone decider, for replays.
pub fn pheromones() -> Result<Pheromones, Error> {
    Pheromones::load(&Engine::new(single_instance())?, &embedded!("pheromone"))
}

/// Loads one instance of the policy decider.
pub fn policy() -> Result<Policy, Error> {
    Policy::load_decider(&Engine::new(single_instance())?, &POLICY)
}

fn single_instance() -> EngineConfig {
    EngineConfig {
        instances: NonZeroUsize::MIN,
        ..EngineConfig::default()
    }
}

/// Validates policy files. Returns their policy IDs, or one line for each problem.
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
