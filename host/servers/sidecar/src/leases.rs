//! Holds and renews the sidecar's budget lease and its permits of rate limits.
//!
//! INVARIANT: the wallet changes and its balance is appended to the log under one lock, so the last
//! balance in the log is the newest.

use crate::lease_file::LeaseFile;
use crate::link::{FailureLog, Link};
use crate::replica::Replica;
use crate::rounds::Rounds;
use futures_util::future::BoxFuture;
use kgents_budget::lease::{Answer, Balance, Report, Wallet};
use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_peer::messages::{self, LeaseAnswer, LeaseRequest, PermitsAnswer};
use kgents_ports::{LogPosition, Throttled};
use kgents_reflex_host::reflexes::Reflexes;
use kgents_types::caller::display_account;
use kgents_types::{Failure, FailureKind};
use parking_lot::Mutex;
use smol_str::SmolStr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

/// How often spending is reported, and the lease learns of a changed budget.
const REPORT_EVERY: Duration = Duration::from_secs(5);
/// How often the lease and the permits are checked for running low.
const CHECK_EVERY: Duration = Duration::from_millis(250);
/// How long to cache that the budget is exhausted, so that refusals need no call to the nucleus.
const EXHAUSTED_FOR: Duration = Duration::from_secs(1);

pub struct Leases {
    link: Arc<Link>,
    replica: Arc<Replica>,
    file: LeaseFile,
    began: Instant,
    state: Mutex<State>,
    budget: Rounds,
    permits: Rounds,
}

struct State {
    wallet: Wallet,
    /// The reservations of calls in flight, by event.
    open: foldhash::HashMap<SmolStr, u64>,
    /// The last balance of the previous process, until the nucleus has it.
    previous: Option<Balance>,
    /// The lease that the file names, once this process has written it.
    stored: Option<u64>,
    /// Whether a call waits for tokens.
    is_short: bool,
    reported: Option<Instant>,
    is_exhausted: bool,
    account: String,
    retry_after_seconds: u64,
}

impl Leases {
    pub fn new(link: Arc<Link>, replica: Arc<Replica>, file: LeaseFile, lease: u64) -> Self {
        let previous =
            tokio::task::block_in_place(|| file.last_balance()).unwrap_or_else(|error| {
                let problem = format!("{error:#}");
                tracing::warn!(
                    problem,
                    "cannot settle the previous lease; any rest of it counts as spent"
                );
                None
            });
        let state = State {
            wallet: Wallet::new(lease),
            open: Default::default(),
            previous,
            stored: None,
            is_short: false,
            reported: None,
            is_exhausted: false,
            account: String::new(),
            retry_after_seconds: 1,
        };
        Self {
            link,
            replica,
            file,
            began: Instant::now(),
            state: Mutex::new(state),
            budget: Rounds::default(),
            permits: Rounds::default(),
        }
    }

    /// Reserves tokens for an event, and has `append` log the new balance.
    pub fn reserve(
        &self,
        event: SmolStr,
        tokens: u64,
        append: impl FnOnce(Balance) -> Result<LogPosition, Failure>,
    ) -> Result<LogPosition, Failure> {
        let mut state = self.state.lock();
        if state.wallet.reserve(tokens) {
            state.open.insert(event, tokens);
            // If this fails, the outcome that follows ends the reservation.
            return append(state.wallet.balance());
        }
        let available = state.wallet.available();
        let account = display_account(&state.account);
        let (message, hint, seconds) = if self.link.is_up() {
            (
                format!(
                    "`{account}` has {available} tokens available, but {tokens} were requested"
                ),
                "ask b-gent for the balance, or raise the limit in the Budget",
                state.retry_after_seconds,
            )
        } else {
            (
                format!(
                    "the sidecar's lease has {available} tokens left, but {tokens} were requested"
                ),
                "it is renewed when the nucleus can be reached again",
                1,
            )
        };
        let failure = Failure::new(FailureKind::BudgetExhausted, message).hint(hint);
        Err(failure
            .fact(kgents_types::cause::ACCOUNT, account)
            .fact("available", available.to_string())
            .fact(RETRY_AFTER_FACT, seconds.to_string()))
    }

    /// Ends the reservation of an event. `append` gets the new balance if there was a reservation.
    pub fn settle<T>(
        &self,
        event: &str,
        used: u64,
        append: impl FnOnce(Option<Balance>) -> T,
    ) -> T {
        let mut state = self.state.lock();
        let Some(reserved) = state.open.remove(event) else {
            drop(state);
            return append(None);
        };
        if let Some(settings) = &*self.replica.settings.load() {
            state.wallet.set_claim_tokens_max(settings.claim_tokens_max);
        }
        state.wallet.settle(reserved, used, self.now_ms());
        append(Some(state.wallet.balance()))
    }

    pub fn is_reserved(&self, event: &str) -> bool {
        self.state.lock().open.contains_key(event)
    }

