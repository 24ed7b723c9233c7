//! Arguments of `kgents backup` and `kgents restore`.

use std::path::PathBuf;

use clap::Args;

/// `kgents backup`
#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The archive to write, or - for standard output
    pub file: PathBuf,
    /// The mesh folder [default: that of the last start]
    #[arg(long, value_name = "DIR")]
    pub mesh_dir: Option<PathBuf>,
}

/// `kgents restore`
#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// The archive to read, or - for standard input
    pub file: PathBuf,
    /// Check the archive and show what would be undone; the mesh may be running
    #[arg(long)]
    pub dry_run: bool,
    /// The mesh folder, which is written only if there is none [default: that of the last start,
    /// else that of the backup]
    #[arg(long, value_name = "DIR")]
    pub mesh_dir: Option<PathBuf>,
    /// Also apply the later erasures, removals, revocations and spending in this file of
    /// `kgents audit export` (JSON Lines); repeatable
    #[arg(long, value_name = "FILE")]
    pub audit_export: Vec<PathBuf>,
    /// Suspend all API keys and grants until `kgents access resume`
    #[arg(long)]
    pub suspend_access: bool,
    /// Restore without asking
    #[arg(long, conflicts_with = "dry_run")]
    pub yes: bool,
}
