//! The arguments of `kgents reflex`.

use std::path::PathBuf;
use std::time::Duration;

use clap::builder::{PathBufValueParser, TypedValueParser as _};
use clap::{Args, Subcommand, ValueEnum};
use kgents_oci::{OciError, Reference};

use kgents_cli_base::output::Format;
use kgents_config::values::{Label, ValueError};

/// `kgents reflex …`
#[derive(Debug, Subcommand)]
pub enum ReflexCommand {
    /// Create a reflex from a working template, with examples
    ///
    /// Prompts for missing arguments. Writes the file to the current folder, or to reflexes/ if
    /// the current folder is a mesh folder. With --rust, writes a crate to the folder NAME.
    #[command(
        after_help = "Examples:\n  kgents reflex new\n  kgents reflex new quiet-nights --on request\n  kgents reflex new --rust strip-invisible"
    )]
    New(ReflexNewArgs),
    /// Validate reflexes without building them
    #[command(
        after_help = "Examples:\n  kgents reflex check reflexes/*.yaml\n  kgents reflex check reflexes --output json"
    )]
    Check(ReflexFilesArgs),
    /// Build reflexes and run their examples as tests
    #[command(
        after_help = "Examples:\n  kgents reflex test reflexes\n  kgents reflex test quiet-nights.yaml"
    )]
    Test(ReflexFilesArgs),
    /// Compile a reflex to a WebAssembly component with no imports
    ///
    /// Runs the reflex's examples first. Needs a Rust compiler, but no running mesh.
    #[command(
        after_help = "Examples:\n  kgents reflex build quiet-nights.yaml -o quiet-nights.wasm\n  kgents reflex build quiet-nights.yaml --emit rust\n  kgents reflex build --spin my-app reflexes\n  kgents reflex build --spin my-app reflexes --push --image registry.example/team/my-app:1 --executor kgents | kubectl -n kgents apply -f -"
    )]
    Build(ReflexBuildArgs),
    /// Run a reflex interactively on input from stdin
    ///
    /// Each line is one input, in the format of an example's `given`. The reflex's state
    /// (memory) carries over from line to line.
    #[command(
        after_help = "Examples:\n  kgents reflex run quiet-nights.yaml --watch\n  echo '{ now: \"2026-01-01T23:00:00Z\" }' | kgents reflex run quiet-nights.yaml"
    )]
    Run(ReflexRunArgs),
    /// Dry-run a reflex against the mesh's recorded history
    ///
    /// Shows what the reflex would have done, compared with the active version if there is one.
    /// No actions are executed, and no running mesh is needed. `history` in mesh.yaml controls
    /// what is recorded. A rule whose trigger has `calls` cannot be replayed.
    #[command(
        after_help = "Examples:\n  kgents reflex replay quiet-nights.yaml\n  kgents reflex replay reflexes/back-off.yaml --since 7d --output json"
    )]
    Replay(ReflexReplayArgs),
    /// Describe a reflex's trigger, allowed actions and maximum cost
    ///
    /// For a reflex in the running mesh, also shows its recent runs (`lately` in JSON) and why
    /// it is idle (`quiet`).
    #[command(
        after_help = "Examples:\n  kgents reflex explain quiet-nights.yaml\n  kgents reflex explain sense-and-warn"
    )]
    Explain(ReflexExplainArgs),
    /// List the running mesh's reflexes, and what each has matched
    #[command(after_help = "Examples:\n  kgents reflex list\n  kgents reflex list --output json")]
    List,
    /// Clear a reflex's stored state (memory) in the running mesh
    ///
    /// Also works for a removed reflex, whose state a new reflex with the same name would
    /// otherwise inherit.
    #[command(after_help = "Examples:\n  kgents reflex forget quiet-nights")]
    Forget(ReflexForgetArgs),
}

/// `kgents reflex new`
#[derive(Debug, Args)]
pub struct ReflexNewArgs {
    /// Reflex name: a-z, 0-9 and `-`
    #[arg(value_name = "NAME")]
    pub name: Option<String>,
    /// Trigger type
    #[arg(long, value_enum)]
    pub on: Option<TriggerKind>,
    /// One-sentence description
    #[arg(long, value_name = "TEXT")]
    pub description: Option<String>,
    /// Write a Rust crate instead of a YAML rule
    #[arg(long, conflicts_with = "on")]
    pub rust: bool,
}

/// The trigger of a new reflex.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum TriggerKind {
    /// Active pheromones
    Sense,
    /// A message, tool call or model call, before it is forwarded
    Request,
    /// A response, before the caller gets it
    Response,
    /// An interval or a cron schedule
    Schedule,
    /// A change in an agent's health
    Health,
}

