//! Tries the replacements that a replica's own mesh.yaml names, so that a rollout with an unusable one
//! stops at the first replica.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use kgents_config::MeshFile;
use kgents_config::deciders::Configured;
use kgents_storage_backend::State;

use super::DeciderComponent;
use super::component::unreadable;
use super::stored::Stored;

/// How soon the same replacements are tried again after a failure, as of a registry.
const RETRY_DELAY: Duration = Duration::from_secs(60);

/// Remembers the last result, since pulling and compiling take seconds.
#[derive(Default)]
pub(crate) struct Trial(Option<Tried>);

struct Tried {
    replacements: Vec<(&'static str, Configured)>,
    result: Result<(), String>,
    at: Instant,
}

impl Trial {
    /// Loads each replacement in `mesh` whose source is not in force. One that is in force needs
    /// neither its file nor its registry. Blocks.
    ///
    /// # Errors
    /// Names the key of the first unusable replacement, and the cause.
    pub(crate) fn run(&mut self, dir: &Path, mesh: &MeshFile, state: &State) -> Result<(), String> {
        let replacements = read_new(dir, mesh, state).map_err(|error| format!("{error:#}"))?;
        if let Some(last) = &self.0
            && last.replacements == replacements
            && (last.result.is_ok() || last.at.elapsed() < RETRY_DELAY)
        {
            return last.result.clone();
        }
        let result = load(&replacements, state.data_dir()).map_err(|error| format!("{error:#}"));
        self.0 = Some(Tried {
            replacements,
            result: result.clone(),
            at: Instant::now(),
        });
        result
    }
}

fn read_new(
    dir: &Path,
    mesh: &MeshFile,
    state: &State,
) -> anyhow::Result<Vec<(&'static str, Configured)>> {
    let mut new = Vec::new();
    for (name, source) in mesh.deciders.iter().flat_map(|all| all.replacements()) {
        let active = Stored::of(&state.documents()).read()?.remove(name);
        if active.is_none_or(|active| active.source != source.as_str()) {
            let configured = Configured::read(dir, source).map_err(|errors| unreadable(&errors));
            new.push((name, configured.with_context(|| key(name))?));
        }
    }
    Ok(new)
}

/// Installs the replacements in an engine apart from the mesh's deciders.
fn load(replacements: &[(&str, Configured)], data_dir: &Path) -> anyhow::Result<()> {
    if replacements.is_empty() {
        return Ok(());
    }
    let deciders = super::for_command()?;
    for decider in deciders.all() {
        let name = decider.name();
        if let Some((_, configured)) = replacements.iter().find(|(other, _)| *other == name) {
            let component = DeciderComponent::fetch(configured.clone());
            let installed =
                component.and_then(|component| Ok(component.install(decider, Some(data_dir))?));
            installed.with_context(|| key(name))?;
        }
    }
    Ok(())
}

fn key(decider: &str) -> String {
    format!("`deciders.{decider}`")
}
