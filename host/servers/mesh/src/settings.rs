//! Converts the configuration to the settings of the nucleus and, in the submodules, of the other
//! subsystems. `kgents check` uses the same conversions to validate mesh.yaml.

pub mod cards;
pub mod encoder;
pub mod federation;
pub mod oauth;
pub(crate) mod prepared;
pub mod sidecars;

use crate::deciders;
use crate::listener::Addresses;
use kgents_config::mesh_files::MeshFiles;
use kgents_config::{
    Config, Environment, kubernetes::Kubernetes, mesh_file::Anonymous, values::Range,
};
use kgents_nucleus::{HistorySettings, Settings};
use kgents_upstream::dial::programs::ProgramSettings;
use kgents_upstream::dial::{Allow, Timeouts};
use prepared::Prepared;
use std::net::SocketAddr;
use std::time::Duration;

fn decisions(config: &Config) -> kgents_routing::route_cache::Settings {
    let decisions = &config.mesh.decisions;
    kgents_routing::route_cache::Settings {
        entries: usize::try_from(decisions.entries).unwrap_or(usize::MAX),
        shared: decisions.shared.as_ref().map(|server| server.get().clone()),
    }
}

/// Converts budget files to the ledger's type.
pub(crate) fn budgets(files: &[kgents_config::Budget]) -> Vec<kgents_budget::Budget> {
    files
        .iter()
        .map(kgents_config::Budget::for_ledger)
        .collect()
}

/// Returns the retention of owners, which do not outlast their audit events.
fn owner_retention(config: &Config) -> kgents_records::store::Retention {
    let owners = &config.mesh.owners;
    let events = config.mesh.audit.retention;
    kgents_records::store::Retention {
        owners: events.unwrap_or(owners.retention).0.min(owners.retention.0),
        tombstones: owners.tombstone_retention.map(|age| age.0),
    }
}

/// Returns the retention of the history; `None` if it is disabled.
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

pub(crate) fn nucleus(
    config: &Config,
    state: &kgents_storage_backend::State,
    addresses: Addresses,
    prepared: &Prepared,
    encoder: Option<std::sync::Arc<dyn kgents_registry::Encode>>,
) -> anyhow::Result<Settings> {
    Ok(Settings {
        state: state.clone(),
        trust_domain: config.mesh.trust_domain.get().to_owned(),
        cluster: config.mesh.cluster.get().to_owned(),
        anonymous: config.mesh.anonymous == Anonymous::Allow,
        issuer: prepared.issuer.clone(),
        sign_on: prepared.sign_on.clone(),
        reached_at: reached_at(config, addresses.public),
        notify: allow(&config.mesh.notifications.allow, addresses),
        allow: allow(&config.mesh.upstreams.allow, addresses),
        timeouts: timeouts(config),
        programs: programs(config)?,
        accept: config.mesh.thresholds.accept as f32,
        locality: locality(config),
        fallback: config
            .mesh
            .fallback
            .as_ref()
            .map(|name| name.get().to_owned()),
        owner_retention: owner_retention(config),
        approval_ttl: config.mesh.approvals.ttl.get(),
        approval_wait: config.mesh.approvals.wait.get(),
        probe_every: config.mesh.health.every.get(),
        cards: prepared.cards.clone(),
        policies: deciders::without_suspended(
            deciders::sources(&config.policies),
            &state.documents(),
        )?,
        budgets: budgets(&config.budgets),
        shares: config
            .mesh
            .kubernetes
            .as_ref()
            .map(Kubernetes::shares_for_ledger),
        claim_tokens_max: config.mesh.limits.claim_tokens,
        delegation: config.mesh.delegation.settings(),
        encoder,
        decisions: decisions(config),
        history: history(config),
    })
}

fn programs(config: &Config) -> anyhow::Result<ProgramSettings> {
    let link = kgents_storage_backend::Link::read(&config.data_dir)?;
    let of_database = link.map(|link| link.settings.secret_files()).transpose()?;
    let files = MeshFiles::new(config, Environment::read(), of_database.unwrap_or_default());
    Ok(ProgramSettings {
        processes_max: config.mesh.programs.processes as usize,
        idle: config.mesh.programs.idle.get(),
        folders: Some(config.data_dir.join(kgents_config::programs::FOLDER)),
        scratch: Some(config.data_dir.join(kgents_config::paths::SCRATCH)),
        files: Some(std::sync::Arc::new(files)),
    })
}

/// Allows these ranges, except the mesh's own listeners.
pub(crate) fn allow(ranges: &[Range], addresses: Addresses) -> Allow {
    let rules = ranges.iter().map(Range::rule).collect();
    Allow::new(rules).except(vec![addresses.listen, addresses.public, addresses.admin])
}

pub(crate) fn timeouts(config: &Config) -> Timeouts {
    Timeouts {
        connect: config.mesh.upstreams.connect_timeout.get(),
        answer: config.mesh.upstreams.timeout.get(),
        probe: config.mesh.health.timeout.get(),
    }
}

/// Returns the base URL at which agents reach this mesh, if it is known.
fn reached_at(config: &Config, listen: SocketAddr) -> Option<String> {
    if let Some(url) = &config.mesh.public_url {
        return Some(url.get().to_owned());
    }
    let is_tls = config.mesh.tls.is_required() && !listen.ip().is_loopback();
    let scheme = if is_tls { "https" } else { "http" };
    (!listen.ip().is_unspecified()).then(|| format!("{scheme}://{listen}"))
}

fn locality(config: &Config) -> kgents_routing::pipeline::Locality {
    kgents_routing::pipeline::Locality {
        region: config
            .mesh
            .region
            .as_ref()
            .map(|region| region.get().to_owned()),
        prefer_local: config.mesh.thresholds.prefer_local as f32,
        penalty: config.mesh.thresholds.locality_penalty as f32,
    }
}