/// `kgents reflex check` and `kgents reflex test`
#[derive(Debug, Args)]
pub struct ReflexFilesArgs {
    /// Reflex YAML files, Rust reflex crates, or folders of them
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
}

/// `kgents reflex build`
#[derive(Debug, Args)]
pub struct ReflexBuildArgs {
    /// Reflex YAML file or Rust crate; with --spin, any number of them, folders or compiled .wasm files
    #[arg(value_name = "FILE", required = true)]
    pub files: Vec<PathBuf>,
    /// Output file; without it, the reflex is built and tested but not saved
    #[arg(short = 'o', long = "out", value_name = "OUT", value_parser = PathBufValueParser::new().try_map(reject_format_name))]
    pub out: Option<PathBuf>,
    /// The artifact to produce
    #[arg(long, value_enum, default_value_t)]
    pub emit: Emit,
    /// Write a Spin application that serves all the reflexes over HTTP, and its SpinApp
    /// manifest
    #[arg(long, value_name = "DIR", conflicts_with_all = ["out", "emit"])]
    pub spin: Option<PathBuf>,
    /// Image reference for the SpinApp manifest: REGISTRY/NAME:TAG
    #[arg(long, value_name = "REFERENCE", requires = "spin", value_parser = reference)]
    pub image: Option<String>,
    /// Push the application to --image, and print its SpinApp for `kubectl apply -f -`
    #[arg(long, requires = "image")]
    pub push: bool,
    /// Connect to the registry over plain HTTP (always the case for loopback)
    #[arg(long, requires = "push")]
    pub insecure: bool,
    /// The SpinAppExecutor for the SpinApp manifest; the chart's is `kgents` by default
    #[arg(
        long,
        value_name = "NAME",
        requires = "spin",
        default_value = "containerd-shim-spin"
    )]
    pub executor: Label,
    /// A Secret of type kubernetes.io/dockerconfigjson with which the SpinApp's pods pull --image
    #[arg(long, value_name = "NAME", requires = "spin", value_parser = secret_name)]
    pub pull_secret: Option<String>,
    /// Output format
    // Shadows the global option by using its ID, to drop the short form: here `-o` names the
    // output file, as for a compiler.
    #[arg(
        id = "output",
        long = "output",
        value_enum,
        default_value_t,
        help_heading = "Global options"
    )]
    pub format: Format,
}

/// Validates an OCI reference and returns it unchanged.
fn reference(text: &str) -> Result<String, OciError> {
    text.parse::<Reference>().map(|_| text.to_owned())
}

/// Validates the name of a Kubernetes Secret, which is labels joined by dots.
fn secret_name(text: &str) -> Result<String, ValueError> {
    for part in text.split('.') {
        part.parse::<Label>()?;
    }
    Ok(text.to_owned())
}

/// Rejects a format name as the output file. In every other command `-o json` selects the
/// output format, so a file named `json` is almost certainly a mistake.
fn reject_format_name(out: PathBuf) -> Result<PathBuf, String> {
    match out.to_str() {
        Some(name) if <Format as ValueEnum>::from_str(name, true).is_ok() => Err(format!(
            "`-o` sets the output file for this command; use `--output {name}` for {name} \
             output, or `-o ./{name}` for a file with that name"
        )),
        _ => Ok(out),
    }
}

/// The artifact that `reflex build` produces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Emit {
    /// A WebAssembly component
    #[default]
    Component,
    /// The generated Rust source; printed to stdout without --out
    Rust,
}

/// `kgents reflex run`
#[derive(Debug, Args)]
pub struct ReflexRunArgs {
    /// Reflex YAML file or Rust crate
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// Rebuild and rerun the last input whenever the file is saved
    #[arg(long, short)]
    pub watch: bool,
}

/// `kgents reflex replay`
#[derive(Debug, Args)]
pub struct ReflexReplayArgs {
    /// Reflex YAML file
    #[arg(value_name = "FILE")]
    pub file: PathBuf,
    /// How much history to replay
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = humantime::parse_duration)]
    pub since: Duration,
}

/// `kgents reflex explain`
#[derive(Debug, Args)]
pub struct ReflexExplainArgs {
    /// A reflex YAML file, a compiled component, or the name of a reflex in the running mesh
    #[arg(value_name = "FILE|NAME")]
    pub what: String,
}

/// `kgents reflex forget`
#[derive(Debug, Args)]
pub struct ReflexForgetArgs {
    /// Reflex name
    pub name: Label,
}
