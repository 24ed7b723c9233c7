//! Applies the caller's budget to a direct call, without trusting the caller's sidecar.
//!
//! This side charges nothing. It refuses a call that the caller's credit does not cover, and its
//! records let the nucleus charge the usage that the caller does not report.

use crate::credit_book::{Counted, CreditBook, RECEIPT_AGE_MAX, Shortfall};
use crate::link::{FailureLog, Link};
use crate::replica::Replica;
use crate::rounds::Rounds;
use crate::shipper::Shipper;
use futures_util::future::BoxFuture;
use kgents_audit::event::read_timestamp;
use kgents_audit::{AgentAuditEvent, Intent};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_exchange::Refusal;
use kgents_peer::credit::{CALLERS_MAX, CREDIT, CallerCredit, CreditAnswer, CreditRequest};
use kgents_peer::receipt;
use kgents_types::caller::display;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use smol_str::SmolStr;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tracing::debug;

/// The published credit includes a record well within this time after the nucleus has it.
const PUBLISHED_AFTER: Duration = Duration::from_secs(1);
/// A receipt is seldom older than this when its call arrives.
const RECEIPT_AGE_MS_USUAL: u64 = 5000;
const USE_OWN_SIDECAR: &str = "send the call to your own sidecar, or to the nucleus";

pub struct Credit {
    link: Arc<Link>,
    replica: Arc<Replica>,
    book: Mutex<CreditBook>,
    /// The callers whose exact credit the next round asks for.
    wanted: Mutex<BTreeSet<SmolStr>>,
    rounds: Rounds,
}

/// Checks that a call names a recent event of the caller's sidecar. The nucleus can charge no other call.
pub fn check_receipt(caller_event: Option<&str>, now_ms: u64) -> Result<(), Failure> {
    let Some(began_ms) = caller_event.and_then(receipt::began_ms) else {
        debug!("refusing a direct call without a receipt");
        let message = "this port takes messages and tool calls only from other sidecars, \
                       which charge them to a budget";
        return Err(denial("no-receipt", message).hint(USE_OWN_SIDECAR));
    };
    let age_ms = began_ms.abs_diff(now_ms);
    if Duration::from_millis(age_ms) <= RECEIPT_AGE_MAX {
        return Ok(());
    }
    debug!(age_ms, "refusing a direct call whose receipt is not recent");
    let message = format!(
        "the clocks of the two sidecars differ by {} s",
        age_ms / 1000
    );
    Err(Failure::new(FailureKind::Unavailable, message)
        .hint("synchronise the clocks of their machines")
        .undelivered())
}

/// Whether the receipt of a call was older than usual when the call arrived.
pub fn had_old_receipt(event: &AgentAuditEvent) -> bool {
    let receipt = event.metadata.caller_event.as_deref();
    let times = receipt
        .and_then(receipt::began_ms)
        .zip(read_timestamp(&event.spec.timestamp));
    times.is_some_and(|(began_ms, arrived_ms)| {
        arrived_ms.saturating_sub(began_ms) > RECEIPT_AGE_MS_USUAL
    })
}

impl Credit {
    pub fn new(link: Arc<Link>, replica: Arc<Replica>) -> Self {
        Self {
            link,
            replica,
            book: Mutex::default(),
            wanted: Mutex::default(),
            rounds: Rounds::default(),
        }
    }

    /// Reserves `tokens` of the caller's credit. A nucleus of an earlier release publishes no credit.
    pub fn reserve(&self, intent: &Intent, caller: &SmolStr, tokens: u64) -> Result<(), Failure> {
        let settings = self.replica.settings.load();
        if !settings.as_ref().is_none_or(|settings| settings.has_credit) {
            return Ok(());
        }
        let tables = self.replica.credit.read();
        let call = (&intent.event, caller);
        let is_cut_off = !self.link.is_up();
        let now = (Instant::now(), is_cut_off);
        let reserved = self.book.lock().reserve(call, tokens, &tables, now);
        reserved.map_err(|shortfall| {
            debug!(
                tokens,
                ?shortfall,
                "the caller's credit does not cover a call"
            );
            let mut failure = refusal(caller, tokens, shortfall);
            // Another replica of the agent may still reach the nucleus.
            failure.is_undelivered = is_cut_off;
            failure
        })
    }

