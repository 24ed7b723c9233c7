//! Takes in what sidecars spent and recorded. A sidecar speaks only for its own agent.

use crate::sidecars::Sidecars;
use bytes::Bytes;
use kgents_audit::{DecisionOutcome, Record};
use kgents_budget::Entry;
use kgents_budget::lease::{LeaseLimits, Renewal};
use kgents_exchange::exchange::{blocking, bug};
use kgents_exchange::ownership::{TaskOwner, caller, conversations_with};
use kgents_exchange::principal::Principal;
use kgents_peer::identity;
use kgents_peer::messages::{
    Batch, Carried, LeaseAnswer, LeaseRequest, OwnersRequest, PermitsAnswer,
};
use kgents_peer::server::json;
use kgents_reflex_host::reflexes::PermitRequest;
use kgents_store::journal::Shipped;
use kgents_types::{Failure, FailureKind};
use std::sync::Arc;

impl Sidecars {
    pub(crate) async fn lease(
        self: Arc<Self>,
        who: Principal,
        asked: LeaseRequest,
    ) -> Result<Bytes, Failure> {
        let LeaseRequest { id, report } = asked;
        let holders = {
            let mut members = self.members.lock();
            members.own(&who, &id)?;
            members.active()
        };
        to_completion(async move {
            let journal = &self.nucleus.journal;
            let event = |renewal: &Renewal| {
                let described = described(&renewal.entries);
                let mut event = self.event("LEASE", (who.svid(), &id), &described, None);
                event.spec.processing.claimed_tokens = renewal.claimed_tokens;
                event
            };
            let limits = LeaseLimits {
                holders,
                claim_tokens_max: self.nucleus.exchange.limits.claim_tokens_max,
            };
            let answer = journal
                .renew_lease(&id, (&who, report), limits, event)
                .await?;
            let now_ms = self.nucleus.exchange.clock.now_ms();
            Ok(journal.ledger(|ledger| {
                let account = ledger.payer(&who);
                let retry_after_seconds =
                    ledger.retry_after_seconds(&account, report.needed, now_ms);
                json(&LeaseAnswer {
                    answer,
                    account,
                    retry_after_seconds,
                })
            }))
        })
        .await
    }

    pub(crate) fn permits(&self, who: &Principal, requests: &[PermitRequest]) -> Bytes {
        let served = self.served(who);
        let lend = |request: &PermitRequest| {
            let limit = &request.limit;
            let is_as_caller = limit
                .caller
                .as_ref()
                .is_none_or(|caller| caller == who.entity());
            let is_as_callee = served.is_some()
                && limit
                    .agent
                    .as_deref()
                    .is_none_or(|agent| Some(agent) == served);
            (is_as_caller || is_as_callee).then(|| self.nucleus.reflexes.lend_permits(request))?
        };
        json(&PermitsAnswer {
            lent: requests.iter().map(lend).collect(),
        })
    }

    pub(crate) async fn ingest(
        self: Arc<Self>,
        who: Principal,
        batch: Batch,
    ) -> Result<Bytes, Failure> {
        self.members.lock().own(&who, &batch.id)?;
        let served = self.served(&who);
        let check =
            |(index, record): (u64, Record)| shipped(&batch.id, (&who, served), index, record);
        let records = batch
            .records
            .into_iter()
            .map(check)
            .collect::<Result<Vec<_>, _>>()?;
        to_completion(async move {
            Ok(json(
                &self
                    .nucleus
                    .journal
                    .ingest(&batch.id, batch.from, records)
                    .await?,
            ))
        })
        .await
    }

    /// A sidecar learns of its agent's own tasks, and of the tasks and conversations at its agent.
    pub(crate) async fn owners(
        &self,
        who: Principal,
        asked: OwnersRequest,
    ) -> Result<Bytes, Failure> {
        let served = self.served(&who).map(str::to_owned);
        let catalog = Arc::clone(&self.nucleus.exchange.evidence);
        blocking(move || {
            let owner = |agent: &str, task: &str| TaskOwner {
                agent: agent.to_owned(),
                task: task.to_owned(),
                caller: asked.caller.clone(),
            };
            let mut owners = Vec::new();
            match &asked.task {
                Some(task) => owners.extend(
                    catalog
                        .owners(&asked.caller, task)?
                        .iter()
                        .map(|agent| owner(agent, task)),
                ),
                None => {
                    for (agent, tasks) in catalog.owned(&asked.caller)? {
                        owners.extend(tasks.iter().map(|task| owner(&agent, task)));
                    }
                }
            }
            owners.retain(|owner| owner.caller == caller(&who) || is_at(owner, served.as_deref()));
            Ok(json(&owners))
        })
        .await
    }

    /// The agent that `who` is the identity of, if it is registered.
    fn served<'a>(&self, who: &'a Principal) -> Option<&'a str> {
        let (name, directory) = (identity::agent_name(who), self.nucleus.registry.directory());
        directory
            .agent(name)
            .is_some_and(|agent| identity::serves(who, agent))
            .then_some(name)
    }
}

fn is_at(owner: &TaskOwner, agent: Option<&str>) -> bool {
    agent.is_some_and(|agent| match owner.is_task() {
        true => owner.agent == agent,
        false => owner.caller == conversations_with(agent),
    })
}

/// A record as it enters the trail. Owners count only from the agent's own sidecar.
fn shipped(
    id: &str,
    (who, served): (&Principal, Option<&str>),
    index: u64,
    mut record: Record,
) -> Result<Shipped, Failure> {
    let involves =
        |svid: &str, target: &str| svid == who.svid() || target == identity::agent_name(who);
    let (is_own, mut owners) = match &mut record {
        Record::Intent(intent) => (involves(&intent.svid, &intent.target), Carried::new()),
        Record::Outcome(outcome) => {
            outcome.event.metadata.recorded_by = Some(id.to_owned());
            let spec = &outcome.event.spec;
            let is_refusal = spec.decision.outcome != DecisionOutcome::Allowed;
            let owners = outcome
                .carried
                .as_ref()
                .and_then(|raw| serde_json::from_str(raw.get()).ok());
            (
                is_refusal || involves(&spec.agent.svid, &spec.action.target),
                owners.unwrap_or_default(),
            )
        }
    };
    // Checked here, since a record that the log rejects would count as a failure of the disk.
    if !is_own || record.encode(&mut Vec::new()).is_err() {
        let message = format!("record {index} is invalid, or about a call between others");
        return Err(Failure::new(FailureKind::Denied, message));
    }
    owners.retain(|owner| is_at(owner, served));
    Ok(Shipped {
        next: index.saturating_add(1),
        record,
        owners,
    })
}

fn described(entries: &[Entry]) -> String {
    let phrase = |entry: &Entry| match entry {
        Entry::Reserve(reserved) => Some(format!(
            "granted {} of {}",
            reserved.tokens, reserved.account
        )),
        Entry::Settle { reserved, used } => Some(format!(
            "spent {used}, returned {}",
            reserved.tokens.saturating_sub(*used)
        )),
        Entry::Allocate { .. } | Entry::Charge { .. } | Entry::Spend { .. } => None,
    };
    entries
        .iter()
        .filter_map(phrase)
        .collect::<Vec<_>>()
        .join("; ")
}

/// Runs `work` to its end, also if the sidecar disconnects.
async fn to_completion(
    work: impl Future<Output = Result<Bytes, Failure>> + Send + 'static,
) -> Result<Bytes, Failure> {
    tokio::spawn(work).await.map_err(|_| bug())?
}
