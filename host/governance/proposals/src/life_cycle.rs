//! Moves proposals from phase to phase.

use std::collections::{HashMap, HashSet};
use std::sync::{Arc, PoisonError};

use kgents_storage_api::Documents;
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind, error_chain};
use tokio::sync::Mutex;

use crate::proposal::{Author, Draft, Phase, Proposal, Step};
use crate::review::{SUPERSEDED, confirm, review};
use crate::store::Store;
use crate::validation::{REASON_BYTES_MAX, validate};
use crate::world::{World, WriteError};

const HOUR_MS: u64 = 3_600_000;
/// A proposal that has not merged by then expires.
const EXPIRY_MS: u64 = 24 * HOUR_MS;
/// How long to retry a merge or rollback that cannot reach its target.
const RETRY_MS: u64 = HOUR_MS;
/// Finished proposals are kept for 30 days, up to `KEPT_MAX` per tenant. The audit trail keeps
/// their steps.
const KEPT_MS: u64 = 30 * 24 * HOUR_MS;
const KEPT_MAX: usize = 1000;
const OPEN_OF_ONE_MAX: usize = 20;

/// All proposals of a mesh.
pub struct Proposals {
    store: Store,
    world: Box<dyn World>,
    /// Held during each step, so that two steps cannot start from the same version of a proposal.
    stepping: Mutex<()>,
    /// A namespace's merges run one at a time, so that a failure is blamed on the right one.
    merging: Mutex<HashMap<Option<String>, Arc<Mutex<()>>>>,
    /// The proposals that a task is advancing.
    running: std::sync::Mutex<HashSet<String>>,
}

impl Proposals {
    /// Reads the proposals in `folder`.
    ///
    /// # Errors
    /// When one cannot be read.
    pub fn open(folder: impl Into<Documents>, world: Box<dyn World>) -> std::io::Result<Arc<Self>> {
        Ok(Arc::new(Self {
            store: Store::open(folder.into())?,
            world,
            stepping: Mutex::default(),
            merging: Mutex::default(),
            running: Default::default(),
        }))
    }

    /// Lists all proposals, newest first.
    pub fn list(&self) -> Vec<Arc<Proposal>> {
        let mut all: Vec<_> = self.store.all().values().cloned().collect();
        all.sort_by_key(|proposal| std::cmp::Reverse(proposal.created_ms));
        all
    }

    /// Looks up a proposal by its id.
    ///
    /// # Errors
    /// When there is none with this id.
    pub fn get(&self, id: &str) -> Result<Arc<Proposal>, Failure> {
        self.store.all().get(id).cloned().ok_or_else(|| {
            invalid(format!("no proposal has the id `{id}`")).hint("see: kgents proposals list")
        })
    }

    /// Stores a new proposal. [`Self::advance`] reviews it.
    ///
    /// # Errors
    /// For an invalid draft, too many open proposals, or a failing disk.
    pub async fn create(
        &self,
        id: String,
        draft: Draft,
        author: Author,
    ) -> Result<Arc<Proposal>, Failure> {
        validate(&draft)?;
        let Author {
            proposer,
            tenant,
            source,
        } = author;
        let Draft {
            target,
            content,
            tests,
            reason,
            ..
        } = draft;
        let _one_at_a_time = self.stepping.lock().await;
        if self
            .store
            .all()
            .values()
            .filter(|proposal| {
                proposal.proposer == proposer
                    && proposal.tenant == tenant
                    && !proposal.phase.is_terminal()
            })
            .count()
            >= OPEN_OF_ONE_MAX
        {
            return Err(Failure::new(
                FailureKind::Refused,
                format!("you have {OPEN_OF_ONE_MAX} open proposals"),
            )
            .hint("withdraw one with `kgents proposals reject`"));
        }
        let proposal = Proposal {
            id,
            target,
            reason,
            proposer: proposer.clone(),
            source,
            tenant,
            created_ms: self.world.now_ms(),
            phase: Phase::Pending,
            content,
            tests,
            before: None,
            after: None,
            diff: String::new(),
            checks: Vec::new(),
            risk: None,
            approvers: Vec::new(),
            steps: Vec::new(),
        };
        self.commit(proposal, Some(&proposer), "proposed".to_owned())
            .await
    }

    /// Adds an approval.
    ///
    /// # Errors
    /// When the approver is the proposer or has already approved, or the proposal is not awaiting
    /// approval.
    pub async fn approve(
        &self,
        id: &str,
        by: &str,
        comment: &str,
    ) -> Result<Arc<Proposal>, Failure> {
        let _one_at_a_time = self.stepping.lock().await;
        let mut proposal = self.open_in(id, &[Phase::Reviewing])?;
        if proposal.proposer == by {
            return Err(Failure::new(
                FailureKind::Denied,
                "nobody may approve their own proposal",
            ));
        }
        if proposal.approvers.iter().any(|known| known == by) {
            return Err(
                Failure::new(FailureKind::Refused, "you have approved it already")
                    .hint("it needs another approver"),
            );
        }
        proposal.approvers.push(by.to_owned());
        if proposal.is_approved() {
            proposal.phase = Phase::Approved;
        }
        self.commit(proposal, Some(by), commented("approved", comment))
            .await
    }

    /// Rejects a proposal that has not begun to merge.
    ///
    /// # Errors
    /// When the proposal is already merging or has ended.
    pub async fn reject(
        &self,
        id: &str,
        by: &str,
        comment: &str,
    ) -> Result<Arc<Proposal>, Failure> {
        let _one_at_a_time = self.stepping.lock().await;
        let proposal = self.open_in(id, &[Phase::Pending, Phase::Reviewing, Phase::Approved])?;
        self.commit(
            Proposal {
                phase: Phase::Rejected,
                ..proposal
            },
            Some(by),
            commented("rejected", comment),
        )
        .await
    }

