//! Reserves a call's tokens, and writes its intent to the audit log.

use crate::request_path::{Exchange, Interaction, Refusal};
use kgents_directory::Agent;
use kgents_ports::delegation::Amount;
use kgents_types::{Failure, FailureKind};
use std::time::Duration;
use tokio::time::Instant;

use super::reflexes::LEASE_ATTEMPTS;
use kgents_ports::principal::Principal;

/// How long a call waits for other calls of its request to free their part of the cap.
const CAP_WAIT: Duration = Duration::from_secs(10);
const CAP_POLL: Duration = Duration::from_millis(25);

impl Exchange {
    /// Reserves tokens and writes the intent to the audit log, before the call is made.
    pub(crate) async fn reserve(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<(), Refusal> {
        let tokens = agent.reserve_tokens().min(self.limits.claim_tokens_max);
        let started = Instant::now();
        while let Err(refusal) = self.reserve_under_cap(interaction, tokens, 0) {
            let hop = interaction.context.trace.hop.as_ref();
            let may_fit = hop.is_some_and(|hop| {
                (hop.account.as_ref()).is_some_and(|it| it.may_fit(one_call(tokens, 0), hop.depth))
            });
            if !may_fit || started.elapsed() >= CAP_WAIT {
                return Err(refusal);
            }
            tokio::time::sleep(CAP_POLL).await;
        }
        let mut reserved = self.try_reserve(interaction, principal, agent);
        for _ in 0..LEASE_ATTEMPTS {
            let is_exhausted =
                matches!(&reserved, Err(failure) if failure.kind == FailureKind::BudgetExhausted);
            let Some(replenishing) = is_exhausted.then(|| self.budget.replenish()).flatten() else {
                break;
            };
            let may_help = replenishing.await;
            reserved = self.try_reserve(interaction, principal, agent);
            if !may_help {
                break;
            }
        }
        Ok(self.intended(interaction, reserved?).await?)
    }

    /// The caller whose account pays. Callers from other clusters have none here.
    pub fn payer<'a>(&self, principal: &'a Principal) -> &'a Principal {
        let origin = principal.origin();
        if self.delegation.settings.charges_origin && origin.home_cluster().is_none() {
            origin
        } else {
            principal
        }
    }

    /// Reserves one call with these tokens and this cost under the request's cap, if it has one.
    pub fn reserve_under_cap(
        &self,
        interaction: &mut Interaction,
        tokens: u64,
        cost_micros: u64,
    ) -> Result<(), Refusal> {
        interaction.release_reservation();
        let hop = interaction.context.trace.hop.as_ref();
        let Some((account, depth)) = hop.and_then(|hop| Some((hop.account.as_ref()?, hop.depth)))
        else {
            return Ok(());
        };
        let reserved = account.reserve_at(one_call(tokens, cost_micros), depth);
        let reserved = reserved.map_err(|failure| Refusal::by_rule("request-cap", failure))?;
        interaction.under_cap = Some(reserved);
        Ok(())
    }

    fn try_reserve(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<kgents_ports::LogPosition, Failure> {
        let span = tracing::debug_span!("budget.reserve", tokens = tracing::field::Empty);
        let _entered = span.enter();
        let mut reservation = self.budget.quote(self.payer(principal), agent);
        // The card sets the amount, so cap it: an aborted call is charged its whole reservation.
        reservation.tokens = reservation.tokens.min(self.limits.claim_tokens_max);
        span.record("tokens", reservation.tokens);
        interaction.reserve(reservation)
    }

    /// Writes the intent of a call that reserves no tokens.
    pub async fn intend(&self, interaction: &Interaction) -> Result<(), Failure> {
        let intending = async {
            let place = self.audit.intend(interaction.context.intent(), None)?;
            self.intended(interaction, place).await
        };
        intending.await.map_err(Failure::undelivered)
    }

    /// Waits until the intent at `place` is durable, if that is required.
    pub async fn intended(
        &self,
        interaction: &Interaction,
        place: kgents_ports::LogPosition,
    ) -> Result<(), Failure> {
        let is_required = interaction
            .context
            .decision.judgement
            .as_ref()
            .is_some_and(|decision| decision.audit_required)
            // The intent has the request's spending, which a crash must not lose.
            || interaction.under_cap.is_some();
        // If the log is failing, a call that does not wait could go unrecorded.
        if self.strict || is_required || self.audit.is_failing() || self.audit.is_lagging() {
            self.audit.durable(place).await?;
        }
        Ok(())
    }
}

const fn one_call(tokens: u64, cost_micros: u64) -> Amount {
    Amount {
        calls: 1,
        tokens,
        cost_micros,
    }
}
