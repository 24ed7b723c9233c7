//! On-disk checks: data folder, state, keys, mesh folder, history and model.

use std::path::{Path, PathBuf};

use kgents_backup::Owner;
use kgents_nucleus::HISTORY;
use kgents_records::store::{self, Store};
use kgents_types::error_chain;
use kgents_types::resources::Program;
use kgents_upstream::dial::programs::{Confinement, starts_container};

use super::Finding;
use crate::commands::{Context, model};
use crate::config::paths::{PRIVATE_DIRS, STATE_FILE};
use crate::config::{Config, PolicyFile, Problems, Start, exposure, folder, run};

/// A parsed mesh folder.
pub struct Folder {
    /// The folder's configuration.
    pub config: Config,
    /// Ids of its policies, when they load.
    pub policies: Option<Vec<String>>,
}

/// Checks that the data folder is private and writable.
pub fn data_dir(dir: &Path) -> Vec<Finding> {
    let subject = "data folder";
    let shown = dir.display();
    let metadata = match dir.metadata() {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return vec![Finding::ok(
                subject,
                format!("{shown} will be created by the first `kgents up`"),
            )];
        }
        Err(error) => {
            let fix = "choose another folder with --data or KGENTS_DATA";
            return vec![Finding::fail(
                subject,
                format!("cannot read {shown}: {error}"),
                fix,
            )];
        }
    };
    if !metadata.is_dir() {
        let fix = "choose another folder with --data or KGENTS_DATA";
        return vec![Finding::fail(
            subject,
            format!("{shown} is not a folder"),
            fix,
        )];
    }
    let mut findings = Vec::new();
    let probe = dir.join(format!(".check-{}", std::process::id()));
    match std::fs::write(&probe, b"").and_then(|()| std::fs::remove_file(&probe)) {
        Ok(()) => {}
        Err(error) => findings.push(Finding::fail(
            subject,
            format!("cannot write to {shown}: {error}"),
            format!("chown -R \"$(id -un)\" {shown}"),
        )),
    }
    let mode = mode(&metadata);
    if mode & 0o022 != 0 {
        let message = format!("{shown} is writable by other users (mode {mode:03o})");
        findings.push(Finding::fail(
            subject,
            message,
            format!("chmod 700 {shown}"),
        ));
    } else if mode & 0o055 != 0 {
        let message = format!("{shown} is accessible to other users (mode {mode:03o})");
        findings.push(Finding::warn(
            subject,
            message,
            format!("chmod 700 {shown}"),
        ));
    }
    if mode & 0o077 != 0 {
        findings.extend(exposed_entries(dir));
    }
    if findings.is_empty() {
        findings.push(Finding::ok(subject, shown.to_string()));
    }
    findings
}

/// Reports private files and folders that other users can access.
fn exposed_entries(dir: &Path) -> Vec<Finding> {
    let names = PRIVATE_DIRS.into_iter().chain([STATE_FILE]);
    let open = names.filter_map(|name| {
        let path = dir.join(name);
        let metadata = path.metadata().ok()?;
        let mode = mode(&metadata);
        (mode & 0o077 != 0).then(|| {
            let correct_mode = if metadata.is_dir() { "700" } else { "600" };
            let shown = path.display();
            Finding::warn(
                "data folder",
                format!("{shown} is accessible to other users (mode {mode:03o})"),
                format!("chmod {correct_mode} {shown}"),
            )
        })
    });
    open.collect()
}

/// Opens the state database for `read`; `None` if there is none, or a running mesh holds it.
/// Opening it also recovers from a crash, as startup does.
pub fn with_store<T>(
    data_dir: &Path,
    read: impl FnOnce(Result<Store, store::Error>) -> T,
) -> Option<T> {
    let path = data_dir.join(STATE_FILE);
    if !path.exists() {
        // Opening would create the database.
        return None;
    }
    // Hold the lock during the check, so that a starting mesh waits for it.
    let lock = std::fs::File::open(data_dir.join(run::LOCK_FILE)).ok();
    if lock
        .as_ref()
        .is_some_and(|lock| lock.try_lock_shared().is_err())
    {
        return None;
    }
    match Store::open(&path) {
        Err(error) if error.is_in_use() => None,
        opened => Some(read(opened)),
    }
}

