//! Reserves a call's tokens, and writes its intent to the audit log.

use super::rate_limit::LEASE_ATTEMPTS;
use crate::request_path::{AuditContext, Refusal};
use kgents_directory::Agent;
use kgents_ports::delegation::{Account, Amount, ChainEffects, Reserved, Settings};
use kgents_ports::principal::Principal;
use kgents_ports::{Audit, Budget, LogPosition, Reservation};
use kgents_types::{Failure, FailureKind};
use serde_json::value::{RawValue, to_raw_value};
use std::time::Duration;
use tokio::time::Instant;

/// How long a call waits for other calls of its request to free their part of the cap.
const CAP_WAIT: Duration = Duration::from_secs(10);
const CAP_POLL: Duration = Duration::from_millis(25);

/// Writes the intent of a call that reserves no tokens, and waits until it is durable.
pub(crate) async fn write_intent(
    audit: &dyn Audit,
    cluster: &str,
    context: &AuditContext,
) -> Result<(), Failure> {
    let position = audit.intend(context.intent(cluster), None)?;
    audit.durable(position).await
}

/// Reserves the tokens of one call, under its request's cap and in the ledger. The call's
/// interaction settles them.
pub struct Reserver<'a> {
    pub(crate) audit: &'a dyn Audit,
    pub(crate) cluster: &'a str,
    pub(crate) settings: &'a Settings,
    pub(crate) context: &'a mut AuditContext,
    pub(crate) under_cap: &'a mut Option<Reserved>,
}