    /// Waits for the next lease renewal, unless it is known to bring no tokens.
    pub fn more_tokens(&self) -> Option<BoxFuture<'_, bool>> {
        let state = self.state.lock();
        let is_exhausted = state.is_exhausted
            && state
                .reported
                .is_some_and(|at| at.elapsed() < EXHAUSTED_FOR);
        if is_exhausted {
            return None;
        }
        let round = move || async move {
            self.state.lock().is_short = true;
            (self.budget.request().await && self.link.is_up()).then_some(())
        };
        let renewing = self.link.reachability.through_failover(round);
        Some(Box::pin(async { renewing.await.is_some() }))
    }

    /// Waits for more permits, if only this sidecar's share of a rate limit has run out.
    pub fn more_permits(&self, throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        throttled
            .wait
            .is_zero()
            .then(|| Box::pin(self.permits.request()) as _)
    }

    /// Renews the lease and the permits in an endless loop.
    pub async fn renew_loop(&self) {
        let budget = async {
            let mut failure_log = FailureLog::default();
            loop {
                let round = async {
                    if !self.is_due() {
                        return true;
                    }
                    let renewed = self.renew().await;
                    failure_log.note("renew the budget lease", &renewed);
                    renewed.is_ok()
                };
                self.budget.run(round).await;
                self.budget.due(CHECK_EVERY).await;
            }
        };
        let permits = async {
            let rules = &self.replica.rules;
            loop {
                let round = async {
                    tokio::join!(
                        self.renew_permits(&rules.outbound),
                        self.renew_permits(&rules.inbound)
                    );
                    true
                };
                self.permits.run(round).await;
                self.permits.due(CHECK_EVERY).await;
            }
        };
        tokio::join!(budget, permits);
    }

    /// Gets the first lease. The first answer names the allowance, and the second grants it.
    pub async fn open(&self) -> Result<(), Failure> {
        self.renew().await?;
        if self.is_due() {
            self.renew().await
        } else {
            Ok(())
        }
    }

    /// Gives the lease back.
    pub async fn close(&self) -> Result<(), Failure> {
        self.state.lock().wallet.close();
        self.renew().await?;
        // The answer can reveal a grant whose own answer was lost. It would count as spent.
        let has_rest = self.state.lock().wallet.is_due(self.now_ms());
        if has_rest { self.renew().await } else { Ok(()) }
    }

    /// Reports spending to the nucleus, and applies the renewed lease.
    async fn renew(&self) -> Result<(), Failure> {
        self.prepare().await?;
        let report = self.state.lock().wallet.report(self.now_ms());
        let answered = self.send(report).await?;
        let mut state = self.state.lock();
        state.wallet.answered(&report, answered.answer);
        state.wallet.set_allowance(answered.allowance_tokens);
        state.is_exhausted =
            matches!(answered.answer, Answer::Open { keep, .. } if keep < report.needed);
        state.account = answered.account;
        state.retry_after_seconds = answered.retry_after_seconds;
        state.reported = Some(Instant::now());
        Ok(())
    }

    /// Settles the previous process's lease, and only then stores the number of this one. A kill
    /// at any point therefore leaves the file naming the lease that has tokens.
    async fn prepare(&self) -> Result<(), Failure> {
        let (previous, stored, lease) = {
            let state = self.state.lock();
            (state.previous, state.stored, state.wallet.balance().lease)
        };
        if let Some(balance) = previous {
            self.send(balance.final_report()).await?;
            self.state.lock().previous = None;
        }
        if stored != Some(lease) {
            tokio::task::block_in_place(|| self.file.begin(lease)).map_err(|error| {
                Failure::new(
                    FailureKind::Unavailable,
                    format!("cannot store the lease: {error}"),
                )
                .hint("check the disk of the sidecar's data folder")
            })?;
            self.state.lock().stored = Some(lease);
        }
        Ok(())
    }

    async fn send(&self, report: Report) -> Result<LeaseAnswer, Failure> {
        let id = self.link.id.clone();
        self.link
            .ask(messages::LEASE, &LeaseRequest { id, report })
            .await
    }

    fn is_due(&self) -> bool {
        let mut state = self.state.lock();
        let is_late = state.reported.is_none_or(|at| at.elapsed() >= REPORT_EVERY);
        let is_wanted =
            std::mem::take(&mut state.is_short) || is_late || state.wallet.is_due(self.now_ms());
        is_wanted && self.link.is_up()
    }

    async fn renew_permits(&self, reflexes: &Reflexes) {
        let requests = reflexes.permit_requests();
        let answer = if !requests.is_empty() && self.link.is_up() {
            self.link
                .ask::<PermitsAnswer>(messages::PERMITS, &requests)
                .await
                .ok()
        } else {
            None
        };
        let mut lent = answer.into_iter().flat_map(|answer| answer.lent);
        for request in &requests {
            reflexes.permits_answered(
                request,
                lent.next().flatten(),
                self.replica.processes.load(Ordering::Relaxed),
            );
        }
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}
