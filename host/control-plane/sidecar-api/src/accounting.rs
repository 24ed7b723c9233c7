//! Accepts the spending and audit records of sidecars. A sidecar may report only for its own agent.

use crate::evidence::Facts;
use crate::shipped::{Sender, SidecarRelation};
use crate::sidecars::Sidecars;
use bytes::Bytes;
use kgents_budget::Entry;
use kgents_budget::lease::{LeaseLimits, Renewal};
use kgents_directory::Directory;
use kgents_peer::messages::{Acknowledgement, Batch, LeaseAnswer, LeaseRequest, PermitsAnswer};
use kgents_peer::server::json;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Policy as _, PolicyDecision, PolicyRequest, Resource};
use kgents_ports::{blocking, interrupted};
use kgents_reflex_host::reflexes::PermitRequest;
use kgents_types::Failure;
use kgents_types::audit::ActionType;
use std::sync::Arc;
use tokio::sync::OwnedSemaphorePermit;

/// The most permits in one request, over all its limits. Each is taken under the global lock.
const PERMITS_MAX: u32 = 100_000;
/// The longest name of a caller: the SPIFFE ID of another trust domain.
const CALLER_BYTES_MAX: usize = 300;

/// The calling identity and its concurrency permit, which is held until the work ends.
pub(crate) type Admission = (Principal, OwnedSemaphorePermit);

/// Bounds the name under which a sidecar sends the text of a failure.
const EVENT_CHARS_MAX: usize = 128;

impl Sidecars {
    pub(crate) async fn lease(
        self: Arc<Self>,
        principal: Principal,
        query: LeaseRequest,
    ) -> Result<Bytes, Failure> {
        let LeaseRequest { id, report } = query;
        let holders = {
            let mut members = self.members.lock();
            members.own(&principal, &id)?;
            members.neighbours(&principal)
        };
        to_completion(async move {
            let journal = &self.services.journal;
            let event = |renewal: &Renewal| {
                let description = describe_entries(&renewal.entries);
                let mut event =
                    self.event(ActionType::Lease, principal.svid(), &id, &description, None);
                event.spec.processing.claimed_tokens = renewal.claimed_tokens;
                event
            };
            let limits = LeaseLimits {
                holders,
                claim_tokens_max: self.services.exchange.limits.claim_tokens_max,
            };
            let answer = journal
                .renew_lease(&id, (&principal, report), limits, event)
                .await?;
            // Before the tokens that were given back can pay for other calls.
            self.charge_unreported(Some(&principal));
            let now_ms = self.services.clock.now_ms();
            Ok(journal.ledger(|ledger| {
                let account = ledger.payer(&principal);
                let retry_after_seconds =
                    ledger.retry_after_seconds(&account, report.needed, now_ms);
                json(&LeaseAnswer {
                    answer,
                    account: account.into(),
                    retry_after_seconds,
                    allowance_tokens: Some(self.settings().allowance_tokens),
                })
            }))
        })
        .await
    }

