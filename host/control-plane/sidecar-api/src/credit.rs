//! Applies the callers' budgets at the callees' sidecars: publishes each caller's credit, and has the
//! usage charged that callees prove and the caller does not report.

use crate::accounting::Admission;
use crate::credit_tables::{Tables, rounded};
use crate::receipts::{Finding, ServedCall};
use crate::sidecars::Sidecars;
use bytes::Bytes;
use kgents_peer::credit::{CALLERS_MAX, CallerCredit, CreditAnswer, CreditRequest};
use kgents_peer::identity;
use kgents_peer::server::json;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, blocking};
use kgents_types::Failure;
use kgents_types::audit::ActionType;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::{debug, warn};

/// How long a callee refuses a caller that has sent it a forged receipt.
const FORGED_FOR: Duration = Duration::from_secs(3600);

impl Sidecars {
    /// The tables to publish. They are the same `Arc` until one changes.
    pub(crate) fn credit_tables(&self) -> Arc<Tables> {
        let credits = &mut *self.credits.lock();
        let before = (credits.callers.len(), credits.forged.len());
        credits.forged.retain(|_, at| at.elapsed() < FORGED_FOR);
        let members = self.members.lock();
        let active = members.all.values().filter(|member| member.is_active());
        let active: BTreeSet<&String> = active.map(|member| &member.svid).collect();
        credits.callers.retain(|svid, _| active.contains(svid));
        credits.is_changed |= before != (credits.callers.len(), credits.forged.len());
        for svid in active {
            if !credits.callers.contains_key(svid)
                && let Some(caller) = identity::principal(svid, &self.settings().trust_domain)
            {
                credits.callers.insert(svid.clone(), (caller, 0));
            }
        }
        drop(members);
        let callers = credits.callers.values().map(|(caller, _)| caller.clone());
        let current = self.services.journal.credits(&callers.collect::<Vec<_>>());
        for ((_, published), credit) in credits.callers.values_mut().zip(current) {
            let tokens = rounded(*published, credit.leased);
            credits.is_changed |= std::mem::replace(published, tokens) != tokens;
        }
        if std::mem::take(&mut credits.is_changed) {
            credits.tables = Arc::new(credits.build_tables(self.mesh_namespace()));
        }
        Arc::clone(&credits.tables)
    }

    /// Answers a callee whose published credit does not cover a call.
    pub(crate) async fn exact_credit(
        self: Arc<Self>,
        (callee, permit): Admission,
        request: CreditRequest,
    ) -> Result<Bytes, Failure> {
        self.members.lock().own(&callee, &request.id)?;
        blocking(move || {
            let _permit = permit;
            let callers = request.callers.iter().take(CALLERS_MAX);
            let callers = callers.map(|caller| self.credit_at(&callee, caller));
            Ok(json(&CreditAnswer {
                callers: callers.collect::<Result<_, _>>()?,
            }))
        })
        .await
    }

    fn credit_at(&self, callee: &Principal, svid: &str) -> Result<CallerCredit, Failure> {
        let pair = (callee.svid().to_owned(), svid.to_owned());
        if self.credits.lock().forged.contains_key(&pair) {
            return Ok(CallerCredit::Forged);
        }
        let (Some(caller), Some(agent)) = (self.with_sidecar(svid), self.served(callee)) else {
            return Ok(CallerCredit::NoSidecar);
        };
        // A sidecar learns nothing about the budgets of those who cannot call it.
        let directory = self.services.registry.directory();
        if caller.leaves_its_tenant(callee.namespace(), self.mesh_namespace())
            || self
                .denial(&directory, &caller, Action::List, agent)?
                .is_some()
        {
            return Ok(CallerCredit::NoSidecar);
        }
        let journal = &self.services.journal;
        let credit = journal.credits(std::slice::from_ref(&caller)).pop();
        let credit = credit.unwrap_or_default();
        let needed = directory
            .agent(agent)
            .map_or(1, |agent| agent.reserve_tokens());
        let now_ms = self.services.clock.now_ms();
        Ok(CallerCredit::Open {
            tokens: credit.spendable,
            leased: credit.leased,
            retry_after_seconds: journal.ledger(|ledger| {
                ledger.retry_after_seconds(&ledger.payer(&caller), needed, now_ms)
            }),
        })
    }

    /// Counts the calls among a callee's first `shipped` records against their callers.
    pub(crate) fn count_served(&self, calls: &[ServedCall], shipped: u64) {
        let now_ms = self.services.clock.now_ms();
        let trust_domain = &self.settings().trust_domain;
        for call in calls.iter().filter(|call| call.index < shipped) {
            let finding = self.credits.lock().receipts.judge(call, now_ms);
            match finding {
                Finding::Counts => {
                    if let Some(caller) = identity::principal(&call.caller, trust_domain) {
                        self.services.journal.add_served(&caller, call.tokens);
                    }
                }
                Finding::Forged => self.end_credit(call),
                Finding::Repeated | Finding::TooOld => {
                    debug!(event = call.event, ?finding, "not counting a served call");
                }
            }
        }
    }

    fn end_credit(&self, call: &ServedCall) {
        // Other names have no credit anyway, and must not fill the memory.
        let Some(caller) = self.with_sidecar(&call.caller) else {
            return;
        };
        let credits = &mut *self.credits.lock();
        let pair = (call.callee.clone(), call.caller.clone());
        if credits.forged.insert(pair, Instant::now()).is_none() {
            warn!(
                caller = %caller.display_name(),
                event = call.event,
                "a sidecar reports a call with a forged receipt, and refuses that caller for an hour"
            );
            credits.is_changed = true;
            self.wake.notify_one();
        }
    }

    /// Charges the unreported usage that is due, of `only` or else of every identity.
    pub(crate) fn charge_unreported(&self, only: Option<&Principal>) {
        let event = |caller: &Principal, tokens| {
            let text = format!("spent {tokens} on direct calls that it has not reported");
            self.event(ActionType::Lease, caller.svid(), caller.name(), &text, None)
        };
        if let Err(failure) = self.services.journal.charge_unreported(only, event) {
            debug!(%failure.message, "cannot charge unreported calls yet");
        }
    }

    /// The identity with this SPIFFE ID, if it has an active sidecar.
    fn with_sidecar(&self, svid: &str) -> Option<Principal> {
        let members = self.members.lock();
        let mut all = members.all.values();
        let is_active = all.any(|member| member.is_active() && member.svid == svid);
        identity::principal(svid, &self.settings().trust_domain).filter(|_| is_active)
    }

    fn mesh_namespace(&self) -> Option<&str> {
        self.settings().published.mesh_namespace.as_deref()
    }
}
