//! Converts the configuration to the settings of the federation.

use crate::Failure;
use kgents_config::Config;
use kgents_federation::Settings;
use kgents_federation::messages::{is_address, is_cluster_name};
use kgents_replication::gossip::Timing;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

/// Validates and converts the settings for a listener at `bound`, or else at the configured address.
/// Returns `None` if mesh.yaml has no `federation`.
pub fn settings(config: &Config, bound: Option<SocketAddr>) -> Result<Option<Settings>, Failure> {
    let mesh = &config.mesh;
    let Some(federation) = &mesh.federation else {
        return Ok(None);
    };
    let listen = bound.unwrap_or(federation.listen.get());
    let stale = federation.stale_after.get();
    let expire = federation.expire_after.get();
    let problem = match &federation.advertise {
        _ if !is_cluster_name(mesh.cluster.get()) => {
            Some("in a federation, `cluster` must not contain `--`")
        }
        _ if stale < Duration::from_secs(1) || expire < stale.saturating_mul(2) => Some(
            "`federation.stale_after` must be at least `1s`, and `expire_after` at least twice that",
        ),
        Some(address) if !is_address(address) => {
            Some("`federation.advertise` must be HOST:PORT, such as `eu.example.com:8425`")
        }
        None if listen.ip().is_unspecified() => Some(
            "set `federation.advertise` to the HOST:PORT at which other clusters reach `federation.listen`",
        ),
        _ => None,
    };
    if let Some(problem) = problem {
        return Err(Failure::new("MESH_FILE", format!("mesh.yaml: {problem}")));
    }
    let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let dir = config.mesh_dir.as_deref().unwrap_or(Path::new("."));
    Ok(Some(Settings {
        cluster: mesh.cluster.get().to_owned(),
        trust_domain: mesh.trust_domain.get().to_owned(),
        region: mesh.region.as_ref().map(|region| region.get().to_owned()),
        listen,
        address: federation
            .advertise
            .clone()
            .unwrap_or_else(|| listen.to_string()),
        join_file: federation.join_file.as_ref().map(|file| dir.join(file)),
        primary: federation
            .primary
            .as_ref()
            .map(|name| name.get().to_owned()),
        timing: Timing {
            stale_ms: millis(stale),
            expire_ms: millis(expire),
        },
    }))
}
