//! Follows the stored configuration, and reports how a replica's folder differs.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use kgents_config::deciders::DECIDERS;
use kgents_config::files::name_mistakes;
use kgents_config::merge::{Base, Sides};
use kgents_config::snapshot::{File, Snapshot};
use kgents_config::{Config, MESH_FILE, MeshFile, Problems, folder};
use kgents_engine::Policy;
use kgents_ports::clock::Clock;
use kgents_storage_backend::postgres::{Database, FolderReport};
use kgents_storage_backend::{Link, State};
use serde::{Deserialize, Serialize};

use super::COPY;
use super::leader::Term;
use super::own_settings::ConfigToLead;
use super::store::Stored;
use crate::listener::Addresses;
use crate::settings::prepared::Prepared;
use crate::{Failure, Options, deciders, poll};

const MEMORY_FILE: &str = ".configuration.json";
/// A replica that neither accepts nor refuses a connection in this time counts as running.
const PROBE_TIMEOUT: Duration = Duration::from_millis(250);
/// How many differing files a report names.
const NAMED_MAX: usize = 5;

/// A replica's merge base and settings, saved in its data folder for its next start.
#[derive(Serialize, Deserialize)]
pub(super) struct Memory {
    base: Base,
    /// Only the settings that belong to this replica.
    pub settings: MeshFile,
}

impl Memory {
    /// A damaged file counts as missing, so the replica starts as a new one does.
    pub fn read(data_dir: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(data_dir.join(MEMORY_FILE)).ok()?).ok()
    }
}

/// A replica's mesh folder, the stored configuration, and the copy that the mesh loads.
pub(crate) struct Replica {
    pub(super) state: State,
    pub(super) database: Database,
    clock: Arc<dyn Clock>,
    pub(super) address: SocketAddr,
    pub(super) addresses: Addresses,
    /// The data folder's id.
    pub(super) id: String,
    /// The configuration as last loaded, with the settings that the replica runs on.
    pub(super) config: Config,
    /// The configuration that the replica was started with.
    pub(super) own: Config,
    /// See [`Self::rejection`].
    pub(super) rejection: Option<String>,
    pub(super) decider_trial: deciders::Trial,
    pub(super) to_lead: Option<ConfigToLead>,
    pub(super) stored: Stored,
    /// The last readable state of the mesh folder.
    folder: Option<Snapshot>,
    fingerprint: Option<u64>,
    /// The files in [`COPY`].
    pub(super) copied: Snapshot,
    pub(super) base: Base,
    saved_base: Option<Base>,
    /// See [`Options::adopts_folder`].
    pub(super) adopts_folder: bool,
    pub(super) started_ms: u64,
    /// When this process first saw the folder's current state.
    pub(super) changed_ms: u64,
    /// The stored epoch at the start, if no other replica was running then.
    pub(super) alone_at: Option<i64>,
    /// The mesh.yaml that the replica was started to apply.
    pub(super) new_settings: Option<Arc<File>>,
    pub(super) is_elected: bool,
    pub(super) term: Option<Term>,
    /// The policy decider, once it is loaded. Its engine knows all replaced deciders.
    pub policy: Option<Policy>,
    /// `None` if the report is outdated.
    pub(super) report: Option<FolderReport>,
}

impl Replica {
    pub(super) fn open(
        config: &Config,
        state: &State,
        options: &Options,
        address: SocketAddr,
        addresses: Addresses,
    ) -> anyhow::Result<Option<Self>> {
        let Some((database, link)) = state.database().zip(Link::read(&config.data_dir)?) else {
            return Ok(None);
        };
        let mut stored = Stored::default();
        if !stored.fetch(database)? && config.mesh_dir.is_none() {
            return Ok(None);
        }
        let is_alone = is_alone(database, address)?;
        Ok(Some(Self {
            state: state.clone(),
            database: database.clone(),
            clock: Arc::clone(&options.clock),
            address,
            addresses,
            id: link.folder_id,
            config: config.clone(),
            own: config.clone(),
            rejection: None,
            decider_trial: deciders::Trial::default(),
            to_lead: None,
            alone_at: is_alone.then_some(stored.head.epoch),
            stored,
            folder: None,
            fingerprint: None,
            copied: Snapshot::default(),
            base: Base::default(),
            saved_base: None,
            adopts_folder: options.adopts_folder || config.mesh.kubernetes.is_some(),
            started_ms: options.clock.now_ms(),
            changed_ms: 0,
            new_settings: None,
            is_elected: false,
            term: None,
            policy: None,
            report: None,
        }))
    }

