//! Authorizes and serves the operations on proposals, and drives their periodic work.

use std::sync::Arc;
use std::time::Duration;

use kgents_exchange::Interaction;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest};
use kgents_proposals::{Author, Draft, Phase, Proposal, ProposalList, Proposals};
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::review::cluster::Cluster;
use crate::review::reviewer::Reviewer;
use crate::review::{Handles, checks, groups, policies, replay, sources, warnings};

/// How long a response waits for a proposal's checks or merge. They continue after that.
const SETTLE_WAIT: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_secs(2);

/// Serves proposals, policy explanations and policy replays.
pub struct ReviewService {
    pub(crate) handles: Arc<Handles>,
    proposals: Arc<Proposals>,
    pub(super) cluster: Option<Arc<Cluster>>,
    /// Held while a grant is written to the mesh folder, loaded and perhaps rolled back.
    pub(super) grant_lock: Arc<parking_lot::Mutex<()>>,
}

/// The review service cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The Kubernetes API server cannot be used.
    #[error(transparent)]
    Kubernetes(#[from] kgents_kubernetes_api::Error),
    /// A stored proposal is unreadable.
    #[error(transparent)]
    Proposals(#[from] std::io::Error),
}

/// The comment on a decision about a proposal.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ProposalComment {
    /// It is kept in the proposal's history.
    #[serde(default)]
    pub comment: String,
}

impl ReviewService {
    /// Loads the stored proposals, and connects to Kubernetes if the mesh runs there.
    pub async fn open(handles: Handles) -> Result<Self, StartError> {
        let handles = Arc::new(handles);
        let cluster = Cluster::connect(&handles).await?.map(Arc::new);
        let reviewer = Reviewer {
            handles: Arc::clone(&handles),
            cluster: cluster.clone(),
        };
        let folder = handles.context.state.documents().folder("proposals");
        let proposals = Proposals::open(folder, Box::new(reviewer))?;
        Ok(Self {
            handles,
            proposals,
            cluster,
            grant_lock: Arc::default(),
        })
    }

    /// Returns all proposals, without authorization.
    pub fn proposals(&self) -> Arc<Proposals> {
        Arc::clone(&self.proposals)
    }

    /// Advances open proposals, and syncs the Proposal resources in Kubernetes. Never returns.
    pub async fn run(&self) {
        loop {
            self.proposals.run_maintenance();
            if let Some(cluster) = &self.cluster {
                cluster.sync(&self.proposals).await;
            }
            self.handles.context.clock().sleep(POLL_EVERY).await;
        }
    }

