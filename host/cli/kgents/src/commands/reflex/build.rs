//! `kgents reflex build`: compiles a reflex to a component or to Rust source.

use std::path::Path;

use kgents_reflex_compiler::emit;
use kgents_reflex_compiler::examples::prove;
use serde::Serialize;

use super::build_env::{BuildEnv, write_failure};
use super::rule::{Code, Rule};
use super::{ReflexFile, counted};
use crate::cli::{Emit, ReflexBuildArgs};
use crate::commands::Context;
use crate::exit::{Exit, Failure};
use crate::output::safe;

#[derive(Serialize)]
struct BuildReport {
    name: String,
    version: String,
    /// Bytes of the component.
    bytes: usize,
    examples: usize,
    /// The maximum cost of one run, in steps.
    cost: u64,
    /// Where it was written, if anywhere.
    #[serde(skip_serializing_if = "Option::is_none")]
    out: Option<String>,
}

pub fn run(args: &ReflexBuildArgs, context: &Context) -> Result<Exit, Failure> {
    let [file] = &args.files[..] else {
        let message = "only one reflex can be built at a time";
        return Err(Failure::new(Exit::Usage, "REFLEX_FILES", message).hint(
            "use `kgents reflex test` to test several, or `--spin DIR` to build them into \
                 one application",
        ));
    };
    let rule = ReflexFile::read(file, context)?;
    if let Some(out) = &args.out
        && [file, Path::new(&rule.shown)]
            .iter()
            .any(|source| is_same(&context.environment.current_dir, source, out))
    {
        let message = format!(
            "the output `{}` would overwrite the source file",
            out.display()
        );
        return Err(Failure::new(Exit::Usage, "REFLEX_OUT", message)
            .hint("choose another output file, for example `-o rule.wasm`"));
    }
    let checked = rule.checked(context)?;
    if args.emit == Emit::Rust {
        let Code::Yaml(program) = &checked.code else {
            let message = "`--emit rust` needs a YAML rule; this reflex is written in Rust";
            return Err(Failure::new(Exit::Usage, "REFLEX_FILE", message));
        };
        let rust = emit::module(program);
        match &args.out {
            Some(out) => write(out, rust.as_bytes(), context)?,
            None => context.output.write(&rust),
        }
        return Ok(Exit::Done);
    }
    let (component, version) = build_and_test(&rule, &checked, &BuildEnv::open(context)?)?;
    if let Some(out) = &args.out {
        write(out, &component, context)?;
    }
    let report = BuildReport {
        name: checked.manifest.name,
        version,
        bytes: component.len(),
        examples: checked.examples.len(),
        cost: checked.manifest.cost,
        out: args.out.as_ref().map(|out| out.display().to_string()),
    };
    context.output.show(&report, |style| {
        let bytes = report.bytes;
        let cost = match checked.code {
            Code::Yaml(_) => format!("at most {} steps per run, ", report.cost),
            Code::Rust(_) => String::new(),
        };
        let examples = counted(report.examples, "example");
        let mut text = format!(
            "{} {}: {bytes} bytes, {cost}{examples} passed",
            style.green("built"),
            style.bold(&report.name),
        );
        text.push_str(&match &report.out {
            Some(out) => format!("\nwritten to {}", safe(out)),
            None => style.dim("\nnothing was written; use -o FILE to save the component"),
        });
        text
    });
    Ok(Exit::Done)
}

/// Builds a reflex and runs its examples. Returns the component and its version, or fails on the
/// first failing example.
pub(super) fn build_and_test(
    rule: &ReflexFile,
    checked: &Rule,
    build_env: &BuildEnv,
) -> Result<(Vec<u8>, String), Failure> {
    let (component, reflex) = build_env.build(checked)?;
    match prove(&reflex, &checked.examples).first() {
        None => Ok((component, reflex.manifest().version.clone())),
        Some(unmet) => {
            let message = format!("example `{}` failed: {}", unmet.name, unmet.reason);
            Err(Failure::new(Exit::Failed, "REFLEX_EXAMPLE", message)
                .hint(format!("see line {} of {}", unmet.line, rule.shown)))
        }
    }
}

/// Whether two paths, relative to `folder`, are the same regular file. Devices never match,
/// because a terminal can be both input and output.
fn is_same(folder: &Path, one: &Path, other: &Path) -> bool {
    let file = |path: &Path| identity(&folder.join(path));
    file(one).is_some_and(|one| file(other) == Some(one))
}

/// Returns a regular file's device and inode, which all its hard links share.
#[cfg(unix)]
fn identity(path: &Path) -> Option<(u64, u64)> {
    use std::os::unix::fs::MetadataExt as _;
    let metadata = path.metadata().ok()?;
    metadata.is_file().then(|| (metadata.dev(), metadata.ino()))
}

/// Returns a regular file's canonical path, on systems without inodes.
#[cfg(not(unix))]
fn identity(path: &Path) -> Option<std::path::PathBuf> {
    path.canonicalize().ok().filter(|path| path.is_file())
}

fn write(out: &Path, bytes: &[u8], context: &Context) -> Result<(), Failure> {
    std::fs::write(context.environment.current_dir.join(out), bytes)
        .map_err(|error| write_failure(out, &error))
}
