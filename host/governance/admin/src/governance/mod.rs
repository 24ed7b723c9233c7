//! Authorizes and dispatches the governance operations of the admin API, and answers questions to
//! n-gent and t-gent (`inquiries`). The work is done by [`crate::monitor`], [`crate::retention`] and
//! [`crate::review`].
//!
//! Each operation runs inside an interaction of the exchange, which audits it.

mod approval_webhook;
mod approvals;
mod inquiries;
mod keys;

use std::sync::Arc;
use std::time::Duration;

use crate::context::{AdminContext, body, sentence};
use crate::monitor::Monitor;
use crate::retention::Retention;
use crate::review::ReviewService;
use approval_webhook::Webhook;
use approvals::ApprovalService;
use keys::KeyService;
use kgents_api_keys::ApiKeys;
use kgents_approvals::Approvals;
use kgents_exchange::Interaction;
use kgents_ports::Action;
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_types::{AdminCall, AdminOperation as O, Failure, FailureKind, Payload};

const PEER_TIMEOUT: Duration = Duration::from_secs(30);

/// Serves the operations of [`kgents_types::AdminOperation`]. Cheap to clone.
#[derive(Clone)]
pub struct Governance {
    context: AdminContext,
    monitor: Arc<Monitor>,
    retention: Arc<Retention>,
    review: Arc<ReviewService>,
    approvals: ApprovalService,
    keys: KeyService,
    /// Formats the answers of n-gent.
    agents_decider: kgents_engine::Agents,
    webhook: Option<Arc<Webhook>>,
    /// Reading the whole audit trail takes a core, so only one request does it at a time.
    scan_lock: Arc<tokio::sync::Mutex<()>>,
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
    ) -> Result<Self, String> {
        let context = monitor.context.clone();
        let agents_decider = review.risk_decider.clone();
        let review = Arc::new(ReviewService::open(review).await?);
        let retention = Arc::new(Retention::new(retention)?);
        let is_retention_failing = {
            let retention = Arc::clone(&retention);
            move || retention.is_failing()
        };
        Ok(Self {
            approvals: ApprovalService {
                context: context.clone(),
                store: approvals,
            },
            keys: KeyService {
                context: context.clone(),
                keys: api_keys,
            },
            webhook: webhook_url.map(Webhook::new).transpose()?.map(Arc::new),
            agents_decider,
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
            self.review.run(),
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
        required_action(call.operation).map_or(Ok(()), |action| {
            self.context.authorize(interaction, principal, action)
        })?;
        let cluster = call
            .query
            .get("cluster")
            .filter(|name| **name != self.context.cluster());
        if let Some(cluster) =
            cluster.filter(|name| (call.operation, name.as_str()) != (O::GetStatus, "all"))
        {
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
        let Self {
            monitor,
            retention,
            review,
            ..
        } = self;
        match call.operation {
            O::GetStatus => Ok(Payload::of(
                &monitor
                    .status(interaction, principal, cluster.is_some())
                    .await?,
            )),
            O::ListBudgets => monitor.list_budgets(interaction, principal),
            O::SearchEvents => monitor.search_events(call).await,
            O::GetRequestTree => monitor.request_tree(interaction, principal, &call.id).await,
            O::ListCallRecords => monitor.list_call_records(call).await,
            O::StopRequest => monitor.stop_request(interaction, principal, &call.id).await,
            O::ListTrailFiles => monitor.list_trail_files(),
            O::ReadTrailFile => {
                let (monitor, call) = (Arc::clone(monitor), call.clone());
                blocking(move || monitor.read_trail_file(&call)).await
            }
            O::GetReport => self.scan(monitor, call, Monitor::report).await,
            O::ReplayPolicies => {
                self.scan(review, call, ReviewService::replay_policies)
                    .await
            }
            O::EraseSubject => {
                let _guard = self.scan_lock.lock().await;
                retention.erase(interaction, principal, call).await
            }
            O::ListHolds | O::PlaceHold | O::ReleaseHold => {
                retention.holds(interaction, principal, call).await
            }
            O::ListPolicies => review.list_policies(principal),
            O::ExplainPolicy => Ok(Payload::of(&review.policy_context().explain(&body(call)?)?)),
            O::ListApprovals | O::GetApproval | O::GrantApproval | O::DenyApproval => {
                self.approvals.perform(interaction, principal, call).await
            }
            O::ListKeys | O::CreateKey | O::RevokeKey => {
                self.keys.perform(interaction, principal, call).await
            }
            O::ListProposals => review.list_proposals(interaction, principal),
            O::GetProposal => review.get_proposal(interaction, principal, &call.id),
            O::CreateProposal => review.propose(interaction, principal, body(call)?).await,
            O::ApproveProposal | O::RejectProposal => {
                review.decide(interaction, principal, call).await
            }
        }
    }

    /// Runs `work` on a blocking thread, which holds the scan lock even if the caller disconnects.
    async fn scan<T: Send + Sync + 'static>(
        &self,
        part: &Arc<T>,
        call: &AdminCall,
        work: fn(&T, &AdminCall) -> Result<Payload, Failure>,
    ) -> Result<Payload, Failure> {
        let guard = Arc::clone(&self.scan_lock).lock_owned().await;
        let (part, call) = (Arc::clone(part), call.clone());
        blocking(move || {
            let _guard = guard;
            work(&part, &call)
        })
        .await
    }
}

/// The action on the mesh that an operation needs.
const fn required_action(operation: O) -> Option<Action> {
    match operation {
        O::GetStatus => Some(Action::Observe),
        O::SearchEvents
        | O::GetRequestTree
        | O::ListCallRecords
        | O::ListTrailFiles
        | O::ReadTrailFile
        | O::GetReport
        | O::ListHolds
        | O::ReplayPolicies => Some(Action::Audit),
        O::EraseSubject => Some(Action::Erase),
        O::PlaceHold | O::ReleaseHold => Some(Action::Hold),
        O::ListPolicies | O::ExplainPolicy => Some(Action::Explain),
        // These are authorized for each account, target, request or key.
        O::ListBudgets
        | O::StopRequest
        | O::ListProposals
        | O::GetProposal
        | O::CreateProposal
        | O::ApproveProposal
        | O::RejectProposal
        | O::ListApprovals
        | O::GetApproval
        | O::GrantApproval
        | O::DenyApproval
        | O::ListKeys
        | O::CreateKey
        | O::RevokeKey => None,
    }
}
