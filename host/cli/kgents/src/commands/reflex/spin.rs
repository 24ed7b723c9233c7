//! `kgents reflex build --spin DIR`: packages reflexes as one Spin application, and may push it.

use std::fs;
use std::io::ErrorKind;
use std::path::Path;

use kgents_mesh::reflexes::HTTP_ADAPTERS;
use kgents_reflex_compiler::spin::{Application, SpinApp, application};
use serde::Serialize;

use super::build::build_and_test;
use super::build_env::{BuildEnv, write_failure};
use super::{ReflexFile, files};
use crate::cli::ReflexBuildArgs;
use crate::commands::{Context, app};
use crate::exit::{Exit, Failure};
use crate::output::safe;

/// The application's manifest.
const MANIFEST: &str = "spin.toml";
/// The first line of a generated manifest. Any other manifest is never overwritten.
const MANIFEST_HEADER: &str = "# Reflexes of an agent mesh";
/// The application's name if the folder's name is not a valid label.
const NAME: &str = "reflexes";
/// The Services of a mesh, beside `kgents-*`. Applying a SpinApp with such a name would replace one.
const MESH_SERVICES: [&str; 8] = [
    "kgents",
    "nucleus",
    "gateway",
    "decide",
    "router",
    "policy",
    "pheromone",
    "health",
];

#[derive(Serialize)]
struct AppReport {
    app: String,
    folder: String,
    reflexes: usize,
    reflexes_max: usize,
    requests_at_once: usize,
    /// The pushed reference, with its digest.
    #[serde(skip_serializing_if = "Option::is_none")]
    image: Option<String>,
    /// The entry for `reflexes.elsewhere`, of a mesh in the SpinApp's namespace.
    url: String,
}

pub async fn run(
    folder: &Path,
    args: &ReflexBuildArgs,
    context: &Context,
) -> Result<Exit, Failure> {
    let path = context.environment.current_dir.join(folder);
    let destination = args.image.as_deref().filter(|_| args.push);
    let destination = destination.map(app::reference_to_push).transpose()?;
    let name = name(&path);
    if let Err(failure) = check_service_name(&path) {
        if destination.is_some() {
            return Err(failure);
        }
        // The application itself runs under any name.
        let warning = format!("warning: do not apply spinapp.yaml, which names `{name}`");
        context
            .output
            .note(&format!("{warning}: {}", failure.message));
    }
    let written = write_application(folder, name, args, context)?;
    let mut pushed = None;
    if let Some(to) = destination {
        let digest = app::upload(&app::pack(&path, &[])?, &to, args.insecure, context).await?;
        // With the digest, a changed rule replaces the pods even under the same tag.
        pushed = Some(format!("{to}@{digest}"));
    }
    let spinapp = SpinApp {
        name,
        image: pushed.as_deref().or(args.image.as_deref()),
        executor: args.executor.get(),
        pull_secret: args.pull_secret.as_deref(),
    };
    let to = path.join("spinapp.yaml");
    fs::write(&to, spinapp.to_string()).map_err(|error| write_failure(&to, &error))?;
    let report = AppReport {
        app: name.to_owned(),
        folder: folder.display().to_string(),
        reflexes: written.room.reflexes,
        reflexes_max: written.room.reflexes_max,
        requests_at_once: written.room.requests_at_once,
        image: pushed.clone(),
        url: spinapp.url(),
    };
    if let Some(image) = &pushed {
        context.output.note(&format!(
            "pushed {image}, with {}\napply the SpinApp in the mesh's namespace; when its pods are \
             ready, permit the rules' actions in a policy, add this to mesh.yaml and restart:\n  {}",
            written.room,
            spinapp.mesh_line()
        ));
        context.output.show(&report, |_| spinapp.to_string());
        return Ok(Exit::Done);
    }
    context.output.show(&report, |style| {
        let folder = safe(&report.folder);
        format!(
            "{} {}, a Spin application with {}\n{}",
            style.green("written to"),
            style.bold(&folder),
            written.room,
            style.dim(&format!(
                "run it: kgents up -f {folder}; for SpinKube, add --push --image REGISTRY/NAME:TAG"
            )),
        )
    });
    Ok(Exit::Done)
}

