//! Builds a component from a rule's generated Rust, with one rustc call against a runtime
//! library that is compiled on first use.
//!
//! In reading order: `toolchain`, `sandbox`, `cache`, and then the two build steps here.

mod cache;
#[cfg(test)]
mod call_tests;
mod error;
mod sandbox;
#[cfg(test)]
mod tests;
mod toolchain;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::SystemTime;

use kgents_engine::cache::touch;
use kgents_engine::reflexes::{Manifest, shell};

pub use error::Error;

use crate::emit;
use crate::program::Program;
use cache::{Cache, Key};
use error::at;
use sandbox::Exit;
use toolchain::Toolchain;

/// The runtime's source files, by file name.
const RUNTIME: &[(&str, &str)] = &[
    ("abi.rs", include_str!("../../runtime/src/abi.rs")),
    ("action.rs", include_str!("../../runtime/src/action.rs")),
    ("arena.rs", include_str!("../../runtime/src/arena.rs")),
    (
        "call_context.rs",
        include_str!("../../runtime/src/call_context.rs"),
    ),
    (
        "call_records.rs",
        include_str!("../../runtime/src/call_records.rs"),
    ),
    (
        "comprehension.rs",
        include_str!("../../runtime/src/comprehension.rs"),
    ),
    ("context.rs", include_str!("../../runtime/src/context.rs")),
    ("decimal.rs", include_str!("../../runtime/src/decimal.rs")),
    ("display.rs", include_str!("../../runtime/src/display.rs")),
    ("fault.rs", include_str!("../../runtime/src/fault.rs")),
    ("lib.rs", include_str!("../../runtime/src/lib.rs")),
    ("logic.rs", include_str!("../../runtime/src/logic.rs")),
    ("map.rs", include_str!("../../runtime/src/map.rs")),
    ("matcher.rs", include_str!("../../runtime/src/matcher.rs")),
    ("number.rs", include_str!("../../runtime/src/number.rs")),
    ("records.rs", include_str!("../../runtime/src/records.rs")),
    ("detect.rs", include_str!("../../runtime/src/detect.rs")),
    (
        "detect_personal.rs",
        include_str!("../../runtime/src/detect_personal.rs"),
    ),
    (
        "detect_secret.rs",
        include_str!("../../runtime/src/detect_secret.rs"),
    ),
    (
        "detect_name.rs",
        include_str!("../../runtime/src/detect_name.rs"),
    ),
    (
        "detect_phone.rs",
        include_str!("../../runtime/src/detect_phone.rs"),
    ),
    (
        "detect_setting.rs",
        include_str!("../../runtime/src/detect_setting.rs"),
    ),
    (
        "detect_value.rs",
        include_str!("../../runtime/src/detect_value.rs"),
    ),
    (
        "detect_vendors.rs",
        include_str!("../../runtime/src/detect_vendors.rs"),
    ),
    (
        "detect_diff.rs",
        include_str!("../../runtime/src/detect_diff.rs"),
    ),
    (
        "detect_marked.rs",
        include_str!("../../runtime/src/detect_marked.rs"),
    ),
    (
        "detect_pem.rs",
        include_str!("../../runtime/src/detect_pem.rs"),
    ),
    ("nfa.rs", include_str!("../../runtime/src/nfa.rs")),
    ("scan.rs", include_str!("../../runtime/src/scan.rs")),
    ("redact.rs", include_str!("../../runtime/src/redact.rs")),
    ("text.rs", include_str!("../../runtime/src/text.rs")),
    ("time.rs", include_str!("../../runtime/src/time.rs")),
    (
        "time_parse.rs",
        include_str!("../../runtime/src/time_parse.rs"),
    ),
];

/// rustc flags for the runtime and for rules. In measurements, `opt-level=s` gives the smallest
/// code, compiles fastest, and runs as fast as `3`.
const FLAGS: &[&str] = &[
    "--edition=2024",
    "--target=wasm32-unknown-unknown",
    "--cap-lints=allow",
    "--color=never",
    "-Copt-level=s",
    "-Ccodegen-units=1",
    "-Cpanic=abort",
];

