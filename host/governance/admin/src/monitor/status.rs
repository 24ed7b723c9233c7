//! Computes the mesh status, and filters it by the caller's permissions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::{sentence, unavailable};
use futures_util::future::join_all;
use kgents_budget::{MESH_ACCOUNT, Window};
use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_proposals::{Phase, Proposals};
use kgents_status::{Metering, Missing, OtherBudget, Status};
use kgents_types::{AdminCall, AdminOperation, Failure};
use parking_lot::Mutex;

use crate::monitor::budgets::{BudgetView, Budgets};
use crate::monitor::database::Sample;
use crate::monitor::follower::Follower;
use crate::monitor::{Handles, agents, upkeep};

/// A status is reused for this long after its computation has ended.
const FRESH_MS: u64 = 500;
/// Rates are omitted if the follower has not reached the end of the trail for this long.
const STALE_MS: u64 = 10_000;
const PEER_TIMEOUT: Duration = Duration::from_secs(2);
const UNMETERED_MAX: usize = 20;
const DAY_MS: u64 = 24 * 3_600_000;

pub(crate) struct Statuses {
    pub handles: Arc<Handles>,
    pub follower: Arc<Follower>,
    pub is_retention_failing: Box<dyn Fn() -> bool + Send + Sync>,
    pub budgets: Arc<Budgets>,
    pub proposals: Arc<Proposals>,
    pub database: Mutex<Sample>,
    pub upkeep: Mutex<Vec<upkeep::Warning>>,
    /// The latest status, and when its computation ended.
    pub latest: Mutex<Option<(Status, u64)>>,
    /// Requests queue here, so that only one of them occupies a thread.
    pub turn: tokio::sync::Mutex<()>,
}

impl Statuses {
    /// Returns this cluster's unfiltered status. A replaced decider may take its whole deadline, so
    /// the runtime's other tasks move to another thread.
    pub fn local(&self) -> Status {
        tokio::task::block_in_place(|| {
            let now_ms = || self.handles.context.now_ms();
            let mut latest = self.latest.lock();
            latest.take_if(|(_, ended_ms)| now_ms().abs_diff(*ended_ms) >= FRESH_MS);
            let (status, _) = latest.get_or_insert_with(|| (self.compute(now_ms()), now_ms()));
            status.clone()
        })
    }

    pub async fn for_caller(
        &self,
        interaction: &Interaction,
        principal: &Principal,
        include_peers: bool,
    ) -> Result<Status, Failure> {
        let handles = &self.handles;
        let turn = self.turn.lock().await;
        let mut status = self.local();
        drop(turn);
        // Not the cached list: the gateway of this very request may be new.
        status.components = (handles.components)();
        let directory = handles.registry.directory();
        let may_list = |name: &str| {
            directory.agent(name).is_some_and(|agent| {
                handles
                    .context
                    .may(
                        principal,
                        PolicyRequest::new(Action::List, Resource::Agent(agent)),
                    )
                    .unwrap_or(false)
            })
        };
        agents::show_to_caller(&mut status, may_list);
        status.other_budgets.retain(|budget| {
            let request = PolicyRequest::new(Action::Balance, Resource::Account(&budget.account));
            handles.context.may(principal, request).unwrap_or(false)
        });
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let may_audit = handles.context.may(principal, audit).unwrap_or(false);
        if !may_audit {
            status.calls.clear();
        }
        self.name_subjects(&mut status.alerts, principal, may_audit);
        if let Some(tokens) = status
            .tokens
            .as_mut()
            .filter(|_| !self.budgets.may_see_all_consumers(principal))
        {
            tokens.top_consumers.clear();
        }
        let peers = if include_peers {
            handles.context.peer_names()
        } else {
            Vec::new()
        };
        let asking = peers.iter().map(|name| {
            handles.context.call_peer(
                interaction,
                principal,
                name,
                AdminCall::new(AdminOperation::GetStatus, None),
                PEER_TIMEOUT,
            )
        });
        for (name, answer) in peers.iter().zip(join_all(asking).await) {
            let answer = answer.and_then(|payload| {
                serde_json::from_slice(payload.as_bytes()).map_err(unavailable)
            });
            match answer {
                Ok(other) => status.add(name, other),
                Err(failure) => {
                    tracing::debug!(
                        cluster = name,
                        code = failure.kind.code(),
                        "status leaves out a cluster"
                    );
                    status.missing.push(Missing {
                        cluster: name.clone(),
                        reason: sentence(&failure),
                    });
                }
            }
        }
        Ok(status)
    }

