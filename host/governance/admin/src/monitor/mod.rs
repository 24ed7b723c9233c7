//! Collects the status of a running mesh, and serves its audit trail.
//!
//! Reading order: `follower` (tails the audit trail), `outcomes` (of agents' calls), `findings`, `agents`,
//! `budgets` (burn rates), `breakdown` (model
//! calls), `prices` (missing ones), `database`, `upkeep` (disk and expiry), `status`, `alerts`, `events` (search, files and reports),
//! `stats` (totals over time), `searches` (their limit), `requests` (trees and
//! stops) and `why` (explanations). The caller authorizes each operation but a stop and an explanation; results are filtered here.

mod agents;
mod alerts;
mod breakdown;
mod budgets;
mod database;
mod events;
mod findings;
mod follower;
mod member;
mod outcomes;
mod prices;
mod requests;
mod searches;
mod stats;
mod status;
mod tool_changes;
pub mod upkeep;
mod why;

use std::sync::Arc;

use crate::context::AdminContext;
use kgents_approvals::{Approvals, Kind};
use kgents_audit::subjects::Subjects;
use kgents_audit::{AgentAuditEvent, Log};
use kgents_authorization::PolicyStore;
use kgents_compliance::tree::Tree;
use kgents_compliance::{CallerFilter, Filter, Report};
use kgents_exchange::Interaction;
use kgents_pheromone_store::Pheromones;
use kgents_ports::principal::Principal;
use kgents_proposals::Proposals;
use kgents_records::journal::Journal;
use kgents_records::store::Store;
use kgents_reflex_host::reflexes::Reflexes;
use kgents_registry::Registry;
use kgents_status::{Status, StatusCollector, WaitingApprovals};
use kgents_types::Failure;
use kgents_types::admin::queries::{BudgetQuery, EventQuery, ReportQuery};

pub use breakdown::{Breakdown, BreakdownRow};
pub use budgets::{BudgetList, BudgetView};
pub use events::{Found, TrailChunk, TrailFile, TrailFileList};
pub use follower::time;
pub use member::Member;
pub use requests::{Found as CallRecords, StoppedRequest};
pub use searches::Searches;
pub use why::Why;

use budgets::Budgets;
use follower::Follower;
use status::Statuses;

/// Lists the components of a mesh.
pub type ListComponents = Box<dyn Fn() -> Vec<kgents_status::Component> + Send + Sync>;

/// The subsystems and settings that the monitor uses.
pub struct Handles {
    /// Authorization, the state, the clock and the other clusters.
    pub context: AdminContext,
    /// The audit log.
    pub log: Log,
    /// Holds the budget ledger.
    pub journal: Arc<Journal>,
    /// Keeps the stopped requests.
    pub store: Arc<Store>,
    /// The agents and their health.
    pub registry: Arc<Registry>,
    /// Gets the outcomes of calls.
    pub health: Arc<kgents_registry::health::Health>,
    /// Runs the programs of MCP servers.
    pub upstream: Arc<kgents_upstream::dial::UpstreamClient>,
    /// The pending ones are counted in the status.
    pub approvals: Arc<Approvals>,
    /// Read for the `PoliciesInvalid` alert.
    pub policies: Arc<PolicyStore>,
    /// Read for the `ReflexesNotInForce` alert.
    pub reflexes: Arc<Reflexes>,
    /// Receives anomaly warnings.
    pub pheromones: Arc<Pheromones>,
    /// The keys of data subjects, for searches by subject.
    pub subjects: Subjects,
    /// Read for the status and the `DecidersUnreachable` alert.
    pub components: ListComponents,
    /// Read for the `CredentialsExpiring` alert, and for searches by email address.
    pub api_keys: Arc<kgents_api_keys::ApiKeys>,
    /// Read for the same alert.
    pub certificates: upkeep::Certificates,
    /// Judges anomalies, and the alerts that have a threshold.
    pub decider: kgents_engine::Agents,
    /// Whether an anomaly emits a `WARNING` pheromone.
    pub warn_of_anomalies: bool,
    /// Has the prices, for the `UsageUnpriced` alert.
    pub models: Arc<kgents_inference::Gateway>,
    /// The currency of the prices, such as `USD`.
    pub currency: String,
    /// `audit.capacity`.
    pub capacity_bytes: Option<u64>,
    /// Limits each caller's searches of the trail.
    pub searches: Arc<Searches>,
}

impl Handles {
    /// Returns the filter for the caller that a query names.
    fn caller_filter(&self, name: &str) -> CallerFilter {
        let logins = self.api_keys.addresses.verified_users(name);
        CallerFilter::new(name, &self.context.user_prefixes()).with_logins(logins)
    }

    fn waiting_approvals(&self, now_ms: u64) -> WaitingApprovals {
        let mut all = self.approvals.list(now_ms);
        all.retain(|approval| approval.status == kgents_approvals::Status::Pending);
        let count = |kind| all.iter().filter(|approval| approval.kind == kind).count() as u64;
        WaitingApprovals {
            calls: count(Kind::Call),
            tools: count(Kind::Tool),
        }
    }
}

/// Serves the status, the budget balances and the audit trail.
pub struct Monitor {
    handles: Arc<Handles>,
    follower: Arc<Follower>,
    budgets: Arc<Budgets>,
    statuses: Arc<Statuses>,
}

