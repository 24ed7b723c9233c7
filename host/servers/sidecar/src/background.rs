//! The tasks that run for as long as the sidecar serves.

use crate::args::Args;
use crate::link::FailureLog;
use crate::sync::Follower;
use crate::wiring::{Handlers, Wiring};
use arc_swap::ArcSwap;
use kgents_audit::DecisionOutcome;
use kgents_exchange::Notice;
use kgents_ports::Effects;
use kgents_types::audit::ActionType;
use std::sync::Arc;
use std::time::Duration;

/// How often a log that cannot be written is tried again.
const WRITE_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// Keeps the replica, the handlers, the agent's card and the readiness current, for ever.
pub async fn follow(
    args: &Args,
    wiring: &Wiring,
    handlers: &ArcSwap<Handlers>,
    follower: &mut Follower,
) {
    let inbound = &wiring.inbound;
    let reported = follower.not_ready.clone();
    let replica = &inbound.replica;
    let apply = |update: &kgents_replication::Update<'_>, requested_at| {
        replica.apply(update, requested_at)?;
        if let Some(settings) = replica
            .settings
            .load_full()
            .filter(|new| *new != handlers.load().settings)
        {
            handlers.store(Arc::new(wiring.handlers(settings)?));
        }
        Ok(())
    };
    let syncing = async {
        loop {
            let lacks_reflexes = replica.rules.lacks_inbound_rules();
            follower.next_reporting(lacks_reflexes, apply).await;
        }
    };
    let watching_the_agent = async {
        if let Some(upstream) = &args.upstream {
            let url = upstream.to_string();
            tokio::join!(
                crate::card::keep_registered(inbound, &url),
                inbound.readiness.keep_probing(|| inbound.probe(upstream)),
            );
        }
    };
    let exchange = handlers.load().inbound.exchange.clone();
    tokio::join!(
        syncing,
        watching_the_agent,
        inbound.readiness.keep_reporting(&reported),
        retry_failing_log(wiring, handlers),
        exchange.maintain_chains(),
    );
}

/// Only a successful write shows that the log works again, and a sidecar that is not ready gets no
/// calls to write about. That write begins a new segment, so the shipped ones can then be deleted.
async fn retry_failing_log(wiring: &Wiring, handlers: &ArcSwap<Handlers>) {
    let log = &wiring.journal.log;
    let shipper = &wiring.journal.shipper;
    let mut failure_log = FailureLog::default();
    loop {
        tokio::time::sleep(WRITE_AGAIN_AFTER).await;
        if !log.is_failing() {
            continue;
        }
        let exchange = handlers.load().inbound.exchange.clone();
        let event = exchange.event(Notice {
            kind: ActionType::Connect,
            svid: wiring.inbound.link.who.svid(),
            target: shipper.agent(),
            operation: "the sidecar can write its audit log again",
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        let loan = shipper.borrow_reserve();
        // The log reports a failure itself.
        if let Ok(position) = exchange.audit.conclude(event, Effects::default())
            && loan.is_some()
            && log.durable(position).await.is_ok()
        {
            failure_log.note("delete shipped records", &shipper.save());
        }
        tokio::task::block_in_place(|| drop(loan));
    }
}