/// Checks that the state database opens, unless a mesh holds it.
pub fn state(data_dir: &Path) -> Option<Finding> {
    let subject = "state";
    let path = data_dir.join(STATE_FILE);
    with_store(data_dir, |opened| match opened {
        Ok(_) => Finding::ok(subject, "can be opened"),
        Err(error) => {
            let unusable = || {
                format!(
                    "check that you have read and write permission on {}",
                    path.display()
                )
            };
            let fix = error.recovery_hint().unwrap_or_else(unusable);
            Finding::fail(subject, error_chain(&error), fix)
        }
    })
}

/// Checks that only their owner can read the private keys.
pub fn keys(data_dir: &Path) -> Vec<Finding> {
    let subject = "keys";
    let mut findings = Vec::new();
    let mut count = 0;
    for path in PRIVATE_DIRS
        .iter()
        .flat_map(|dir| keys_in(&data_dir.join(dir)))
    {
        count += 1;
        let Ok(metadata) = path.metadata() else {
            continue;
        };
        let mode = mode(&metadata);
        if mode & 0o077 != 0 {
            let message = format!(
                "{} is accessible to other users (mode {mode:03o})",
                path.display()
            );
            findings.push(Finding::fail(
                subject,
                message,
                format!("chmod 600 {}", path.display()),
            ));
        }
    }
    if findings.is_empty() {
        let message = match count {
            0 => "will be created by the first `kgents up`".to_owned(),
            _ => format!("{count}, accessible only to their owner"),
        };
        findings.push(Finding::ok(subject, message));
    }
    findings
}

/// Warns if all users can read the state key. A group may, as with a mounted Secret.
pub fn exposed_state_key(path: &Path) -> Option<Finding> {
    let mode = mode(&path.metadata().ok()?);
    let shown = path.display();
    (mode & 0o007 != 0).then(|| {
        let message = format!("{shown} is accessible to other users (mode {mode:03o})");
        Finding::warn("keys", message, format!("chmod 600 {shown}"))
    })
}

fn keys_in(dir: &Path) -> Vec<PathBuf> {
    let is_key = |path: &PathBuf| {
        path.extension().is_some_and(|ending| {
            ["p8", "key", "pk8", "secret"]
                .iter()
                .any(|known| ending == *known)
        })
    };
    let entries = std::fs::read_dir(dir)
        .into_iter()
        .flatten()
        .filter_map(Result::ok);
    entries.map(|entry| entry.path()).filter(is_key).collect()
}

/// Checks that mesh.yaml, the budgets and the cards parse, and that the policies load.
pub fn mesh_folder(context: &Context, mesh_dir: Option<PathBuf>) -> (Vec<Finding>, Option<Folder>) {
    let start = Start {
        data_dir: context.data_dir.clone(),
        mesh_dir,
        verbosity: 0,
    };
    let config = match Config::load(&context.environment, start) {
        Ok(config) => config,
        Err(Problems::Mistakes(mistakes)) => {
            let finding = |mistake: &crate::config::FileError| {
                Finding::fail(
                    "mesh folder",
                    mistake.to_string(),
                    "correct that line; `kgents schema --help` lists the schemas",
                )
            };
            return (mistakes.iter().map(finding).collect(), None);
        }
        Err(problems) => {
            let finding = Finding::fail("mesh folder", problems.to_string(), problems.hint());
            return (vec![finding], None);
        }
    };
    let read = match &config.mesh_dir {
        Some(dir) => format!(
            "{}: {}, {}, {}",
            dir.display(),
            counted(config.policies.len(), "policy file"),
            counted(config.budgets.len(), "budget file"),
            counted(config.cards.len(), "card"),
        ),
        None => {
            "none found; using the built-in defaults (`kgents init DIR` writes them)".to_owned()
        }
    };
    let (finding, policies) = policies(&config.policies);
    let mut findings = vec![Finding::ok("mesh folder", read)];
    let warnings = config
        .mesh_dir
        .iter()
        .flat_map(|dir| folder::warnings(dir, &config.mesh, &config.cards));
    findings.extend(
        warnings.map(|message| Finding::warn("mesh folder", message, "correct, move or delete it")),
    );
    findings.extend(
        config
            .mesh_dir
            .iter()
            .flat_map(|dir| exposed_folders(context, dir)),
    );
    findings.extend(other_owner(&config));
    findings.extend(super::settings::findings(&config));
    findings.push(finding);
    (findings, Some(Folder { config, policies }))
}