impl Reserver<'_> {
    /// The caller whose account pays. Callers from other clusters have none here. The ledger adds the
    /// account of the user for whom that caller acts.
    pub fn payer<'p>(&self, principal: &'p Principal) -> &'p Principal {
        let origin = principal.origin();
        if self.charges_origin() && origin.home_cluster().is_none() {
            origin
        } else {
            principal
        }
    }

    /// Whether only the original caller pays for the calls that agents make for her.
    pub fn charges_origin(&self) -> bool {
        self.settings.charges_origin
    }

    /// The account of the request's cap, if it has one.
    pub fn cap(&self) -> Option<&Account> {
        self.context.trace.hop.as_ref()?.account.as_deref()
    }

    /// Reserves one call with these tokens and this cost under the request's cap, if it has one.
    pub fn reserve_under_cap(&mut self, tokens: u64, cost_micros: u64) -> Result<(), Refusal> {
        self.release();
        if let Some(hop) = &self.context.trace.hop
            && let Some(account) = &hop.account
        {
            let reserved = account
                .reserve_at(one_call(tokens, cost_micros), hop.depth)
                .map_err(|failure| Refusal::by_rule("request-cap", failure))?;
            *self.under_cap = Some(reserved);
        }
        Ok(())
    }

    /// Appends the intent with its reservation. Returns the position for [`Self::intended`].
    pub fn reserve(&mut self, reservation: Reservation) -> Result<LogPosition, Failure> {
        let tokens = reservation.tokens;
        let mut intent = self.context.intent(self.cluster);
        intent.carried = self.carried_spending();
        let position = self.audit.intend(intent, Some(reservation))?;
        self.context.decision.reserved_tokens = Some(tokens);
        Ok(position)
    }

    /// Waits until the intent at `position` is durable.
    pub async fn intended(&self, position: LogPosition) -> Result<(), Failure> {
        self.audit.durable(position).await
    }

    /// Writes the intent of a call that turns out to be free.
    pub async fn reserve_nothing(&self) -> Result<(), Failure> {
        let written = write_intent(self.audit, self.cluster, self.context).await;
        written.map_err(Failure::undelivered)
    }

    /// Forgets a reservation that the ledger refused, and frees its part of the request's cap.
    pub fn release(&mut self) {
        self.context.decision.reserved_tokens = None;
        if let Some(reserved) = self.under_cap.take() {
            reserved.settle(Amount::default());
        }
    }

    /// Reserves the tokens of a call of `agent`, but no more than `tokens_max`.
    pub(crate) async fn reserve_for_agent(
        &mut self,
        budget: &dyn Budget,
        tokens_max: u64,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<(), Refusal> {
        let context = &self.context;
        budget
            .check_chargeable(context.caller.caller_event(), context.timing.began_ms)
            .map_err(Refusal::by_named_rule)?;
        let payer = self.payer(principal);
        let tokens = agent.reserve_tokens().min(tokens_max);
        let started = Instant::now();
        while let Err(refusal) = self.reserve_under_cap(tokens, 0) {
            if !self.may_fit_under_cap(tokens) || started.elapsed() >= CAP_WAIT {
                return Err(refusal);
            }
            tokio::time::sleep(CAP_POLL).await;
        }
        let mut reserved = self.reserve_quote(budget, tokens_max, principal, agent);
        for _ in 0..LEASE_ATTEMPTS {
            let is_exhausted =
                matches!(&reserved, Err(failure) if failure.kind == FailureKind::BudgetExhausted);
            let Some(replenishing) = is_exhausted.then(|| budget.replenish(payer)).flatten() else {
                break;
            };
            let may_help = replenishing.await;
            reserved = self.reserve_quote(budget, tokens_max, principal, agent);
            if !may_help {
                break;
            }
        }
        let position = reserved.map_err(Refusal::by_named_rule)?;
        Ok(self.intended(position).await?)
    }

    fn may_fit_under_cap(&self, tokens: u64) -> bool {
        let (Some(hop), Some(cap)) = (&self.context.trace.hop, self.cap()) else {
            return false;
        };
        cap.may_fit(one_call(tokens, 0), hop.depth)
    }

    fn reserve_quote(
        &mut self,
        budget: &dyn Budget,
        tokens_max: u64,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<LogPosition, Failure> {
        let span = tracing::debug_span!("budget.reserve", tokens = tracing::field::Empty);
        let _entered = span.enter();
        let mut reservation = budget.quote(self.payer(principal), agent);
        // The card sets the amount, so cap it: an aborted call is charged its whole reservation.
        reservation.tokens = reservation.tokens.min(tokens_max);
        span.record("tokens", reservation.tokens);
        self.reserve(reservation)
    }

    /// The spending under the request's cap, for the intent record.
    fn carried_spending(&self) -> Option<Box<RawValue>> {
        self.under_cap.as_ref()?;
        let effects = ChainEffects {
            accounts: self.cap().map(Account::records).unwrap_or_default(),
            ..ChainEffects::default()
        };
        to_raw_value(&effects).ok()
    }
}

const fn one_call(tokens: u64, cost_micros: u64) -> Amount {
    Amount {
        calls: 1,
        tokens,
        cost_micros,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request_path::admission::fakes::*;
    use std::sync::Arc;
    use std::sync::atomic::Ordering;

    /// Reserves at most 100 tokens for an agent's call on behalf of a user. Returns the reserved tokens.
    async fn reserve(audit: &FakeAudit, cap: Option<Amount>) -> Result<Option<u64>, Refusal> {
        let callers = [ada(), planner()];
        let mut context = context(&send(message()), &callers);
        let mut hop = hop(&callers);
        hop.account = cap.map(|cap| Account::new(cap, None));
        context.trace.hop = Some(Arc::new(hop));
        let mut reserver = Reserver {
            audit,
            cluster: "local",
            settings: &Settings::default(),
            context: &mut context,
            under_cap: &mut None,
        };
        reserver
            .reserve_for_agent(&FakeBudget, 100, &planner(), &agent())
            .await?;
        Ok(context.decision.reserved_tokens)
    }

    #[tokio::test]
    async fn a_quote_is_reserved_durably_up_to_the_limit_of_a_call() {
        let audit = FakeAudit::default();
        assert_eq!(reserve(&audit, None).await.unwrap(), Some(100));
        assert_eq!(audit.intents.lock()[0].as_ref().unwrap().tokens, 100);
        assert!(audit.was_awaited.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn a_spent_budget_refuses() {
        let audit = FakeAudit {
            refusal: Some(FailureKind::BudgetExhausted),
            ..FakeAudit::default()
        };
        let refusal = reserve(&audit, None).await.unwrap_err();
        assert_eq!(refusal.failure.kind, FailureKind::BudgetExhausted);
    }

    #[tokio::test]
    async fn a_capped_call_waits_for_its_intent_or_is_refused_before_it() {
        let audit = FakeAudit::default();
        let refusal = reserve(&audit, Some(Amount::default())).await.unwrap_err();
        assert_eq!(refusal.policy(), Some("request-cap"));
        assert!(audit.intents.lock().is_empty());
        reserve(&audit, Some(one_call(100, 0))).await.unwrap();
        assert!(audit.was_awaited.load(Ordering::Relaxed));
    }

    #[tokio::test]
    async fn a_free_call_waits_for_its_intent_or_is_undelivered() {
        for refusal in [None, Some(FailureKind::Unavailable)] {
            let audit = FakeAudit {
                refusal,
                ..FakeAudit::default()
            };
            let reserver = Reserver {
                audit: &audit,
                cluster: "local",
                settings: &Settings::default(),
                context: &mut context(&send(message()), &[ada()]),
                under_cap: &mut None,
            };
            let failure = reserver.reserve_nothing().await.err();
            assert_eq!(
                failure.is_some_and(|it| it.is_undelivered),
                refusal.is_some()
            );
            assert_eq!(audit.was_awaited.load(Ordering::Relaxed), refusal.is_none());
        }
    }
}
