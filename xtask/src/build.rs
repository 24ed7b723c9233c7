//! `build`: the deciders as core modules, wrapped as components and precompiled;
//! the Spin components, which the compiler makes whole; the reflexes; then the binary,
//! with deciders and reflexes inside. What is unchanged is not built again.
//!
//! WebAssembly and native code are compiled side by side: linking the policy decider
//! takes a minute of one core, and cargo locks a folder for each target.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, bail};
use wit_component::ComponentEncoder;

use crate::faces;
use crate::prerequisites::{self, DECIDER_TARGET, SPIN_TARGET};
use crate::workspace::{Workspace, headline, step};

/// The five deciders: names of their folders, worlds and components.
pub const DECIDERS: [&str; 5] = ["router", "policy", "pheromone", "health", "agents"];
/// The Spin components of `spin.toml`: names of their folders and components.
pub const SPIN_COMPONENTS: [&str; 2] = ["gateway", "decide"];
/// Folder of the rules that are shipped, and of what is made of them.
const REFLEXES: &str = "reflexes";
/// Small Spin components that only tests and measurements run.
pub const TEST_GUESTS: [&str; 2] = ["hello", "hostile"];

/// Build everything.
///
/// # Errors
/// What the machine lacks, or the first step that failed.
pub fn run(workspace: &Workspace) -> Result<()> {
    beside(workspace, Native::Libraries, || guests(workspace, &[]))?;
    binary(workspace)
}

/// What `spin.toml` and the binary are made of, in `target/components`.
///
/// # Errors
/// What the machine lacks, or the first step that failed.
pub fn components(workspace: &Workspace) -> Result<()> {
    beside(workspace, Native::Precompiler, || guests(workspace, &[]))
}

/// The same with what only tests and measurements run, in
/// `target/components/guests`, and the libraries of the host.
///
/// # Errors
/// What the machine lacks, or the first step that failed.
pub fn with_guests(workspace: &Workspace) -> Result<()> {
    beside(workspace, Native::Libraries, || {
        guests(workspace, &TEST_GUESTS)
    })
}

/// What is compiled natively beside the WebAssembly.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Native {
    /// What makes machine code of the deciders.
    Precompiler,
    /// That, and all libraries.
    Libraries,
}

/// Compile natively and for WebAssembly at the same time, then make machine code.
fn beside(
    workspace: &Workspace,
    native: Native,
    guests: impl FnOnce() -> Result<()>,
) -> Result<()> {
    prerequisites::build(&[DECIDER_TARGET, SPIN_TARGET])?;
    // The whole workspace is named, so that dependencies have the same features
    // in every step and are compiled once.
    let mut compile = workspace.cargo("build");
    compile.args(["--release", "--workspace"]);
    compile.args(["--bin", "precompile", "--bin", "reflexes"]);
    if native == Native::Libraries {
        compile.arg("--lib");
    }
    thread::scope(|scope| {
        let compiling = scope.spawn(move || step("native code", &mut compile));
        let guests = guests();
        let compiled = compiling.join();
        guests?;
        compiled.unwrap_or_else(|_| bail!("a thread of the build panicked"))
    })?;
    let mut precompile = Command::new(workspace.binary("precompile"));
    step("machine code", precompile.arg(&workspace.components))?;
    let mut reflexes = Command::new(workspace.binary("reflexes"));
    let (from, to) = (REFLEXES, workspace.components.join(REFLEXES));
    step(
        "reflexes",
        reflexes.current_dir(&workspace.root).arg(from).arg(to),
    )
}

/// All WebAssembly: deciders, Spin components, and those `of_tests`.
fn guests(workspace: &Workspace, of_tests: &[&str]) -> Result<()> {
    deciders(workspace)?;
    let folder = &workspace.components;
    spin(
        workspace,
        "spin components",
        &SPIN_COMPONENTS,
        "kgents",
        folder,
    )?;
    if of_tests.is_empty() {
        return Ok(());
    }
    let folder = folder.join("guests");
    spin(
        workspace,
        "guests of tests",
        of_tests,
        "kgents-guest",
        &folder,
    )
}

/// Components that the compiler makes whole: `FOLDER/NAME.wasm` from the package
/// `PREFIX-NAME`.
fn spin(
    workspace: &Workspace,
    title: &str,
    names: &[&str],
    prefix: &str,
    folder: &Path,
) -> Result<()> {
    let mut command = workspace.cargo("build");
    command.args(["--profile", "guest", "--target", SPIN_TARGET, "--lib"]);
    for name in names {
        command.args(["-p", &format!("{prefix}-{name}")]);
    }
    step(title, &mut command)?;
    make(folder)?;
    let built = workspace.target.join(SPIN_TARGET).join("guest");
    for name in names {
        let file = format!("{prefix}_{name}.wasm").replace('-', "_");
        let from = built.join(file);
        let bytes = fs::read(&from).with_context(|| format!("cannot read `{}`", from.display()))?;
        write(&folder.join(format!("{name}.wasm")), &bytes)?;
    }
    Ok(())
}

