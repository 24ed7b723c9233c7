//! `run.json`, by which commands find a running mesh, and the lock on the data folder.

use std::fs::File;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The name of the run file in the data folder.
pub const RUN_FILE: &str = "run.json";
/// The gateway name with which local commands read the admin listener. Its token proves access to the
/// mesh's signing key, so it needs no policy, and works while the policies are broken.
pub const ADMIN_READER: &str = "kgents-admin-reader";
/// The file in the data folder that says why the last `kgents up` could not listen.
pub const LISTEN_ERROR_FILE: &str = "listen-error.txt";
/// Name of the lock in the data folder.
pub const LOCK_FILE: &str = "lock";
/// The file that outlives `run.json`. The dot keeps it out of backups and databases.
const LAST_RUN_FILE: &str = ".last-run.json";
/// Counts the releases that have changed a default. `kgents check` lists the changes of the last one.
const DEFAULTS_REVISION: u32 = 1;

/// The last start of a release that writes this.
#[derive(Serialize, Deserialize)]
struct LastRun {
    defaults_revision: u32,
    mesh_dir: Option<PathBuf>,
    pid: u32,
}

/// The contents of `run.json`. Fields may be added, but not changed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Run {
    /// Where callers connect, for example `http://127.0.0.1:8420`.
    pub listen: String,
    /// Where `/metrics` is.
    pub admin: String,
    /// The process id.
    pub pid: u32,
    /// The mesh folder, absolute; none when it runs on the built-in defaults.
    #[serde(default)]
    pub mesh_dir: Option<PathBuf>,
    /// The trust domain its tokens are for.
    pub trust_domain: String,
    /// The cluster's name.
    pub cluster: String,
    /// The version of kgents that runs.
    pub version: String,
    /// Whether `listen` serves only gateways, so that a command must act as one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub gateway_only: bool,
    /// With `gateway_only`: the URL of the gateways, if mesh.yaml has a `public_url`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gateway: Option<String>,
    /// With `--spin`, where `listen` is the gateway: where sidecars and replicas reach the nucleus.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nucleus: Option<String>,
}

/// The state of a data folder's mesh.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// A mesh is running.
    Running(Run),
    /// No mesh is running.
    Stopped,
    /// No mesh is running, but a killed one left its `run.json`.
    Stale(Run),
    /// `run.json` is unreadable or invalid, for this reason.
    Unreadable(String),
}

impl Run {
    /// Returns the URL that serves ordinary callers, if it is known.
    pub fn url_for_callers(&self) -> Option<&str> {
        if self.gateway_only {
            self.gateway.as_deref()
        } else {
            Some(&self.listen)
        }
    }

    /// Writes `run.json` to the data folder atomically.
    pub fn write(&self, data_dir: &Path) -> std::io::Result<()> {
        let json = serde_json::to_vec_pretty(self)?;
        kgents_atomic_file::write(
            &data_dir.join(RUN_FILE),
            &json,
            kgents_atomic_file::ORDINARY,
        )?;
        let last = serde_json::to_vec(&LastRun {
            defaults_revision: DEFAULTS_REVISION,
            mesh_dir: self.mesh_dir.clone(),
            pid: self.pid,
        })?;
        // A full disk must not fail the start. `kgents check` then only repeats its list of changes.
        let path = data_dir.join(LAST_RUN_FILE);
        let _ = kgents_atomic_file::write(&path, &last, kgents_atomic_file::PRIVATE);
        Ok(())
    }
}

/// The mesh folder that has run on a data folder with this release's defaults, unless `found` is an
/// earlier release that has started since.
pub fn upgraded_folder(data_dir: &Path, found: &Found) -> Option<PathBuf> {
    let last = std::fs::read(data_dir.join(LAST_RUN_FILE)).ok()?;
    let last: LastRun = serde_json::from_slice(&last).ok()?;
    let is_rolled_back =
        matches!(found, Found::Running(run) | Found::Stale(run) if run.pid != last.pid);
    last.mesh_dir
        .filter(|_| last.defaults_revision >= DEFAULTS_REVISION && !is_rolled_back)
}

/// Checks whether a mesh is running on a data folder. Uses the lock, because process ids can
/// be reused.
pub fn find(data_dir: &Path) -> Found {
    let text = match std::fs::read_to_string(data_dir.join(RUN_FILE)) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Found::Stopped,
        Err(error) => return Found::Unreadable(error.to_string()),
    };
    match serde_json::from_str::<Run>(&text) {
        Ok(run) if is_locked(data_dir) => Found::Running(run),
        Ok(run) => Found::Stale(run),
        Err(error) => Found::Unreadable(error.to_string()),
    }
}

/// Whether a mesh holds the lock of a data folder.
pub fn is_locked(data_dir: &Path) -> bool {
    let Ok(file) = File::open(data_dir.join(LOCK_FILE)) else {
        return false;
    };
    // The lock is released when the file closes. It is shared, so that two commands that check
    // concurrently do not mistake each other for a mesh.
    matches!(
        file.try_lock_shared(),
        Err(std::fs::TryLockError::WouldBlock)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn run() -> Run {
        Run {
            listen: "http://127.0.0.1:1".into(),
            admin: "http://127.0.0.1:2".into(),
            pid: 3,
            mesh_dir: None,
            trust_domain: "mesh.local".into(),
            cluster: "local".into(),
            version: "0.1.0".into(),
            gateway_only: false,
            gateway: None,
            nucleus: None,
        }
    }

    #[test]
    fn only_a_held_lock_makes_a_run_file_a_running_mesh() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(find(dir.path()), Found::Stopped);
        run().write(dir.path()).unwrap();
        assert_eq!(find(dir.path()), Found::Stale(run()));
        let lock = File::create(dir.path().join(LOCK_FILE)).unwrap();
        lock.try_lock().unwrap();
        assert_eq!(find(dir.path()), Found::Running(run()));
        drop(lock);
        assert_eq!(find(dir.path()), Found::Stale(run()));
    }

    #[test]
    fn an_invalid_run_file_is_unreadable() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(RUN_FILE), "{").unwrap();
        assert!(matches!(find(dir.path()), Found::Unreadable(_)));
    }

    #[test]
    fn unknown_fields_are_ignored() {
        let text = r#"{"listen":"a","admin":"b","pid":1,"mesh_dir":null,"trust_domain":"t","cluster":"c","version":"9","new":1}"#;
        assert_eq!(serde_json::from_str::<Run>(text).unwrap().version, "9");
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 4))]

        #[test]
        fn no_content_of_the_run_file_is_taken_for_a_running_mesh(
            bytes in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..200),
                "(\\{|\\}|\"listen\":|\"pid\":|\"a\"|-?[0-9]{1,12}|,|null|\\[|\\]){0,24}".prop_map(String::into_bytes),
            ],
            cut in any::<prop::sample::Index>(),
        ) {
            let dir = tempfile::tempdir().unwrap();
            let whole = serde_json::to_vec(&run()).unwrap();
            for content in [bytes.as_slice(), &whole[..cut.index(whole.len())]] {
                std::fs::write(dir.path().join(RUN_FILE), content).unwrap();
                prop_assert!(!matches!(find(dir.path()), Found::Running(_)));
            }
        }
    }
}
