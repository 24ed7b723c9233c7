//! A component that an operator tries before mesh.yaml names it.
//!
//! A replay of policies needs the mesh's agents and trail, so the mesh runs the candidate. The API
//! never takes a component. The command puts it into the data folder, which only an operator can
//! write, and the request has the file's name.

use std::path::Path;

use kgents_config::deciders::{ComponentSource, Configured};
use kgents_engine::Policy;

use super::DeciderComponent;
use super::component::unreadable;

/// The start of a candidate's name in the data folder. Letters and digits follow.
pub const CANDIDATE_PREFIX: &str = ".candidate-";

impl DeciderComponent {
    /// Reads a component from `file`, which is absolute or relative to `dir`.
    ///
    /// # Errors
    /// If the file is unreadable or too large.
    pub fn of_file(dir: &Path, file: &str) -> anyhow::Result<Self> {
        let configured = Configured::read(dir, &ComponentSource::File(file.to_owned()));
        Self::fetch(configured.map_err(|errors| unreadable(&errors))?)
    }
}

/// Loads a candidate from the data folder, in an engine apart from the mesh's deciders. Blocks.
pub(crate) fn candidate_policy(data_dir: &Path, name: &str) -> anyhow::Result<Policy> {
    let is_plain = |rest: &str| rest.bytes().all(|byte| byte.is_ascii_alphanumeric());
    anyhow::ensure!(
        name.strip_prefix(CANDIDATE_PREFIX).is_some_and(is_plain),
        "`decider_file` must name a file `{CANDIDATE_PREFIX}ID` in the mesh's data folder"
    );
    let component = DeciderComponent::of_file(data_dir, name)?;
    let decider = super::policy()?;
    component.install(decider.replaceable(), Some(data_dir))?;
    Ok(decider)
}
