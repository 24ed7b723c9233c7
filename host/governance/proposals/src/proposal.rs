//! A proposal, as it is stored and served.

use kgents_types::caller::{CallerRef, PrincipalKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::target::Target;

/// A new proposal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(rename = "ProposalDraft")]
pub struct Draft {
    /// The resource to change: `KIND/NAME`, or in Kubernetes `KIND/NAMESPACE/NAME`.
    #[schemars(with = "String")]
    pub target: Target,
    /// The complete new text. Set either this or `delete`.
    #[serde(default)]
    pub content: Option<String>,
    /// Whether to delete it.
    #[serde(default)]
    pub delete: bool,
    /// For a Policy in a mesh folder: the new text of its tests.
    #[serde(default)]
    pub tests: Option<String>,
    /// The reason for the change, shown to reviewers.
    pub reason: String,
}

/// The origin of a new proposal.
#[derive(Clone, Debug, Default)]
pub struct Author {
    /// The proposer's SPIFFE ID.
    pub proposer: String,
    /// See [`Proposal::tenant`].
    pub tenant: Option<String>,
    /// The UID of its Proposal resource, if it has one.
    pub source: Option<String>,
}

/// The phase of a proposal's life cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProposalPhase")]
pub enum Phase {
    /// Its checks are running.
    Pending,
    /// It waits for approvals.
    Reviewing,
    /// It waits for other merges.
    Approved,
    /// It is being written and verified.
    Merging,
    /// It failed, and the old version is being restored.
    RollingBack,
    /// It is in force.
    Merged,
    /// A reviewer or its proposer ended it.
    Rejected,
    /// A check or the merge failed.
    Failed,
    /// It was not approved in time.
    Expired,
    /// Its target changed after the review.
    Superseded,
}

impl Phase {
    /// Whether this is a final phase.
    pub const fn is_terminal(self) -> bool {
        matches!(
            self,
            Self::Merged | Self::Rejected | Self::Failed | Self::Expired | Self::Superseded
        )
    }
}

/// A proposal.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Proposal {
    /// Its name.
    pub id: String,
    /// The resource that it changes.
    #[schemars(with = "String")]
    pub target: Target,
    /// The reason for the change.
    pub reason: String,
    /// The proposer's SPIFFE ID.
    pub proposer: String,
    /// The UID of its Proposal resource, if it has one.
    pub source: Option<String>,
    /// The namespace of its Proposal resource, else of the proposing pod. Absent for the mesh's
    /// own namespace and for other callers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tenant: Option<String>,
    /// When it was made, in milliseconds since the epoch.
    pub created_ms: u64,
    /// Its current phase.
    pub phase: Phase,
    /// The new text; absent for a deletion.
    pub content: Option<String>,
    /// The new text of a policy's tests.
    pub tests: Option<String>,
    /// The target's text at the review; absent if it did not exist.
    pub before: Option<String>,
    /// The target's text once it is merged.
    pub after: Option<String>,
    /// The unified diff from `before` to `after`.
    pub diff: String,
    /// The checks of the review.
    pub checks: Vec<Check>,
    /// Absent until the checks have passed.
    pub risk: Option<Risk>,
    /// The SPIFFE IDs of the approvers.
    pub approvers: Vec<String>,
    /// Its history, oldest first.
    pub steps: Vec<Step>,
}

/// Proposals, newest first.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProposalList {
    /// The proposals that the caller may see.
    pub proposals: Vec<ProposalSummary>,
}

/// A `Proposal` without its texts and diff.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct ProposalSummary {
    id: String,
    target: String,
    reason: String,
    proposer: String,
    source: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    created_ms: u64,
    phase: Phase,
    checks: Vec<Check>,
    risk: Option<Risk>,
    approvers: Vec<String>,
    steps: Vec<Step>,
}

impl From<Proposal> for ProposalSummary {
    fn from(proposal: Proposal) -> Self {
        Self {
            id: proposal.id,
            target: proposal.target.into(),
            reason: proposal.reason,
            proposer: proposal.proposer,
            source: proposal.source,
            tenant: proposal.tenant,
            created_ms: proposal.created_ms,
            phase: proposal.phase,
            checks: proposal.checks,
            risk: proposal.risk,
            approvers: proposal.approvers,
            steps: proposal.steps,
        }
    }
}

/// A check of the review.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProposalCheck")]
pub struct Check {
    /// Its name.
    pub name: String,
    /// Its result.
    pub passed: bool,
    /// Its findings.
    pub detail: String,
}

/// The decider's risk assessment.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Risk {
    /// 0 to 1: the product of the terms, capped.
    pub score: f64,
    /// `low`, `medium`, `high` or `critical`.
    pub level: String,
    /// Its factors.
    pub terms: Vec<Term>,
    /// Whether the change may affect permissions or another agent's traffic. If so, it never merges
    /// automatically.
    pub widens_rights: bool,
    /// The number of distinct approvers required.
    pub approvals: u8,
    /// Whether one of them must be a user.
    pub needs_person: bool,
}

/// A factor of a risk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "RiskTerm")]
pub struct Term {
    /// Its name.
    pub name: String,
    /// Its value.
    pub value: f64,
    /// The facts behind it.
    pub reason: String,
}

/// A step of the life cycle.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "ProposalStep")]
pub struct Step {
    /// When, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The phase after it.
    pub phase: Phase,
    /// The SPIFFE ID of the actor; absent for the mesh.
    pub by: Option<String>,
    /// The reason.
    pub message: String,
    /// Its audit event.
    pub event: String,
}

impl Proposal {
    /// Whether it has the approvals that its risk needs.
    pub(crate) fn is_approved(&self) -> bool {
        let has_person = self
            .approvers
            .iter()
            .filter_map(|id| CallerRef::of(id))
            .any(|approver| approver.kind() == PrincipalKind::User);
        self.risk.as_ref().is_some_and(|risk| {
            self.approvers.len() >= risk.approvals.into() && (has_person || !risk.needs_person)
        })
    }

    /// Returns the time of its last step, in milliseconds since the epoch.
    pub fn updated_ms(&self) -> u64 {
        self.steps.last().map_or(self.created_ms, |step| step.at_ms)
    }
}