    /// Returns the active policies and agents, to explain decisions with.
    pub fn policy_context(&self) -> policies::Context<'_> {
        policies::Context {
            exchange: Some(&self.handles.context.exchange),
            models: Some(&self.handles.models),
            ..policies::Context::of(&self.handles, &self.handles.policies)
        }
    }

    /// Lists the policies in force, with the text of those that the caller may approve changes to.
    pub fn list_policies(&self, principal: &Principal) -> Result<sources::PolicyList, Failure> {
        sources::list(&self.handles, principal)
    }

    /// Finds the policies that do not do what they seem to say. A warning quotes its policy, so those
    /// in force are checked only for a caller who may read their text.
    pub async fn check_policies(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        request: warnings::PolicyCheck,
    ) -> Result<warnings::PolicyWarnings, Failure> {
        let handles = Arc::clone(&self.handles);
        let target = sources::ANY_POLICY;
        if request.sources.is_empty() {
            let reading = PolicyRequest::for_target(Action::Approve, target);
            handles
                .context
                .exchange
                .authorize(interaction, principal, reading, target)?;
        }
        let keys = handles.api_keys.list(handles.context.now_ms());
        let groups = keys.into_iter().flat_map(|key| key.groups).collect();
        let names = Some((handles.models.model_patterns(), groups));
        let find =
            move || warnings::find(&handles.policies, &handles.context.exchange, request, names);
        kgents_ports::blocking(find).await
    }

    /// Replays recorded requests under other policies. Blocks.
    pub fn replay_policies(
        &self,
        request: replay::ReplayRequest,
    ) -> Result<replay::Replayed, Failure> {
        replay::run(&self.handles, request)
    }

    /// Returns a proposal to its proposer, a possible approver, or a caller with `observe`.
    pub fn get_proposal(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
    ) -> Result<Proposal, Failure> {
        let proposal = self.proposals.get(id)?;
        if !self.may_see(interaction, principal, &proposal)? {
            self.handles
                .context
                .authorize(interaction, principal, Action::Observe)?;
        }
        self.redacted(principal, &proposal)
    }

    /// Whether the caller made a proposal, or may decide on it.
    fn may_see(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        proposal: &Proposal,
    ) -> Result<bool, Failure> {
        let target = proposal.target.to_string();
        Ok(proposal.proposer == principal.svid()
            || self.handles.context.exchange.judge(
                interaction,
                principal,
                PolicyRequest::for_target(Action::Approve, &target),
            )?)
    }

    /// Redacts a proposal for the caller. The target's current text can hold secrets, so only
    /// possible approvers see it. The same rule covers the replay of a tenant's proposal, which
    /// counts other tenants' calls.
    fn redacted(&self, principal: &Principal, proposal: &Proposal) -> Result<Proposal, Failure> {
        let target = proposal.target.to_string();
        if self.handles.context.may(
            principal,
            PolicyRequest::for_target(Action::Approve, &target),
        )? {
            return Ok(proposal.clone());
        }
        let mut redacted = proposal.clone();
        if redacted.before.take().is_some() {
            redacted.after = None;
            "The diff is shown only to those who may approve it.".clone_into(&mut redacted.diff);
        }
        if redacted.tenant.is_some() {
            redacted.checks.retain(|check| check.name != checks::REPLAY);
        }
        Ok(redacted)
    }

    /// Lists the proposals that the caller may see, without their long fields.
    pub fn list_proposals(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
    ) -> Result<ProposalList, Failure> {
        let sees_all = self
            .handles
            .context
            .authorize(interaction, principal, Action::Observe)
            .is_ok();
        let mut listed = Vec::new();
        for proposal in self.proposals.list() {
            if sees_all || self.may_see(interaction, principal, &proposal)? {
                listed.push(self.redacted(principal, &proposal)?.into());
            }
        }
        Ok(ProposalList { proposals: listed })
    }

    /// Creates a proposal, and waits up to 10 s for its checks and merge.
    pub async fn propose(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        mut draft: Draft,
    ) -> Result<Proposal, Failure> {
        if let Some(kubernetes) = &self.handles.kubernetes {
            draft
                .target
                .namespace
                .get_or_insert_with(|| kubernetes.namespace.get().to_owned());
        }
        interaction.set_target(draft.target.to_string());
        self.authorize_change(interaction, principal, Action::Propose)?;
        let id = format!(
            "p-{}",
            interaction
                .context()
                .event
                .rsplit('-')
                .next()
                .unwrap_or_default()
        );
        interaction.set_operation(id.clone());
        let author = Author {
            proposer: principal.svid().to_owned(),
            tenant: groups::namespace_of(principal)
                .and_then(|namespace| self.handles.tenant(namespace)),
            source: None,
        };
        self.proposals.create(id.clone(), draft, author).await?;
        self.settled(principal, &id).await
    }

    /// Approves or rejects a proposal, and waits up to 10 s for its merge.
    pub async fn decide(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        id: &str,
        is_approved: bool,
        ProposalComment { comment }: ProposalComment,
    ) -> Result<Proposal, Failure> {
        let proposal = self.proposals.get(id)?;
        interaction.set_target(proposal.target.to_string());
        interaction.set_operation(id.to_owned());
        if is_approved {
            self.authorize_change(interaction, principal, Action::Approve)?;
            self.proposals
                .approve(id, principal.svid(), &comment)
                .await?;
        } else {
            self.authorize_change(
                interaction,
                principal,
                if proposal.proposer == principal.svid() {
                    Action::Propose
                } else {
                    Action::Approve
                },
            )?;
            self.proposals
                .reject(id, principal.svid(), &comment)
                .await?;
        }
        self.settled(principal, id).await
    }

    pub(super) fn authorize_change(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        action: Action,
    ) -> Result<(), Failure> {
        if !principal.is_identified() {
            return Err(Failure::new(
                FailureKind::Denied,
                "changes to the mesh need a caller with an identity",
            ));
        }
        let target = interaction.context().action.target.clone();
        self.handles.context.exchange.authorize(
            interaction,
            principal,
            PolicyRequest::for_target(action, &target),
            &target,
        )
    }

    /// Waits until a proposal ends or needs approvals, for at most `SETTLE_WAIT`, and returns it.
    async fn settled(&self, principal: &Principal, id: &str) -> Result<Proposal, Failure> {
        let deadline = tokio::time::Instant::now() + SETTLE_WAIT;
        tokio::spawn(Arc::clone(&self.proposals).advance(id.to_owned()));
        loop {
            let proposal = self.proposals.get(id)?;
            if proposal.phase.is_terminal()
                || proposal.phase == Phase::Reviewing
                || tokio::time::Instant::now() >= deadline
            {
                return self.redacted(principal, &proposal);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}
