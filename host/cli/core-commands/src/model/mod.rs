//! `kgents model`: downloads the published weights, packs them, and installs the result in
//! the user's cache folder.

mod hub;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::body::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use kgents_encoder::{Encoder, NAME, pack_pinned};
use serde::Serialize;
use tempfile::NamedTempFile;

use super::Context;
use kgents_cli_args::{ModelCommand, ModelInstallArgs};
use kgents_cli_base::client::chain;
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::tell;
use kgents_cli_base::signal::shutdown_signal;

const WEIGHTS: &str = "model.safetensors";
const VOCABULARY: &str = "vocab.txt";
/// The hub's own cache folders lie this deep; deeper ones are somebody else's.
const DEPTH_MAX: usize = 4;
/// How the bar looks. The template is fixed, and one that is wrong leaves indicatif's.
const TEMPLATE: &str = "{msg} {bar:30} {bytes} of {total_bytes}  {eta} left";

/// Whether the model is there.
#[derive(Debug, Serialize)]
pub struct Status {
    /// The model's name in routing decisions.
    pub name: &'static str,
    /// Where it is looked for.
    pub path: Option<PathBuf>,
    /// Whether it is there.
    pub installed: bool,
    /// Its size, if it is there.
    pub bytes: Option<u64>,
    /// What is wrong with it, if something is.
    pub problem: Option<String>,
}

/// Runs `kgents model`.
pub async fn run(command: ModelCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        ModelCommand::Install(args) => install(args, context).await,
        ModelCommand::Status => {
            let status = status(context.environment.model_path());
            context
                .output
                .show(&status, |style| match (&status.path, &status.problem) {
                    (Some(path), None) if status.installed => {
                        format!("{} {NAME} at {}", style.green("installed"), path.display())
                    }
                    (_, Some(problem)) => format!("{} {problem}", style.red("unusable")),
                    _ => format!(
                        "{} {NAME}; install it with `kgents model install`",
                        style.yellow("missing")
                    ),
                });
            let good = status.installed && status.problem.is_none();
            Ok(if good { Exit::Done } else { Exit::Failed })
        }
    }
}

/// Looks at the packed model: there, readable, and as its digest says.
pub fn status(path: Option<PathBuf>) -> Status {
    let bytes = path
        .as_deref()
        .and_then(|path| path.metadata().ok())
        .map(|facts| facts.len());
    let problem = match (&path, bytes) {
        (Some(path), Some(_)) => Encoder::open(path).err().map(|error| chain(&error)),
        _ => None,
    };
    Status {
        name: NAME,
        installed: bytes.is_some(),
        path,
        bytes,
        problem,
    }
}

async fn install(args: ModelInstallArgs, context: &Context) -> Result<Exit, Failure> {
    let target = context.environment.model_path().ok_or_else(|| {
        failed("cannot find a home folder for the model").hint("set XDG_CACHE_HOME")
    })?;
    let from = match args.from {
        Some(dir) => Some(folder(context.environment.current_dir.join(dir))?),
        None => None,
    };
    let before = status(Some(target.clone()));
    if !before.installed || before.problem.is_some() {
        let environment = &context.environment;
        let hub = (
            environment.model_hub.as_deref(),
            environment.model_hub_token.as_ref(),
        );
        tokio::select! {
            made = make(from.as_deref(), hub, &target) => made?,
            () = shutdown_signal() => {
                let message = "interrupted; nothing was installed";
                return Err(Failure::new(Exit::Failed, "INTERRUPTED", message));
            }
        }
    }
    let status = status(Some(target));
    context.output.show(&status, |style| {
        let path = status.path.as_deref().unwrap_or(Path::new("?"));
        format!("{} {NAME} at {}", style.green("installed"), path.display())
    });
    Ok(Exit::Done)
}

/// Makes the packed model from the files in a folder or at the hub, and leaves it
/// whole or not at all.
async fn make(from: Option<&Path>, hub: hub::Access<'_>, target: &Path) -> Result<(), Failure> {
    let unwritable = |error: std::io::Error| {
        let target = target.display();
        failed(format!("cannot write `{target}`: {error}"))
    };
    // Nobody is to wait for a download that cannot be kept.
    let fresh = fresh(target).map_err(unwritable)?;
    let (weights, vocabulary) = match from {
        Some(dir) => (read(dir, WEIGHTS)?, read(dir, VOCABULARY)?),
        None => {
            let bar = bar("fetching the language model");
            let weights = hub::fetch(hub, WEIGHTS, &bar).await;
            bar.finish_and_clear();
            let hidden = ProgressBar::hidden();
            (weights?, hub::fetch(hub, VOCABULARY, &hidden).await?)
        }
    };
    let source = match from {
        Some(dir) => format!("`{}`", dir.display()),
        None => hub::address(hub.0).to_owned(),
    };
    let packing = tokio::task::spawn_blocking(move || {
        let other = |why: &str| {
            failed(format!(
                "the files from {source} are not the expected model: {why}"
            ))
        };
        let vocabulary = std::str::from_utf8(&vocabulary)
            .map_err(|_| other(&format!("{VOCABULARY} is not UTF-8")))?;
        pack_pinned(&weights, vocabulary).map_err(|error| other(&chain(&error)))
    });
    let packed = packing.await.map_err(|error| failed(error.to_string()))??;
    write(fresh, &packed, target).map_err(unwritable)
}

