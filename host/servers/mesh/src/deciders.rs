//! Loads the deciders: those embedded in this binary, an operator's replacements, or remote ones.

mod candidate;
mod component;
mod error;
mod loader;
mod remote;
mod remote_decider;
mod status;
mod stored;
mod trial;

pub use candidate::CANDIDATE_PREFIX;
pub(crate) use candidate::candidate_policy;
pub use component::DeciderComponent;
pub(crate) use error::TransportError;
pub use error::{ClientError, InvalidPolicies};
pub(crate) use loader::{Folders, Loader};
pub use remote::HttpRemote;
pub use remote_decider::RemoteDecider;
pub(crate) use status::DeciderStatus;
pub(crate) use trial::Trial;

use anyhow::Context as _;
use kgents_config::PolicyFile;
use kgents_config::deciders::DecidersFile;
use kgents_engine::deciders::policy::Source;
use kgents_engine::{
    Artifact, Artifacts, Deciders, Engine, EngineConfig, Error, LoadError, PageAligned, Pheromones,
    Policy, Precompiled, Router, Stamp,
};
use std::num::NonZeroUsize;
use std::sync::Arc;

macro_rules! embedded {
    ($name:literal) => {{
        static CODE: &PageAligned<[u8]> = &PageAligned(*include_bytes!(concat!(
            env!("KGENTS_COMPONENTS"),
            "/",
            $name,
            ".cwasm"
        )));
        Artifact {
            name: $name,
            wasm: include_bytes!(concat!(env!("KGENTS_COMPONENTS"), "/", $name, ".wasm")),
            precompiled: Some(Precompiled {
                cwasm: &CODE.0,
                stamp: include_str!(concat!(
                    env!("KGENTS_COMPONENTS"),
                    "/",
                    $name,
                    ".cwasm.sha256"
                )),
                path: None,
                in_place: None,
                // INVARIANT: build.rs has checked the stamp.
                is_embedded: true,
            }),
        }
    }};
}

// Statics, so that the binary holds each decider once.
static ROUTER: Artifact<'static> = embedded!("router");
static POLICY: Artifact<'static> = embedded!("policy");
static PHEROMONE: Artifact<'static> = embedded!("pheromone");
static HEALTH: Artifact<'static> = embedded!("health");
static AGENTS: Artifact<'static> = embedded!("agents");
/// The deciders that can be remote.
pub(crate) static OF_SUITE: [&Artifact<'static>; 4] = [&ROUTER, &POLICY, &PHEROMONE, &HEALTH];

/// Replaces embedded deciders with the configured remote ones, which need not be up yet.
pub(crate) fn with_remotes(
    embedded: &Deciders,
    remote: Option<&DecidersFile>,
) -> anyhow::Result<(Deciders, Vec<Arc<RemoteDecider>>)> {
    let mut remotes = Vec::new();
    for (name, url) in remote.into_iter().flat_map(DecidersFile::urls) {
        let remote = RemoteDecider::new(name, url)
            .and_then(RemoteDecider::keep_probing)
            .with_context(|| format!("`deciders`: cannot use `{url}`"))?;
        tracing::info!(decider = name, url, "using a remote decider");
        remotes.push(remote);
    }
    let deciders = embedded.clone().with_remotes(|name| {
        let remote = remotes.iter().find(|remote| remote.name() == name)?;
        Some(Arc::clone(remote) as _)
    });
    Ok((deciders, remotes))
}

/// Returns the digest that the build recorded. Hashing would make the whole decider resident.
pub(crate) fn digest(artifact: &Artifact<'_>) -> Option<String> {
    let stamp = Stamp::parse(artifact.precompiled?.stamp)?;
    Some(format!("sha256:{}", stamp.wasm))
}

/// Loads one instance of the embedded router, for evaluation.
pub fn router() -> Result<Router, Error> {
    Router::load(&Engine::new(single_instance())?, &ROUTER)
}

/// Loads the deciders of a sidecar.
pub fn sidecar() -> anyhow::Result<kgents_sidecar::Deciders> {
    kgents_sidecar::Deciders::load(&in_place(ROUTER), &in_place(POLICY))
}

/// Loads the five embedded deciders.
pub(crate) fn built_in() -> Result<Deciders, Error> {
    load(EngineConfig::default(), in_place)
}

/// Loads one instance of each embedded decider, for a command. [`DeciderComponent`] replaces them.
pub fn for_command() -> Result<Deciders, Error> {
    load(single_instance(), std::convert::identity)
}

/// Lets a decider run in place. A process can do that once, so short-lived instances get a copy.
fn in_place(mut artifact: Artifact<'static>) -> Artifact<'static> {
    if let Some(code) = &mut artifact.precompiled {
        code.in_place = Some(code.cwasm);
    }
    artifact
}

fn load(
    config: EngineConfig,
    place: fn(Artifact<'static>) -> Artifact<'static>,
) -> Result<Deciders, Error> {
    let artifacts = Artifacts {
        router: place(ROUTER),
        policy: place(POLICY),
        pheromone: place(PHEROMONE),
        health: place(HEALTH),
        agents: place(AGENTS),
    };
    Deciders::load(&Engine::new(config)?, &artifacts)
}

/// Converts policy files to the decider's input.
pub fn sources(files: &[PolicyFile]) -> Vec<Source> {
    let source = |file: &PolicyFile| Source {
        name: file.name.clone(),
        text: file.text.clone(),
    };
    files.iter().map(source).collect()
}

/// Takes the suspended grants out of force. Blocks.
pub(crate) fn without_suspended(
    mut sources: Vec<Source>,
    documents: &kgents_storage_api::Documents,
) -> std::io::Result<Vec<Source>> {
    if let Some(suspension) = kgents_api_keys::Suspension::read(documents)? {
        kgents_admin::review::access::suspend_grants(&mut sources, &suspension);
    }
    Ok(sources)
}

/// Loads one instance of the pheromone decider, for replays.
pub fn pheromones() -> Result<Pheromones, Error> {
    Pheromones::load(&Engine::new(single_instance())?, &PHEROMONE)
}

/// Loads one instance of the agents decider, for reports.
pub fn agents() -> Result<kgents_engine::Agents, Error> {
    kgents_engine::Agents::load(&Engine::new(single_instance())?, &AGENTS)
}

/// Reads the replacement of a decider that a mesh runs, or last ran, from its state. Blocks.
pub fn replacement_in_force(
    documents: &kgents_storage_api::Documents,
    decider: &str,
) -> anyhow::Result<Option<DeciderComponent>> {
    let stored = stored::Stored::of(documents);
    let entry = stored.read()?.remove(decider);
    entry.map(|entry| stored.component(&entry)).transpose()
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

/// Validates policy files, and returns their policy IDs.
///
/// # Errors
/// If a policy is invalid, or the decider fails.
pub fn validate_policies(files: &[PolicyFile]) -> Result<Vec<String>, InvalidPolicies> {
    let decider = policy().map_err(LoadError::Engine)?;
    Ok(decider.load(&sources(files))?.ids().to_vec())
}