    /// Finds the folder's base, and returns the configuration to serve as a standby.
    pub(super) fn start(&mut self) -> anyhow::Result<Config> {
        let copy = self.copy();
        if copy.exists() {
            std::fs::remove_dir_all(&copy)
                .with_context(|| format!("cannot remove `{}`", copy.display()))?;
        }
        if (self.adopts_folder || !self.stored.exists())
            && let Some(dir) = &self.config.mesh_dir
        {
            folder::read(dir).map_err(invalid)?;
            self.check_settings(&self.config)?;
            if !self.stored.exists() {
                self.stored.files = Snapshot::read(dir, &self.config.mesh).map_err(invalid)?;
            }
        }
        self.scan();
        self.base = match Memory::read(&self.config.data_dir) {
            _ if self.is_source() => Base::of(&self.stored.files),
            Some(memory) => memory.base,
            None if self.folder.is_none() => Base::default(),
            None if self.alone_at.is_some()
                && !self.is_outdated()
                && !self.stored.head.has_had_standbys =>
            {
                Base::of(&self.stored.files)
            }
            None => Base::of(self.folder()),
        };
        self.advance()?;
        self.review_own_settings();
        if self.new_settings.is_some() {
            // A standby needs no other file, since it has the leader's rules.
            self.update_copy(&self.stored.files.clone())?;
            return Ok(self.config.clone());
        }
        self.load(&self.stored.files.clone())
    }

    /// The mesh folder's files. A folder that was never readable has no edits.
    pub(super) fn folder(&self) -> &Snapshot {
        self.folder.as_ref().unwrap_or(&self.stored.files)
    }

