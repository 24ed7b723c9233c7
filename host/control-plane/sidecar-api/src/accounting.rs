//! Accepts the spending and audit records of sidecars. A sidecar may report only for its own agent.

use crate::quota::Quota;
use crate::shipped::{Evidence, Sender, Served, is_at, unverified};
use crate::sidecars::Sidecars;
use bytes::Bytes;
use kgents_audit::{AgentAuditEvent, DecisionOutcome, Record};
use kgents_budget::Entry;
use kgents_budget::lease::{LeaseLimits, Renewal};
use kgents_directory::Directory;
use kgents_exchange::exchange::{blocking, bug};
use kgents_exchange::ownership::{TaskOwner, caller};
use kgents_exchange::ports::{Action, Policy as _, PolicyDecision, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_peer::identity;
use kgents_peer::messages::{Batch, LeaseAnswer, LeaseRequest, OwnersRequest, PermitsAnswer};
use kgents_peer::receipt::ReceiptKey;
use kgents_peer::server::json;
use kgents_reflex_host::reflexes::PermitRequest;
use kgents_types::Failure;
use std::collections::HashSet;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// The most permits in one request, over all its limits. Each is taken under the global lock.
const PERMITS_MAX: u32 = 100_000;
/// The longest name of a caller: the SPIFFE ID of another trust domain.
const CALLER_BYTES_MAX: usize = 300;

/// An identity and a permit of its quota, which is held until the work ends.
type Turn = (Principal, OwnedSemaphorePermit);

impl Sidecars {
    pub(crate) async fn lease(
        self: Arc<Self>,
        who: Principal,
        query: LeaseRequest,
    ) -> Result<Bytes, Failure> {
        let LeaseRequest { id, report } = query;
        let holders = {
            let mut members = self.members.lock();
            members.own(&who, &id)?;
            members.neighbours(&who)
        };
        to_completion(async move {
            let journal = &self.services.journal;
            let event = |renewal: &Renewal| {
                let description = describe_entries(&renewal.entries);
                let mut event = self.event("LEASE", who.svid(), &id, &description, None);
                event.spec.processing.claimed_tokens = renewal.claimed_tokens;
                event
            };
            let limits = LeaseLimits {
                holders,
                claim_tokens_max: self.services.exchange.limits.claim_tokens_max,
            };
            let answer = journal
                .renew_lease(&id, (&who, report), limits, event)
                .await?;
            let now_ms = self.services.clock.now_ms();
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

    pub(crate) async fn permits(
        self: Arc<Self>,
        (who, turn): Turn,
        requests: Vec<PermitRequest>,
    ) -> Result<Bytes, Failure> {
        let view = self.views.lock().get(who.svid()).cloned();
        let Some(view) = view else {
            return Ok(json(&PermitsAnswer { lent: Vec::new() }));
        };
        let view = view.lock_owned().await;
        blocking(move || {
            let (_turn, quota, mut left) = (turn, self.quotas.of(&who), PERMITS_MAX);
            let directory = self.services.registry.directory();
            // A caller that may not invoke an agent must not use up the limits on it.
            let may_call = |agent: &String| {
                Some(&**agent) == self.served(&who)
                    || matches!(
                        self.denial(&directory, &who, Action::Invoke, agent),
                        Ok(None)
                    )
            };
            let lend = |mut request: PermitRequest| {
                let limit = &request.limit;
                if !view.has_limit(limit)
                    || !limit.agent.as_ref().is_none_or(may_call)
                    || limit
                        .caller
                        .as_ref()
                        .is_some_and(|name| name.len() > CALLER_BYTES_MAX)
                    || !quota.keep_bucket(limit, quota.now())
                {
                    return None;
                }
                request.permits = request.permits.min(left);
                let lent = self.services.reflexes.lend_permits(&request)?;
                left = left.saturating_sub(lent.permits);
                Some(lent)
            };
            let lent = requests.into_iter().map(lend).collect();
            Ok(json(&PermitsAnswer { lent }))
        })
        .await
    }

    pub(crate) async fn ingest(
        self: Arc<Self>,
        (who, turn): Turn,
        batch: Batch,
    ) -> Result<Bytes, Failure> {
        let Batch {
            id,
            from,
            mut records,
        } = batch;
        self.members.lock().own(&who, &id)?;
        to_completion(async move {
            let (_turn, mut view) = (turn, self.view(&who).lock_owned().await);
            let known = self
                .services
                .journal
                .sidecar(&id)
                .map(|account| account.shipped);
            records.retain(|(index, _)| known.is_none_or(|known| from <= known && known <= *index));
            let (sidecars, sidecar) = (Arc::clone(&self), id.clone());
            let records = blocking(move || {
                let exchange = &sidecars.services.exchange;
                let directory = sidecars.services.registry.directory();
                let sender = Sender {
                    id: &sidecar,
                    who: &who,
                    cluster: &exchange.cluster,
                    agent: match directory.agent(identity::agent_name(&who)) {
                        Some(agent) if identity::serves(&who, agent) => Served::Own,
                        Some(_) => Served::Foreign,
                        None => Served::Unregistered,
                    },
                    now_ms: exchange.clock.now_ms(),
                    claim_tokens_max: exchange.limits.claim_tokens_max,
                };
                let without_receipts = sidecars.members.lock().without_receipts();
                let mut facts = Facts {
                    sidecars: &sidecars,
                    sender: &sender,
                    directory: &directory,
                    quota: &sidecars.quotas.of(&who),
                    called: &mut view.called,
                    without_receipts,
                    failure: None,
                };
                let admitted = sender.admit(records, &mut facts);
                facts.failure.map_or(Ok(admitted), Err)
            });
            let records = records.await?;
            Ok(json(
                &self.services.journal.ingest(&id, from, records).await?,
            ))
        })
        .await
    }

    /// Looks up task owners. A sidecar may see its agent's tasks, and those that its agent serves.
    pub(crate) async fn owners(
        &self,
        (who, turn): Turn,
        query: OwnersRequest,
    ) -> Result<Bytes, Failure> {
        let served = self.served(&who).map(str::to_owned);
        let catalog = Arc::clone(&self.services.exchange.catalog);
        blocking(move || {
            let _turn = turn;
            let owner = |agent: &str, task: &str| TaskOwner {
                agent: agent.to_owned(),
                task: task.to_owned(),
                caller: query.caller.clone(),
            };
            let is_own = query.caller == caller(&who);
            let mut owners = Vec::new();
            for (name, is_own) in [(&query.caller, is_own), (&unverified(&query.caller), false)] {
                let mut found = Vec::new();
                match &query.task {
                    _ if !is_own && served.is_none() => {}
                    Some(task) => {
                        let agents = catalog.owners(name, task)?;
                        found.extend(agents.iter().map(|agent| owner(agent, task)));
                    }
                    None => {
                        for (agent, tasks) in catalog.owned(name)? {
                            found.extend(tasks.iter().map(|task| owner(&agent, task)));
                        }
                    }
                }
                found.retain(|action| {
                    is_own || served.as_ref().is_some_and(|agent| is_at(action, agent))
                });
                owners.append(&mut found);
            }
            Ok(json(&owners))
        })
        .await
    }

    /// Returns the registered agent that this identity belongs to.
    fn served<'a>(&self, who: &'a Principal) -> Option<&'a str> {
        let (name, directory) = (
            identity::agent_name(who),
            self.services.registry.directory(),
        );
        directory
            .agent(name)
            .is_some_and(|agent| identity::serves(who, agent))
            .then_some(name)
    }

    /// Returns the decision that denies `who` the listing of a registered agent, or this action on it.
    fn denial(
        &self,
        directory: &Directory,
        who: &Principal,
        action: Action,
        agent: &str,
    ) -> Result<Option<PolicyDecision>, Failure> {
        let Some(agent) = directory.agent(agent) else {
            return Ok(None);
        };
        let asks =
            [Action::List, action].map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
        let decisions = self.services.policies.judge(who, &asks)?;
        Ok(decisions.into_iter().find(|decision| !decision.allowed))
    }
}

/// The evidence for one batch of records.
struct Facts<'a> {
    sidecars: &'a Sidecars,
    sender: &'a Sender<'a>,
    directory: &'a Directory,
    quota: &'a Quota,
    called: &'a mut HashSet<String>,
    without_receipts: HashSet<String>,
    /// Set if the policies could not be evaluated. The sidecar then ships the batch again.
    failure: Option<Failure>,
}

impl Evidence for Facts<'_> {
    fn denial(
        &mut self,
        target: &str,
        is_invoke: bool,
        data_class: Option<&str>,
    ) -> Option<String> {
        if self.failure.is_some() || target == "mesh" || self.called.contains(target) {
            return None;
        }
        let action = if is_invoke {
            Action::Invoke
        } else {
            Action::List
        };
        let ask = |who| self.sidecars.denial(self.directory, who, action, target);
        // An event's class may be the caller's declaration or the card's.
        let declaring = data_class.map(|class| self.sender.who.clone().declaring(class));
        let denial = match (ask(self.sender.who), &declaring) {
            (Ok(Some(_)), Some(declaring)) => ask(declaring),
            (denial, _) => denial,
        };
        if is_invoke && matches!(denial, Ok(None)) && self.directory.agent(target).is_some() {
            self.called.insert(target.to_owned());
        }
        let denial = denial.map_err(|failure| self.failure = Some(failure));
        Some(denial.ok()??.policy.to_string())
    }

    fn proves_caller(&mut self, svid: &str, caller_event: Option<&str>, index: u64) -> bool {
        let key = ReceiptKey::new(&self.sidecars.receipt_key.derive(svid));
        let callee = identity::agent_name(self.sender.who);
        let Some(receipt) = caller_event.filter(|text| key.verifies(text, callee)) else {
            return caller_event.is_some() && self.without_receipts.contains(svid);
        };
        let hasher = BuildHasherDefault::<DefaultHasher>::default();
        let (receipt, record) = (
            hasher.hash_one(receipt),
            hasher.hash_one((self.sender.id, index)),
        );
        let first = self
            .sidecars
            .receipts
            .get_or_insert_with(&receipt, || Ok::<_, ()>(record));
        first == Ok(record)
    }

    fn has_room(&mut self, record: &Record) -> bool {
        self.quota.keep_record(record)
    }

    fn rejection(&mut self, what: &str) -> AgentAuditEvent {
        let (svid, id) = (self.sender.who.svid(), self.sender.id);
        let mut event = self
            .sidecars
            .event("SIDECAR", svid, id, what, Some("RECORD_REJECTED"));
        event.spec.decision.outcome = DecisionOutcome::Denied;
        event
    }
}

fn describe_entries(entries: &[Entry]) -> String {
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

/// Runs `work` to completion, even if the sidecar disconnects.
async fn to_completion(
    work: impl Future<Output = Result<Bytes, Failure>> + Send + 'static,
) -> Result<Bytes, Failure> {
    tokio::spawn(work).await.map_err(|_| bug())?
}
