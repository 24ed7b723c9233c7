//! `cargo xtask COMMAND`: builds, tests, runs and packages the project. A step that fails prints
//! the command that repeats it.
//!
//! In reading order: [`workspace`] (paths, running commands), [`prerequisites`], [`disk`], [`build`] (with
//! [`pgo`]), then one module per command. [`nextest`] runs tests, and [`test_report`] counts
//! their results.

mod arm;
mod bare;
mod bench;
mod build;
mod check;
mod cluster;
mod conformance;
mod dependencies;
mod disk;
mod dist;
mod docs;
mod fuzz;
mod image;
mod install;
mod launch;
mod licenses;
mod model;
mod nextest;
mod pgo;
mod postgres;
mod prerequisites;
mod previous;
mod release;
mod skips;
mod test;
mod test_report;
mod tool;
mod values_schema;
mod workspace;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::build::Scope;
use crate::skips::Skips;
use crate::workspace::{Profile, Workspace};

/// Build, test and run kgents.
#[derive(Parser)]
#[command(bin_name = "cargo xtask", max_term_width = 100)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
    /// Use Cargo's `dist` profile instead of `release`, as published packages do.
    #[arg(long, global = true)]
    lto: bool,
    /// Use profile-guided optimisation, as published Linux packages do; needs rustup's `llvm-tools`.
    #[arg(long, global = true)]
    pgo: bool,
    /// Lint unoptimised native code while compiling it, and keep no incremental state. `test` also checks the
    /// format and lints the components.
    #[arg(long, global = true)]
    ci: bool,
}

#[derive(Subcommand)]
enum Command {
    /// Build the WebAssembly components, precompile the deciders, build the optimised binary.
    #[command(
        after_help = "Examples:\n  cargo xtask build && target/release/kgents --version\n  cargo xtask build --components   (only what spin.toml needs)"
    )]
    Build {
        /// Build only the WebAssembly components, as `spin build` needs them.
        #[arg(long)]
        components: bool,
        /// Build `kgents-sidecar` instead, on its own so that it links no compiler.
        #[arg(long, conflicts_with = "components")]
        sidecar: bool,
    },
    /// Build the components that the binary embeds; called by its build script.
    #[command(hide = true)]
    Bootstrap,
    /// Build, fetch the sentence encoder, then start the mesh: `kgents up`.
    #[command(after_help = "Example:\n  cargo xtask up -- --listen 127.0.0.1:8080 my-mesh/")]
    Up {
        /// Passed to `kgents up`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build, fetch the sentence encoder, then run `kgents demo`.
    #[command(after_help = "Examples:\n  cargo xtask demo\n  cargo xtask demo --keep")]
    Demo {
        /// Passed to `kgents demo`.
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Build, then run all but the slow tests. The last line is `N passed, N failed, N skipped`.
    #[command(
        after_help = "Examples:\n  cargo xtask test\n  cargo xtask test a_silent_trail   (only tests whose name contains this)\n  cargo xtask test --bare   (as on a new machine)\n  cargo xtask test --spin ~/bin/spin\n  cargo xtask test all   (also the long suites)\n  cargo xtask test cluster   (with real pods; uses KUBECONFIG if it is set)\n  cargo xtask test cluster tenancy faults\n  MINUTES=60 cargo xtask test cluster production"
    )]
    Test {
        /// Run only tests whose name contains this; the other steps run too. `all` adds the long
        /// suites, each of which also runs alone: `long` (chaos, random and large runs), `replicas`
        /// (with PostgreSQL), `spin` (through the Spin suite), `third-party` (llama.cpp, SeaweedFS, Keycloak, the OpenTelemetry
        /// Collector and the conformance suites) and `cluster` (Kubernetes).
        /// `package` tests what `dist` and `image` have built. `arm` builds for 64-bit ARM, and
        /// runs a few tests under QEMU.
        filter: Option<String>,
        /// After `cluster`: run only these scenarios. `production` runs only when it is named alone.
        scenarios: Vec<String>,
        /// Spin's binary, for the tests that compare with it; default: the one on
        /// the PATH, if any.
        #[arg(long, value_name = "PATH")]
        spin: Option<PathBuf>,
        /// Use an empty home folder, and a PATH without the optional programs. The tests that need
        /// one are skipped.
        #[arg(long)]
        bare: bool,
        /// Fail if a test is skipped for want of a program or a permission.
        #[arg(long, conflicts_with = "bare")]
        no_skips: bool,
    },
    /// Build the previous release from its commit, once, and print the path of its `kgents`.
    /// `test replicas` upgrades from that release, or from the `kgents` in `KGENTS_PREVIOUS`.
    #[command(
        after_help = "Example:\n  KGENTS_PREVIOUS=$(cargo xtask previous HEAD~10) cargo xtask test replicas"
    )]
    Previous {
        /// Build these revisions instead.
        revisions: Vec<String>,
    },
    /// Format check, lints, and the tests of the crates that differ from `main`.
    #[command(
        after_help = "Examples:\n  cargo xtask check\n  cargo xtask check --base HEAD   (only uncommitted changes)"
    )]
    Check {
        /// Compare with the merge base of this revision; default: `main`, else `origin/main`,
        /// else `HEAD`.
        #[arg(long, value_name = "REV")]
        base: Option<String>,
    },
    /// Build, then write a tarball, a Debian package and checksums to `target/dist`.
    #[command(after_help = "Example:\n  cargo xtask dist && cargo xtask dist --verify")]
    Dist(dist::Arguments),
    /// Build, then write the container images to `target/images/kgents.tar`; needs no Docker.
    #[command(
        after_help = "Examples:\n  cargo xtask image\n  cargo xtask image --push registry.example/team"
    )]
    Image(image::Arguments),
    /// Publish what `dist` and `image` have built, or rehearse that with a local registry and cluster.
    #[command(
        subcommand,
        after_help = "Example:\n  cargo xtask dist && cargo xtask image && cargo xtask release rehearse"
    )]
    Release(release::Step),
    /// Build the manual as a site in `target/docs/book`; installs mdBook into `target` if needed.
    Docs,
    /// Regenerate the chart's CRDs and the kustomize bases; needs `helm`.
    Manifests,
    /// Build, then run the benchmarks.
    #[command(
        after_help = "Examples:\n  cargo xtask bench\n  cargo xtask bench hop --quick\n  cargo xtask bench hop --against ./kgents-before\n  cargo xtask bench --output json > figures.json"
    )]
    Bench(bench::Arguments),
    /// Build, then run third-party test suites, directly and through a mesh;
    /// writes `tests/conformance/results.md`.
    #[command(
        after_help = "Examples:\n  cargo xtask conformance\n  cargo xtask conformance --tck ../a2a-tck a2a"
    )]
    Conformance(conformance::Arguments),
    /// Build, then copy the binary to where cargo installs binaries.
    #[command(after_help = "Example:\n  cargo xtask install --root ~/.local   (to ~/.local/bin)")]
    Install {
        /// Install into ROOT/bin; default `$CARGO_HOME`, else `~/.cargo`.
        #[arg(long)]
        root: Option<PathBuf>,
    },
    /// Fuzz a parser with libFuzzer, or run the property tests with
    /// many more cases than `test` does.
    #[command(
        after_help = "Examples:\n  cargo xtask fuzz manifest --inputs 10000000\n  cargo xtask fuzz --package kgents-codecs --cases 1000000"
    )]
    Fuzz(fuzz::Arguments),
}

