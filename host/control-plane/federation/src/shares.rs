//! Holds a request's cap and a user's limit across clusters, by escrow.
//!
//! The sender reserves half of what the request has left, and that share is the cap in the other
//! cluster. That cluster reports its usage once no call or task can add to it. A share without a
//! report stays reserved, so no failure lets a request exceed its cap.
//!
//! A user's limit gives a share too, and the report is charged to her account. That share is reserved
//! only against her other shares: in the ledger, a lost report would cost her half of a month's budget.

use crate::escrow::{Share, part_of_limit};
use crate::federation::Federation;
use crate::messages::{self, Settlement};
use crate::rounds::{ANSWER_TIMEOUT, within};
use crate::view::Member;
use kgents_audit::DecisionOutcome;
use kgents_exchange::Notice;
use kgents_peer::read_body;
use kgents_peer::server::json;
use kgents_ports::delegation::{Account, Amount, Hop, Reserved, Token};
use kgents_ports::principal::Principal;
use kgents_replication::gossip::Id;
use kgents_types::Failure;
use kgents_types::audit::ActionType;
use std::sync::Arc;

impl Federation {
    /// Reserves shares of the request's cap and of its user's limit for a call to `member`, and returns
    /// the lower as a cap. `None` if the request has neither.
    pub(crate) fn reserve_share(
        &self,
        member: &Member,
        ticket: Token,
        caller: &Principal,
        hop: &Hop,
    ) -> Result<Option<Amount>, Failure> {
        let of_cap = hop.account.as_ref().map(Account::reserve_half);
        let of_cap = of_cap.transpose().map_err(Failure::undelivered)?;
        let sent_ms = self.wall_ms();
        let limit = self.services.exchange.budget.user_limit(caller, sent_ms);
        let mut shares = self.shares.lock();
        let of_limit = limit.map(|limit| {
            let user = caller.origin();
            let held = shares.values().filter_map(|share| share.of_limit.as_ref());
            let held = held.filter(|(holder, _)| holder.svid() == user.svid());
            let held: Vec<Amount> = held.map(|(_, part)| *part).collect();
            (user.clone(), part_of_limit(limit, &held))
        });
        let caps = of_cap.iter().map(Reserved::as_cap);
        let caps = caps.chain(of_limit.iter().map(|(_, part)| *part));
        let cap = caps.reduce(|first, second| first.zip(second, u64::min));
        if cap.is_some() {
            let share = Share {
                of_cap,
                of_limit,
                sent_ms,
            };
            shares.insert((member.id, ticket), share);
        }
        Ok(cap)
    }

    /// Frees the unused part of a member's share, if it holds one under that ticket, and charges its user.
    pub(crate) fn settle_share(&self, member: &Member, settlement: &Settlement) {
        let mut shares = self.shares.lock();
        let Some(share) = shares.remove(&(member.id, settlement.ticket)) else {
            return;
        };
        // Under the lock, so that no new share gets what this one has used.
        if let Some((user, _)) = &share.of_limit {
            self.charge_user(member, user, settlement.used);
        }
        drop(shares);
        if let Some(reserved) = share.of_cap {
            reserved.settle(settlement.used);
        }
    }

    fn charge_user(&self, member: &Member, user: &Principal, used: Amount) {
        if used.tokens == 0 && used.cost_micros == 0 {
            return;
        }
        let cost = used.cost_micros as f64 / 1e6;
        let event = self.services.exchange.event(Notice {
            kind: ActionType::Lease,
            svid: user.svid(),
            target: &format!("cluster:{}", member.name),
            operation: &format!("spent {} tokens and a cost of {cost}", used.tokens),
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        // The journal logs a failure, and the usage cannot be undone.
        let _ = self.services.journal.charge_reported(user, used, event);
    }

    /// Counts the shares as used that are older than a chain can be.
    pub(crate) fn expire_shares(&self) {
        let age_ms_max = self.services.exchange.delegation.settings.age_ms_max;
        let oldest_ms = self.wall_ms().saturating_sub(age_ms_max);
        self.shares
            .lock()
            .retain(|_, share| share.sent_ms >= oldest_ms);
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
