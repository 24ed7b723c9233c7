//! Reserves a call's tokens, and writes its intent to the audit log.

use kgents_directory::Agent;
use kgents_types::{Failure, FailureKind};

use super::request_rules::LEASE_ATTEMPTS;
use super::{Exchange, Interaction};
use kgents_ports::principal::Principal;

impl Exchange {
    /// Reserves tokens and writes the intent to the audit log, before the call is made.
    pub(super) async fn reserve(
        &self,
        interaction: &mut Interaction,
        principal: &Principal,
        agent: &Agent,
    ) -> Result<(), Failure> {
        self.open_chain(interaction, agent);
        if principal.home_cluster().is_some() {
            // The caller's own cluster pays, and counts the call under its cap.
            return self.intend(interaction).await;
        }
        let tokens = agent.reserve_tokens().min(self.limits.claim_tokens_max);
        self.reserve_under_cap(interaction, tokens, 0)?;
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
        self.intended(interaction, reserved?).await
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
        let tokens = reservation.tokens;
        span.record("tokens", tokens);
        let place = self.audit.intend(interaction.intent(), Some(reservation))?;
        interaction.reserved = Some(tokens);
        Ok(place)
    }

    /// Writes the intent of a call that reserves no tokens.
    pub async fn intend(&self, interaction: &Interaction) -> Result<(), Failure> {
        let intending = async {
            let place = self.audit.intend(interaction.intent(), None)?;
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
            .judgement
            .as_ref()
            .is_some_and(|decision| decision.audit_required);
        // If the log is failing, a call that does not wait could go unrecorded.
        if self.strict || is_required || self.audit.is_failing() || self.audit.is_lagging() {
            self.audit.durable(place).await?;
        }
        Ok(())
    }
}