/// Warns that `kgents up` would refuse the data folder. The folder may be meant to run elsewhere.
fn other_owner(config: &Config) -> Option<Finding> {
    let message = match Owner::other_than(&config.data_dir, config.mesh_dir.as_deref()?) {
        Ok(owner) => owner?.conflict(&config.data_dir),
        Err(error) => error.to_string(),
    };
    Some(Finding::warn("data folder", message, Owner::HINT))
}

/// Warns that the mesh folder of the last start is gone. Call it if no folder was found.
pub fn vanished_mesh_folder(data_dir: &Path) -> Option<Finding> {
    let dir = kgents_backup::last_mesh_folder(data_dir)?;
    let message = format!(
        "{}, from which the mesh last started, has no mesh.yaml",
        dir.display()
    );
    let fix = "restore it, or name the folder: kgents check MESH_DIR";
    Some(Finding::warn("mesh folder", message, fix))
}

/// Warns of the files that look like policies, and are not read.
pub fn ignored_policies(dir: &Path) -> Vec<Finding> {
    let place = format!("put it in {}/", folder::POLICIES);
    let ignored = folder::ignored_files(dir, &folder::read_mesh(dir).unwrap_or_default());
    let policies = ignored
        .into_iter()
        .filter(|message| message.contains(&place));
    policies
        .map(|message| Finding::warn("mesh folder", message, "correct, move or delete it"))
        .collect()
}

/// Warns of each program that is not confined, or is given the mesh folder or the data folder. Files
/// that do not parse are reported by [`mesh_folder`].
pub fn exposed_folders(context: &Context, dir: &Path) -> Vec<Finding> {
    let folders = exposure::Folders {
        mesh: dir,
        data: &context.data_dir,
        environment: &context.environment,
    };
    let cards = folder::read_cards(dir, &folder::read_mesh(dir).unwrap_or_default());
    let cards = cards.unwrap_or_default();
    let warnings = folders.warnings(&cards).into_iter();
    warnings
        .map(|message| Finding::warn("agents", message, exposure::FIX))
        .chain(unconfined_programs(&cards, Confinement::of_kernel()))
        .collect()
}

fn unconfined_programs(cards: &[folder::Card], confinement: Confinement) -> Vec<Finding> {
    let finding = |(_, name, program): (_, String, Program)| {
        let (gap, fix) = match confinement {
            _ if program.unconfined => (
                "can read and write the mesh's own files, because it is `unconfined`",
                "remove `unconfined`, or grant the server only to operators",
            ),
            Confinement::None => (
                "can read and write the mesh's own files, because this system cannot confine it",
                "run the mesh on Linux 6.2 or later with Landlock, or the server in a container",
            ),
            Confinement::Files => (
                "can send signals to the mesh's process, which this kernel cannot prevent",
                "run the mesh on Linux 6.12 or later",
            ),
            Confinement::FilesAndSignals => return None,
        };
        let message = format!("the program of `{name}` {gap}");
        (!starts_container(&program)).then(|| Finding::warn("agents", message, fix))
    };
    exposure::programs(cards).filter_map(finding).collect()
}

/// `1 card`, `2 cards`.
pub fn counted(count: usize, what: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {what}{plural}")
}

