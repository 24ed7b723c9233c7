//! Ahead-of-time compilation. Compiling the policy decider takes seconds, which is too long
//! for startup.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::artifact::{Stamp, sha256};
use crate::engine::Engine;

/// Precompiling a directory failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written.
    #[error("`{}`: {source}", path.display())]
    File {
        /// The file or directory.
        path: PathBuf,
        /// The I/O error.
        source: io::Error,
    },
    /// The component cannot be compiled.
    #[error("`{}` cannot be compiled: {detail}", path.display())]
    Compile {
        /// The component.
        path: PathBuf,
        /// The compiler's error message.
        detail: String,
    },
}

/// The result of precompiling one component.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Name of the decider.
    pub name: String,
    /// Size of the component, in bytes.
    pub wasm_bytes: usize,
    /// Size of the machine code, in bytes.
    pub cwasm_bytes: usize,
    /// False if the code on disk was up to date.
    pub compiled: bool,
}

/// Compiles every `NAME.wasm` in a directory to `NAME.cwasm`, and writes its [`Stamp`] to
/// `NAME.cwasm.sha256`. Skips up-to-date files and stops at the first error. The output is
/// reproducible. Results are sorted by name.
pub fn directory(engine: &Engine, directory: &Path) -> Result<Vec<Outcome>, Error> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(directory).map_err(file_error(directory))? {
        let path = entry.map_err(file_error(directory))?.path();
        if path
            .extension()
            .is_some_and(|extension| extension == "wasm")
        {
            paths.push(path);
        }
    }
    paths.sort();
    paths.iter().map(|path| component(engine, path)).collect()
}

fn component(engine: &Engine, path: &Path) -> Result<Outcome, Error> {
    let stem = path.file_stem().unwrap_or_default();
    let name = stem.to_string_lossy().into_owned();
    let cwasm_path = path.with_extension("cwasm");
    let stamp_path = path.with_extension("cwasm.sha256");
    let wasm = fs::read(path).map_err(file_error(path))?;
    if let Some(cwasm_bytes) = up_to_date(engine, &wasm, &cwasm_path, &stamp_path) {
        return Ok(Outcome {
            name,
            wasm_bytes: wasm.len(),
            cwasm_bytes,
            compiled: false,
        });
    }
    let cwasm = compile(engine, &wasm).map_err(|error| Error::Compile {
        path: path.to_owned(),
        detail: format!("{error:#}"),
    })?;
    // Write the stamp last, so that an interrupted build leaves no matching stamp.
    let stamp = Stamp::new(engine, &name, &wasm, &cwasm).to_string();
    // A running sidecar may have mapped the old file.
    if cwasm_path.exists() {
        fs::remove_file(&cwasm_path).map_err(file_error(&cwasm_path))?;
    }
    fs::write(&cwasm_path, &cwasm).map_err(file_error(&cwasm_path))?;
    fs::write(&stamp_path, stamp).map_err(file_error(&stamp_path))?;
    Ok(Outcome {
        name,
        wasm_bytes: wasm.len(),
        cwasm_bytes: cwasm.len(),
        compiled: true,
    })
}

/// Compiles a component to machine code for this engine's target.
pub fn compile(engine: &Engine, wasm: &[u8]) -> wasmtime::Result<Vec<u8>> {
    engine.wasmtime().precompile_component(wasm)
}

/// Returns the size of the machine code on disk, if it matches its stamp and this engine.
fn up_to_date(engine: &Engine, wasm: &[u8], cwasm: &Path, stamp: &Path) -> Option<usize> {
    let stamp = Stamp::parse(&fs::read_to_string(stamp).ok()?)?;
    let cwasm = fs::read(cwasm).ok()?;
    let is_current = stamp.engine == engine.compatibility()
        && stamp.wasm == sha256(wasm)
        && stamp.cwasm == sha256(&cwasm);
    is_current.then_some(cwasm.len())
}

fn file_error(path: &Path) -> impl FnOnce(io::Error) -> Error {
    let path = path.to_owned();
    move |source| Error::File { path, source }
}
