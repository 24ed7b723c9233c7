//! Authorizes and dispatches the governance operations of the admin API, and answers questions to
//! n-gent and t-gent (`inquiries`). The work is done by [`crate::monitor`], [`crate::retention`] and
//! [`crate::review`].
//!
//! Each operation runs inside an interaction of the exchange, which audits it.

mod agents;
mod approval_webhook;
mod approvals;
mod connections;
mod explain;
mod inquiries;
mod keys;
mod log_level;
mod names;
mod pheromones;
mod users;

pub use names::NameService;

use std::sync::Arc;
use std::time::Duration;

use crate::api;
use crate::context::{AdminContext, sentence};
use crate::monitor::Monitor;
use crate::retention::Retention;
use crate::review::ReviewService;
use approval_webhook::Webhook;
use approvals::ApprovalService;
use connections::ConnectionService;
use keys::KeyService;
use kgents_api_keys::ApiKeys;
use kgents_approvals::Approvals;
use kgents_exchange::Interaction;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_stats::Counter;
use kgents_types::{AdminCall, AdminOperation as O, Failure, FailureKind, Payload, TypedOperation};

const PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// Matches every operation to its handler, whose response must have the type of its row. A pattern
/// in parentheses receives the parsed request.
macro_rules! handlers {
    ($call:ident; $($name:ident $(($request:pat))? => $handler:expr,)*) => {
        match $call.operation {$(
            O::$name => {
                $(let $request = api::$name::request($call)?;)?
                let response: Result<<api::$name as TypedOperation>::Response, Failure> = $handler;
                Ok(Payload::of(&response?))
            }
        )*}
    };
}

