//! The arguments of `kgents controller`.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;

use super::LogFormat;

/// `kgents controller`
#[derive(Clone, Debug, Args)]
pub struct ControllerArgs {
    /// The mesh's namespace
    #[arg(long, value_name = "NAME", default_value = "kgents")]
    pub namespace: String,
    /// The cluster's DNS domain
    #[arg(long, value_name = "DOMAIN", default_value = "cluster.local")]
    pub cluster_domain: String,
    /// The URL of the nucleus's admin listener
    #[arg(long, value_name = "URL")]
    pub nucleus: String,
    /// A file with a ServiceAccount token for the audience `kgents`
    #[arg(long, value_name = "FILE")]
    pub token_file: PathBuf,
    /// This replica's name for leader election; unique among replicas
    #[arg(long, value_name = "NAME")]
    pub identity: String,
    /// The ConfigMap with the SpinKube settings; without it no SpinApps are deployed
    #[arg(long, value_name = "NAME")]
    pub spinkube: Option<String>,
    /// Listen address for /healthz and /readyz
    #[arg(long, value_name = "ADDR", default_value = "127.0.0.1:8421")]
    pub listen: SocketAddr,
    /// Log format
    #[arg(long, value_enum, default_value_t, value_name = "FORMAT")]
    pub log: LogFormat,
}
