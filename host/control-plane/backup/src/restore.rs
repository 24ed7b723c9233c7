//! A restore: checks and extracts an archive, and puts it in place once it is confirmed.

use std::fs::{self, File};
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use kgents_records::journal::LaterUsage;
use serde::Serialize;
use serde_json::{Value, json};

use crate::archive::{self, Contents, create_private_dir, is_state};
use crate::error::{Error, cannot, if_present};
use crate::events::Exported;
use crate::exported_usage::ExportedUsage;
use crate::kept::{self, KeptChanges, Times};
use crate::marker::Marker;
use crate::mesh_folder::{self, MeshFolder};
use crate::owner::Owner;
use crate::swap;
use crate::transfer::REPLACED_MESH_FILES;
use crate::undone::{Folders, RevertedChanges};

/// Where to restore a backup.
#[derive(Clone, Copy)]
pub struct Target<'a> {
    /// The data folder.
    pub data_dir: &'a Path,
    /// The mesh folder, absolute; `None` for that of the last start, or else that of the backup.
    pub mesh_dir: Option<&'a Path>,
    /// Audit exports in JSON Lines, whose later erasures, removals, revocations and usage are applied.
    pub audit_exports: &'a [PathBuf],
    /// The time, in milliseconds since the epoch.
    pub now_ms: u64,
}

/// The effects of a restore.
#[derive(Clone, Debug, Serialize)]
pub struct Plan {
    /// A summary of the archive.
    pub backup: Contents,
    /// The later changes that it reverts.
    pub undone: RevertedChanges,
    /// The later changes that stay.
    pub kept: KeptChanges,
    /// `None` if the backup has no mesh folder, or its place is unknown or read-only.
    pub mesh_folder: Option<MeshFolder>,
    /// The files of revoked grants that the mesh folder has again. The restore moves them away.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub stale_grants: Vec<String>,
    /// Whether it suspends the API keys and grants.
    pub suspended: bool,
    /// Whether it applies an audit export.
    #[serde(skip)]
    pub has_audit_export: bool,
    /// The ledgers that have what was spent since the backup, the most recent last.
    #[serde(skip)]
    usage: Vec<LaterUsage>,
}

impl Plan {
    /// The lines of [`Marker::summary`]. They hold no names, since an event cannot be erased.
    fn summary(&self) -> String {
        let is_written = self.mesh_folder.as_ref().is_some_and(|it| it.is_written);
        let restore = json!({
            "suspended": self.suspended,
            "mesh_folder_written": is_written,
            "damaged_files": self.backup.damaged.len(),
        });
        let undone = json!(self.undone);
        let kept = json!(self.kept);
        let mut lines = Vec::new();
        for (prefix, fields) in [("", restore), ("undone.", undone), ("kept.", kept)] {
            for (name, value) in fields.as_object().into_iter().flatten() {
                let value = value
                    .as_array()
                    .map_or(value.clone(), |all| json!(all.len()));
                if value != 0 && value != Value::Bool(false) {
                    lines.push(format!("{prefix}{name}: {value}\n"));
                }
            }
        }
        lines.concat()
    }
}

/// An archive that has passed its checks. Dropping it leaves the mesh's state as it was.
pub struct Restore {
    data_dir: PathBuf,
    /// The mesh folder that the operator named.
    mesh_dir: Option<PathBuf>,
    /// Its effects. The caller may set [`Plan::suspended`].
    pub plan: Plan,
    _staging: Staging,
    _lock: File,
}

/// Removes the extracted files, unless they were confirmed.
struct Staging(PathBuf);

impl Drop for Staging {
    fn drop(&mut self) {
        // The next restore or start of the mesh removes what is left.
        let _ = fs::remove_dir_all(&self.0);
        let _ = self.0.parent().map(fs::remove_dir);
    }
}

impl Restore {
    /// Checks an archive and compares it with the data folder, whose mesh may be running. Writes
    /// only to a temporary folder.
    ///
    /// # Errors
    /// If the archive is damaged or newer, or the folder is not a mesh's.
    pub fn preview(target: Target<'_>, input: impl Read) -> Result<Plan, Error> {
        check_target(target.data_dir)?;
        let parent = kgents_config::paths::private_temp_dir(target.data_dir);
        let temporary = tempfile::tempdir_in(&parent).map_err(cannot("write to", &parent))?;
        let folders = Folders {
            present: target.data_dir,
            backup: &temporary.path().join("data"),
            is_running: kgents_config::run::is_locked(target.data_dir),
        };
        inspect(target, input, &folders)
    }