/// Checks only the readable policies, for a mesh folder that has other errors. Unreadable policy
/// files are already reported among those errors.
pub fn check_policies_only(mesh_dir: &Path) -> Option<Finding> {
    let files = folder::readable_policies(mesh_dir);
    if files.is_empty() && folder::read_policies(mesh_dir).is_err() {
        return None;
    }
    Some(policies(&files).0)
}

fn policies(files: &[PolicyFile]) -> (Finding, Option<Vec<String>>) {
    if files.is_empty() {
        let finding = Finding::warn(
            "policies",
            "no policies found, so every request is denied",
            "create policies/operator.cedar (`kgents init` writes an example)",
        );
        return (finding, Some(Vec::new()));
    }
    match crate::up::validate_policies(files) {
        Ok(ids) => {
            let message = format!("{} loaded: {}", ids.len(), ids.join(", "));
            (Finding::ok("policies", message), Some(ids))
        }
        Err(problems) => {
            let fix = "correct the policy; a running mesh reloads it on save";
            (
                Finding::fail("policies", problems.lines().join("\n"), fix),
                None,
            )
        }
    }
}

/// Checks that routing history can be recorded and read. Also reports whether question text is
/// stored, because the operator is responsible for that personal data.
pub fn history(folder: &Folder, data_dir: &Path) -> Vec<Finding> {
    let subject = "history";
    let history = &folder.config.mesh.history;
    let days = history.days;
    if days == 0 {
        return Vec::new();
    }
    let dir = data_dir.join(HISTORY);
    let shown = dir.display();
    if dir.exists()
        && let Err(error) = dir.read_dir()
    {
        let message = format!("cannot use {shown}, so no routing history is recorded: {error}");
        let fix = format!("mv {shown} {shown}.damaged, then restart the mesh");
        return vec![Finding::warn(subject, message, fix)];
    }
    let mut findings = Vec::new();
    if let Err(why) = check_readable(&dir) {
        let message = format!("{shown}: {why}; `kgents router replay` skips them");
        let fix = format!(
            "nothing else needs these records, and they expire within {}; to remove them now, \
             stop the mesh and run: mv {shown} {shown}.damaged",
            counted(usize::try_from(days).unwrap_or(usize::MAX), "day")
        );
        findings.push(Finding::warn(subject, message, fix));
    }
    if history.text {
        let message = format!(
            "question text is stored for {days} days, encrypted per caller; `kgents router \
             forget CALLER` erases it"
        );
        findings.push(Finding::ok(subject, message));
    }
    findings
}

/// Reads all history records. The error says how many are damaged.
fn check_readable(history: &Path) -> Result<(), String> {
    let read_error = |error: std::io::Error| format!("cannot read records: {error}");
    let mut lines = kgents_history::read(history).map_err(read_error)?;
    for line in lines.by_ref() {
        line.map_err(read_error)?;
    }
    match usize::try_from(lines.damaged()) {
        Ok(0) => Ok(()),
        damaged => Err(format!(
            "{} damaged",
            counted(damaged.unwrap_or(usize::MAX), "record")
        )),
    }
}

/// The sentence encoder's subject in JSON output, where programs rely on it.
pub const ENCODER_SUBJECT: &str = "model";

/// Checks the sentence encoder. Without it, routing uses keywords only.
pub fn model(context: &Context) -> Finding {
    let status = model::status(context.environment.model_path());
    let path = status.path.as_deref().unwrap_or(Path::new("?")).display();
    match status.problem {
        Some(problem) => Finding::fail(ENCODER_SUBJECT, problem, "kgents encoder install"),
        None if status.installed => {
            Finding::ok(ENCODER_SUBJECT, format!("{} at {path}", status.name))
        }
        None => Finding::warn(
            ENCODER_SUBJECT,
            "not installed; routing uses keywords only, without semantic search. A package's binary \
             finds it only if it is linked, not copied",
            "kgents encoder install",
        ),
    }
}