/// A file beside the model that goes by itself when nothing comes of it. Its name is its
/// own: another install may be under way, from another machine too.
fn fresh(target: &Path) -> std::io::Result<NamedTempFile> {
    let dir = target.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(dir)?;
    let mut builder = tempfile::Builder::new();
    // Others who share the folder may read the model, as far as the umask lets them.
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    builder.tempfile_in(dir)
}

fn write(mut fresh: NamedTempFile, packed: &[u8], target: &Path) -> std::io::Result<()> {
    fresh.write_all(packed)?;
    // Some disks say only now that they are full.
    fresh.as_file().sync_all()?;
    fresh.persist(target)?;
    Ok(())
}

/// A folder that was named has to be one, even when nothing is needed from it.
fn folder(dir: PathBuf) -> Result<PathBuf, Failure> {
    if dir.is_dir() {
        return Ok(dir);
    }
    let message = format!("`--from`: `{}` is not a folder", dir.display());
    Err(failed(message).hint("pass the folder that contains model.safetensors, or omit `--from`"))
}

/// The first file of this name, in this folder or below.
fn find(dir: &Path, name: &str, depth: usize) -> Option<PathBuf> {
    let here = dir.join(name);
    if here.is_file() {
        return Some(here);
    }
    if depth >= DEPTH_MAX {
        return None;
    }
    let entries = std::fs::read_dir(dir).ok()?.filter_map(Result::ok);
    let mut folders: Vec<PathBuf> = entries
        .map(|entry| entry.path())
        .filter(|path| path.is_dir())
        .collect();
    folders.sort();
    folders.iter().find_map(|path| find(path, name, depth + 1))
}

fn read(dir: &Path, name: &str) -> Result<Bytes, Failure> {
    let path = find(dir, name, 0).ok_or_else(|| {
        failed(format!("{name} not found in `{}`", dir.display()))
            .hint("the folder must contain model.safetensors and vocab.txt of all-MiniLM-L6-v2")
    })?;
    let bytes = std::fs::read(&path);
    let bytes =
        bytes.map_err(|error| failed(format!("cannot read `{}`: {error}", path.display())))?;
    Ok(bytes.into())
}

/// Shows how much has come: a bar on a terminal, else a line.
fn bar(what: &str) -> ProgressBar {
    let mut bar = ProgressBar::new(0).with_message(what.to_owned());
    if let Ok(style) = ProgressStyle::with_template(TEMPLATE) {
        bar = bar.with_style(style);
    }
    if bar.is_hidden() {
        tell(&format!("{what} …"));
    }
    bar.enable_steady_tick(Duration::from_millis(100));
    bar
}

fn failed(message: impl Into<String>) -> Failure {
    Failure::new(Exit::Failed, "MODEL", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_is_missing_broken_or_there() {
        assert!(!status(None).installed);
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("model");
        assert!(!status(Some(path.clone())).installed);
        std::fs::write(&path, "nonsense").unwrap();
        let broken = status(Some(path));
        assert_eq!((broken.installed, broken.bytes), (true, Some(8)));
        assert!(broken.problem.is_some());
    }

    #[test]
    fn a_folder_that_is_not_there_is_told_before_anything_else() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(folder(dir.path().to_owned()).unwrap(), dir.path());
        let failure = folder(dir.path().join("absent")).unwrap_err();
        assert!(failure.message.contains("absent"), "{}", failure.message);
    }

    #[test]
    fn files_are_found_below_the_folder_but_not_for_ever() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        std::fs::create_dir_all(&deep).unwrap();
        std::fs::write(deep.join(WEIGHTS), "").unwrap();
        assert_eq!(find(dir.path(), WEIGHTS, 0), Some(deep.join(WEIGHTS)));
        assert_eq!(find(dir.path(), WEIGHTS, DEPTH_MAX), None);
    }

    #[tokio::test]
    async fn a_folder_without_the_weights_is_refused_with_what_is_needed() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("made/model");
        let failure = make(Some(dir.path()), (None, None), &target)
            .await
            .unwrap_err();
        assert!(failure.message.contains("model.safetensors"));
        assert!(!target.exists());
    }

    #[tokio::test]
    async fn what_is_not_the_published_model_is_refused_and_leaves_nothing() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(WEIGHTS), "other weights").unwrap();
        std::fs::write(dir.path().join(VOCABULARY), "other words").unwrap();
        let target = dir.path().join("made/model");
        let failure = make(Some(dir.path()), (None, None), &target)
            .await
            .unwrap_err();
        assert!(failure.message.contains("sha256"), "{}", failure.message);
        assert!(!target.exists());
    }

    #[tokio::test]
    async fn a_place_that_cannot_be_written_is_told_before_anything_is_fetched() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let target = file.path().join("model");
        let nowhere = Some("http://127.0.0.1:1");
        let failure = make(None, (nowhere, None), &target).await.unwrap_err();
        assert!(
            failure.message.contains("cannot write"),
            "{}",
            failure.message
        );
    }

    #[test]
    fn a_model_is_written_whole_by_two_at_once() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("models/one");
        let (first, second) = (fresh(&target).unwrap(), fresh(&target).unwrap());
        write(first, b"packed", &target).unwrap();
        write(second, b"packed", &target).unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"packed");
        let beside = std::fs::read_dir(target.parent().unwrap()).unwrap();
        assert_eq!(beside.count(), 1);
    }
}