    /// Locks the data folder, creating it if needed, and extracts and checks an archive.
    ///
    /// # Errors
    /// As [`Self::preview`], and if a mesh is running.
    pub fn prepare(target: Target<'_>, input: impl Read) -> Result<Self, Error> {
        let data_dir = target.data_dir;
        check_target(data_dir)?;
        kgents_config::paths::make_data_dir(data_dir).map_err(cannot("create", data_dir))?;
        let lock = swap::lock(data_dir)?;
        swap::finish_restore(data_dir)?;
        let staging = Staging(swap::staging(data_dir));
        Ok(Self {
            data_dir: data_dir.to_owned(),
            mesh_dir: target.mesh_dir.map(Path::to_owned),
            plan: inspect(target, input, &stopped(data_dir, &staging.0))?,
            _staging: staging,
            _lock: lock,
        })
    }

    /// Replaces the mesh's state. Returns the folder that keeps the old state without its keys and
    /// callers' content, if there was any.
    ///
    /// # Errors
    /// If a file cannot be written or moved.
    pub fn apply(&mut self, now_ms: u64) -> Result<Option<PathBuf>, Error> {
        let staging = swap::staging(&self.data_dir);
        let failed = cannot("write to", &staging);
        let backup_ms = self.plan.backup.header.created_ms;
        let times = Times { backup_ms, now_ms };
        let not_written =
            |why: Box<dyn std::error::Error>| failed(io::Error::other(why.to_string()));
        stopped(&self.data_dir, &staging)
            .catch_up(&mut self.plan.kept, &self.plan.undone, times)
            .map_err(not_written)?;
        if self.plan.suspended {
            kept::suspend(&staging, times).map_err(not_written)?;
        }
        self.move_stale_grants()?;
        let folder = self.plan.mesh_folder.as_ref().filter(|it| it.is_written);
        if let Some(folder) = folder {
            folder.begin().map_err(cannot("write to", &folder.path))?;
        }
        let marker = self.marker(now_ms)?;
        let confirm = || -> io::Result<()> {
            marker.write(&staging)?;
            swap::confirm(&self.data_dir)
        };
        confirm().map_err(failed)?;
        // Before the folder is finished, since a repeated restore would then not write it.
        let written = folder.map(|folder| &folder.path);
        if let Some(mesh_dir) = written.or(self.mesh_dir.as_ref()) {
            Owner::record_restored(&self.data_dir, mesh_dir)?;
        }
        if let Some(folder) = folder {
            folder
                .finish()
                .and_then(|()| mesh_folder::note_mesh_folder(&self.data_dir, Some(&folder.path)))
                .map_err(cannot("write to", &folder.path))?;
        }
        swap::finish_restore(&self.data_dir)
    }

    fn move_stale_grants(&self) -> Result<(), Error> {
        let Some(folder) = &self.plan.mesh_folder else {
            return Ok(());
        };
        for file in &self.plan.stale_grants {
            let path = folder.path.join(file);
            let aside = self.data_dir.join(REPLACED_MESH_FILES).join(file);
            fs::read(&path)
                .and_then(|text| {
                    kgents_atomic_file::write(&aside, &text, kgents_atomic_file::PRIVATE)
                })
                .and_then(|()| fs::remove_file(&path))
                .and_then(|()| kgents_atomic_file::sync_parent(&path))
                .map_err(cannot("remove the revoked grant", &path))?;
        }
        Ok(())
    }

    fn marker(&self, now_ms: u64) -> Result<Marker, Error> {
        // The backup may itself contain a marker, if it was taken after a restore and before a start.
        let earlier = Marker::read(&swap::staging(&self.data_dir))?;
        // So may the present folder, if a restore is repeated.
        let pending = Marker::read(&self.data_dir).unwrap_or_default();
        let kept = earlier
            .iter()
            .chain(&pending)
            .flat_map(|marker| &marker.owners);
        let unrecorded = pending.as_ref().or(earlier.as_ref());
        let before = unrecorded.map(|marker| format!("{}restored again\n", marker.summary));
        let mut erased = self.plan.kept.erased.clone();
        erased.extend(
            earlier
                .as_ref()
                .map(|marker| marker.erased.clone())
                .unwrap_or_default(),
        );
        let expired_before = earlier.as_ref().map_or(0, |marker| marker.expired_before);
        let repeated = pending.iter().filter(|_| !self.plan.undone.is_other_mesh);
        // The data folder has not run since a pending marker was written, so that one is the latest.
        let usage = earlier
            .iter()
            .flat_map(|marker| &marker.usage)
            .chain(&self.plan.usage)
            .chain(repeated.flat_map(|marker| &marker.usage));
        Ok(Marker {
            usage: usage.cloned().collect(),
            erased,
            expired_before: expired_before.max(self.plan.kept.expired_before),
            backup_ms: earlier
                .as_ref()
                .map_or(self.plan.backup.header.created_ms, |it| it.backup_ms),
            owners: kept.chain(&self.plan.undone.owners).cloned().collect(),
            restored_ms: now_ms,
            summary: before.unwrap_or_default() + &self.plan.summary(),
        })
    }
}

