//! Checks, again and again, whether a standby could lead.
//!
//! Reading order: `verdict` (what the faults mean), `secrets` and `probes` (what a leader uses only
//! after its start), and [`Prepared`] (what it needs to start).
//!
//! Invariant: a fault that the leader has too makes no running standby unready. Otherwise one deleted
//! file or one provider's outage would take all standbys out of service.

mod probes;
mod secrets;
mod verdict;

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use kgents_config::{Config, MESH_FILE};
use kgents_standby::Link;
use kgents_storage_backend::postgres::Database;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::error::describe;
use crate::listener::Addresses;
use crate::settings::prepared::Prepared;
use crate::shared_config::SharedConfig;
use probes::Probe;
pub(crate) use verdict::Verdict;
use verdict::{Fault, Findings, Judge};

/// Each check logs in to the database once.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// The setting that stands for the database's URL and credentials.
const STATE: &str = "--state";

/// Fetches `oauth.keys` as a mesh with this configuration would, and describes a failure. It is
/// `None` too if the `oauth` settings are invalid.
pub async fn issuer_keys_problem(config: &Config) -> Option<String> {
    let mesh = &config.mesh;
    let listen = mesh.listen.get();
    let issuer = crate::settings::oauth::settings(config, listen).ok()??;
    let addresses = Addresses {
        listen,
        public: listen,
        admin: mesh.admin.get(),
        federation: None,
    };
    let allow = crate::settings::allow(&mesh.upstreams.allow, addresses);
    let fetched = Probe::of_issuer_keys(&issuer.keys, allow)?.run().await;
    fetched.err().map(|fault| fault.message)
}

/// The checks of one replica. A standby runs them periodically, and a leader when a standby asks.
pub(crate) struct Preflight {
    database: Database,
    addresses: Addresses,
    /// Where the other replicas reach this one.
    advertised: SocketAddr,
    shared: Option<Arc<SharedConfig>>,
    /// The configuration of a replica that has no stored one.
    own_config: Arc<Config>,
    /// Whether the Spin suite provides the deciders, in place of those in mesh.yaml.
    has_suite_deciders: bool,
    /// A running leader keeps its certificates and keys when their files vanish, and so does a standby.
    last_prepared: Mutex<Option<Prepared>>,
    /// The addresses that have answered once, or that the leader could not reach either.
    settled: Mutex<BTreeSet<String>>,
    judge: Mutex<Judge>,
    /// Whether the leader's release answers [`Link::shared_faults`].
    pub leader_compares: AtomicBool,
    verdict: watch::Sender<Verdict>,
}

impl Preflight {
    pub fn new(
        database: Database,
        addresses: Addresses,
        advertised: SocketAddr,
        config: &Config,
        shared: Option<Arc<SharedConfig>>,
        has_suite_deciders: bool,
    ) -> Self {
        Self {
            database,
            addresses,
            advertised,
            shared,
            own_config: Arc::new(config.clone()),
            has_suite_deciders,
            last_prepared: Mutex::default(),
            settled: Mutex::default(),
            judge: Mutex::default(),
            leader_compares: AtomicBool::new(true),
            verdict: watch::Sender::default(),
        }
    }

    /// The result of the last check.
    pub fn verdict(&self) -> Verdict {
        self.verdict.borrow().clone()
    }

    /// Prepares the configuration that this replica would lead with. Blocks.
    pub fn prepare(&self) -> anyhow::Result<Arc<Config>> {
        let config = self.config()?;
        *self.last_prepared.lock() = Some(Prepared::open(&config, self.addresses)?);
        Ok(config)
    }

    /// The last good preparation of these settings.
    pub fn last_prepared(&self, config: &Config) -> Option<Prepared> {
        let last = self.last_prepared.lock().clone();
        last.filter(|prepared| prepared.mesh == config.mesh)
    }

    /// The client of `encoder` in the settings that this replica would lead with.
    pub fn endpoint(&self) -> Option<Arc<dyn kgents_registry::Encode>> {
        self.last_prepared.lock().as_ref()?.endpoint.clone()
    }