    pub(crate) async fn permits(
        self: Arc<Self>,
        (principal, permit): Admission,
        requests: Vec<PermitRequest>,
    ) -> Result<Bytes, Failure> {
        let view = self.views.lock().get(principal.svid()).cloned();
        let Some(view) = view else {
            return Ok(json(&PermitsAnswer { lent: Vec::new() }));
        };
        let view = view.lock_owned().await;
        blocking(move || {
            let _permit = permit;
            let quota = self.quotas.of(&principal);
            let mut left = PERMITS_MAX;
            let directory = self.services.registry.directory();
            // A caller that may not invoke an agent must not use up the limits on it.
            let may_call = |agent: &str| {
                Some(agent) == self.served(&principal)
                    || matches!(
                        self.denial(&directory, &principal, Action::Invoke, agent),
                        Ok(None)
                    )
            };
            let lend = |mut request: PermitRequest| {
                let limit = &request.limit;
                if !view.has_limit(limit)
                    || !limit.agent_name().is_none_or(may_call)
                    || limit
                        .caller
                        .as_ref()
                        .is_some_and(|name| name.len() > CALLER_BYTES_MAX)
                    || !quota.admits_bucket(limit, quota.now())
                {
                    tracing::debug!(
                        caller = %principal.display_name(),
                        reflex = %limit.reflex,
                        "refusing a sidecar the permits of a rate limit"
                    );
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
        (principal, permit): Admission,
        batch: Batch,
    ) -> Result<Bytes, Failure> {
        self.members.lock().own(&principal, &batch.id)?;
        for (event, text) in batch
            .failures
            .iter()
            .take(kgents_peer::messages::FAILURES_MAX)
        {
            let text = kgents_ports::FailureText::new(&text.message, &text.hint, &text.detail);
            let event = kgents_types::json::clip(event, EVENT_CHARS_MAX);
            self.services
                .journal
                .failure_texts
                .insert(&batch.id, &event, text);
        }
        let lock = Arc::clone(self.batch_locks.lock().entry(batch.id.clone()).or_default());
        let one_at_a_time = lock.lock_owned().await;
        to_completion(async move {
            let _held = (permit, one_at_a_time);
            let mut view = self.view(&principal).lock_owned().await;
            let from = match &batch.continuity {
                Some(log) => self.reconcile(&principal, &batch, log).await?,
                None => Some(batch.from),
            };
            let id = batch.id;
            let mut records = batch.records;
            let Some(from) = from.filter(|_| batch.continuity.is_none() || !records.is_empty())
            else {
                return Ok(self.position(&id));
            };
            let known = self
                .services
                .journal
                .sidecar(&id)
                .map(|account| account.shipped);
            records.retain(|(index, _)| known.is_none_or(|known| from <= known && known <= *index));
            let sidecars = Arc::clone(&self);
            let sidecar = id.clone();
            let records = blocking(move || {
                let exchange = &sidecars.services.exchange;
                let directory = sidecars.services.registry.directory();
                let sender = Sender {
                    id: &sidecar,
                    principal: &principal,
                    cluster: &exchange.cluster,
                    agent: match directory.agent(principal.agent_name()) {
                        Some(agent) if principal.serves(agent) => SidecarRelation::Own,
                        Some(_) => SidecarRelation::Foreign,
                        None => SidecarRelation::Unregistered,
                    },
                    now_ms: exchange.clock.now_ms(),
                    claim_tokens_max: exchange.limits.claim_tokens_max,
                    chain_age_ms_max: exchange.delegation.settings.age_ms_max,
                };
                let mut served = sidecars.served_calls(&principal, &records);
                let mut facts = Facts {
                    sidecars: &sidecars,
                    sender: &sender,
                    directory: &directory,
                    quota: &sidecars.quotas.of(&principal),
                    called: &mut view.called,
                    open_calls: None,
                    failure: None,
                };
                let admitted = sender.admit(records, &mut facts);
                served.retain(|call| call.is_among(&admitted));
                facts.failure.map_or(Ok((admitted, served)), Err)
            });
            let (records, served) = records.await?;
            let shipped = self.services.journal.ingest(&id, from, records).await?;
            self.count_served(&served, shipped);
            Ok(match batch.continuity {
                Some(_) => self.position(&id),
                None => json(&Acknowledgement::Count(shipped)),
            })
        })
        .await
    }

    /// Acknowledges how many of a sidecar's records the audit trail has.
    fn position(&self, id: &str) -> Bytes {
        let account = self.services.journal.sidecar(id).unwrap_or_default();
        json(&Acknowledgement::Position {
            shipped: account.shipped,
            fingerprint: account.fingerprint,
        })
    }

    /// Returns the registered agent that this identity belongs to.
    pub(crate) fn served<'a>(&self, principal: &'a Principal) -> Option<&'a str> {
        let name = principal.agent_name();
        let directory = self.services.registry.directory();
        directory
            .agent(name)
            .is_some_and(|agent| principal.serves(agent))
            .then_some(name)
    }

    /// Returns the decision that denies `principal` either `list` or `action` on a registered agent, if any.
    pub(crate) fn denial(
        &self,
        directory: &Directory,
        principal: &Principal,
        action: Action,
        agent: &str,
    ) -> Result<Option<PolicyDecision>, Failure> {
        let Some(agent) = directory.agent(agent) else {
            return Ok(None);
        };
        let requests =
            [Action::List, action].map(|action| PolicyRequest::new(action, Resource::Agent(agent)));
        let decisions = self.services.policies.judge(principal, &requests)?;
        Ok(decisions.into_iter().find(|decision| !decision.allowed))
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
        Entry::Refund { charged, .. } => Some(format!("refunded {}", charged.tokens)),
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
    tokio::spawn(work).await.map_err(interrupted)?
}