    pub(super) fn sides(&self) -> Sides<'_> {
        Sides {
            folder: self.folder(),
            stored: &self.stored.files,
        }
    }

    pub(super) fn copy(&self) -> PathBuf {
        self.config.data_dir.join(COPY)
    }

    /// Identifies the mesh folder among the replicas of one Linux machine.
    pub(super) fn folder_identity(&self) -> Option<String> {
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").ok()?;
        let dir = self.config.mesh_dir.as_ref()?.metadata().ok()?;
        let identity = (boot.trim(), dir.dev(), dir.ino(), dir.created().ok());
        serde_json::to_string(&identity).ok()
    }

    /// Whether the stored files came from this very folder, which therefore cannot be stale.
    pub(super) fn is_source(&self) -> bool {
        let source = &self.stored.head.source;
        !self.stored.exists() || (source.is_some() && *source == self.folder_identity())
    }

    /// Whether the folder is in a state that the mesh has had before.
    pub(super) fn is_outdated(&self) -> bool {
        self.stored.head.history.contains(&self.folder().digest())
    }

    /// Reads the mesh folder. If that fails, the last state stays, and the report has the cause.
    pub(super) fn scan(&mut self) {
        self.report = None;
        if let Some(dir) = &self.config.mesh_dir
            && let Some(read) = self.read_folder(dir)
        {
            if self.folder.as_ref().map(Snapshot::digest) != Some(read.digest()) {
                self.changed_ms = self.clock.now_ms();
            }
            self.folder = Some(read);
        }
    }

    /// An empty mesh.yaml removes no replacement of a decider.
    fn read_folder(&self, dir: &Path) -> Option<Snapshot> {
        let was_empty = folder::is_mesh_empty(dir);
        let mut read = Snapshot::read(dir, &self.config.mesh).ok()?;
        if was_empty || folder::is_mesh_empty(dir) {
            for (_, entry) in DECIDERS {
                read.take(entry, &self.stored.files);
            }
        }
        Some(read)
    }

    /// Advances the base, and saves it.
    pub(super) fn advance(&mut self) -> anyhow::Result<()> {
        let Some(folder) = &self.folder else {
            return Ok(());
        };
        let stored = &self.stored.files;
        self.base.advance(Sides { folder, stored });
        if self.saved_base.as_ref() != Some(&self.base) {
            let memory = Memory {
                base: self.base.clone(),
                settings: MeshFile::default().with_replica_settings(&self.config.mesh),
            };
            let file = self.config.data_dir.join(MEMORY_FILE);
            let json = serde_json::to_vec(&memory)?;
            kgents_atomic_file::write(&file, &json, kgents_atomic_file::PRIVATE)
                .with_context(|| format!("cannot write `{}`", file.display()))?;
            self.saved_base = Some(memory.base);
        }
        Ok(())
    }

    pub(super) fn update_copy(&mut self, files: &Snapshot) -> anyhow::Result<()> {
        let copy = self.copy();
        let origin = self.config.mesh_dir.as_ref().unwrap_or(&copy);
        self.copied
            .update_copy(&copy, files, origin)
            .with_context(|| format!("cannot write to `{}`", copy.display()))
    }

    pub(super) fn load(&mut self, files: &Snapshot) -> anyhow::Result<Config> {
        self.update_copy(files)?;
        self.config = self.read_copy()?;
        Ok(self.config.clone())
    }

    pub(super) fn read_copy(&self) -> Result<Config, Failure> {
        self.config.with_copy(self.copy()).map_err(|problems| {
            let message = format!("the stored configuration does not load: {problems}");
            Failure::new(problems.code(), message)
                .hint("run the release that stored it, or replace it with --adopt-folder")
        })
    }

    /// Keeps a standby's base and copy current, so that its promotion has little to write.
    pub(super) fn follow(&mut self) -> anyhow::Result<()> {
        let fingerprint = self.config.mesh_dir.as_deref().map(poll::fingerprint);
        if self.stored.fetch(&self.database)? || fingerprint != self.fingerprint {
            self.fingerprint = None;
            self.scan();
            if !self.stored.exists() {
                // A leader of an earlier release stores nothing.
                self.stored.files = self.valid_parts(self.folder().clone())?;
            }
            self.advance()?;
            self.update_copy(&self.stored.files.clone())?;
            self.fingerprint = fingerprint;
        }
        if self.rejection.is_some() {
            self.review_own_settings();
        }
        Ok(())
    }

    /// Publishes the state of the folder for the status, and logs a new problem.
    pub(super) fn report(&mut self, lead_problem: Option<String>) -> anyhow::Result<()> {
        let mut report = self.report.take().unwrap_or_else(|| FolderReport {
            replica: self.id.clone(),
            digest: self.folder().digest(),
            problem: self.problem(),
            lead_problem: None,
            deciders: BTreeMap::new(),
        });
        let replaced = self
            .policy
            .as_ref()
            .and_then(|policy| policy.replaceable().engine().replaced());
        report.deciders = replaced.as_deref().cloned().unwrap_or_default();
        report.lead_problem = lead_problem.filter(|_| !self.is_elected);
        let report = self.report.insert(report);
        if self.database.report_folder(self.address, report)?
            && let Some(problem) = &report.problem
        {
            tracing::warn!("this replica's mesh folder {problem}");
        }
        Ok(())
    }

    /// Completes the sentence "the mesh folder …", unless the folder is the configuration in force.
    fn problem(&self) -> Option<String> {
        let dir = self.config.mesh_dir.as_ref()?;
        if let Err(why) = self.validate(dir) {
            return Some(format!("is invalid: {why}"));
        }
        let mut paths = Vec::from_iter(self.folder().differences(&self.stored.files));
        if paths.is_empty() {
            let running = File::of_settings(&self.config.mesh);
            return (self.stored.files.version(MESH_FILE) != Some(&running.digest))
                .then(|| "has a mesh.yaml that needs a restart of the replica".to_owned());
        }
        if paths.len() > NAMED_MAX {
            let more = paths.split_off(NAMED_MAX).len();
            paths.push(format!("and {more} more"));
        }
        let paths = paths.join(", ");
        let conflict = self.base.conflicts(self.sides()).into_iter().next();
        let hint = conflict.map_or(String::new(), |path| {
            format!("; {path} was edited from a stale version, so make all replicas' folders equal")
        });
        Some(format!(
            "differs from the stored configuration in {paths}{hint}"
        ))
    }

    /// Returns the first error, without a secret.
    fn validate(&self, dir: &Path) -> Result<(), String> {
        let content = folder::read(dir).map_err(|problems| match &problems {
            Problems::Mistakes(all) => name_mistakes(all.get(..1).unwrap_or_default()),
            Problems::NotAMeshFolder(_) => problems.to_string(),
        })?;
        folder::read_rules(dir).map_err(|problems| problems.to_string())?;
        if !self.folder().differences(&self.stored.files).is_empty() {
            deciders::validate_policies(&content.policies)
                .map_err(|invalid| invalid.lines().into_iter().next().unwrap_or_default())?;
        }
        let config = Config {
            mesh: content.mesh.with_replica_settings(&self.config.mesh),
            ..self.config.clone()
        };
        Prepared::open(&config, self.addresses)
            .map(drop)
            .map_err(|error| error.to_string())
    }
}

/// Whether no replica runs but the one at `address`.
pub(super) fn is_alone(database: &Database, address: SocketAddr) -> std::io::Result<bool> {
    // The list still has the replicas that stopped in the last seconds.
    let is_gone = |other: SocketAddr| {
        other == address
            || TcpStream::connect_timeout(&other, PROBE_TIMEOUT)
                .is_err_and(|error| error.kind() == ErrorKind::ConnectionRefused)
    };
    let mut others = database.replicas()?.into_iter();
    Ok(others.all(|other| other.address.parse().is_ok_and(is_gone)))
}

fn invalid(problems: Problems) -> Failure {
    Failure::new(problems.code(), problems.to_string()).hint(problems.hint())
}