#[cfg(unix)]
fn mode(metadata: &std::fs::Metadata) -> u32 {
    std::os::unix::fs::PermissionsExt::mode(&metadata.permissions()) & 0o777
}

/// Reports a private mode on systems without Unix modes. ACLs are not checked.
#[cfg(not(unix))]
fn mode(_facts: &std::fs::Metadata) -> u32 {
    0o700
}

#[cfg(unix)]
#[cfg(test)]
mod tests {
    use super::super::Level;
    use super::*;
    use std::os::unix::fs::PermissionsExt as _;

    fn levels(findings: &[Finding]) -> Vec<Level> {
        findings.iter().map(|finding| finding.level).collect()
    }

    fn set(path: &Path, mode: u32) {
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn a_data_folder_that_others_may_write_fails_and_one_they_may_read_warns() {
        let dir = tempfile::tempdir().unwrap();
        for (mode, expected) in [
            (0o700, vec![Level::Ok]),
            (0o755, vec![Level::Warn]),
            (0o711, vec![Level::Warn]),
            (0o777, vec![Level::Fail]),
        ] {
            set(dir.path(), mode);
            assert_eq!(levels(&data_dir(dir.path())), expected, "{mode:o}");
        }
        assert_eq!(levels(&data_dir(&dir.path().join("none"))), [Level::Ok]);
    }

    #[test]
    fn exposed_entries_of_the_data_folder_are_named() {
        let dir = tempfile::tempdir().unwrap();
        let audit = dir.path().join("audit");
        std::fs::create_dir(&audit).unwrap();
        set(&audit, 0o755);
        set(dir.path(), 0o700);
        assert_eq!(levels(&data_dir(dir.path())), [Level::Ok]);
        set(dir.path(), 0o755);
        let findings = data_dir(dir.path());
        assert_eq!(levels(&findings), [Level::Warn, Level::Warn]);
        assert_eq!(
            findings[1].fix.as_deref(),
            Some(format!("chmod 700 {}", audit.display()).as_str())
        );
    }

    #[test]
    fn an_unopenable_state_fails_and_a_missing_one_is_not_created() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(STATE_FILE);
        assert_eq!(state(dir.path()), None);
        assert!(!path.exists());
        let store = Store::open(&path).unwrap();
        assert_eq!(state(dir.path()), None, "in use");
        drop(store);
        assert_eq!(state(dir.path()).unwrap().level, Level::Ok);
        for damage in ["no database at all", ""] {
            std::fs::write(&path, damage).unwrap();
            let finding = state(dir.path()).unwrap();
            assert_eq!(finding.level, Level::Fail);
            assert!(finding.message.contains(STATE_FILE), "{finding:?}");
            assert!(finding.fix.unwrap().contains("audit trail"));
        }
    }

    #[test]
    fn damaged_history_records_are_counted() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(check_readable(&dir.path().join("none")), Ok(()));
        let file = dir.path().join(format!("{:020}.jsonl", 1));
        std::fs::write(&file, "").unwrap();
        assert_eq!(check_readable(dir.path()), Ok(()));
        std::fs::write(&file, "no record\nnor this\n").unwrap();
        assert_eq!(
            check_readable(dir.path()),
            Err("2 records damaged".to_owned())
        );
    }

    #[test]
    fn a_readable_key_fails_with_a_chmod_command() {
        let dir = tempfile::tempdir().unwrap();
        let key = dir.path().join("identity/authority.p8");
        std::fs::create_dir(dir.path().join("identity")).unwrap();
        std::fs::write(&key, "").unwrap();
        set(&key, 0o600);
        assert_eq!(levels(&keys(dir.path())), [Level::Ok]);
        set(&key, 0o640);
        let findings = keys(dir.path());
        assert_eq!(levels(&findings), [Level::Fail]);
        assert_eq!(
            findings[0].fix.as_deref(),
            Some(format!("chmod 600 {}", key.display()).as_str())
        );
    }
}
