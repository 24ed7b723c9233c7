//! `build`: compiles the WebAssembly components, precompiles them to machine code, then builds
//! the binary that embeds them. Unchanged files are not rewritten.
//!
//! WebAssembly and native code are compiled concurrently: Cedar keeps one core busy for
//! minutes, and cargo locks one folder per profile.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::thread;

use anyhow::{Context, Result, bail};
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};

use crate::prerequisites::{self, DECIDER_TARGET, SPIN_TARGET};
use crate::workspace::{Workspace, headline, read, step, write};
use crate::{faces, pgo};

/// The five deciders: names of their folders, worlds and components.
const DECIDERS: [&str; 5] = ["router", "policy", "pheromone", "health", "agents"];
/// The Spin components of `spin.toml`: package, and file under `target/components`.
const SPIN_COMPONENTS: [(&str, &str); 2] = [
    ("kgents-gateway", "suite/gateway.wasm"),
    ("kgents-decide", "suite/decide.wasm"),
];
/// The deciders that the component `decide` imports: package and interface.
const REMOTE_DECIDERS: [(&str, &[&str]); 4] = [
    ("router", &["routing", "contextual"]),
    ("policy", &["authorization"]),
    ("pheromone", &["sensing"]),
    ("health", &["judging", "outcomes"]),
];
/// Spin components that only tests and benchmarks run, in the same form.
const TEST_GUESTS: [(&str, &str); 2] = [
    ("kgents-guest-hello", "guests/hello.wasm"),
    ("kgents-guest-hostile", "guests/hostile.wasm"),
];
/// Folder of the shipped rules, both in the checkout and under `target/components`.
const REFLEXES: &str = "reflexes";

/// Which components to build. Each scope includes the one before it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// The components that the binary embeds: deciders, reflexes and those of `spin.toml`.
    Embedded,
    /// The guests of tests and benchmarks.
    Tests,
}

impl Scope {
    fn spin_components(self) -> Vec<(&'static str, &'static str)> {
        match self {
            Self::Embedded => SPIN_COMPONENTS.to_vec(),
            Self::Tests => [SPIN_COMPONENTS, TEST_GUESTS].concat(),
        }
    }
}

/// Builds `kgents` and `kgents-sidecar`, as the tests run them. The embedded components must exist.
///
/// # Errors
/// When it does not build.
pub fn binaries(workspace: &Workspace) -> Result<()> {
    let mut build = workspace.cargo_native("build");
    build.args(["--bin", "kgents", "--bin", "kgents-sidecar"]);
    step("binaries", &mut build)
}

/// Builds the components of `scope`, then `kgents`.
///
/// # Errors
/// A missing prerequisite, or the first step that failed.
pub fn cli(workspace: &Workspace, scope: Scope) -> Result<()> {
    components(workspace, scope)?;
    let mut build = workspace.cargo_native("build");
    build.args(["--bin", "kgents"]);
    // The training run needs sidecars.
    build.args(workspace.uses_pgo.then_some("--bin=kgents-sidecar"));
    pgo::build(workspace, "binary", &mut build)?;
    eprintln!("built {}", workspace.binary("kgents").display());
    Ok(())
}

/// Builds `kgents-sidecar` for shipping. It is selected alone, because the features of `kgents`
/// would link Cranelift into it. With PGO, `kgents` must be built already.
///
/// # Errors
/// A missing prerequisite, or the first step that failed.
pub fn sidecar(workspace: &Workspace) -> Result<()> {
    components(workspace, Scope::Embedded)?;
    let mut build = workspace.cargo_in_profile("build");
    pgo::build(workspace, "sidecar", build.args(["-p", "kgents-sidecar"]))?;
    println!("{}", workspace.binary("kgents-sidecar").display());
    Ok(())
}

/// `cargo SUBCOMMAND` for the crates that are built as core modules: the deciders and the reflex
/// HTTP adapter. Builds and lints select the same packages, so they share proc macros and the
/// output of build scripts.
pub fn cargo_deciders(workspace: &Workspace, subcommand: &str) -> Command {
    let mut command = workspace.cargo(subcommand);
    command.args(["--profile", "guest", "--target", DECIDER_TARGET, "--lib"]);
    for name in DECIDERS.into_iter().chain(["reflexes"]) {
        command.args(["-p", &format!("kgents-{name}")]);
    }
    command
}

/// `cargo SUBCOMMAND` for the Spin components of `scope`.
pub fn cargo_spin(workspace: &Workspace, subcommand: &str, scope: Scope) -> Command {
    let mut command = workspace.cargo(subcommand);
    command.args(["--profile", "guest", "--target", SPIN_TARGET, "--lib"]);
    for (package, _) in scope.spin_components() {
        command.args(["-p", package]);
    }
    command
}

