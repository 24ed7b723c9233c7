//! Converts the configuration to the settings of the nucleus.

use super::{cards, deciders, encoder, oauth, watch};
use crate::config::{
    Config, MeshFile, kubernetes::Kubernetes, mesh_file::Anonymous, values::Range,
};
use kgents_nucleus::nucleus::{HistorySettings, Settings};
use kgents_upstream::dial::{Allow, Timeouts};
use std::net::SocketAddr;
use std::time::Duration;

fn decisions(config: &Config) -> kgents_routing::route_cache::Settings {
    let decisions = &config.mesh.decisions;
    kgents_routing::route_cache::Settings {
        entries: usize::try_from(decisions.entries).unwrap_or(usize::MAX),
        shared: decisions.shared.as_ref().map(|server| server.get().clone()),
    }
}

/// What is kept of the past; none when that is nothing.
fn history(config: &Config) -> Option<HistorySettings> {
    let history = &config.mesh.history;
    let seconds = u64::from(history.days) * 24 * 60 * 60;
    (seconds > 0).then_some(HistorySettings {
        limits: kgents_history::Limits {
            age: Duration::from_secs(seconds),
            bytes: history.bytes,
        },
        has_text: history.text,
    })
}

/// `own` are the addresses of the two listeners.
pub fn of(config: &Config, own: [SocketAddr; 2]) -> anyhow::Result<Settings> {
    let [own_address, _] = own;
    let MeshFile {
        upstreams,
        thresholds,
        ..
    } = &config.mesh;
    let rules = |ranges: &[Range]| ranges.iter().map(Range::rule).collect();
    Ok(Settings {
        data_dir: config.data_dir.clone(),
        trust_domain: config.mesh.trust_domain.get().to_owned(),
        cluster: config.mesh.cluster.get().to_owned(),
        anonymous: config.mesh.anonymous == Anonymous::Allow,
        issuer: oauth::settings(config, own_address)?,
        reached_at: reached_at(config, &own),
        notify: Allow::new(rules(&config.mesh.notifications.allow)).except(own.to_vec()),
        allow: Allow::new(rules(&upstreams.allow)).except(own.to_vec()),
        timeouts: Timeouts {
            connect: upstreams.connect_timeout.get(),
            answer: upstreams.timeout.get(),
            probe: config.mesh.health.timeout.get(),
        },
        accept: thresholds.accept as f32,
        locality: locality(config),
        fallback: config
            .mesh
            .fallback
            .as_ref()
            .map(|name| name.get().to_owned()),
        strict: config.mesh.audit.strict,
        probe_every: config.mesh.health.every.get(),
        cards: cards::settings(config, own_address)?,
        policies: deciders::sources(&config.policies),
        budgets: watch::budgets(&config.budgets),
        shares: config
            .mesh
            .kubernetes
            .as_ref()
            .map(Kubernetes::shares_for_ledger),
        claim_tokens_max: config.mesh.limits.claim_tokens,
        encoder: encoder::open(config)?,
        decisions: decisions(config),
        history: history(config),
    })
}

/// How agents reach this mesh, as far as can be told.
fn reached_at(config: &Config, own: &[SocketAddr]) -> Option<String> {
    if let Some(url) = &config.mesh.public_url {
        return Some(url.get().to_owned());
    }
    let listen = own.first().filter(|listen| !listen.ip().is_unspecified());
    listen.map(|listen| format!("http://{listen}"))
}

pub(super) fn locality(config: &Config) -> kgents_routing::routing::Locality {
    kgents_routing::routing::Locality {
        region: config
            .mesh
            .region
            .as_ref()
            .map(|region| region.get().to_owned()),
        prefer_local: config.mesh.thresholds.prefer_local as f32,
        penalty: config.mesh.thresholds.locality_penalty as f32,
    }
}