/// Additional flags for a rule.
const RULE_FLAGS: &[&str] = &[
    "--crate-type=cdylib",
    "--crate-name=reflex",
    "-Cstrip=symbols",
];

/// Compiles rules, with a cache on disk.
#[derive(Debug)]
pub struct Builder {
    cache: Cache,
    /// Where builders with other caches find a copy of the runtime library.
    runtime_dir: Option<PathBuf>,
    toolchain: Mutex<Option<Toolchain>>,
}

/// A compiled rule.
#[derive(Clone, Debug)]
pub struct Built {
    /// The generated Rust, formatted.
    pub rust: String,
    /// The component, with its manifest embedded.
    pub component: Vec<u8>,
    /// Whether the same rule had been compiled before.
    pub from_cache: bool,
}

impl Builder {
    /// Creates a builder that caches in `folder`, which other processes may share. Write access to
    /// that folder gives control over the code of reflexes. Deletes what killed compilations have
    /// left there.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        let cache = Cache(folder.into());
        cache.remove_abandoned_work();
        Self {
            cache,
            runtime_dir: None,
            toolchain: Mutex::default(),
        }
    }

    /// Shares the runtime library with other builders through `folder`. If the folder cannot be
    /// used, this builder logs why and compiles its own library.
    #[must_use]
    pub fn share_runtime(mut self, folder: Option<PathBuf>) -> Self {
        self.runtime_dir = folder;
        self
    }

    /// Compiles a rule. Blocks for about 0.1 s of CPU time, plus 1 s for the runtime on first use.
    /// A cache hit takes under a millisecond and needs no rustc.
    ///
    /// # Errors
    /// If the toolchain is missing or fails, or the rule is [too large](Error::is_of_rule).
    pub fn build(&self, program: &Program, manifest: &Manifest) -> Result<Built, Error> {
        let root = emit::root(program);
        let rust = emit::module(program);
        let (mut component, from_cache) = self.component(program, &root, &rust)?;
        crate::manifest::expression_inputs(program).add(&mut component);
        manifest.add(&mut component);
        Ok(Built {
            rust,
            component,
            from_cache,
        })
    }

    /// Builds a component without a manifest from two source files. The flag is true on a cache hit.
    pub(crate) fn component(
        &self,
        program: &Program,
        root: &str,
        rule: &str,
    ) -> Result<(Vec<u8>, bool), Error> {
        let runtime = runtime_digest();
        let key = Key::of(&[root, rule, &runtime]);
        if let Some(component) = self.cache.get(&key) {
            return Ok((component, true));
        }
        let _working = self.cache.lock_for_work()?;
        let module = self.compile(program, root, rule, &runtime)?;
        let component = match program.calls {
            Some(_) => shell::around_call(&module),
            None => shell::around(&module),
        };
        self.cache.keep(&key, &component)?;
        Ok((component, false))
    }

    fn compile(
        &self,
        program: &Program,
        root: &str,
        rule: &str,
        digest: &str,
    ) -> Result<Vec<u8>, Error> {
        let folder = self.cache.folder()?;
        let toolchain = self.toolchain(folder.path())?;
        let runtime = self.runtime(&toolchain, digest)?;
        let sources = [("lib.rs", root), ("rule.rs", rule)];
        let mut command = Command::new(&toolchain.rustc);
        let stack = format!("-Clink-arg=-zstack-size={}", emit::stack_bytes(program));
        command.args(FLAGS).args(RULE_FLAGS);
        command.args([&stack, "--extern"]);
        command.arg({
            let mut library = std::ffi::OsString::from("runtime=");
            library.push(&runtime);
            library
        });
        let readable = [toolchain.root.as_path(), &runtime];
        self.rustc(
            command,
            folder.path(),
            &sources,
            &readable,
            &program.name,
            "reflex.wasm",
        )
        .map_err(Error::for_rule)
    }

    /// Returns the path of the runtime library, compiling it if it is not cached for this rustc.
    fn runtime(&self, toolchain: &Toolchain, digest: &str) -> Result<PathBuf, Error> {
        let flags = FLAGS.join(" ");
        let key = Key::of(&[digest, &toolchain.version, &flags]);
        let library = self.cache.runtime(&key);
        if library.is_file() {
            touch(&library);
            return Ok(library);
        }
        let shared = self.runtime_dir.as_deref().and_then(Cache::open_shared);
        if let Some(bytes) = shared.as_ref().and_then(|shared| shared.get(&key)) {
            return self.cache.keep_runtime(&key, &bytes);
        }
        let folder = self.cache.folder()?;
        let mut command = Command::new(&toolchain.rustc);
        command.args(FLAGS);
        command.args(["--crate-type=rlib", "--crate-name=runtime"]);
        let readable = [toolchain.root.as_path()];
        let output = "libruntime.rlib";
        let bytes = self.rustc(
            command,
            folder.path(),
            RUNTIME,
            &readable,
            "runtime",
            output,
        )?;
        let share = |shared: Cache| {
            let _working = shared.lock_for_work()?;
            shared.keep(&key, &bytes)
        };
        if let Some(Err(error)) = shared.map(share) {
            tracing::info!(%error, "cannot share the reflex runtime library");
        }
        self.cache.keep_runtime(&key, &bytes)
    }

    /// Writes `sources`, runs rustc on `lib.rs`, and returns the contents of the output file.
    fn rustc(
        &self,
        mut command: Command,
        folder: &Path,
        sources: &[(&str, &str)],
        readable: &[&Path],
        name: &str,
        output: &str,
    ) -> Result<Vec<u8>, Error> {
        for (file, text) in sources {
            let path = folder.join(file);
            fs::write(&path, text).map_err(at(&path))?;
        }
        command.args(["lib.rs", "-o", output]);
        let rustc = PathBuf::from(command.get_program());
        let exit = sandbox::run(command, folder, readable).map_err(at(&rustc))?;
        match exit {
            None => Err(Error::Slow {
                seconds: sandbox::LIMIT.as_secs(),
            }),
            // Killed by a signal: a resource limit, or the machine ran out of memory.
            Some(exit) if exit.status.code().is_none() => Err(Error::Stopped {
                status: exit.status.to_string(),
                hit_resource_limit: exit.hit_resource_limit(),
            }),
            Some(Exit { status, stderr }) if !status.success() => {
                Err(self.refused(name, sources, format!("{stderr}{status}")))
            }
            Some(_) => {
                let path = folder.join(output);
                fs::read(&path).map_err(at(&path))
            }
        }
    }

    /// Saves the rejected sources and rustc's output for a bug report.
    fn refused(&self, name: &str, sources: &[(&str, &str)], message: String) -> Error {
        let kept = self.cache.0.join(format!("refused-{name}"));
        let written = fs::create_dir_all(&kept).and_then(|()| {
            fs::write(kept.join("rustc.txt"), &message)?;
            sources
                .iter()
                .try_for_each(|(file, text)| fs::write(kept.join(file), text))
        });
        if let Err(error) = written {
            return at(&kept)(error);
        }
        Error::Refused {
            name: name.to_owned(),
            message,
            kept,
        }
    }

    fn toolchain(&self, folder: &Path) -> Result<Toolchain, Error> {
        let mut cached = self
            .toolchain
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(toolchain) = cached.as_ref().filter(|cached| cached.is_current()) {
            return Ok(toolchain.clone());
        }
        // Prune once per process, on its first compilation.
        if cached.is_none() {
            self.cache.prune(SystemTime::now());
        }
        let found = Toolchain::find(folder)?;
        *cached = Some(found.clone());
        Ok(found)
    }
}

/// Checks that this machine can compile rules, without compiling one.
///
/// # Errors
/// If rustc is missing, too old, or lacks the WebAssembly target.
pub fn check_toolchain() -> Result<(), Error> {
    // Not the current folder, whose rust-toolchain.toml a compilation would not use.
    Toolchain::find(&std::env::temp_dir()).map(drop)
}

/// Hashes the runtime's sources, so that any change to them invalidates the build cache.
fn runtime_digest() -> String {
    let parts: Vec<_> = RUNTIME
        .iter()
        .flat_map(|(name, text)| [*name, *text])
        .collect();
    Key::of(&parts).0
}
