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
use wit_component::ComponentEncoder;

use crate::pgo;
use crate::prerequisites::{self, DECIDER_TARGET, SPIN_TARGET};
use crate::workspace::{Profile, Workspace, headline, read, step, write};

/// The five deciders: names of their folders, worlds and components.
pub const DECIDERS: [&str; 5] = ["router", "policy", "pheromone", "health", "agents"];
/// The gateway: package, and file under `target/components`.
const GATEWAY: (&str, &str) = ("kgents-gateway", "suite/gateway.wasm");
/// The deciders' HTTP adapters, which are example targets of `kgents-decide`.
const DECIDER_ADAPTERS: [&str; 5] = [
    "decide",
    "decide_router",
    "decide_policy",
    "decide_pheromone",
    "decide_health",
];
/// The reflexes' HTTP adapters, which are example targets of `kgents-reflexes`.
const REFLEX_ADAPTERS: [&str; 2] = ["reflex_adapter", "call_reflex_adapter"];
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
            Self::Embedded => vec![GATEWAY],
            Self::Tests => [GATEWAY].into_iter().chain(TEST_GUESTS).collect(),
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
    pgo::build(workspace, "kgents", build.args(["--bin", "kgents"]))?;
    eprintln!("built {}", workspace.binary("kgents").display());
    Ok(())
}

/// Builds `kgents-sidecar` for shipping. It is selected alone, because the features of `kgents`
/// would link Cranelift into it.
///
/// # Errors
/// A missing prerequisite, or the first step that failed.
pub fn sidecar(workspace: &Workspace) -> Result<()> {
    components(workspace, Scope::Embedded)?;
    let mut build = workspace.cargo_in_profile("build");
    build.args(["-p", "kgents-sidecar"]);
    pgo::build(workspace, "kgents-sidecar", &mut build)?;
    println!("{}", workspace.binary("kgents-sidecar").display());
    Ok(())
}

/// `cargo SUBCOMMAND` for the crates that are built as core modules: the deciders and the reflex
/// HTTP adapters. Builds and lints select the same packages, so they share proc macros and the
/// output of build scripts.
pub fn cargo_deciders(workspace: &Workspace, subcommand: &str) -> Command {
    let mut command = workspace.cargo(subcommand);
    command.args(["--profile", "guest", "--target", DECIDER_TARGET, "--lib"]);
    for name in DECIDERS.into_iter().chain(["reflexes"]) {
        command.args(["-p", &format!("kgents-{name}")]);
    }
    command.args(REFLEX_ADAPTERS.map(|name| format!("--example={name}")));
    command
}

/// `cargo SUBCOMMAND` for the Spin components of `scope`.
pub fn cargo_spin(workspace: &Workspace, subcommand: &str, scope: Scope) -> Command {
    let mut command = workspace.cargo(subcommand);
    command.args(["--profile", "guest", "--target", SPIN_TARGET, "--lib"]);
    for (package, _) in scope.spin_components() {
        command.args(["-p", package]);
    }
    command.args(["-p", "kgents-decide"]);
    command.args(DECIDER_ADAPTERS.map(|name| format!("--example={name}")));
    command
}

/// Builds the components of `scope` into `target/components`.
///
/// # Errors
/// A missing prerequisite, or the first step that failed.
pub fn components(workspace: &Workspace, scope: Scope) -> Result<()> {
    prerequisites::ensure(&[DECIDER_TARGET, SPIN_TARGET])?;
    // The tools share the binary's build of wasmtime, so that Cranelift compiles once. LTO would compile it
    // again for each tool, and PGO builds apart, so those use the tools of the tests.
    // INVARIANT: wasmtime has the same features in every profile. The binary would refuse the machine code of others.
    let is_shared = workspace.profile == Profile::Release && !workspace.uses_pgo;
    let workspace = &workspace.in_profile(if is_shared {
        Profile::Release
    } else {
        Profile::Dev
    });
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
    for name in DECIDER_ADAPTERS {
        let bytes = read(&built.join(format!("examples/{name}.wasm")))?;
        let file = format!("suite/{}.wasm", name.replace('_', "-"));
        write_if_changed(&workspace.components.join(file), &bytes)?;
    }
    Ok(())
}

/// Builds the deciders and the reflexes' HTTP adapters into `target/components/NAME.wasm`. They
/// start as core modules.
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
    for name in REFLEX_ADAPTERS {
        let file = format!("{}.wasm", name.replace('_', "-"));
        wrap(
            &modules.join(format!("examples/{name}.wasm")),
            &workspace.components.join(file),
        )?;
    }
    Ok(())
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
        let module = folder.path().join("m");
        let component = folder.path().join("c");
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
