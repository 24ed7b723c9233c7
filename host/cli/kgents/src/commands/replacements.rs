//! Switches the deciders of a command to an operator's components, so that it predicts the mesh.

use std::path::{Path, PathBuf};

use kgents_engine::Replaceable;
use kgents_mesh::deciders::DeciderComponent;

use super::Context;
use crate::cli::DeciderFile;
use crate::config::run::{self, Found};
use crate::config::{MeshFile, Problems, folder};
use crate::exit::{Exit, Failure};

/// Returns the folder of the local mesh, running or not.
pub fn mesh_dir(context: &Context) -> Option<PathBuf> {
    match run::find(&context.data_dir) {
        Found::Running(run) | Found::Stale(run) => run.mesh_dir,
        Found::Stopped | Found::Unreadable(_) => context.default_mesh_dir(),
    }
}

/// Reads the file of `--decider`.
pub fn read(given: &DeciderFile, context: &Context) -> Result<DeciderComponent, Failure> {
    DeciderComponent::of_file(&context.environment.current_dir, &given.file)
        .map_err(|error| failure(format!("`--decider {}`: {error:#}", given.name)))
}

/// Switches `decider` to the component. Blocks.
pub fn install(
    component: &DeciderComponent,
    decider: &dyn Replaceable,
    context: &Context,
) -> Result<(), Failure> {
    // The mesh shares this cache, but only `kgents up` creates the data folder.
    let data_dir = Some(context.data_dir.as_path()).filter(|dir| dir.is_dir());
    component
        .install(decider, data_dir)
        .map_err(|error| failure(error.to_string()))
}

/// Switches `decider` to the replacement in the mesh folder `dir`, if that has one. Blocks.
pub fn install_configured(
    decider: &dyn Replaceable,
    dir: Option<&Path>,
    context: &Context,
) -> Result<(), Failure> {
    let name = decider.name();
    let Some((dir, mesh)) = dir.and_then(|dir| Some((dir, mesh_file(dir, context)?))) else {
        return Ok(());
    };
    let unusable = |message: String| {
        failure(format!("`deciders.{name}`: {message}"))
            .hint("`kgents check` tests the replacement")
    };
    let component = DeciderComponent::of_folder(dir, &mesh, name);
    let Some(component) = component.map_err(|error| unusable(format!("{error:#}")))? else {
        return Ok(());
    };
    install(&component, decider, context).map_err(|failure| unusable(failure.message))
}

/// Reads mesh.yaml. If it is invalid, prints a note.
pub fn mesh_file(dir: &Path, context: &Context) -> Option<MeshFile> {
    folder::mesh_file(dir)?;
    let note = |mistakes| {
        let problems = Problems::Mistakes(mistakes);
        let note = format!("continuing without the settings in mesh.yaml: {problems}");
        context.output.note(&note);
    };
    folder::read_mesh(dir).map_err(note).ok()
}

fn failure(message: String) -> Failure {
    Failure::new(Exit::Failed, "DECIDER", message)
}
