//! Holds a request's cap across clusters, by escrow.
//!
//! The sender reserves half of what the request has left, and that share is the cap in the other
//! cluster. That cluster reports its usage once no call or task can add to it. A share without a
//! report stays reserved, so no failure lets a request exceed its cap.

use crate::federation::Federation;
use crate::messages::{self, Settlement};
use crate::rounds::{ANSWER_TIMEOUT, within};
use crate::view::Member;
use kgents_peer::read_body;
use kgents_peer::server::json;
use kgents_ports::delegation::{Account, Amount, Token};
use kgents_replication::gossip::Id;
use kgents_types::Failure;
use std::sync::Arc;

impl Federation {
    /// Reserves a share of `account` for a call to `member`, and returns it as a cap.
    pub(crate) fn reserve_share(
        &self,
        member: &Member,
        ticket: Token,
        account: &Arc<Account>,
    ) -> Result<Amount, Failure> {
        let reserved = account.reserve_half().map_err(Failure::undelivered)?;
        let cap = reserved.as_cap();
        let share = (reserved, self.wall_ms());
        self.shares.lock().insert((member.id, ticket), share);
        Ok(cap)
    }

    /// Frees the unused part of a member's share, if it holds one under that ticket.
    pub(crate) fn settle_share(&self, member: &Member, settlement: &Settlement) {
        let share = self.shares.lock().remove(&(member.id, settlement.ticket));
        if let Some((reserved, _)) = share {
            reserved.settle(settlement.used);
        }
    }

    /// Counts the shares as used that are older than a chain can be.
    pub(crate) fn expire_shares(&self) {
        let age_ms_max = self.services.exchange.delegation.settings.age_ms_max;
        let oldest_ms = self.wall_ms().saturating_sub(age_ms_max);
        self.shares
            .lock()
            .retain(|_, (_, sent_ms)| *sent_ms >= oldest_ms);
    }

    /// Opens the account of a share that `member` has sent, and reports its usage at its end.
    pub(crate) fn open_share(
        self: &Arc<Self>,
        member: &Member,
        ticket: Option<Token>,
        cap: Amount,
    ) -> Arc<Account> {
        let (account, used) = Account::reporting(cap);
        // Weak, because the exchange's open calls keep the account.
        let federation = Arc::downgrade(self);
        let id = member.id;
        tokio::spawn(async move {
            let used = used.await.ok();
            if let (Some(used), Some(ticket), Some(federation)) =
                (used, ticket, federation.upgrade())
            {
                federation.report(id, Settlement { ticket, used }).await;
            }
        });
        account
    }

    async fn report(&self, id: Id, settlement: Settlement) {
        let view = self.view.load_full();
        let Some(member) = view.members.get(&id) else {
            return;
        };
        let posting = self
            .peers
            .post(&member.endpoint, messages::SETTLE, json(&settlement));
        let reporting = async { read_body(posting.await?).await };
        if let Err(failure) = within(ANSWER_TIMEOUT, member, reporting).await {
            tracing::warn!(
                cluster = member.name,
                failure.message,
                "cannot return the unused share of a request's cap"
            );
        }
    }
}
