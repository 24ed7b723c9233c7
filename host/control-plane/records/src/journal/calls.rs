//! The audit and budget ports: records calls, and makes and settles their reservations.

use futures_util::future::BoxFuture;
use kgents_audit::{AgentAuditEvent, Intent, Record};
use kgents_budget::Entry;
use kgents_directory::Agent;
use kgents_ports::delegation::Amount;
use kgents_ports::principal::Principal;
use kgents_ports::{Audit, Available, Balance, Effects, LogPosition, Reservation};
use kgents_types::{Failure, FailureKind};
use smol_str::SmolStr;

use super::Journal;
use super::effects::RecordEffects;
use super::failures::{exhausted, unavailable};
use super::standbys::Origin;

impl Journal {
    pub(super) fn append_intent(
        &self,
        mut intent: Intent,
        reserve: Option<Reservation>,
        standby: Option<Origin>,
    ) -> Result<LogPosition, Failure> {
        let _span = tracing::debug_span!("audit.append", record = "intent").entered();
        let at_ms = self.clock.now_ms();
        let reserve = reserve.map(|reservation| (intent.event.clone(), reservation));
        let chain = intent
            .carried
            .take()
            .map(|raw| serde_json::from_str(raw.get()));
        let mut effects = RecordEffects {
            at_ms,
            chain: chain
                .transpose()
                .map_err(|_| kgents_ports::bug())?
                .unwrap_or_default(),
            standby,
            ..RecordEffects::default()
        };
        let mut state = self.state.lock();
        if state.handover.is_some() {
            drop(state);
            return self.send_intent(intent, reserve.map(|(_, it)| it), effects);
        }
        if effects.standby.is_some() {
            state.caps.apply(&mut effects.chain, self.calls(), at_ms);
        }
        if let Some((_, reservation)) = &reserve {
            let applied = state
                .ledger
                .apply(Entry::Reserve(reservation.clone()), at_ms)
                .map_err(|error| exhausted(&error, &state.ledger, at_ms))?;
            effects.ledger.push(applied);
        }
        intent.carried = effects.raw();
        let appended = state.append_call(&self.log, Record::Intent(intent), &effects);
        match reserve {
            Some((event, reservation)) if appended.is_ok() => {
                state.open.insert(event, reservation);
            }
            // The call will not happen, so release the reservation.
            Some((_, reserved)) => state
                .ledger
                .replay(&Entry::Settle { reserved, used: 0 }, at_ms),
            None => {}
        }
        appended
    }

    pub(super) fn append_outcome(
        &self,
        event: AgentAuditEvent,
        effects: Effects,
        standby: Option<Origin>,
    ) -> Result<LogPosition, Failure> {
        let _span = tracing::debug_span!("audit.append", record = "outcome").entered();
        self.steering.note(&event);
        let at_ms = self.clock.now_ms();
        let mut state = self.state.lock();
        if state.handover.is_some() {
            drop(state);
            return self.send_outcome(event, effects, standby.as_ref());
        }
        let Effects {
            used,
            task,
            conversations,
            mut chain,
            failure,
        } = effects;
        if let Some(text) = failure {
            let caller = &event.spec.agent.svid;
            let name = &event.metadata.name;
            self.failure_texts.insert(caller, name, *text);
        }
        // This process has changed the chains of its own calls already.
        if standby.is_some() {
            state.caps.apply(&mut chain, self.calls(), at_ms);
        }
        // Apply the effects even if the append fails: the tokens are spent and the task exists.
        // The intent record still shows that the call happened.
        let ledger = state.settle(&event, used, at_ms);
        for owner in task.iter().chain(&conversations) {
            self.tasks.remember(owner);
        }
        let effects = RecordEffects {
            advance: None,
            at_ms,
            ledger,
            task,
            conversations,
            chain,
            sidecar: None,
            standby,
        };
        let carried = effects.raw();
        let record = Record::outcome(event, carried);
        state.append_call(&self.log, record, &effects)
    }