impl Arguments {
    fn profile(&self) -> anyhow::Result<Profile> {
        let is_optimised = matches!(
            self.command,
            Command::Build { .. }
                | Command::Dist(_)
                | Command::Image(_)
                | Command::Bench(_)
                | Command::Install { .. }
        );
        match (is_optimised, self.lto) {
            (true, true) => Ok(Profile::Dist),
            (true, false) => Ok(Profile::Release),
            (false, false) if !self.pgo => Ok(Profile::Dev),
            (false, _) => {
                anyhow::bail!(
                    "only `build`, `install`, `dist`, `image` and `bench` take `--lto` and `--pgo`"
                )
            }
        }
    }
}

impl Command {
    /// The disk space of a first run, in GB.
    fn disk_gb(&self) -> u64 {
        match self {
            Self::Dist(arguments) if !arguments.builds() => 0,
            Self::Docs | Self::Previous { .. } | Self::Release(_) => 0,
            Self::Test { .. } | Self::Check { .. } | Self::Fuzz(_) => disk::TESTS_GB,
            _ => disk::BINARY_GB,
        }
    }
}

fn main() -> ExitCode {
    let result = match std::env::var(pgo::FLAG_VARIABLE) {
        Ok(flag) => pgo::wrap_rustc(&flag),
        Err(_) => run(Arguments::parse()),
    };
    match result {
        Ok(code) => code,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: Arguments) -> anyhow::Result<ExitCode> {
    let mut workspace = Workspace::find(arguments.profile()?)?;
    workspace.lints_in_build = arguments.ci;
    if arguments.pgo {
        pgo::check_prerequisites()?;
        workspace.uses_pgo = true;
    }
    disk::ensure(&workspace, arguments.command.disk_gb())?;
    let success = |()| ExitCode::SUCCESS;
    match arguments.command {
        Command::Build { sidecar: true, .. } => build::sidecar(&workspace).map(success),
        Command::Build {
            components: true, ..
        } => build::components(&workspace, Scope::Embedded).map(success),
        Command::Build { .. } => build::cli(&workspace, Scope::Embedded).map(success),
        Command::Bootstrap => build::components(&workspace, Scope::Embedded).map(success),
        Command::Up { arguments } => launch::run(&workspace, "up", &arguments),
        Command::Demo { arguments } => launch::run(&workspace, "demo", &arguments),
        Command::Check { base } => check::run(&workspace, base.as_deref()),
        Command::Dist(arguments) => dist::run(&workspace, &arguments).map(success),
        Command::Image(arguments) => image::run(&workspace, &arguments).map(success),
        Command::Release(step) => release::run(&workspace, &step).map(success),
        Command::Docs => docs::run(&workspace).map(success),
        Command::Manifests => cluster::manifests(&workspace).map(success),
        Command::Test { bare: true, .. } if !bare::is_active() => bare::rerun(),
        Command::Test {
            filter,
            scenarios,
            spin,
            no_skips,
            ..
        } => test::run(
            &workspace,
            &test::suites(filter, scenarios)?,
            spin.as_deref(),
            if no_skips {
                Skips::Inapplicable
            } else {
                Skips::from_environment()
            },
        ),
        Command::Previous { revisions } => previous::run(&workspace, &revisions).map(success),
        Command::Bench(arguments) => bench::run(&workspace, &arguments),
        Command::Conformance(arguments) => conformance::run(&workspace, &arguments),
        Command::Install { root } => install::run(&workspace, root.as_deref()).map(success),
        Command::Fuzz(arguments) => fuzz::run(&workspace, &arguments),
    }
}