/// Builds the reflexes, and writes their application to `folder`.
fn write_application(
    folder: &Path,
    name: &str,
    args: &ReflexBuildArgs,
    context: &Context,
) -> Result<Application, Failure> {
    let path = context.environment.current_dir.join(folder);
    let before = previous_manifest(&path, folder)?;
    let mut reflexes = Vec::new();
    let mut build_env = None;
    for file in files(&args.files, context)? {
        let component = component(&file, &mut build_env, context)?;
        reflexes.push((file.display().to_string(), component));
    }
    let app = application(name, &reflexes, HTTP_ADAPTERS).map_err(|error| {
        let code = error.code().replace('-', "_").to_uppercase();
        Failure::new(Exit::Failed, &code, error.to_string())
    })?;
    fs::create_dir_all(&path).map_err(|error| write_failure(folder, &error))?;
    for file in &app.files {
        let to = path.join(&file.name);
        fs::write(&to, &file.bytes).map_err(|error| write_failure(&to, &error))?;
    }
    for name in app.dropped(&before) {
        // The manifest no longer references the file, so a failed removal is harmless.
        let _ = fs::remove_file(path.join(name));
    }
    Ok(app)
}

/// Reads the manifest of the last build in `path`, which the user gave as `folder`. It is empty if
/// there was none. Fails if a build would overwrite anything else.
fn previous_manifest(path: &Path, folder: &Path) -> Result<String, Failure> {
    let manifest = folder.join(MANIFEST);
    let message = match fs::read_to_string(path.join(MANIFEST)) {
        Ok(text) if text.starts_with(MANIFEST_HEADER) => return Ok(text),
        Ok(_) => format!("`{}` belongs to another application", manifest.display()),
        Err(_) if path.is_file() => format!(
            "--spin takes the folder to write, but `{}` is a file",
            folder.display()
        ),
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(String::new()),
        Err(error) => format!("cannot read `{}`: {error}", manifest.display()),
    };
    Err(Failure::new(Exit::Usage, "REFLEX_FOLDER", message)
        .hint("choose a separate folder; it is created if it does not exist"))
}

/// Checks that the folder's name can name a new Service beside the mesh's own.
fn check_service_name(path: &Path) -> Result<(), Failure> {
    let given = path.file_name().unwrap_or_default().to_string_lossy();
    let problem = if given != name(path) || given.starts_with(|c: char| c.is_ascii_digit()) {
        "is not a valid name for a Service"
    } else if MESH_SERVICES.contains(&&*given) || given.starts_with("kgents-") {
        "is reserved for the mesh's own Services"
    } else {
        return Ok(());
    };
    let message = format!(
        "the SpinApp is named after the folder, and `{}` {problem}",
        safe(&given)
    );
    Err(Failure::new(Exit::Usage, "REFLEX_FOLDER", message).hint(
        "give --spin a folder such as `team-rules`: a-z, 0-9 and `-`, starting with a letter",
    ))
}

/// Builds a reflex's component, or reads a `.wasm` file, which needs no Rust compiler.
fn component(
    file: &Path,
    build_env: &mut Option<BuildEnv>,
    context: &Context,
) -> Result<Vec<u8>, Failure> {
    if crate::config::walk::has_extension(file, &["wasm"]) {
        return fs::read(context.environment.current_dir.join(file)).map_err(|error| {
            let message = format!("cannot read `{}`: {error}", file.display());
            Failure::new(Exit::Usage, "REFLEX_FILE", message)
        });
    }
    let rule = ReflexFile::read(file, context)?;
    let checked = rule.checked(context)?;
    let open = match build_env.take() {
        Some(open) => open,
        None => BuildEnv::open(context)?,
    };
    build_and_test(&rule, &checked, build_env.insert(open)).map(|(component, _)| component)
}

/// Names the application after its folder, if that is a valid label.
fn name(folder: &Path) -> &str {
    let name = folder.file_name().and_then(|name| name.to_str());
    let is_label = |name: &&str| {
        let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
        let ends = name.starts_with('-') || name.ends_with('-');
        (1..=63).contains(&name.len()) && name.bytes().all(inner) && !ends
    };
    name.filter(is_label).unwrap_or(NAME)
}