/// The governance services cannot start.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Proposals cannot be served.
    #[error(transparent)]
    Review(#[from] crate::review::StartError),
    /// The archive's settings are invalid.
    #[error(transparent)]
    Archive(#[from] crate::retention::ArchiveError),
    /// The client for `approvals.webhook` cannot be created.
    #[error("cannot set up TLS")]
    Webhook(#[source] std::io::Error),
}

/// Serves the operations of [`kgents_types::AdminOperation`]. Cheap to clone.
#[derive(Clone)]
pub struct Governance {
    context: AdminContext,
    monitor: Arc<Monitor>,
    retention: Arc<Retention>,
    review: Arc<ReviewService>,
    agents: agents::AgentService,
    approvals: ApprovalService,
    keys: KeyService,
    pheromones: pheromones::PheromoneService,
    names: Arc<NameService>,
    users: users::UserService,
    connections: ConnectionService,
    /// Formats the answers of n-gent.
    agents_decider: kgents_engine::Agents,
    webhook: Option<Arc<Webhook>>,
    /// Reading the whole audit trail takes a core, so only one request does it at a time.
    scan_lock: Arc<tokio::sync::Mutex<()>>,
    searches: Arc<crate::monitor::Searches>,
}

impl Governance {
    /// Starts the monitor, review and retention services. Fails if a stored proposal is unreadable,
    /// or a setting is invalid.
    pub async fn open(
        monitor: crate::monitor::Handles,
        retention: crate::retention::Handles,
        review: crate::review::Handles,
        approvals: Arc<Approvals>,
        api_keys: Arc<ApiKeys>,
        webhook_url: Option<String>,
    ) -> Result<Self, OpenError> {
        let context = monitor.context.clone();
        let agents_decider = review.risk_decider.clone();
        let review = Arc::new(ReviewService::open(review).await?);
        let names = Arc::new(NameService::new(&review, &approvals, &monitor.upstream));
        let connections = ConnectionService {
            context: context.clone(),
            store: Arc::clone(&retention.connections),
        };
        let users = users::UserService {
            context: context.clone(),
            review: Arc::clone(&review),
            keys: Arc::clone(&api_keys),
            approvals: Arc::clone(&approvals),
            connections: Arc::clone(&retention.connections),
            push: Arc::clone(&retention.push),
            store: Arc::clone(&retention.store),
            journal: Arc::clone(&retention.journal),
            reflexes: Arc::clone(&retention.reflexes),
            upstream: Arc::clone(&monitor.upstream),
            changing: Arc::default(),
        };
        let retention = Arc::new(Retention::new(retention)?);
        let is_retention_failing = {
            let retention = Arc::clone(&retention);
            move || retention.is_failing()
        };
        Ok(Self {
            agents: agents::AgentService {
                context: context.clone(),
                registry: Arc::clone(&monitor.registry),
                health: Arc::clone(&monitor.health),
                upstream: Arc::clone(&monitor.upstream),
            },
            approvals: ApprovalService {
                context: context.clone(),
                store: approvals,
            },
            keys: KeyService {
                context: context.clone(),
                keys: api_keys,
            },
            pheromones: pheromones::PheromoneService {
                context: context.clone(),
                store: Arc::clone(&monitor.pheromones),
            },
            webhook: webhook_url
                .map(Webhook::new)
                .transpose()
                .map_err(OpenError::Webhook)?
                .map(Arc::new),
            agents_decider,
            searches: Arc::clone(&monitor.searches),
            names,
            users,
            connections,
            context,
            monitor: Arc::new(Monitor::new(
                monitor,
                review.proposals(),
                is_retention_failing,
            )),
            retention,
            review,
            scan_lock: Arc::default(),
        })
    }

    /// Registers the status gauges and the anomaly counter.
    pub fn register(&self, metrics: &mut prometheus_client::registry::Registry) {
        self.monitor.register(metrics);
    }

    /// Sums up the recent calls of an agent, if it has had any.
    pub fn calls_of(&self, agent: &str) -> Option<kgents_status::AgentCalls> {
        self.monitor.calls_of(agent)
    }

    /// Returns the service that ends the access of removed agents.
    pub fn names(&self) -> Arc<NameService> {
        Arc::clone(&self.names)
    }

    /// Returns the handles that decide who administers the mesh.
    pub const fn context(&self) -> &AdminContext {
        &self.context
    }

    /// Returns the service that erases data and expires records.
    pub fn retention(&self) -> &Retention {
        &self.retention
    }

    /// Returns the warnings about the disk, API keys and certificates. Blocks.
    pub fn warnings(&self) -> Vec<crate::monitor::upkeep::Warning> {
        self.monitor.warnings()
    }

    /// Runs the background tasks. Never returns, and is safe to cancel.
    pub async fn run(&self) {
        let notifying = async {
            if let Some(webhook) = &self.webhook {
                webhook.run(&self.approvals).await;
            }
        };
        tokio::join!(
            self.monitor.run(),
            self.retention.run(),
            self.retention.compress_segments(),
            self.retention.rotate_keys(),
            self.review.run(),
            self.names.run(),
            self.users.repeat_unfinished(),
            self.approvals.sweep(),
            notifying
        );
    }

    /// Authorizes and performs one operation, here or on the cluster that its query names.
    pub async fn perform(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &AdminCall,
    ) -> Result<Payload, Failure> {
        let result = self.dispatch(interaction, principal, call).await;
        result.map_err(|failure| match (failure.kind, &failure.hint) {
            // Replace the default hint, which is about A2A.
            (FailureKind::InvalidParams, None) => {
                failure.hint("see the command's --help, or /v1/openapi.json")
            }
            _ => failure,
        })
    }

    async fn dispatch(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &AdminCall,
    ) -> Result<Payload, Failure> {
        api::required_action(&call.operation.route())?.map_or(Ok(()), |action| {
            self.context.authorize(interaction, principal, action)
        })?;
        let cluster = call
            .query
            .get("cluster")
            .filter(|name| **name != self.context.cluster());
        if let Some(cluster) =
            cluster.filter(|name| (call.operation, name.as_str()) != (O::GetStatus, "all"))
        {
            tracing::debug!(operation = ?call.operation, cluster, "forwarding an admin operation");
            let mut call = call.clone();
            call.query.remove("cluster");
            // The other cluster records a denial, so it is not counted as one here.
            return self
                .context
                .call_peer(interaction, principal, cluster, call, PEER_TIMEOUT)
                .await
                .map_err(|failure| match failure.kind {
                    FailureKind::Denied => Failure::new(
                        FailureKind::Refused,
                        format!("`{cluster}`: {}", sentence(&failure)),
                    ),
                    _ => failure,
                });
        }
        self.handle(interaction, principal, call, cluster.is_some())
            .await
    }

    async fn handle(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        call: &AdminCall,
        includes_peers: bool,
    ) -> Result<Payload, Failure> {
        let monitor = &self.monitor;
        let retention = &self.retention;
        let review = &self.review;
        let approvals = &self.approvals;
        let keys = &self.keys;
        let id = call.id.as_str();
        handlers! { call;
            GetStatus => monitor.status(interaction, principal, includes_peers).await,
            GetLogLevel => Ok(log_level::get()),
            SetLogLevel(settings) => log_level::set(&self.context, interaction, principal, settings),
            ListBudgets(query) => monitor.list_budgets(interaction, principal, &query),
            GetStats(query) => monitor.ask_stats(interaction, principal, query, Counter::stats).await,
            RebuildStats => monitor.rebuild_stats().await.map(|()| api::Empty {}),
            ListCalls(query) => monitor.ask_stats(interaction, principal, query, Counter::calls).await,
            PauseAgent => self.agents.set_paused(interaction, principal, id, true).await,
            ResumeAgent => self.agents.set_paused(interaction, principal, id, false).await,
            RestartAgent => self.agents.restart(interaction, principal, id).await,
            RetireAgent(request) => self.names.retire(&self.agents, interaction, principal, id, request).await,
            SearchEvents(query) => monitor.search_events(principal, query).await,
            GetRequestTree => monitor.request_tree(interaction, principal, id).await,
            ExplainRequest(query) => {
                let id = query.id.as_deref();
                let decider = &self.agents_decider;
                monitor.explain_request(interaction, principal, id, decider).await
            },
            ListCallRecords(query) => monitor.list_call_records(principal, &query.events).await,
            StopRequest => monitor.stop_request(interaction, principal, id).await,
            ListTrailFiles => monitor.list_trail_files(),
            ReadTrailFile(query) => {
                let monitor = Arc::clone(monitor);
                let name = id.to_owned();
                blocking(move || monitor.read_trail_file(&name, query.offset.unwrap_or(0))).await
            },
            GetReport(query) => self.scan(principal, monitor, query, Monitor::report).await,
            EraseSubject(request) => {
                let _guard = self.scan_lock.lock().await;
                monitor.forget_failure_texts();
                retention.erase(interaction, principal, request).await
            },
            ListHolds => retention.list_holds().await,
            PlaceHold(hold) => retention.place_hold(interaction, principal, hold).await,
            ReleaseHold => retention.release_hold(interaction, id).await,
            ListPolicies => review.list_policies(principal),
            ExplainPolicy(question) => self.explain(principal, question).await,
            CheckPolicies(request) => review.check_policies(interaction, principal, request).await,
            ReplayPolicies(request) => self.scan(principal, review, request, ReviewService::replay_policies).await,
            ExplainAccess(question) => review.explain_access(principal, question).await,
            CreateGrant(request) => review.grant(interaction, principal, request).await,
            RevokeGrant => review.revoke(interaction, principal, id).await,
            ResumeAccess(request) => review.resume(interaction, principal, request).await,
            RemoveUser(request) => self.users.remove(interaction, principal, request).await,
            ReadmitUser(request) => self.users.readmit(interaction, principal, request).await,
            ListProposals => review.list_proposals(interaction, principal),
            CreateProposal(draft) => review.propose(interaction, principal, draft).await,
            GetProposal => review.get_proposal(interaction, principal, id),
            ApproveProposal(comment) => review.decide(interaction, principal, id, true, comment).await,
            RejectProposal(comment) => review.decide(interaction, principal, id, false, comment).await,
            ListApprovals(query) => approvals.list(interaction, principal, query.status),
            GetApproval => approvals.find(interaction, principal, id),
            // These parse their bodies once they have authorized the caller.
            GrantApproval => approvals.decide(interaction, principal, call).await,
            DenyApproval => approvals.decide(interaction, principal, call).await,
            CreateKey => keys.create(interaction, principal, call).await,
            ListKeys => keys.list(interaction, principal),
            RevokeKey => keys.revoke(interaction, principal, id).await,
            GetMember => monitor.member(interaction, principal, approvals.waiting(principal)),
            ListConnections => self.connections.list(interaction, principal),
            BeginConnection(request) => self.connections.begin(interaction, principal, id, request).await,
            CompleteConnection(redirect) => self.connections.complete(interaction, principal, id, redirect).await,
            DeleteConnection => self.connections.delete(interaction, principal, id).await,
            WithdrawPheromone => self.pheromones.withdraw(interaction, principal, id).await,
        }
    }

    /// Runs `work` on a blocking thread, which holds the scan lock even if the caller disconnects.
    async fn scan<T: Send + Sync + 'static, Request: Send + 'static, Response: Send + 'static>(
        &self,
        asker: &Principal,
        part: &Arc<T>,
        request: Request,
        work: fn(&T, Request) -> Result<Response, Failure>,
    ) -> Result<Response, Failure> {
        // First, so that one caller cannot fill the lock's queue.
        let turn = self.searches.enter(asker).await?;
        let guard = Arc::clone(&self.scan_lock).lock_owned().await;
        let part = Arc::clone(part);
        blocking(move || {
            let _guards = (turn, guard);
            work(&part, request)
        })
        .await
    }
}