    fn compute(&self, now_ms: u64) -> Status {
        let handles = &self.handles;
        let budgets = self.budgets.views();

        let failing = agents::failing_tasks(handles, &self.follower, now_ms);
        let failure = failing.as_ref().err().cloned();
        let state = self.follower.state.lock();
        let counter = &state.outcomes.counter;
        let agents = agents::of_cluster(handles, counter, &failing.unwrap_or_default(), now_ms);
        drop(state);
        let mut status = Status {
            clusters: vec![handles.context.cluster().to_owned()],
            at_ms: now_ms,
            agents,
            tokens: self.budgets.today(),
            other_budgets: other_budgets(&budgets),
            proposals: self.proposal_counts(now_ms),
            approvals: Some(handles.waiting_approvals(now_ms)),
            peers: handles.context.peers(),
            database: self.database.lock().database(Instant::now()),
            components: (handles.components)(),
            ..Status::default()
        };
        {
            let state = self.follower.state.lock();
            if state
                .current_ms
                .is_some_and(|at| now_ms.saturating_sub(at) < STALE_MS)
            {
                state.activity.fill(&mut status);
                status.agents.unmetered = self.unmetered(&state.metering);
            }
        }
        status.alerts = self.alerts(&status, &budgets, failure);
        status
    }

    /// Built-in agents and MCP servers are not expected to report usage.
    fn unmetered(&self, metering: &Metering) -> Vec<String> {
        let directory = self.handles.registry.directory();
        let should_report = |name: &&str| {
            directory.agent(name).is_some_and(|agent| {
                !(agent.is_builtin() || agent.is_remote() || agent.card.is_server())
            })
        };
        let names = metering.unmetered().filter(should_report);
        names.take(UNMETERED_MAX).map(str::to_owned).collect()
    }

    fn proposal_counts(&self, now_ms: u64) -> kgents_status::Proposals {
        let mut counts = kgents_status::Proposals::default();
        for proposal in self.proposals.list() {
            let is_today = proposal.updated_ms() / DAY_MS == now_ms / DAY_MS;
            counts.pending += u64::from(!proposal.phase.is_terminal());
            counts.human_queue += u64::from(proposal.phase == Phase::Reviewing);
            counts.auto_merged_today += u64::from(
                is_today && proposal.phase == Phase::Merged && proposal.approvers.is_empty(),
            );
            counts.rejected_today += u64::from(is_today && proposal.phase == Phase::Rejected);
        }
        counts
    }
}

/// The budgets at the top, or directly within the mesh's, whose window is not a day; fullest first.
fn other_budgets(budgets: &[BudgetView]) -> Vec<OtherBudget> {
    let mut others: Vec<_> = budgets
        .iter()
        .filter(|view| view.window != Window::Day)
        .filter(|view| {
            view.parent
                .as_ref()
                .is_none_or(|parent| parent == MESH_ACCOUNT)
        })
        .map(|view| OtherBudget {
            account: view.account.clone(),
            window: view.window.name().to_owned(),
            limit: view.limit,
            used: view.used,
        })
        .collect();
    others.sort_by_key(|budget| {
        std::cmp::Reverse(budget.used.saturating_mul(100) / budget.limit.max(1))
    });
    others
}
