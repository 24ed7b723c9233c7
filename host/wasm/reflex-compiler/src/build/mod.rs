//! Builds a component from a rule's generated Rust, with one rustc call against a runtime
//! library that is compiled on first use.
//!
//! In reading order: `toolchain`, `sandbox`, `cache`, and then the two build steps here.

mod cache;
mod error;
mod sandbox;
#[cfg(test)]
mod tests;
mod toolchain;

use std::fs;
use std::io;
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

/// The runtime's sources, by the names they have beside each other.
const RUNTIME: &[(&str, &str)] = &[
    ("abi.rs", include_str!("../../runtime/src/abi.rs")),
    ("action.rs", include_str!("../../runtime/src/action.rs")),
    ("arena.rs", include_str!("../../runtime/src/arena.rs")),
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
    ("text.rs", include_str!("../../runtime/src/text.rs")),
    ("time.rs", include_str!("../../runtime/src/time.rs")),
    (
        "time_parse.rs",
        include_str!("../../runtime/src/time_parse.rs"),
    ),
];

/// How both crates are compiled. Measured: `s` is the smallest and the fastest to
/// compile, and no slower than `3` where a reaction takes a microsecond.
const FLAGS: &[&str] = &[
    "--edition=2024",
    "--target=wasm32-unknown-unknown",
    "--cap-lints=allow",
    "--color=never",
    "-Copt-level=s",
    "-Ccodegen-units=1",
    "-Cpanic=abort",
];

/// How a rule is linked: with 32 KiB of stack, so that all of an instance fits into the
/// first page of memory.
const LINKED: &[&str] = &[
    "--crate-type=cdylib",
    "--crate-name=reflex",
    "-Cstrip=symbols",
    "-Clink-arg=-zstack-size=32768",
];

/// Compiles rules, and remembers what it compiled.
#[derive(Debug)]
pub struct Builder {
    cache: Cache,
    toolchain: Mutex<Option<Toolchain>>,
}

/// A compiled rule.
#[derive(Clone, Debug)]
pub struct Built {
    /// What it became on the way, formatted.
    pub rust: String,
    /// What runs: a component with its manifest inside.
    pub component: Vec<u8>,
    /// Whether the same rule had been compiled before.
    pub from_cache: bool,
}

impl Builder {
    /// With a folder for what was compiled, which other processes may use too. Whoever
    /// can write there decides what reflexes do.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self {
            cache: Cache(folder.into()),
            toolchain: Mutex::default(),
        }
    }

    /// Compiles a rule: 0.1 s of processor time, or a fraction of a millisecond if the
    /// same one was compiled before, for which no rustc is needed. The first ever takes a
    /// second more. Blocks meanwhile.
    ///
    /// # Errors
    /// What the machine lacks, or what went wrong; the rule's fault only where it is
    /// [too large](Error::is_of_rule).
    pub fn build(&self, program: &Program, manifest: &Manifest) -> Result<Built, Error> {
        let (root, rust) = (emit::root(program), emit::module(program));
        let (mut component, from_cache) = self.component(&program.name, &root, &rust)?;
        manifest.add(&mut component);
        Ok(Built {
            rust,
            component,
            from_cache,
        })
    }

    /// The component of a crate of two files, without a manifest; true if it was there.
    pub(crate) fn component(
        &self,
        name: &str,
        root: &str,
        rule: &str,
    ) -> Result<(Vec<u8>, bool), Error> {
        let runtime = runtime_digest();
        let key = Key::of(&[root, rule, &runtime]);
        if let Some(component) = self.cache.component(&key) {
            return Ok((component, true));
        }
        let module = self.compile(name, root, rule, &runtime)?;
        let component = shell::around(&module);
        self.cache.keep(&key, &component)?;
        Ok((component, false))
    }

    fn compile(&self, name: &str, root: &str, rule: &str, digest: &str) -> Result<Vec<u8>, Error> {
        let folder = self.cache.folder()?;
        let toolchain = self.toolchain(folder.path())?;
        let runtime = self.runtime(&toolchain, digest)?;
        let sources = [("lib.rs", root), ("rule.rs", rule)];
        let mut command = Command::new(&toolchain.rustc);
        command.args(FLAGS).args(LINKED).arg("--extern");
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
            name,
            "reflex.wasm",
        )
        .map_err(Error::at_rule)
    }

    /// The runtime as a library, compiled now if this rustc never did.
    fn runtime(&self, toolchain: &Toolchain, digest: &str) -> Result<PathBuf, Error> {
        let flags = FLAGS.join(" ");
        let key = Key::of(&[digest, &toolchain.version, &flags]);
        let library = self.cache.runtime(&key);
        if library.is_file() {
            touch(&library);
            return Ok(library);
        }
        let folder = self.cache.folder()?;
        let mut command = Command::new(&toolchain.rustc);
        command.args(FLAGS);
        command.args(["--crate-type=rlib", "--crate-name=runtime"]);
        let readable = [toolchain.root.as_path()];
        let made = "libruntime.rlib";
        self.rustc(command, folder.path(), RUNTIME, &readable, "runtime", made)?;
        // Two may do this at once. The first stays: somebody may be linking with it, and
        // another one, equal as it is, has other names inside.
        let made = folder.path().join(made);
        let made = tempfile::TempPath::try_from_path(&made).map_err(at(&made))?;
        match made.persist_noclobber(&library) {
            Err(error) if error.error.kind() != io::ErrorKind::AlreadyExists => {
                return Err(at(&library)(error.error));
            }
            _ => {}
        }
        Ok(library)
    }

    /// One call of rustc on `lib.rs` of these files; what it made.
    fn rustc(
        &self,
        mut command: Command,
        folder: &Path,
        sources: &[(&str, &str)],
        readable: &[&Path],
        name: &str,
        made: &str,
    ) -> Result<Vec<u8>, Error> {
        for (file, text) in sources {
            let path = folder.join(file);
            fs::write(&path, text).map_err(at(&path))?;
        }
        command.args(["lib.rs", "-o", made]);
        let rustc = PathBuf::from(command.get_program());
        let end = sandbox::run(command, folder, readable).map_err(at(&rustc))?;
        match end {
            None => Err(Error::Slow {
                seconds: sandbox::LIMIT.as_secs(),
            }),
            // A signal ended it: it used more than it may, or than there is.
            Some(end) if end.status.code().is_none() => Err(Error::Stopped {
                status: end.status.to_string(),
                is_at_bounds: end.is_at_bounds(),
            }),
            Some(Exit { status, said }) if !status.success() => {
                Err(self.refused(name, sources, format!("{said}{status}")))
            }
            Some(_) => {
                let path = folder.join(made);
                fs::read(&path).map_err(at(&path))
            }
        }
    }

    /// Keeps what rustc refused, for the report.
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
        let mut known = self
            .toolchain
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if let Some(toolchain) = known.as_ref().filter(|known| known.is_current()) {
            return Ok(toolchain.clone());
        }
        // The first time that this process compiles anything.
        if known.is_none() {
            self.cache.prune(SystemTime::now());
        }
        let found = Toolchain::find(folder)?;
        *known = Some(found.clone());
        Ok(found)
    }
}

/// Over the runtime's sources: with others, every component is made anew.
fn runtime_digest() -> String {
    let parts: Vec<_> = RUNTIME
        .iter()
        .flat_map(|(name, text)| [*name, *text])
        .collect();
    Key::of(&parts).0
}