/// Whether `kgents access grant` writes files with such a path.
fn is_grant(file: &str) -> bool {
    let name = file.strip_prefix("policies/grant-");
    name.is_some_and(|name| !name.contains('/'))
}

const fn stopped<'a>(present: &'a Path, backup: &'a Path) -> Folders<'a> {
    Folders {
        present,
        backup,
        is_running: false,
    }
}

/// Extracts an archive, and adds the later changes that must stay.
fn inspect(target: Target<'_>, input: impl Read, folders: &Folders<'_>) -> Result<Plan, Error> {
    create_private_dir(folders.backup).map_err(cannot("create", folders.backup))?;
    let (mut backup, files) = archive::extract(BufReader::new(input), folders.backup)?;
    if !folders.backup.join("state.redb").is_file() {
        return Err(Error::Damaged("it has no `state.redb`".to_owned()));
    }
    let backup_ms = backup.header.created_ms;
    let now_ms = target.now_ms;
    let set_aside = folders.set_aside_damage(now_ms).map_err(|why| {
        cannot("set aside the damaged files in", folders.backup)(io::Error::other(why.to_string()))
    })?;
    let mut undone = folders.compare(backup_ms, &set_aside);
    backup.damaged = set_aside.damaged;
    let mut exported = None;
    if !target.audit_exports.is_empty() {
        let keyring = kept::keyring(folders.backup)?;
        exported = Some(Exported::read(
            target.audit_exports,
            keyring.cluster(),
            folders.backup,
            backup_ms,
        )?);
    }
    let kept = folders.carry_over(&mut undone, exported.as_ref(), Times { backup_ms, now_ms });
    let failed = cannot("apply the later changes to", folders.backup);
    let mut kept = kept.map_err(|why| failed(io::Error::other(why.to_string())))?;
    let exported_usage = exported.as_ref().map(|exported| &exported.usage);
    let usage = folders.later_usage(&mut undone, exported_usage);
    if !undone.is_other_mesh {
        kept.tokens_spent = std::mem::take(&mut undone.tokens_spent);
    }
    kept.tokens_spent = kept
        .tokens_spent
        .max(exported_usage.map_or(0, ExportedUsage::tokens));
    let path = target
        .mesh_dir
        .map(Path::to_owned)
        .or_else(|| mesh_folder::last_mesh_folder(target.data_dir))
        .or_else(|| backup.header.mesh_dir.clone().map(PathBuf::from))
        .filter(|_| !files.is_empty());
    let mesh_folder = path.map(|path| MeshFolder::plan(path, files, &kept.policies_deleted));
    // A place that nobody chose may be read-only, as in a pod. That must not fail the restore.
    let mesh_folder = mesh_folder.filter(|it| target.mesh_dir.is_some() || it.is_feasible());
    let mut stale_grants = Vec::new();
    if let Some(folder) = &mesh_folder {
        let lost = "the mesh folder's later edits, such as a new `forbid`, are not in the backup";
        undone.note_unknown(folder.is_written.then(|| lost.to_owned()));
        let is_back = |file: &String| folder.path.join(file).exists();
        // Another file may have a `forbid`, so removing it could give access.
        let is_revoked = |file: &String| is_grant(file) && !folders.was_in_force(file);
        let is_stale_grant = |file: &&String| is_revoked(file) && is_back(file);
        stale_grants.extend(kept.policies_deleted.iter().filter(is_stale_grant).cloned());
        let is_doubtful = |file: &String| !is_revoked(file) && is_back(file);
        for file in kept.policies_deleted.extract_if(.., is_doubtful) {
            let back = format!("`{file}` was out of force, but the mesh folder has it; delete it");
            undone.note_unknown(Some(back));
        }
    }
    Ok(Plan {
        backup,
        undone,
        kept,
        mesh_folder,
        stale_grants,
        suspended: false,
        has_audit_export: exported.is_some(),
        usage,
    })
}

/// Refuses a non-empty folder that is not a mesh's, since a restore would move all its files.
fn check_target(data_dir: &Path) -> Result<(), Error> {
    if data_dir.join(kgents_storage_backend::LINK_FILE).exists() {
        return Err(Error::InDatabase(data_dir.to_owned()));
    }
    let entries = if_present(fs::read_dir(data_dir)).map_err(cannot("list", data_dir))?;
    let mut entries = entries.into_iter().flatten().flatten();
    let is_empty = !entries.any(|entry| is_state(&entry.file_name().to_string_lossy()));
    let has = |name| data_dir.join(name).exists();
    let is_mesh = ["state.redb", "identity", "audit/vkey"]
        .into_iter()
        .any(has);
    if is_empty || swap::is_interrupted(data_dir) || (is_mesh && !has("sidecar.json")) {
        Ok(())
    } else {
        Err(Error::NotADataFolder(data_dir.to_owned()))
    }
}
