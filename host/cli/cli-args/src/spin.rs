//! The arguments of `kgents app` and `kgents up -f`, for Spin applications.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use crate::{DeciderFile, decider};

/// `kgents up -f APP`: runs a Spin application instead of a mesh. The flags match those of
/// `spin up`, because spin-operator passes them to its executors.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Spin applications")]
pub struct SpinArgs {
    /// Run a Spin application instead of a mesh: its folder, its spin.toml, or
    /// REGISTRY/NAME:TAG
    #[arg(
        long = "from",
        short = 'f',
        value_name = "APP",
        conflicts_with = "mesh_dir"
    )]
    pub from: Option<String>,
    /// Runtime configuration file for key-value stores and variables (optional)
    #[arg(long, value_name = "FILE", requires = "from")]
    pub runtime_config_file: Option<PathBuf>,
    /// Run only this component. Can be repeated
    #[arg(long = "component-id", value_name = "ID", requires = "from")]
    pub component_ids: Vec<String>,
    /// Connect to the registry over plain HTTP (always the case for loopback)
    #[arg(long, requires = "from")]
    pub insecure: bool,
}

/// `kgents app …`
#[derive(Debug, Subcommand)]
pub enum AppCommand {
    /// Write the gateway and the deciders as a Spin application
    ///
    /// Also writes the deciders' interfaces, to DIR/wit.
    #[command(
        after_help = "Examples:\n  kgents app export suite\n  kgents up my-mesh --gateway-only --env-file suite/.env &\n  cd suite && spin up\n  kgents app export suite --decider health=strict_health.wasm --force"
    )]
    Export(AppExportArgs),
    /// Push a Spin application to an OCI registry, as `spin registry push` does
    ///
    /// For the application of `kgents app export`, also pushes each component alone, as
    /// TAG-COMPONENT. The SpinKube manifests use those.
    #[command(
        after_help = "Examples:\n  kgents app push registry.example/team/mesh:1.0\n  kgents app push -f my-app 127.0.0.1:5000/my-app:dev"
    )]
    Push(AppPushArgs),
    /// Pull a Spin application, verify its digests and cache it
    #[command(after_help = "Examples:\n  kgents app pull registry.example/team/mesh:1.0")]
    Pull(AppPullArgs),
}

/// `kgents app export`
#[derive(Debug, Args)]
pub struct AppExportArgs {
    /// The application's folder; created if it does not exist
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Replace the decider router, policy, pheromone or health with this component; repeatable
    #[arg(long = "decider", value_name = "NAME=FILE", value_parser = decider::of_suite)]
    pub deciders: Vec<DeciderFile>,
    /// Overwrite files that differ, as after an upgrade
    #[arg(long)]
    pub force: bool,
}

/// `kgents app push`
#[derive(Debug, Args)]
pub struct AppPushArgs {
    /// Destination: REGISTRY/NAME:TAG
    #[arg(value_name = "REFERENCE")]
    pub reference: String,
    /// The application's folder, or its spin.toml
    #[arg(long = "from", short = 'f', value_name = "APP", default_value = ".")]
    pub from: PathBuf,
    /// Connect to the registry over plain HTTP (always the case for loopback)
    #[arg(long)]
    pub insecure: bool,
}

/// `kgents app pull`
#[derive(Debug, Args)]
pub struct AppPullArgs {
    /// Source: REGISTRY/NAME:TAG or REGISTRY/NAME@sha256:DIGEST
    #[arg(value_name = "REFERENCE")]
    pub reference: String,
    /// Connect to the registry over plain HTTP (always the case for loopback)
    #[arg(long)]
    pub insecure: bool,
}
