//! Finds the valid changes of mesh.yaml that would fail a running mesh's calls. They apply only on a
//! replica that starts alone.

use std::collections::BTreeMap;
use std::net::{IpAddr, ToSocketAddrs as _};

use kgents_config::snapshot::File;
use kgents_config::{Card, Config, MESH_FILE};
use kgents_records::store::Store;
use kgents_storage_backend::State;

use crate::listener::Addresses;
use crate::{Failure, settings};

/// How many hosts of agents are resolved. A wrong allowlist rarely spares so many.
const HOSTS_MAX: usize = 100;
const OVERRIDE: &str = "or stop all replicas before you start one with the new file";

/// Fails if a rollout from the settings of `running` to those of `next` would fail calls. Blocks.
pub(super) fn check(
    running: &Config,
    next: &Config,
    state: &State,
    addresses: Addresses,
) -> anyhow::Result<()> {
    let refused = |message: String, fix: &str| {
        let failure = Failure::new("MESH_FILE", format!("{MESH_FILE}: {message}"));
        Err(failure.hint(format!("{fix}, {OVERRIDE}")).into())
    };
    let before = &running.mesh;
    let after = &next.mesh;
    if is_empty(next) && File::of_settings(before).digest != File::of_settings(after).digest {
        return refused(
            "the file is empty, which would reset all settings".to_owned(),
            "restore it",
        );
    }
    if before.trust_domain != after.trust_domain {
        let message = "a new `trust_domain` would end all keys, tokens and sidecars' identities";
        return refused(
            message.to_owned(),
            &format!("keep `{}`", before.trust_domain.get()),
        );
    }
    if before.upstreams.allow == after.upstreams.allow {
        return Ok(());
    }
    let [allowed_before, allowed_after] =
        [before, after].map(|mesh| settings::allow(&mesh.upstreams.allow, addresses));
    for (host, agent) in agent_hosts(next, state)?.into_iter().take(HOSTS_MAX) {
        // No call reaches a host that does not resolve, whatever the allowlist says.
        let resolved = (host.as_str(), 0).to_socket_addrs().into_iter().flatten();
        let ips: Vec<IpAddr> = resolved.map(|address| address.ip()).collect();
        if ips.iter().any(|ip| allowed_before.permits(*ip))
            && !ips.iter().any(|ip| allowed_after.permits(*ip))
        {
            let message = format!("`upstreams.allow` would forbid the agent `{agent}` at {host}");
            return refused(message, "allow its address or remove the agent");
        }
    }
    Ok(())
}

fn is_empty(config: &Config) -> bool {
    let file = config
        .mesh_dir
        .as_ref()
        .map(|dir| dir.join(MESH_FILE).metadata());
    file.is_some_and(|file| file.is_ok_and(|file| file.len() == 0))
}

/// The hosts at which a leader with `config` would call agents, each with one agent's name.
fn agent_hosts(config: &Config, state: &State) -> anyhow::Result<BTreeMap<String, String>> {
    let mut cards = Vec::new();
    if let Some(tables) = state.tables() {
        cards = kgents_registry::registered_cards(&Store::in_database(tables, state.data_dir()))?;
    }
    cards.extend(config.cards.iter().filter_map(|card| match card {
        Card::File { json, .. } => bytes::Bytes::from(json.clone()).try_into().ok(),
        Card::Url(_) => None,
    }));
    let host = |card: kgents_codecs::Card| {
        let uri: http::Uri = card.interfaces.first()?.url.parse().ok()?;
        let is_http = matches!(uri.scheme_str(), Some("http" | "https"));
        let host = uri.host().filter(|_| is_http)?.trim_matches(['[', ']']);
        Some((host.to_owned(), card.name))
    };
    Ok(cards.into_iter().filter_map(host).collect())
}
