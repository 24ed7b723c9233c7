//! `kgents encoder`: downloads the published weights, packs them, and installs the result in
//! the user's cache folder.

mod hub;

use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use hyper::body::Bytes;
use indicatif::{ProgressBar, ProgressStyle};
use kgents_encoder::{ENGLISH, Encoder, MULTILINGUAL, Pinned};
use kgents_types::error_chain;
use serde::Serialize;
use tempfile::NamedTempFile;

use super::Context;
use kgents_cli_args::{ModelCommand, ModelInstallArgs};
use kgents_cli_base::exit::{Exit, Failure};
use kgents_cli_base::output::{one_line, print_stderr};
use kgents_cli_base::signal::shutdown_signal;
use kgents_config::Environment;

const WEIGHTS: &str = "model.safetensors";
/// The extension of the multilingual model while the English one is in use.
const UNUSED: &str = "unused";
/// How deep `--from` is searched; enough for the hub's cache layout.
const DEPTH_MAX: usize = 4;
/// The progress bar's template. If it is invalid, indicatif's default is used.
const TEMPLATE: &str = "{msg} {bar:30} {bytes} of {total_bytes}  {eta} left";

/// The state of the installed model.
#[derive(Debug, Serialize)]
pub struct Status {
    /// The model's name in routing decisions.
    pub name: &'static str,
    /// The expected path of the model file.
    pub path: Option<PathBuf>,
    /// Whether the file exists.
    pub installed: bool,
    /// The file's size.
    pub bytes: Option<u64>,
    /// Why the file cannot be loaded.
    pub problem: Option<String>,
}

impl Status {
    fn is_usable(&self) -> bool {
        self.installed && self.problem.is_none()
    }
}

/// Runs `kgents encoder`.
pub async fn run(command: ModelCommand, context: &Context) -> Result<Exit, Failure> {
    match command {
        ModelCommand::Install(args) => install(args, context).await,
        ModelCommand::Status => {
            let status = status(context.environment.model_path());
            let name = status.name;
            context
                .output
                .show(&status, |style| match (&status.path, &status.problem) {
                    (Some(path), None) if status.installed => {
                        format!(
                            "{} sentence encoder {name} at {}",
                            style.green("installed"),
                            path.display()
                        )
                    }
                    (_, Some(problem)) => {
                        format!("{} sentence encoder: {problem}", style.red("unusable"))
                    }
                    _ => format!(
                        "{} sentence encoder {name}; install it with `kgents encoder install`",
                        style.yellow("missing")
                    ),
                });
            Ok(if status.is_usable() {
                Exit::Done
            } else {
                Exit::Failed
            })
        }
    }
}

/// Checks that the packed model exists, is readable and matches its digest.
pub fn status(path: Option<PathBuf>) -> Status {
    let bytes = path
        .as_deref()
        .and_then(|path| path.metadata().ok())
        .map(|metadata| metadata.len());
    let problem = match (&path, bytes) {
        (Some(path), Some(_)) => Encoder::open(path).err().map(|error| error_chain(&error)),
        _ => None,
    };
    let is_multilingual = path
        .as_deref()
        .is_some_and(|path| path.ends_with(MULTILINGUAL.packed_file));
    Status {
        name: model(is_multilingual).name,
        installed: bytes.is_some(),
        path,
        bytes,
        problem,
    }
}

const fn model(is_multilingual: bool) -> &'static Pinned {
    if is_multilingual {
        &MULTILINGUAL
    } else {
        &ENGLISH
    }
}

/// Installs the sentence encoder for a new mesh, unless it is there or the environment forbids it.
/// A mesh also works without it, so a failure is only a warning. Writes nothing to stdout.
pub async fn install_if_missing(context: &Context) {
    let environment = &context.environment;
    if environment.no_encoder {
        return;
    }
    let installed = status(environment.model_path());
    // A damaged multilingual model is not replaced by the English one.
    if installed.is_usable() || installed.name != ENGLISH.name {
        return;
    }
    let installing = async {
        if environment.model_hub_offline {
            return Err(failed("HF_HUB_OFFLINE is set"));
        }
        let target = install_path(environment, &ENGLISH)?;
        let hub = hub_access(environment, &ENGLISH);
        hub::probe(hub, WEIGHTS).await?;
        pack_and_write(None, hub, &target).await
    };
    context.output.note(&match installing.await {
        Ok(()) => format!("installed the sentence encoder {}", ENGLISH.name),
        Err(failure) => format!(
            "warning: the sentence encoder was not installed: {}\n\
             routing uses keywords only until you run `kgents encoder install`",
            one_line(&failure.message)
        ),
    });
}

