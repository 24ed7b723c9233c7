//! Obtains the component that replaces a decider, and switches the decider to it.

use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use kgents_config::MeshFile;
use kgents_config::deciders::{COMPONENT_BYTES_MAX, ComponentSource, Configured};
use kgents_config::files::FileError;
use kgents_engine::cache::Cache;
use kgents_engine::{Replaceable, Replacement};
use kgents_oci::{Credentials, Reference, Settings, Timeouts};

/// A mesh that starts waits for the pull.
const PULL_TIMEOUT: Duration = Duration::from_secs(60);
/// The machine code of replacements, in the data folder. Backups skip hidden entries.
const CACHE: &str = ".cache/deciders";

/// An operator's component.
pub struct DeciderComponent {
    /// Its file or OCI reference, as in mesh.yaml.
    pub source: String,
    /// The component.
    pub wasm: Vec<u8>,
}

impl DeciderComponent {
    /// Reads or pulls the replacement that the mesh folder `dir` has for a decider. Blocks.
    ///
    /// # Errors
    /// If the file is unreadable, or the pull fails.
    pub fn of_folder(dir: &Path, mesh: &MeshFile, decider: &str) -> anyhow::Result<Option<Self>> {
        configured(dir, mesh, decider)?.map(Self::fetch).transpose()
    }

    /// Pulls the component, unless it is a file. Blocks.
    pub(super) fn fetch(configured: Configured) -> anyhow::Result<Self> {
        let wasm = match &configured.source {
            ComponentSource::File(_) => configured.wasm,
            ComponentSource::Oci(reference) => {
                pull(reference).with_context(|| format!("cannot pull `{reference}`"))?
            }
        };
        let source = configured.source.as_str().to_owned();
        Ok(Self { source, wasm })
    }

    /// Compiles the component and switches `decider` to it. With a data folder, the machine code is
    /// cached there. Blocks.
    ///
    /// # Errors
    /// If the component is not a decider of this kind. The decider is then unchanged.
    pub fn install(
        &self,
        decider: &dyn Replaceable,
        data_dir: Option<&Path>,
    ) -> Result<(), kgents_engine::Error> {
        let cache = data_dir.and_then(|dir| {
            let log = |error: &_| tracing::warn!(%error, "cannot cache a decider's machine code");
            Cache::open(&dir.join(CACHE)).inspect_err(log).ok()
        });
        let replacement = Replacement::compile(decider, &self.source, &self.wasm, cache.as_ref())?;
        decider.replace(Some(&replacement))
    }
}

/// Reads what the mesh folder `dir` says about a decider's replacement.
pub(super) fn configured(
    dir: &Path,
    mesh: &MeshFile,
    decider: &str,
) -> anyhow::Result<Option<Configured>> {
    let deciders = mesh.deciders.as_ref();
    let source = deciders.and_then(|deciders| deciders.replacement(decider));
    let read = source.map(|source| Configured::read(dir, source));
    read.transpose().map_err(|errors| unreadable(&errors))
}

pub(super) fn unreadable(errors: &[FileError]) -> anyhow::Error {
    let errors: Vec<String> = errors.iter().map(ToString::to_string).collect();
    anyhow::Error::msg(errors.join("; "))
}

/// Pulls on a thread of its own, since the caller may or may not be in a runtime.
fn pull(reference: &str) -> anyhow::Result<Vec<u8>> {
    let reference: Reference = reference.parse()?;
    let settings = Settings {
        credentials: Credentials::docker(),
        timeouts: Timeouts {
            total: PULL_TIMEOUT,
            ..Timeouts::default()
        },
        ..Settings::default()
    };
    let pulling = std::thread::spawn(move || {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        let pulling = kgents_oci::pull_component(&reference, &settings, COMPONENT_BYTES_MAX);
        Ok(runtime.enable_all().build()?.block_on(pulling)?.into())
    });
    let pulled = pulling.join();
    pulled.unwrap_or_else(|_| Err(anyhow::anyhow!("the thread that pulls it panicked")))
}
