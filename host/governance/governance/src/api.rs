//! Authorizes and dispatches each operation.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kgents_engine::deciders::agents::Inquiry;
use kgents_exchange::exchange::{Interaction, blocking};
use kgents_exchange::ports::{Action, PolicyRequest};
use kgents_exchange::principal::Principal;
use kgents_proposals::{Author, Draft, Phase, Proposal, Proposals};
use kgents_types::{AdminCall, AdminOperation as O, Failure, FailureKind, Payload};
use serde::Deserialize;
use serde_json::Value;

use crate::budgets::Budgets;
use crate::cluster::Cluster;
use crate::follower::Follower;
use crate::mesh::{Mesh, body, sentence};
use crate::retention::Retention;
use crate::review::Reviewer;
use crate::status::Statuses;
use crate::{checks, erasure, events, groups, inquiries, policies, replay};

/// How long a response waits for a proposal's checks or merge. They go on after that.
const SETTLE_WAIT: Duration = Duration::from_secs(10);
const PEER_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) struct Service {
    mesh: Arc<Mesh>,
    pub follower: Arc<Follower>,
    pub retention: Arc<Retention>,
    pub budgets: Arc<Budgets>,
    pub proposals: Arc<Proposals>,
    pub cluster: Option<Arc<Cluster>>,
    pub statuses: Statuses,
    /// Reading the whole trail takes a core, so one request does it at a time.
    scanning: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Comment {
    #[serde(default)]
    comment: String,
}

impl Service {
    pub async fn open(mesh: Arc<Mesh>) -> Result<Self, String> {
        let cluster = Cluster::connect(&mesh).await?.map(Arc::new);
        let reviewer = Reviewer {
            mesh: Arc::clone(&mesh),
            cluster: cluster.clone(),
        };
        let proposals =
            Proposals::open(mesh.settings.data_dir.join("proposals"), Box::new(reviewer))
                .map_err(|error| error.to_string())?;
        let (follower, retention, budgets) = (
            Arc::new(Follower::new(Arc::clone(&mesh))),
            Arc::new(Retention::new(Arc::clone(&mesh))?),
            Arc::new(Budgets::new(Arc::clone(&mesh))),
        );
        let statuses = Statuses {
            mesh: Arc::clone(&mesh),
            follower: Arc::clone(&follower),
            retention: Arc::clone(&retention),
            budgets: Arc::clone(&budgets),
            proposals: Arc::clone(&proposals),
            latest: Default::default(),
        };
        Ok(Self {
            mesh,
            follower,
            retention,
            budgets,
            proposals,
            cluster,
            statuses,
            scanning: Arc::default(),
        })
    }

    async fn dispatch(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &AdminCall,
    ) -> Result<Payload, Failure> {
        let mesh = &self.mesh;
        let needed = match call.operation {
            O::GetStatus => Some(Action::Observe),
            O::SearchEvents
            | O::ListTrailFiles
            | O::ReadTrailFile
            | O::GetReport
            | O::ListHolds
            | O::ReplayPolicies => Some(Action::Audit),
            O::EraseSubject => Some(Action::Erase),
            O::PlaceHold | O::ReleaseHold => Some(Action::Hold),
            O::ExplainPolicy => Some(Action::Explain),
            // These are authorized for each account or target.
            O::ListBudgets
            | O::ListProposals
            | O::GetProposal
            | O::CreateProposal
            | O::ApproveProposal
            | O::RejectProposal => None,
        };
        needed.map_or(Ok(()), |action| mesh.authorize(it, who, action))?;
        let cluster = call
            .query
            .get("cluster")
            .filter(|name| **name != mesh.nucleus.exchange.cluster);
        if let Some(cluster) =
            cluster.filter(|name| (call.operation, name.as_str()) != (O::GetStatus, "all"))
        {
            let mut call = call.clone();
            call.query.remove("cluster");
            // A denial is the other cluster's event, and counts there.
            return mesh
                .ask((it, who), cluster, call, PEER_TIMEOUT)
                .await
                .map_err(|failure| match failure.kind {
                    FailureKind::Denied => Failure::new(
                        FailureKind::Refused,
                        format!("`{cluster}`: {}", sentence(&failure)),
                    ),
                    _ => failure,
                });
        }
        match call.operation {
            O::GetStatus => Ok(Payload::of(
                &self.statuses.for_caller(it, who, cluster.is_some()).await?,
            )),
            O::ListBudgets => self.budgets.list(it, who),
            O::SearchEvents => events::search(mesh, &self.follower, call).await,
            O::ListTrailFiles => events::files(mesh),
            O::ReadTrailFile => self.blocking(call, events::read_file).await,
            O::GetReport => self.scan(call, events::report).await,
            O::ReplayPolicies => self.scan(call, replay::run).await,
            O::EraseSubject => {
                let _one_at_a_time = self.scanning.lock().await;
                erasure::erase(mesh, it, who, body(call)?).await
            }
            O::ListHolds | O::PlaceHold | O::ReleaseHold => {
                self.retention.holds(it, who, call).await
            }
            O::ExplainPolicy => Ok(Payload::of(
                &policies::Context::of(mesh, &mesh.nucleus.policies).explain(&body(call)?)?,
            )),
            O::ListProposals => self.list_proposals(it, who),
            O::GetProposal => {
                let proposal = self.proposals.get(&call.id)?;
                if !self.may_see(it, who, &proposal)? {
                    mesh.authorize(it, who, Action::Observe)?;
                }
                self.shown(who, &proposal)
            }
            O::CreateProposal => self.propose(it, who, body(call)?).await,
            O::ApproveProposal | O::RejectProposal => self.decide(it, who, call).await,
        }
    }

    async fn blocking(
        &self,
        call: &AdminCall,
        work: fn(&Mesh, &AdminCall) -> Result<Payload, Failure>,
    ) -> Result<Payload, Failure> {
        let (mesh, call) = (Arc::clone(&self.mesh), call.clone());
        blocking(move || work(&mesh, &call)).await
    }

    async fn scan(
        &self,
        call: &AdminCall,
        work: fn(&Mesh, &AdminCall) -> Result<Payload, Failure>,
    ) -> Result<Payload, Failure> {
        let (turn, mesh, call) = (
            Arc::clone(&self.scanning).lock_owned().await,
            Arc::clone(&self.mesh),
            call.clone(),
        );
        blocking(move || {
            let _turn = turn;
            work(&mesh, &call)
        })
        .await
    }

    /// Whether the caller made a proposal, or may decide on it.
    fn may_see(
        &self,
        it: &mut Interaction,
        who: &Principal,
        proposal: &Proposal,
    ) -> Result<bool, Failure> {
        let target = proposal.target.to_string();
        Ok(proposal.proposer == who.svid()
            || self.mesh.nucleus.exchange.judge(
                it,
                who,
                PolicyRequest::concerning(Action::Approve, &target),
            )?)
    }

    /// The target's present text can hold secrets, so only those who may approve see it. The same
    /// holds for the replay of a tenant's proposal, which counts other tenants' calls.
    fn shown(&self, who: &Principal, proposal: &Proposal) -> Result<Payload, Failure> {
        let target = proposal.target.to_string();
        if self
            .mesh
            .may(who, PolicyRequest::concerning(Action::Approve, &target))?
        {
            return Ok(Payload::of(proposal));
        }
        let mut shown = proposal.clone();
        if shown.before.take().is_some() {
            shown.after = None;
            "The diff is shown only to those who may approve it.".clone_into(&mut shown.diff);
        }
        if shown.tenant.is_some() {
            shown.checks.retain(|check| check.name != checks::REPLAY);
        }
        Ok(Payload::of(&shown))
    }

    fn list_proposals(&self, it: &mut Interaction, who: &Principal) -> Result<Payload, Failure> {
        let (sees_all, mut listed) = (
            self.mesh.authorize(it, who, Action::Observe).is_ok(),
            Vec::new(),
        );
        for proposal in self.proposals.list() {
            if sees_all || self.may_see(it, who, &proposal)? {
                let long = ["content", "tests", "before", "after", "diff"].map(|name| (name, None));
                listed.push(self.shown(who, &proposal)?.amended(&long));
            }
        }
        Ok(Payload::EMPTY.amended(&[("proposals", Some(Payload::of(&listed)))]))
    }

    async fn propose(
        &self,
        it: &mut Interaction,
        who: &Principal,
        mut draft: Draft,
    ) -> Result<Payload, Failure> {
        if let Some(kubernetes) = &self.mesh.settings.kubernetes {
            draft
                .target
                .namespace
                .get_or_insert_with(|| kubernetes.namespace.get().to_owned());
        }
        it.target = draft.target.to_string();
        self.authorize_change(it, who, Action::Propose)?;
        let id = format!("p-{}", it.event.rsplit('-').next().unwrap_or_default());
        it.operation = Some(id.clone());
        let author = Author {
            proposer: who.svid().to_owned(),
            tenant: groups::namespace_of(who).and_then(|namespace| self.mesh.tenant(namespace)),
            source: None,
        };
        self.proposals.create(id.clone(), draft, author).await?;
        self.settled(who, &id).await
    }

    async fn decide(
        &self,
        it: &mut Interaction,
        who: &Principal,
        call: &AdminCall,
    ) -> Result<Payload, Failure> {
        let (proposal, Comment { comment }) = (self.proposals.get(&call.id)?, body(call)?);
        (it.target, it.operation) = (proposal.target.to_string(), Some(call.id.clone()));
        if call.operation == O::ApproveProposal {
            self.authorize_change(it, who, Action::Approve)?;
            self.proposals
                .approve(&call.id, who.svid(), &comment)
                .await?;
        } else {
            self.authorize_change(
                it,
                who,
                if proposal.proposer == who.svid() {
                    Action::Propose
                } else {
                    Action::Approve
                },
            )?;
            self.proposals
                .reject(&call.id, who.svid(), &comment)
                .await?;
        }
        self.settled(who, &call.id).await
    }

    fn authorize_change(
        &self,
        it: &mut Interaction,
        who: &Principal,
        action: Action,
    ) -> Result<(), Failure> {
        if !who.is_identified() {
            return Err(Failure::new(
                FailureKind::Denied,
                "proposals need a caller with an identity",
            ));
        }
        let target = it.target.clone();
        self.mesh.nucleus.exchange.authorize(
            it,
            who,
            PolicyRequest::concerning(action, &target),
            &target,
        )
    }

    /// A proposal once it has ended or waits for approvals, or as it is after a while.
    async fn settled(&self, who: &Principal, id: &str) -> Result<Payload, Failure> {
        let deadline = tokio::time::Instant::now() + SETTLE_WAIT;
        tokio::spawn(Arc::clone(&self.proposals).advance(id.to_owned()));
        loop {
            let proposal = self.proposals.get(id)?;
            if proposal.phase.is_terminal()
                || proposal.phase == Phase::Reviewing
                || tokio::time::Instant::now() >= deadline
            {
                return self.shown(who, &proposal);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

impl kgents_nucleus::admin::Governance for Service {
    fn perform<'a>(
        self: Arc<Self>,
        it: &'a mut Interaction,
        who: &'a Principal,
        call: &'a AdminCall,
    ) -> BoxFuture<'a, Result<Payload, Failure>> {
        // The default hint is about A2A.
        let hinted = |failure: Failure| match (failure.kind, &failure.hint) {
            (FailureKind::InvalidParams, None) => {
                failure.hint("see the command's --help, or /v1/openapi.json")
            }
            _ => failure,
        };
        Box::pin(async move { self.dispatch(it, who, call).await.map_err(hinted) })
    }

    fn answer<'a>(
        self: Arc<Self>,
        it: &'a mut Interaction,
        who: &'a Principal,
        inquiry: Inquiry,
    ) -> BoxFuture<'a, Result<(String, Value), Failure>> {
        Box::pin(
            async move { inquiries::answer(&self.mesh, &self.follower, (it, who), inquiry).await },
        )
    }
}
