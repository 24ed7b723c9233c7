//! Reserves a call's budget, and waits while other calls' reservations are in the way.

use std::sync::Arc;
use std::time::Duration;

use kgents_codecs::reply::RETRY_AFTER_FACT;
use kgents_exchange::{Refusal, Reserver};
use kgents_ports::clock::Clock;
use kgents_ports::delegation::Amount;
use kgents_ports::principal::Principal;
use kgents_ports::{Accounts, Available, Balance, Reservation, bug};
use kgents_types::caller::display_account;
use kgents_types::{Failure, FailureKind};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::candidates::{self, Candidate, Offer, Payer};
use crate::cap;
use crate::hosted::HostedTools;
use crate::request::Request;

/// How long a call waits for other calls. The official clients then retry twice more.
const WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a call without a cap waits before it accepts a generous one.
const UNCAPPED_WAIT: Duration = Duration::from_secs(2);
/// Calls of agents and new budgets free tokens too, without a notification.
const POLL_EVERY: Duration = Duration::from_millis(250);
/// Concurrent calls can take tokens between reading the ledger and reserving.
const RESERVE_ATTEMPTS: usize = 8;

pub(crate) struct Reservations {
    accounts: Arc<dyn Accounts>,
    settled: Notify,
    pub hosted_tools: HostedTools,
}

impl Reservations {
    pub fn new(accounts: Arc<dyn Accounts>) -> Self {
        Self {
            accounts,
            settled: Notify::new(),
            hosted_tools: HostedTools::new(),
        }
    }

    /// Wakes the waiting calls, after a reservation has ended.
    pub fn release(&self) {
        self.settled.notify_waiters();
    }

    /// Records the call's intent with its reservation. Returns the candidates, and the budget's limit
    /// on the output if there is one.
    pub async fn reserve(
        &self,
        mut reserver: Reserver<'_>,
        clock: &dyn Clock,
        principal: &Principal,
        request: &Request,
        offers: &[Offer],
    ) -> Result<(Vec<Candidate>, Option<u64>), Refusal> {
        let started = Instant::now();
        let mut attempts = 0;
        loop {
            let settled = self.settled.notified();
            let now_ms = clock.now_ms();
            let paying = reserver.payer(principal);
            let (empty, balance) = self.accounts.balance(paying, now_ms).await?;
            let request_cap = request_cap(&reserver);
            let waited = started.elapsed();
            let has_cap = request_cap.is_some();
            let mut balance = request_cap.map_or(balance, |cap| balance.min(cap));
            let shares_account =
                has_cap || reserver.charges_origin() || !empty.user_accounts.is_empty();
            if shares_account && principal.chain().is_some() {
                balance = cap::below_callers(balance, waited < WAIT_MAX);
            }
            let account = empty
                .user_accounts
                .first()
                .unwrap_or(&empty.account)
                .as_str();
            let payer = Payer {
                account,
                unspent: balance.unspent,
            };
            let candidates = candidates::candidates(request, offers, payer)?;
            if !request.is_charged() {
                reserver.reserve_nothing().await?;
                return Ok((candidates, None));
            }
            let plan = cap::plan(
                request,
                &candidates,
                balance,
                request_cap,
                waited >= UNCAPPED_WAIT,
            );
            let mut reservation =
                dearest(request, &candidates, plan.limit, empty.clone()).ok_or_else(|| bug())?;
            let for_tools = self.hosted_tools.expected(request, &candidates);
            let is_crowded = for_tools.add_to(&mut reservation, balance.free, balance.unspent);
            if plan.must_wait || is_crowded {
                if waited >= WAIT_MAX {
                    return Err(crowded(account, has_cap).into());
                }
                tracing::debug!(
                    account = &*kgents_types::caller::display_account(account),
                    has_cap,
                    waited_ms = waited.as_millis(),
                    "waiting for the reservations of other calls"
                );
                let _ = timeout(POLL_EVERY, settled).await;
                continue;
            }
            reserver.reserve_under_cap(reservation.tokens, reservation.cost_micros)?;
            attempts += 1;
            let reserving = async {
                let position = reserver.reserve(reservation)?;
                reserver.intended(position).await
            };
            match reserving.await {
                Ok(()) => return Ok((candidates, plan.limit)),
                // A standby learns of the refusal only while it waits for the record.
                Err(failure) if failure.kind == FailureKind::BudgetExhausted => {
                    reserver.release();
                    if attempts >= RESERVE_ATTEMPTS {
                        return Err(failure.into());
                    }
                }
                Err(failure) => return Err(failure.into()),
            }
        }
    }
}

/// What is left of the request's cap, if it has one.
fn request_cap(reserver: &Reserver<'_>) -> Option<Balance> {
    let left = reserver.cap()?.left();
    let available = |left: Amount| Available {
        tokens: left.tokens,
        cost_micros: left.cost_limit(),
    };
    Some(Balance {
        free: available(left.free),
        unspent: available(left.unspent),
    })
}

/// Fills in a reservation that covers whichever candidate answers.
fn dearest(
    request: &Request,
    candidates: &[Candidate],
    limit: Option<u64>,
    empty: Reservation,
) -> Option<Reservation> {
    let bounds = candidates.iter().map(|candidate| {
        let input = candidate.input.saturating_add(candidate.allowance);
        let output = cap::output(request, candidate, limit);
        (
            input.saturating_add(output),
            candidate.ceiling.micros(input, output),
        )
    });
    let (tokens, cost_micros) = bounds.reduce(|a, b| (a.0.max(b.0), a.1.max(b.1)))?;
    Some(Reservation {
        tokens,
        cost_micros,
        ..empty
    })
}

fn crowded(account: &str, has_cap: bool) -> Failure {
    let name = display_account(account);
    let mut message = format!("calls in flight have reserved the rest of the budget of `{name}`");
    if has_cap {
        message.push_str(", or of this request's cap");
    }
    Failure::new(FailureKind::BudgetExhausted, message)
        .hint(
            "retry, set a lower output cap such as `max_tokens` on each call, or raise the budget",
        )
        .fact(kgents_types::cause::ACCOUNT, account)
        .fact(RETRY_AFTER_FACT, "1")
}