impl Monitor {
    /// Creates a monitor. It has no rates until [`Self::run`] has read the audit trail.
    pub fn new(
        handles: Handles,
        proposals: Arc<Proposals>,
        is_retention_failing: impl Fn() -> bool + Send + Sync + 'static,
    ) -> Self {
        let handles = Arc::new(handles);
        let follower = Arc::new(Follower::new(Arc::clone(&handles)));
        let budgets = Arc::new(Budgets::new(Arc::clone(&handles)));
        let statuses = Arc::new(Statuses {
            handles: Arc::clone(&handles),
            follower: Arc::clone(&follower),
            is_retention_failing: Box::new(is_retention_failing),
            budgets: Arc::clone(&budgets),
            proposals,
            database: Default::default(),
            upkeep: Default::default(),
            latest: Default::default(),
            turn: Default::default(),
        });
        Self {
            handles,
            follower,
            budgets,
            statuses,
        }
    }

    /// Registers the status gauges and the anomaly counter.
    pub fn register(&self, metrics: &mut prometheus_client::registry::Registry) {
        let statuses = Arc::clone(&self.statuses);
        metrics.register(
            "kgents_anomalies",
            "Anomalies (unusual access) found in the audit log, by kind",
            self.follower.anomalies.clone(),
        );
        metrics.register_collector(Box::new(StatusCollector(Box::new(move || {
            statuses.local()
        }))));
    }

    /// Tails the audit trail and samples the budgets and the database. Never returns.
    pub async fn run(&self) {
        tokio::join!(
            Arc::clone(&self.follower).run(),
            self.budgets.run(),
            self.update_stats(),
            upkeep::sample(&self.handles, &self.statuses.upkeep),
            database::sample(&self.handles, &self.statuses.database)
        );
    }

    /// Returns the warnings about the disk, API keys and certificates. Blocks.
    pub fn warnings(&self) -> Vec<upkeep::Warning> {
        upkeep::warnings(&self.handles)
    }

    /// Returns the parts of the status that the caller may see.
    pub async fn status(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        include_peers: bool,
    ) -> Result<Status, Failure> {
        self.statuses
            .for_caller(interaction, principal, include_peers)
            .await
    }

    /// Sums up the recent calls of an agent, if it has had any.
    pub fn calls_of(&self, agent: &str) -> Option<kgents_status::AgentCalls> {
        let now_ms = self.handles.context.now_ms();
        self.follower
            .state
            .lock()
            .outcomes
            .counter
            .of(agent, now_ms)
    }

    /// Lists the accounts whose balance the caller may read.
    pub fn list_budgets(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        query: &BudgetQuery,
    ) -> Result<BudgetList, Failure> {
        self.budgets.list(interaction, principal, query)
    }

    /// Searches the audit trail by the request's query parameters.
    pub async fn search_events(
        &self,
        asker: &Principal,
        query: EventQuery,
    ) -> Result<Found, Failure> {
        events::search(&self.handles, &self.follower, asker, query).await
    }

    /// Returns the filter for the caller that a query names.
    pub(crate) fn caller_filter(&self, name: &str) -> CallerFilter {
        self.handles.caller_filter(name)
    }

    /// Finds the latest `limit` matching events. With an `owner`, finds only that caller's.
    pub async fn find_events(
        &self,
        asker: &Principal,
        filter: Filter,
        owner: Option<String>,
        limit: usize,
    ) -> Result<Found, Failure> {
        let is_owned = move |event: &AgentAuditEvent| {
            owner
                .as_ref()
                .is_none_or(|owner| owner == event.attributed_caller().1)
        };
        self.find_wanted(asker, filter, is_owned, limit).await
    }

    /// Finds the latest `limit` events that match `filter` and `is_wanted`.
    pub(crate) async fn find_wanted(
        &self,
        asker: &Principal,
        filter: Filter,
        is_wanted: impl Fn(&AgentAuditEvent) -> bool + Send + 'static,
        limit: usize,
    ) -> Result<Found, Failure> {
        let Self {
            handles, follower, ..
        } = self;
        events::find(handles, follower, asker, filter, is_wanted, 0, limit).await
    }

    /// Returns the calls of the request that `event` is part of, from all clusters.
    pub async fn request_tree(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        event: &str,
    ) -> Result<Tree, Failure> {
        requests::tree(&self.handles, interaction, principal, event, true).await
    }

    /// Explains the request of an event, trace or task, or else the caller's last failure, as far as
    /// the caller may see it.
    pub async fn explain_request(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: Option<&str>,
        decider: &kgents_engine::Agents,
    ) -> Result<Why, Failure> {
        let asker = why::Asker::new(&self.handles, &self.follower, interaction, principal)?;
        asker.explain(interaction, id, decider).await
    }

    /// Forgets the words of all failures and the output of programs, which may quote a data subject.
    pub fn forget_failure_texts(&self) {
        self.handles.journal.failure_texts.clear();
        self.handles.upstream.forget_output();
    }

    /// Lists this cluster's records of the calls with these comma-separated events, for another cluster's tree.
    pub async fn list_call_records(
        &self,
        asker: &Principal,
        events: &str,
    ) -> Result<CallRecords, Failure> {
        requests::records(&self.handles, asker, events).await
    }

    /// Authorizes and stops the request that `event` is part of.
    pub async fn stop_request(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        event: &str,
    ) -> Result<StoppedRequest, Failure> {
        requests::stop(&self.handles, interaction, principal, event).await
    }

    /// Lists the audit trail's files with their lengths.
    pub fn list_trail_files(&self) -> Result<TrailFileList, Failure> {
        events::files(&self.handles)
    }

    /// Reads up to 2 MiB of one audit file. Blocks.
    pub fn read_trail_file(&self, name: &str, offset: u64) -> Result<TrailChunk, Failure> {
        events::read_file(&self.handles, name, offset)
    }

    /// Computes and signs a compliance report. Blocks while it reads the trail.
    pub fn report(&self, query: ReportQuery) -> Result<Report, Failure> {
        events::report(&self.handles, query)
    }
}
