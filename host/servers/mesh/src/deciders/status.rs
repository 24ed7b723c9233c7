//! Lists the gateways and deciders for the status, with each process that runs another decider than
//! the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kgents_config::MESH_FILE;
use kgents_engine::Replaceable;
use kgents_listener::http_handler::seen_gateways::SeenGateway;
use kgents_peer::items::DECIDERS_OF_SIDECAR;
use kgents_sidecar_api::Sidecars;
use kgents_status::Component;
use kgents_storage_backend::postgres::Database;
use parking_lot::Mutex;

use super::{Loader, RemoteDecider};

/// How many processes are listed for one decider.
const LISTED_MAX: usize = 20;
/// As often as standbys report.
const READ_REPORTS_EVERY: Duration = Duration::from_secs(1);

/// The name of a process, and the digests of its replacements by decider.
type Process = (String, BTreeMap<String, String>);

pub(crate) struct DeciderStatus {
    pub loader: Arc<Loader>,
    pub remotes: Vec<Arc<RemoteDecider>>,
    pub sidecars: Arc<Sidecars>,
    pub standbys: Mutex<Vec<Process>>,
}

impl DeciderStatus {
    pub fn components(&self, gateways: Vec<SeenGateway>) -> Vec<Component> {
        let gateway = |SeenGateway { name, ip, digest }| Component {
            name: "gateway".to_owned(),
            location: format!("{name} at {ip}"),
            digest,
            ..Component::default()
        };
        let mut components: Vec<Component> = gateways.into_iter().map(gateway).collect();
        let standbys = self.standbys.lock().clone();
        for decider in self.loader.deciders.all() {
            components.push(self.own(decider));
            components.extend(lagging(decider, "standby", &standbys));
            // No process lags behind a mesh that has never had a replacement.
            if decider.generation() > 0 && DECIDERS_OF_SIDECAR.contains(&decider.name()) {
                components.extend(lagging(decider, "sidecar", &self.sidecars.deciders()));
            }
        }
        let mistakes = self.loader.mistakes.lock().clone();
        components.extend(mistakes.map(|mistakes| Component {
            name: "deciders".to_owned(),
            location: MESH_FILE.to_owned(),
            warning: Some(format!("no change applies, because {mistakes}")),
            ..Component::default()
        }));
        components
    }

    fn own(&self, decider: &dyn Replaceable) -> Component {
        let name = decider.name();
        let replacement = decider.replacement();
        let remote = self.remotes.iter().find(|remote| remote.name() == name);
        let running = match remote {
            Some(remote) if replacement.is_none() => remote.status(),
            _ => Component {
                name: name.to_owned(),
                location: "nucleus".to_owned(),
                digest: Some(format!("sha256:{}", decider.digest())),
                source: replacement.map(|replacement| replacement.source().to_owned()),
                problem: decider.recent_failure().map(|error| error.to_string()),
                warning: None,
            },
        };
        let problem = self.loader.problem(name);
        Component {
            warning: problem.map(|problem| format!("the replacement is not in force: {problem}")),
            ..running
        }
    }

    /// Reads the reports of the standbys, from the first switch of a decider on.
    pub async fn watch_standbys(self: Arc<Self>, database: Database) {
        let mut switched = self.loader.switched.subscribe();
        let has_switched = |(): &()| {
            let mut deciders = self.loader.deciders.all().into_iter();
            deciders.any(|decider| decider.generation() > 0)
        };
        if switched.wait_for(has_switched).await.is_err() {
            return;
        }
        loop {
            match tokio::task::block_in_place(|| database.replicas()) {
                Ok(replicas) => {
                    let standbys = replicas.into_iter().filter(|replica| !replica.is_leader);
                    let standbys = standbys.map(|standby| {
                        let deciders = standby.folder.map(|report| report.deciders);
                        (standby.address, deciders.unwrap_or_default())
                    });
                    *self.standbys.lock() = standbys.collect();
                }
                Err(error) => tracing::debug!(%error, "cannot read the deciders of the standbys"),
            }
            tokio::time::sleep(READ_REPORTS_EVERY).await;
        }
    }
}

/// Returns a row for each of the processes that runs another version of the decider.
fn lagging(decider: &dyn Replaceable, role: &str, processes: &[Process]) -> Vec<Component> {
    let name = decider.name();
    let wanted = decider.replacement_digest();
    let wanted = wanted.map(|digest| format!("sha256:{digest}"));
    let row = |location: String, digest: Option<&String>| Component {
        name: name.to_owned(),
        location,
        digest: digest.cloned(),
        warning: Some(match &wanted {
            Some(wanted) => format!("does not run {wanted:.19} yet"),
            None => "does not run the built-in decider yet".to_owned(),
        }),
        ..Component::default()
    };
    let mut others = processes
        .iter()
        .filter(|(_, digests)| digests.get(name) != wanted.as_ref());
    let listed = others.by_ref().take(LISTED_MAX);
    let mut rows: Vec<Component> = listed
        .map(|(process, digests)| row(format!("{role} {process}"), digests.get(name)))
        .collect();
    let more = others.count();
    rows.extend((more > 0).then(|| row(format!("{more} more {role}s"), None)));
    rows
}