fn install_path(environment: &Environment, model: &Pinned) -> Result<PathBuf, Failure> {
    let english = environment.cached_model_path().ok_or_else(|| {
        failed("cannot find a home folder for the sentence encoder").hint("set XDG_CACHE_HOME")
    })?;
    Ok(english.with_file_name(model.packed_file))
}

fn hub_access<'a>(environment: &'a Environment, model: &'static Pinned) -> hub::Access<'a> {
    hub::Access {
        endpoint: environment.model_hub.as_deref(),
        token: environment.model_hub_token.as_ref(),
        model,
    }
}

/// Puts the multilingual model in or out of use, if the cache folder has it. Its file is kept, so
/// that switching back needs no download.
fn use_multilingual(environment: &Environment, is_used: bool) -> Result<(), Failure> {
    let Ok(used) = install_path(environment, &MULTILINGUAL) else {
        return Ok(());
    };
    let unused = used.with_extension(UNUSED);
    let (from, to) = if is_used {
        (&unused, &used)
    } else {
        (&used, &unused)
    };
    if !from.is_file() {
        return Ok(());
    }
    std::fs::rename(from, to)
        .map_err(|error| failed(format!("cannot rename `{}`: {error}", from.display())))
}

async fn install(args: ModelInstallArgs, context: &Context) -> Result<Exit, Failure> {
    let environment = &context.environment;
    let from = match args.from {
        Some(dir) => Some(folder(environment.current_dir.join(dir))?),
        None => None,
    };
    let model = model(args.multilingual);
    use_multilingual(environment, args.multilingual)?;
    let installed = status(environment.model_path());
    if !installed.is_usable() || installed.name != model.name {
        let target = install_path(environment, model)?;
        let hub = hub_access(environment, model);
        tokio::select! {
            made = pack_and_write(from.as_deref(), hub, &target) => made?,
            () = shutdown_signal() => {
                let message = "interrupted; nothing was installed";
                return Err(Failure::new(Exit::Failed, "INTERRUPTED", message));
            }
        }
    }
    let status = status(environment.model_path());
    context.output.show(&status, |style| {
        let name = status.name;
        let path = status.path.as_deref().unwrap_or(Path::new("?"));
        format!(
            "{} sentence encoder {name} at {}",
            style.green("installed"),
            path.display()
        )
    });
    Ok(Exit::Done)
}

/// Packs the model from the files in a folder or on the hub, and writes it atomically.
async fn pack_and_write(
    from: Option<&Path>,
    hub: hub::Access<'_>,
    target: &Path,
) -> Result<(), Failure> {
    let unwritable = |error: std::io::Error| {
        let target = target.display();
        failed(format!("cannot write `{target}`: {error}"))
    };
    // Check that the target is writable before the download starts.
    drop(temp_file(target).map_err(unwritable)?);
    let model = hub.model;
    let vocabulary_file = hub.model.vocabulary_file;
    let (weights, vocabulary) = match from {
        Some(dir) => (
            read(dir, model, WEIGHTS)?,
            read(dir, model, vocabulary_file)?,
        ),
        None => {
            let bar = bar("downloading the sentence encoder");
            let weights = hub::fetch(hub, WEIGHTS, &bar).await;
            bar.finish_and_clear();
            let hidden = ProgressBar::hidden();
            (weights?, hub::fetch(hub, vocabulary_file, &hidden).await?)
        }
    };
    let source = match from {
        Some(dir) => format!("`{}`", dir.display()),
        None => hub::address(hub.endpoint).to_owned(),
    };
    let packing = tokio::task::spawn_blocking(move || {
        let wrong_model = |why: &str| {
            failed(format!(
                "the files from {source} are not the sentence encoder: {why}"
            ))
        };
        let vocabulary = std::str::from_utf8(&vocabulary)
            .map_err(|_| wrong_model(&format!("{vocabulary_file} is not UTF-8")))?;
        model
            .pack(&weights, vocabulary)
            .map_err(|error| wrong_model(&error_chain(&error)))
    });
    let packed = packing.await.map_err(|error| failed(error.to_string()))??;
    write(temp_file(target).map_err(unwritable)?, &packed, target).map_err(unwritable)
}

/// Creates a temporary file beside the model, which is deleted on drop. Its name is unique
/// because another install may be running, even on another machine.
fn temp_file(target: &Path) -> std::io::Result<NamedTempFile> {
    let dir = target.parent().unwrap_or(Path::new("."));
    std::fs::create_dir_all(dir)?;
    let mut builder = tempfile::Builder::new();
    // Let other users of the folder read the model, subject to the umask.
    #[cfg(unix)]
    builder.permissions(std::os::unix::fs::PermissionsExt::from_mode(0o666));
    builder.tempfile_in(dir)
}