    /// Ends the reservation of an event.
    pub fn settle(&self, event: &str, used: u64, counted: Counted) {
        self.book.lock().settle(event, used, counted);
    }

    /// Waits for the caller's exact credit. Resolves to whether calls have ended meanwhile: the caller
    /// may have reported them, so they can count twice until the next answer.
    pub fn ask_nucleus(&self, caller: SmolStr) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let round = || async {
                self.wanted.lock().insert(caller.clone());
                self.rounds.request().await.then_some(())
            };
            let answered = self.link.reachability.through_failover(round).await;
            answered.is_some() && self.book.lock().has_served(&caller)
        })
    }

    /// Asks for exact credits, and forgets the calls that the published credit includes, for ever.
    pub async fn keep_current(&self, shipper: &Shipper) {
        let asking = async {
            let mut failure_log = FailureLog::default();
            loop {
                let round = async {
                    let asked = self.ask(shipper).await;
                    failure_log.note("get the credit of a caller", &asked);
                    asked.is_ok()
                };
                self.rounds.run(round).await;
                self.rounds.due(PUBLISHED_AFTER).await;
            }
        };
        let forgetting = async {
            loop {
                let shipped = shipper.position();
                tokio::time::sleep(PUBLISHED_AFTER).await;
                self.book.lock().forget_before(shipped, Instant::now());
            }
        };
        tokio::join!(asking, forgetting);
    }

    async fn ask(&self, shipper: &Shipper) -> Result<(), Failure> {
        let wanted = Vec::from_iter(std::mem::take(&mut *self.wanted.lock()));
        if !wanted.is_empty() && shipper.unshipped() > 0 {
            shipper.ship_now().await;
        }
        let shipped = shipper.position();
        for callers in wanted.chunks(CALLERS_MAX) {
            let request = CreditRequest {
                id: self.link.id.clone(),
                callers: callers.iter().map(SmolStr::to_string).collect(),
            };
            let answer: CreditAnswer = self.link.ask(CREDIT, &request).await?;
            let tables = self.replica.credit.read();
            let mut book = self.book.lock();
            for (caller, credit) in callers.iter().zip(answer.callers) {
                book.set_exact(caller, (credit, shipped), &tables, Instant::now());
            }
        }
        Ok(())
    }
}

fn denial(rule: &str, message: &str) -> Failure {
    Refusal::naming_rule(rule, Failure::new(FailureKind::Denied, message))
}

fn refusal(caller: &str, tokens: u64, shortfall: Shortfall) -> Failure {
    let caller = display(caller);
    let exhausted = |message: String, available: u64, seconds: u64| {
        Failure::new(FailureKind::BudgetExhausted, message)
            .fact("available", available.to_string())
            .fact(RETRY_AFTER_FACT, seconds.to_string())
    };
    match shortfall {
        Shortfall::Published { available } => {
            let message = format!(
                "the lease of `{caller}` has {available} tokens left, but {tokens} were requested"
            );
            exhausted(message, available, 1)
                .hint("it is renewed when the nucleus can be reached again")
        }
        Shortfall::Exact { credit, available } => match credit {
            CallerCredit::Open {
                retry_after_seconds,
                ..
            } => {
                let message = format!(
                    "`{caller}` has {available} tokens available, but {tokens} were requested"
                );
                exhausted(message, available, retry_after_seconds)
                    .hint("ask b-gent for the balance, or raise the limit in the Budget")
            }
            CallerCredit::NoSidecar => {
                let message = format!("`{caller}` has no sidecar that may call this one");
                denial("no-sidecar", &message).hint(USE_OWN_SIDECAR)
            }
            CallerCredit::Forged => {
                let message = format!(
                    "`{caller}` has sent this agent a call with a forged receipt, so its direct \
                     calls are refused for an hour"
                );
                denial("forged-receipt", &message).hint(format!(
                    "its certificate may be stolen; revoke it with: kgents identity revoke {caller}"
                ))
            }
        },
    }
}
