//! `kgents-sidecar`: the sidecar alone, for pod images.

use anyhow::Context as _;
use clap::Parser;
use kgents_engine::ArtifactFiles;
use std::io::IsTerminal as _;
use std::path::PathBuf;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Route, authorize and audit the calls of one agent, over mutual TLS
#[derive(Parser)]
#[command(version)]
struct Cli {
    #[command(flatten)]
    args: kgents_sidecar::Args,
    /// Folder with the precompiled router and policy deciders
    #[arg(long, value_name = "DIR", default_value = "/usr/share/kgents/deciders")]
    deciders: PathBuf,
    /// Folder for the sidecar's identity and audit log
    #[arg(
        long,
        value_name = "DIR",
        env = "KGENTS_DATA",
        required_unless_present = "pre_stop"
    )]
    data: Option<PathBuf>,
}

fn main() -> anyhow::Result<()> {
    let Cli {
        mut args,
        deciders,
        data,
    } = Cli::parse();
    let Some(data) = data.filter(|_| !args.pre_stop) else {
        return kgents_sidecar::pre_stop(&args);
    };
    // In a pod it is the annotation `kgents.io/upstream`, and empty without one.
    if let Some(url) = std::env::var("KGENTS_UPSTREAM")
        .ok()
        .filter(|url| !url.is_empty())
    {
        let url = kgents_sidecar::parse_url(&url).map_err(anyhow::Error::msg);
        args.upstream
            .get_or_insert(url.context("invalid KGENTS_UPSTREAM")?);
    }
    let output = tracing_subscriber::fmt::layer()
        // Reporting a failed write would panic, since stderr is what failed: a closed terminal or a full disk.
        .log_internal_errors(false)
        .with_writer(std::io::stderr);
    if std::io::stderr().is_terminal() {
        kgents_logging::start("info", output);
    } else {
        kgents_logging::start("info", output.json());
    }
    let deciders = {
        let read = |name| {
            ArtifactFiles::read(&deciders, name).context("cannot read a decider from `--deciders`")
        };
        kgents_sidecar::Deciders::load(&read("router")?.artifact(), &read("policy")?.artifact())?
    };
    kgents_sidecar::run(&args, &data, deciders, |listening| {
        print!("{}", listening.to_string() + "\n")
    })
}