fn write(mut temp_file: NamedTempFile, packed: &[u8], target: &Path) -> std::io::Result<()> {
    temp_file.write_all(packed)?;
    // Some file systems report a full disk only on sync.
    temp_file.as_file().sync_all()?;
    temp_file.persist(target)?;
    Ok(())
}

/// Checks that `--from` is a folder, even if the model is already installed.
fn folder(dir: PathBuf) -> Result<PathBuf, Failure> {
    if dir.is_dir() {
        return Ok(dir);
    }
    let message = format!("`--from`: `{}` is not a folder", dir.display());
    Err(failed(message).hint("pass the folder that contains model.safetensors, or omit `--from`"))
}

/// Finds the first file with this name in `dir` or below.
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

fn read(dir: &Path, model: &Pinned, name: &str) -> Result<Bytes, Failure> {
    let path = find(dir, name, 0).ok_or_else(|| {
        failed(format!("{name} not found in `{}`", dir.display())).hint(format!(
            "the folder must contain {WEIGHTS} and {} of {}",
            model.vocabulary_file, model.repository
        ))
    })?;
    let bytes = std::fs::read(&path);
    let bytes =
        bytes.map_err(|error| failed(format!("cannot read `{}`: {error}", path.display())))?;
    Ok(bytes.into())
}

/// Creates a progress bar. Prints one line instead if stderr is not a terminal.
fn bar(what: &str) -> ProgressBar {
    let mut bar = ProgressBar::new(0).with_message(what.to_owned());
    if let Ok(style) = ProgressStyle::with_template(TEMPLATE) {
        bar = bar.with_style(style);
    }
    if bar.is_hidden() {
        print_stderr(&format!("{what} …"));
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
    fn the_status_reports_a_missing_or_broken_model() {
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
    fn a_missing_source_folder_is_reported() {
        let dir = tempfile::tempdir().unwrap();
        assert_eq!(folder(dir.path().to_owned()).unwrap(), dir.path());
        let failure = folder(dir.path().join("absent")).unwrap_err();
        assert!(failure.message.contains("absent"), "{}", failure.message);
    }

    #[test]
    fn the_file_search_has_a_depth_limit() {
        let dir = tempfile::tempdir().unwrap();
        let deep = dir.path().join("a/b");
        std::fs::create_dir_all(&deep).unwrap();
        std::fs::write(deep.join(WEIGHTS), "").unwrap();
        assert_eq!(find(dir.path(), WEIGHTS, 0), Some(deep.join(WEIGHTS)));
        assert_eq!(find(dir.path(), WEIGHTS, DEPTH_MAX), None);
    }

    #[tokio::test]
    async fn a_folder_without_weights_is_rejected_with_the_required_files() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("made/model");
        let failure = pack_and_write(
            Some(dir.path()),
            hub::Access {
                endpoint: None,
                token: None,
                model: &ENGLISH,
            },
            &target,
        )
        .await
        .unwrap_err();
        assert!(failure.message.contains("model.safetensors"));
        assert!(!target.exists());
    }

    #[tokio::test]
    async fn other_weights_are_rejected_and_nothing_is_written() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(WEIGHTS), "other weights").unwrap();
        std::fs::write(dir.path().join(ENGLISH.vocabulary_file), "other words").unwrap();
        let target = dir.path().join("made/model");
        let failure = pack_and_write(
            Some(dir.path()),
            hub::Access {
                endpoint: None,
                token: None,
                model: &ENGLISH,
            },
            &target,
        )
        .await
        .unwrap_err();
        assert!(failure.message.contains("sha256"), "{}", failure.message);
        assert!(!target.exists());
    }

    #[tokio::test]
    async fn an_unwritable_target_is_reported_before_the_download() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let target = file.path().join("model");
        let nowhere = Some("http://127.0.0.1:1");
        let failure = pack_and_write(
            None,
            hub::Access {
                endpoint: nowhere,
                token: None,
                model: &kgents_encoder::ENGLISH,
            },
            &target,
        )
        .await
        .unwrap_err();
        assert!(
            failure.message.contains("cannot write"),
            "{}",
            failure.message
        );
    }

    #[test]
    fn concurrent_installs_write_a_complete_model() {
        let dir = tempfile::tempdir().unwrap();
        let target = dir.path().join("models/one");
        let first = temp_file(&target).unwrap();
        let second = temp_file(&target).unwrap();
        write(first, b"packed", &target).unwrap();
        write(second, b"packed", &target).unwrap();
        assert_eq!(std::fs::read(&target).unwrap(), b"packed");
        let beside = std::fs::read_dir(target.parent().unwrap()).unwrap();
        assert_eq!(beside.count(), 1);
    }
}