/// The deciders: `target/components/NAME.wasm`; and the HTTP faces of reflexes,
/// `reflexes.faces`, whose module is built the same way.
fn deciders(workspace: &Workspace) -> Result<()> {
    let mut modules = workspace.cargo("build");
    modules.args(["--profile", "guest", "--target", DECIDER_TARGET, "--lib"]);
    modules.args(packages());
    step("deciders", &mut modules)?;

    headline("components");
    make(&workspace.components)?;
    let modules = workspace.target.join(DECIDER_TARGET).join("guest");
    for name in DECIDERS {
        wrap(
            &modules.join(format!("kgents_{name}.wasm")),
            &workspace.components.join(format!("{name}.wasm")),
        )?;
    }
    reflex_faces(workspace, &modules.join("kgents_reflexes.wasm"))
}

/// The HTTP faces of reflexes, from their module, unless they are newer than all that they
/// are made of.
fn reflex_faces(workspace: &Workspace, module: &Path) -> Result<()> {
    let wit = workspace.root.join("wit/reflex/reflex.wit");
    let faces = workspace.components.join("reflexes.faces");
    let written = |path: &Path| fs::metadata(path).and_then(|about| about.modified());
    let this = std::env::current_exe().context("this program does not know where it lies")?;
    if let Ok(made) = written(&faces)
        && [module, &wit, &this]
            .into_iter()
            .all(|from| written(from).is_ok_and(|at| at < made))
    {
        return Ok(());
    }
    let cannot = |path: &Path| format!("cannot read `{}`", path.display());
    let text = fs::read_to_string(&wit).with_context(|| cannot(&wit))?;
    let bytes = fs::read(module).with_context(|| cannot(module))?;
    let packed = faces::pack(&bytes, &text)?;
    fs::write(&faces, packed).with_context(|| format!("cannot write `{}`", faces.display()))
}

/// `target/release/kgents`, with the deciders inside.
///
/// # Errors
/// When it does not build.
pub fn binary(workspace: &Workspace) -> Result<()> {
    let mut binary = workspace.cargo("build");
    binary.args(["--release", "--workspace", "--bin", "kgents"]);
    step("binary", &mut binary)?;
    println!("{}", workspace.binary("kgents").display());
    Ok(())
}

fn make(folder: &Path) -> Result<()> {
    fs::create_dir_all(folder).with_context(|| format!("cannot make `{}`", folder.display()))
}

/// `-p` for each crate that is built as a core module: the deciders', and the face of
/// reflexes.
pub fn packages() -> impl Iterator<Item = String> {
    DECIDERS
        .into_iter()
        .chain(["reflexes"])
        .flat_map(|name| ["-p".to_owned(), format!("kgents-{name}")])
}

/// Wrap a core module as a component, validated.
fn wrap(module: &Path, component: &Path) -> Result<()> {
    let bytes = fs::read(module).with_context(|| format!("cannot read `{}`", module.display()))?;
    let encoded = encode(&bytes)
        .with_context(|| format!("`{}` cannot be made a component", module.display()))?;
    write(component, &encoded)
}

/// Writes only what changed, so that what embeds it is not built again for nothing.
fn write(component: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(component).is_ok_and(|current| current == bytes) {
        return Ok(());
    }
    fs::write(component, bytes).with_context(|| format!("cannot write `{}`", component.display()))
}

fn encode(module: &[u8]) -> Result<Vec<u8>> {
    ComponentEncoder::default()
        .validate(true)
        .module(module)?
        .encode()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The smallest core module: magic and version.
    const EMPTY: [u8; 8] = *b"\0asm\x01\0\0\0";

    #[test]
    fn an_unchanged_component_is_not_written_again() {
        let folder = tempfile::tempdir().unwrap();
        let (module, component) = (folder.path().join("m"), folder.path().join("c"));
        fs::write(&module, EMPTY).unwrap();
        wrap(&module, &component).unwrap();
        let mut permissions = fs::metadata(&component).unwrap().permissions();
        permissions.set_readonly(true);
        fs::set_permissions(&component, permissions).unwrap();
        let before = fs::metadata(&component).unwrap().modified().unwrap();
        wrap(&module, &component).unwrap();
        assert_eq!(
            fs::metadata(&component).unwrap().modified().unwrap(),
            before
        );
    }

    #[test]
    fn what_is_no_module_is_named() {
        let folder = tempfile::tempdir().unwrap();
        let module = folder.path().join("broken.wasm");
        fs::write(&module, b"not wasm").unwrap();
        let error = wrap(&module, &folder.path().join("c")).unwrap_err();
        assert!(format!("{error:#}").contains("broken.wasm"), "{error:#}");
    }
}
