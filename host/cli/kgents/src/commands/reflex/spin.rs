//! `kgents reflex build --spin DIR`: packages reflexes as one Spin application.

use std::fs;
use std::path::Path;

use kgents_reflex_compiler::spin::{SpinCapacity, application};
use serde::Serialize;

use super::build::build_and_test;
use super::build_env::{BuildEnv, write_failure};
use super::{ReflexFile, files};
use crate::cli::ReflexBuildArgs;
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::safe;

/// The prebuilt HTTP adapters, one for each number of reflexes.
pub const HTTP_ADAPTERS: &[u8] = kgents_mesh::reflexes::HTTP_ADAPTERS;
/// The application's manifest.
const MANIFEST: &str = "spin.toml";
/// The first line of a generated manifest. Any other manifest is never overwritten.
const MANIFEST_HEADER: &str = "# Reflexes of an agent mesh";
/// The application's name if the folder's name is not a valid label.
const NAME: &str = "reflexes";

#[derive(Serialize)]
struct AppReport {
    app: String,
    folder: String,
    reflexes: usize,
    reflexes_max: usize,
    requests_at_once: usize,
}

pub fn run(folder: &Path, args: &ReflexBuildArgs, context: &Context) -> Result<Exit, Failure> {
    let path = context.environment.current_dir.join(folder);
    let before = fs::read_to_string(path.join(MANIFEST)).ok();
    if before
        .as_ref()
        .is_some_and(|manifest| !manifest.starts_with(MANIFEST_HEADER))
    {
        let message = format!(
            "`{}` belongs to another application",
            folder.join(MANIFEST).display()
        );
        return Err(Failure::new(Exit::Usage, "REFLEX_FOLDER", message)
            .hint("choose a separate folder; it is created if it does not exist"));
    }
    let mut reflexes = Vec::new();
    let mut build_env = None;
    for file in files(&args.files, context)? {
        let component = component(&file, &mut build_env, context)?;
        reflexes.push((file.display().to_string(), component));
    }
    let name = name(&path);
    let app =
        application(name, args.image.as_deref(), &reflexes, HTTP_ADAPTERS).map_err(|error| {
            let code = error.code().replace('-', "_").to_uppercase();
            Failure::new(Exit::Failed, &code, error.to_string())
        })?;
    fs::create_dir_all(&path).map_err(|error| write_failure(folder, &error))?;
    for file in &app.files {
        let to = path.join(&file.name);
        fs::write(&to, &file.bytes).map_err(|error| write_failure(&to, &error))?;
    }
    for name in app.dropped(&before.unwrap_or_default()) {
        // The manifest no longer references the file, so a failed removal is harmless.
        let _ = fs::remove_file(path.join(name));
    }
    let result = report(name, folder, app.room);
    context.output.show(&result, |style| {
        let folder = safe(&result.folder);
        format!(
            "{} {}, a Spin application with {}\n{}",
            style.green("written to"),
            style.bold(&folder),
            app.room,
            style.dim(&format!(
                "run it: kgents up -f {folder}; push it: kgents app push -f {folder} REGISTRY/NAME:TAG"
            )),
        )
    });
    Ok(Exit::Done)
}

fn report(app: &str, folder: &Path, room: SpinCapacity) -> AppReport {
    AppReport {
        app: app.to_owned(),
        folder: folder.display().to_string(),
        reflexes: room.reflexes,
        reflexes_max: room.reflexes_max,
        requests_at_once: room.requests_at_once,
    }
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