    /// Repeats [`Self::check`] until the future is dropped.
    pub async fn run(self: Arc<Self>, link: Arc<Link>) {
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            self.check(&link).await;
        }
    }

    /// Finds this standby's faults, compares them with the leader's, and publishes the verdict.
    pub async fn check(self: &Arc<Self>, link: &Link) {
        let (mut findings, config) = self.check_files_async().await;
        match self.database.prepare_to_lead().await {
            Ok(()) => findings.faults.extend(self.login_fault().await),
            Err(error) => {
                findings.can_start = false;
                findings.faults.push(Fault::new(STATE, error));
            }
        }
        let mut probes = config
            .map(|config| self.probes(&config))
            .unwrap_or_default();
        probes.retain(|probe| !self.settled.lock().contains(&probe.id()));
        let unreachable = run_probes(&probes).await;
        findings.faults.extend(unreachable.iter().cloned());

        let shared = self.ask_leader(link, findings.settings()).await;
        let is_settled = |probe: &&Probe| {
            shared
                .as_ref()
                .is_some_and(|shared| shared.contains(&probe.setting))
                || unreachable
                    .iter()
                    .all(|fault| fault.setting != probe.setting)
        };
        self.settled
            .lock()
            .extend(probes.iter().filter(is_settled).map(Probe::id));
        let verdict = self.judge.lock().judge(&findings, shared.as_ref());
        self.publish(verdict);
    }

    /// On the leader: returns those of a standby's faulty `settings` that are faulty here too.
    pub async fn shared_faults(self: &Arc<Self>, settings: BTreeSet<String>) -> BTreeSet<String> {
        let (mut findings, config) = self.check_files_async().await;
        if settings.contains(STATE) {
            findings.faults.extend(self.login_fault().await);
        }
        let mut probes = config
            .map(|config| self.probes(&config))
            .unwrap_or_default();
        probes.retain(|probe| settings.contains(&probe.setting));
        findings.faults.extend(run_probes(&probes).await);
        &findings.settings() & &settings
    }

    fn config(&self) -> anyhow::Result<Arc<Config>> {
        match &self.shared {
            Some(shared) => shared.replica.lock().config_to_lead(),
            None => Ok(Arc::clone(&self.own_config)),
        }
    }

    async fn check_files_async(self: &Arc<Self>) -> (Findings, Option<Arc<Config>>) {
        let preflight = Arc::clone(self);
        let checked = tokio::task::spawn_blocking(move || preflight.check_files()).await;
        checked.unwrap_or_else(|error| {
            let findings = Findings {
                faults: vec![Fault::new(MESH_FILE, error)],
                can_start: false,
                rejected_settings: None,
            };
            (findings, None)
        })
    }

    /// Checks all that needs no network. Also returns the configuration, if it loads. Blocks.
    fn check_files(&self) -> (Findings, Option<Arc<Config>>) {
        let mut faults = Vec::new();
        let prepared = self.prepare().inspect_err(|error| {
            faults.push(Fault {
                setting: MESH_FILE.to_owned(),
                message: describe(error),
            });
        });
        let config = prepared.or_else(|_| self.config()).ok();
        faults.extend(config.iter().flat_map(|config| secrets::faults(config)));
        let shared = self.shared.as_ref();
        let findings = Findings {
            faults,
            can_start: config
                .as_ref()
                .is_some_and(|config| self.last_prepared(config).is_some()),
            rejected_settings: shared.and_then(|shared| shared.replica.lock().rejection()),
        };
        (findings, config)
    }

    async fn login_fault(&self) -> Option<Fault> {
        let error = self.database.test_login().await.err()?;
        Some(Fault::new(STATE, error))
    }

    fn probes(&self, config: &Config) -> Vec<Probe> {
        let mut probes = vec![Probe::of_advertised(self.advertised)];
        if let Some(prepared) = self.last_prepared(config) {
            probes.extend(probes::list(
                config,
                &prepared,
                self.addresses,
                self.has_suite_deciders,
            ));
        }
        probes
    }

    /// Returns those of `settings` that are faulty on the leader too; `None` if no leader answers.
    async fn ask_leader(
        &self,
        link: &Link,
        settings: BTreeSet<String>,
    ) -> Option<BTreeSet<String>> {
        // An old fault must not stop the upgrade from a release that cannot compare.
        if settings.is_empty() || !self.leader_compares.load(Ordering::Relaxed) {
            return Some(settings);
        }
        link.shared_faults(settings).await
    }

    fn publish(&self, verdict: Verdict) {
        let before = self.verdict.send_replace(verdict.clone());
        if before.problem != verdict.problem {
            match &verdict.problem {
                Some(problem) => tracing::error!(problem, "this replica is not ready to lead"),
                None => tracing::info!("this replica is ready to lead"),
            }
        }
        if let Some(problem) = verdict
            .tolerated
            .filter(|now| Some(now) != before.tolerated.as_ref())
        {
            tracing::warn!(
                problem,
                "this replica stays ready, since the leader may have this fault too"
            );
        }
        if let Some(shared) = &self.shared {
            *shared.lead_problem.lock() = verdict.problem;
        }
    }
}

async fn run_probes(probes: &[Probe]) -> Vec<Fault> {
    let results = join_all(probes.iter().map(Probe::run)).await;
    results.into_iter().filter_map(Result::err).collect()
}