/// Builds the components of `scope` into `target/components`.
///
/// # Errors
/// A missing prerequisite, or the first step that failed.
pub fn components(workspace: &Workspace, scope: Scope) -> Result<()> {
    prerequisites::ensure(&[DECIDER_TARGET, SPIN_TARGET])?;
    // INVARIANT: the tools share the binary's build of wasmtime. Cranelift then compiles once, and
    // the binary accepts the machine code, which it would refuse with other features.
    let mut tools = workspace.cargo_native("build");
    tools.args(["--bin", "precompile", "--bin", "reflexes"]);
    thread::scope(|threads| {
        let native = threads.spawn(move || step("native tools", &mut tools));
        let wasm = deciders(workspace).and_then(|()| spin_components(workspace, scope));
        let native = native.join();
        wasm?;
        native.unwrap_or_else(|_| bail!("a build thread panicked"))
    })?;
    let tool = |name| Command::new(workspace.binary(name));
    step(
        "machine code",
        tool("precompile").arg(&workspace.components),
    )?;
    let mut reflexes = tool("reflexes");
    reflexes.current_dir(&workspace.root).arg(REFLEXES);
    step(
        "reflexes",
        reflexes.arg(workspace.components.join(REFLEXES)),
    )
}

/// Builds the Spin components. This target emits components directly, so they need no wrapping.
fn spin_components(workspace: &Workspace, scope: Scope) -> Result<()> {
    step(
        "spin components",
        &mut cargo_spin(workspace, "build", scope),
    )?;
    let built = workspace.target.join(SPIN_TARGET).join("guest");
    for (package, file) in scope.spin_components() {
        let bytes = read(&built.join(format!("{}.wasm", package.replace('-', "_"))))?;
        write_if_changed(&workspace.components.join(file), &bytes)?;
    }
    let absent = absent_deciders(&workspace.root.join("wit"))?;
    write_if_changed(&workspace.components.join("suite/absent.wasm"), &absent)
}

/// Builds a component that exports the interfaces of the remote deciders, and traps in every
/// function. Spin needs a dependency for each import of `decide`.
fn absent_deciders(wit: &Path) -> Result<Vec<u8>> {
    let mut resolve = Resolve::default();
    let mut exports = String::new();
    for (package, interfaces) in REMOTE_DECIDERS {
        resolve.push_dir(wit.join(package))?;
        for interface in interfaces {
            exports.push_str(&format!("export kgents:{package}/{interface}@0.1.0;\n"));
        }
    }
    let text = format!("package kgents:absent;\nworld absent {{\n{exports}}}");
    let package = resolve.push_str("absent.wit", &text)?;
    let world = resolve.select_world(&[package], None)?;
    let mut module = dummy_module(&resolve, world, ManglingAndAbi::Standard32);
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    encode(&module)
}

/// Builds the deciders into `target/components/NAME.wasm`, and the reflex HTTP adapters into
/// `reflexes.faces`. Both start as core modules.
fn deciders(workspace: &Workspace) -> Result<()> {
    step("deciders", &mut cargo_deciders(workspace, "build"))?;
    headline("components");
    let modules = workspace.target.join(DECIDER_TARGET).join("guest");
    for name in DECIDERS {
        wrap(
            &modules.join(format!("kgents_{name}.wasm")),
            &workspace.components.join(format!("{name}.wasm")),
        )?;
    }
    reflex_faces(workspace, &modules.join("kgents_reflexes.wasm"))
}

/// Packs the reflex HTTP adapters, unless the packed file is newer than all of its inputs.
fn reflex_faces(workspace: &Workspace, module: &Path) -> Result<()> {
    let wit = |world: faces::World| workspace.root.join(format!("wit/{0}/{0}.wit", world.name));
    let wits = faces::WORLDS.map(wit);
    let faces = workspace.components.join("reflexes.faces");
    let modified = |path: &Path| fs::metadata(path).and_then(|metadata| metadata.modified());
    let xtask = std::env::current_exe().context("cannot find the path of xtask")?;
    if let Ok(packed) = modified(&faces)
        && [module, &xtask]
            .into_iter()
            .chain(wits.iter().map(AsRef::as_ref))
            .all(|input| modified(input).is_ok_and(|at| at < packed))
    {
        return Ok(());
    }
    let text = |wit| String::from_utf8(read(wit)?).context("a reflex's WIT is not UTF-8");
    let wits: Vec<_> = wits
        .iter()
        .map(AsRef::as_ref)
        .map(text)
        .collect::<Result<_>>()?;
    write(&faces, &faces::pack(&read(module)?, &wits)?)
}

/// Wraps a core module as a component and validates it.
fn wrap(module: &Path, component: &Path) -> Result<()> {
    let encoded = encode(&read(module)?)
        .with_context(|| format!("cannot wrap `{}` as a component", module.display()))?;
    write_if_changed(component, &encoded)
}

/// Skips an unchanged file, because a new modification time rebuilds the binary that embeds it.
fn write_if_changed(path: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|current| current == bytes) {
        return Ok(());
    }
    write(path, bytes)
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
    fn the_error_names_an_invalid_module() {
        let folder = tempfile::tempdir().unwrap();
        let module = folder.path().join("broken.wasm");
        fs::write(&module, b"not wasm").unwrap();
        let error = wrap(&module, &folder.path().join("c")).unwrap_err();
        assert!(format!("{error:#}").contains("broken.wasm"), "{error:#}");
    }
}