    fn open_in(&self, id: &str, phases: &[Phase]) -> Result<Proposal, Failure> {
        let proposal = self.get(id)?;
        if phases.contains(&proposal.phase) {
            Ok(Arc::unwrap_or_clone(proposal))
        } else {
            Err(Failure::new(
                FailureKind::Refused,
                format!("`{id}` is {:?}, so that is not possible", proposal.phase),
            ))
        }
    }

    /// Resumes and expires open proposals, and drops old ones. Call it at the start and
    /// periodically.
    pub fn run_maintenance(self: &Arc<Self>) {
        let (ended, open): (Vec<_>, Vec<_>) = self
            .list()
            .into_iter()
            .partition(|proposal| proposal.phase.is_terminal());
        let mut counts = HashMap::<_, usize>::new();
        for proposal in &ended {
            let count = counts.entry(&proposal.tenant).or_default();
            *count += 1;
            if *count > KEPT_MAX || proposal.updated_ms() + KEPT_MS < self.world.now_ms() {
                self.store.remove(&proposal.id);
            }
        }
        for proposal in open {
            tokio::spawn(Arc::clone(self).advance(proposal.id.clone()));
        }
    }

    /// Runs the proposal until it ends or needs an approval. After a failure,
    /// [`Self::run_maintenance`] retries.
    pub async fn advance(self: Arc<Self>, id: String) {
        let running = || self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if !running().insert(id.clone()) {
            return;
        }
        let mut merging = None;
        while let Ok(current) = self.get(&id) {
            if merging.is_none()
                && matches!(
                    current.phase,
                    Phase::Approved | Phase::Merging | Phase::RollingBack
                )
            {
                let namespace = current.target.namespace.clone();
                let turn = Arc::clone(self.merging.lock().await.entry(namespace).or_default());
                merging = Some(turn.lock_owned().await);
            }
            let Some((next, message)) = self.next(&current).await else {
                break;
            };
            let _one_at_a_time = self.stepping.lock().await;
            // It may have been rejected meanwhile.
            if self.get(&id).is_ok_and(|now| Arc::ptr_eq(&now, &current))
                && self.commit(next, None, message).await.is_err()
            {
                break;
            }
        }
        running().remove(&id);
    }

    /// Does the work of a phase. `None` if the proposal has ended, or has to wait.
    async fn next(&self, current: &Proposal) -> Option<(Proposal, String)> {
        let to = |phase, message: &str| {
            Some((
                Proposal {
                    phase,
                    ..current.clone()
                },
                message.to_owned(),
            ))
        };
        let now_ms = self.world.now_ms();
        let world = &self.world;
        let target = &current.target;
        let before = current.before.as_deref();
        let after = current.after.as_deref();
        let gives_up = now_ms >= current.updated_ms() + RETRY_MS;
        match current.phase {
            Phase::Pending | Phase::Reviewing | Phase::Approved
                if now_ms >= current.created_ms + EXPIRY_MS =>
            {
                to(Phase::Expired, "not merged within 24 hours")
            }
            Phase::Pending => Some(review(&**world, current, &self.list()).await),
            Phase::Approved => Some(confirm(&**world, current, &self.list()).await),
            Phase::Merging => match world.write(target, before, after).await {
                Err(WriteError::Changed) => to(Phase::Superseded, SUPERSEDED),
                Err(WriteError::Failed(error)) => to(Phase::RollingBack, &error_chain(&*error)),
                Ok(()) => match world.verify(current).await {
                    Ok(()) => to(Phase::Merged, "in force"),
                    Err(error) => to(Phase::RollingBack, &error_chain(&*error)),
                },
            },
            Phase::RollingBack => {
                let cause = current.steps.last().map_or("", |step| &step.message);
                match world.write(target, after, before).await {
                    Ok(()) => {
                        world.restored().await;
                        to(Phase::Failed, &format!("rolled back: {cause}"))
                    }
                    Err(WriteError::Changed) => to(
                        Phase::Failed,
                        &format!("not rolled back, since the target has changed again: {cause}"),
                    ),
                    Err(WriteError::Failed(error)) if gives_up => to(
                        Phase::Failed,
                        &format!(
                            "the rollback failed, so restore the target yourself: {}",
                            error_chain(&*error)
                        ),
                    ),
                    Err(WriteError::Failed(_)) => None,
                }
            }
            _ => None,
        }
    }

    async fn commit(
        &self,
        mut proposal: Proposal,
        by: Option<&str>,
        message: String,
    ) -> Result<Arc<Proposal>, Failure> {
        let event = self.world.record(&proposal, by).await?;
        tracing::debug!(
            proposal = proposal.id,
            resource = %proposal.target,
            phase = ?proposal.phase,
            event,
            "proposal took a step"
        );
        proposal.steps.push(Step {
            at_ms: self.world.now_ms(),
            phase: proposal.phase,
            by: by.map(str::to_owned),
            message,
            event,
        });
        self.store.save(proposal).await.map_err(|error| {
            tracing::error!(%error, "cannot store a proposal");
            Failure::new(FailureKind::Unavailable, "cannot store the proposal")
                .hint("check the disk of the data folder")
        })
    }
}

fn commented(verb: &str, comment: &str) -> String {
    match comment.trim() {
        "" => verb.to_owned(),
        comment => format!(
            "{verb}: {}",
            kgents_types::json::clip(comment, REASON_BYTES_MAX)
        ),
    }
}
