//! `reflexes SPECIFICATIONS OUT`: compiles every `NAME.yaml` in a directory to `OUT/NAME.wasm`
//! and precompiles it to `OUT/NAME.cwasm`. `cargo xtask build` runs it. A rule that fails one
//! of its examples fails the build.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use kgents_engine::reflexes::{ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::build::Builder;
use kgents_reflex_compiler::{check, examples};

/// The processor time of one example. Whether kgents builds must not depend on the machine's speed, and
/// an emulator needs longer than a mesh allows to translate a rule's code in its first run.
const EXAMPLE_DEADLINE: Duration = Duration::from_secs(2);

fn main() -> ExitCode {
    let mut arguments = std::env::args_os().skip(1);
    let (Some(from), Some(to), None) = (arguments.next(), arguments.next(), arguments.next())
    else {
        eprintln!("usage: reflexes SPECIFICATIONS OUT");
        return ExitCode::from(2);
    };
    match compile_folder(Path::new(&from), Path::new(&to)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn compile_folder(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to).with_context(|| format!("cannot create `{}`", to.display()))?;
    let engine = ReflexEngine::new(ReflexConfig {
        deadline: EXAMPLE_DEADLINE,
        ..ReflexConfig::default()
    })?;
    // The cache is in the output folder, so unchanged rules are not recompiled.
    let builder = Builder::new(to.join("cache"));
    let mut names = Vec::new();
    for file in files(from, "yaml")? {
        let name = file.file_stem().unwrap_or_default().to_owned();
        compile_file(&file, &to.join(&name), &engine, &builder)
            .with_context(|| format!("`{}`", file.display()))?;
        names.push(name);
    }
    // Delete outputs whose specification was removed.
    for extension in ["wasm", "cwasm"] {
        for output in files(to, extension)? {
            if !names
                .iter()
                .any(|name| Some(name.as_os_str()) == output.file_stem())
            {
                fs::remove_file(&output)?;
            }
        }
    }
    Ok(())
}

/// Lists the files with this extension, sorted.
fn files(folder: &Path, extension: &str) -> Result<Vec<PathBuf>> {
    let entries = fs::read_dir(folder).with_context(|| format!("`{}`", folder.display()))?;
    let mut files = entries
        .map(|entry| Ok(entry?.path()))
        .collect::<Result<Vec<_>>>()?;
    files.retain(|path| path.extension() == Some(OsStr::new(extension)));
    files.sort();
    Ok(files)
}

fn compile_file(file: &Path, to: &Path, engine: &ReflexEngine, builder: &Builder) -> Result<()> {
    let checked = match check(&fs::read_to_string(file)?) {
        Ok(checked) => checked,
        Err(mistakes) => {
            let mistakes = mistakes.iter().map(ToString::to_string);
            bail!("{}", mistakes.collect::<Vec<_>>().join("\n"));
        }
    };
    let built = builder.build(&checked.program, &checked.manifest)?;
    let code = engine.precompile(&built.component)?;
    let reflex = engine.load(&built.component, Some(&code))?;
    if let Some(unmet) = examples::prove(&reflex, &checked.examples).first() {
        bail!("line {}: {}: {}", unmet.line, unmet.name, unmet.reason);
    }
    eprintln!(
        "{:>8} {:<22} {:>6} bytes of component, {:>6} of machine code",
        if built.from_cache {
            "fresh"
        } else {
            "compiled"
        },
        checked.program.name,
        built.component.len(),
        code.len(),
    );
    write(&to.with_extension("wasm"), &built.component)?;
    write(&to.with_extension("cwasm"), &code)
}

/// Writes the file only if it changed, so that crates which embed it are not rebuilt.
fn write(path: &Path, bytes: &[u8]) -> Result<()> {
    if fs::read(path).is_ok_and(|current| current == bytes) {
        return Ok(());
    }
    fs::write(path, bytes).with_context(|| format!("cannot write `{}`", path.display()))
}