    /// Charges a user what another cluster has spent for her, also past her limit, and appends `event`.
    ///
    /// # Errors
    /// `Unavailable` if the record cannot be appended. The usage is then charged only in memory.
    pub fn charge_reported(
        &self,
        user: &Principal,
        used: Amount,
        event: AgentAuditEvent,
    ) -> Result<LogPosition, Failure> {
        let at_ms = self.clock.now_ms();
        let mut state = self.state.lock();
        let reserved = state.ledger.quote(user, at_ms);
        let spend = Entry::spend(&reserved, used.cost_micros);
        let used = used.tokens;
        let effects = RecordEffects {
            at_ms,
            ledger: vec![Entry::Settle { reserved, used }, spend],
            ..RecordEffects::default()
        };
        for entry in &effects.ledger {
            state.ledger.replay(entry, at_ms);
        }
        state.append(&self.log, Record::outcome(event, effects.raw()))
    }
}

impl Audit for Journal {
    fn intend(&self, intent: Intent, reserve: Option<Reservation>) -> Result<LogPosition, Failure> {
        self.append_intent(intent, reserve, None)
    }

    fn conclude(&self, event: AgentAuditEvent, effects: Effects) -> Result<LogPosition, Failure> {
        self.append_outcome(event, effects, None)
    }

    fn durable(&self, log_position: LogPosition) -> BoxFuture<'_, Result<(), Failure>> {
        if let Some(sent) = self.durable_at_successor(log_position) {
            return sent;
        }
        Box::pin(async move {
            self.log
                .durable(log_position)
                .await
                .map_err(|e| unavailable(&e))
        })
    }

    fn owners_durable(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            if !self.store.is_shared() {
                return Ok(());
            }
            self.chains_durable().await
        })
    }

    fn chains_durable(&self) -> BoxFuture<'_, Result<(), Failure>> {
        Box::pin(async move {
            let writing = async {
                self.write_chains().await?;
                self.write_owners(None).await
            };
            let written = match self.successor() {
                Some(_) => Ok(()),
                None => writing.await,
            };
            // Also if this process has handed over during the write.
            if let Some(successor) = self.successor() {
                return self.send_owners(successor).await;
            }
            written.map_err(|error| {
                tracing::error!(code = error.code(), %error, "failed to store task owners and chains");
                Failure::new(FailureKind::Unavailable, "cannot store the owner of the task")
                    .hint("check the mesh's data folder or database")
            })
        })
    }

    fn is_unavailable(&self) -> bool {
        self.log.is_unavailable()
    }

    fn input_hash(&self, input: &[u8]) -> SmolStr {
        self.log.input_hash(input)
    }
}

impl kgents_ports::Accounts for Journal {
    fn balance<'a>(
        &'a self,
        principal: &'a Principal,
        now_ms: u64,
    ) -> BoxFuture<'a, Result<(Reservation, Balance), Failure>> {
        let empty = self.payer(principal);
        let of = |account: &str| Balance {
            free: self.ledger(|ledger| ledger.available(account, now_ms)),
            unspent: self.available_after_calls(account, now_ms),
        };
        let own = of(&empty.account);
        let balance = empty
            .user_accounts
            .first()
            .map_or(own, |user| own.min(of(user)));
        Box::pin(std::future::ready(Ok((empty, balance))))
    }
}

impl kgents_ports::Budget for Journal {
    fn share_left(&self, principal: &Principal, now_ms: u64) -> f64 {
        let empty = self.payer(principal);
        self.ledger(|ledger| {
            let shares = empty
                .accounts()
                .map(|account| ledger.share_left(account, now_ms));
            shares.fold(1.0, f64::min)
        })
    }

    fn user_limit(&self, principal: &Principal, now_ms: u64) -> Option<Available> {
        principal.charged_user()?;
        self.ledger(|ledger| Some(ledger.available(&ledger.user_account_of(principal)?, now_ms)))
    }

    fn quote(&self, principal: &Principal, agent: &Agent) -> Reservation {
        Reservation {
            tokens: agent.reserve_tokens(),
            ..self.payer(principal)
        }
    }
}
