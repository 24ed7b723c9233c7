//! Administrative changes are recorded first, and complete even if the caller disconnects.

use super::world::*;
use futures_util::future::BoxFuture;
use kgents_audit::{DecisionOutcome, Record};
use kgents_directory::Status;
use kgents_engine::deciders::health::Outcome;
use kgents_ports::primary::Primary;
use kgents_ports::{Action, Answer, CallContext};
use kgents_registry::health::Mark;
use kgents_types::{
    Failure, FailureKind, Operation, PheromoneDraft, Registration, SenseFilter, Target,
};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;

fn by_url() -> Operation {
    Operation::RegisterAgent(Registration {
        endpoint: None,
        probe: false,
        name: None,
        url: Some("http://127.0.0.1:9/card".into()),
        card: None,
        mcp: None,
    })
}

#[tokio::test]
async fn a_registration_is_finished_when_its_caller_goes_away() {
    let world = World::new();
    tokio::select! {
        biased;
        _ = world.ask("", by_url()) => panic!("the card fetch is still blocked"),
        () = until(|| world.agent.cards_wanted.load(Ordering::SeqCst) == 1) => {}
    }
    assert!(world.outcomes().is_empty());
    world.agent.card_ready.notify_one();
    let event = world.ended_later(DecisionOutcome::Allowed).await;
    assert_eq!(event.spec.action.target, "fetched");
    assert!(world.registry.directory().agent("fetched").is_some());
    assert!(matches!(world.records()[0], Record::Intent(_)));
}

/// Answers as the releases do in which a primary stores each agent itself.
struct EarlierPrimary;

impl Primary for EarlierPrimary {
    fn name(&self) -> &'static str {
        "us"
    }

    fn forward<'a>(
        &'a self,
        _: Target,
        operation: &'a Operation,
        _: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, Failure>> {
        let sent = serde_json::to_string(operation).unwrap();
        assert_eq!(sent, r#"{"register_agent":{"name":"fetched"}}"#);
        let message = "set exactly one of `url`, `card` and `mcp`";
        Box::pin(async move { Err(Failure::new(FailureKind::Refused, message)) })
    }
}

#[tokio::test]
async fn a_replica_asks_for_the_upgrade_of_an_earlier_primary_and_stores_nothing() {
    let mut world = World::new();
    let mut services = world.services.clone();
    services.extensions.primary = Some(Arc::new(EarlierPrimary));
    world.exchange = world
        .exchange
        .with_ports(|parts| parts.control = Arc::new(services));
    world.agent.card_ready.notify_one();
    let refusal = failure(world.ask("", by_url()).await);
    assert_eq!(refusal.hint.as_deref(), Some("upgrade kgents in `us`"));
    assert!(world.registry.directory().agent("fetched").is_none());
}

#[tokio::test]
async fn a_denied_registration_fetches_no_card() {
    let world = World::new();
    world.policy.forbid("ada", Action::Register, "*");
    assert_eq!(
        failure(world.ask("", by_url()).await).kind,
        FailureKind::Denied
    );
    assert_eq!(world.agent.cards_wanted.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_registered_agent_can_be_removed_but_a_builtin_cannot() {
    let world = World::new();
    once(world.ask("helper", Operation::RemoveAgent).await).unwrap();
    assert!(world.registry.directory().agent("helper").is_none());
    let failed = failure(world.ask("b-gent", Operation::RemoveAgent).await);
    assert_eq!(failed.kind, FailureKind::Refused);
    world.is_quiet();
}

#[tokio::test]
async fn sensing_a_pheromone_needs_permission_for_its_type() {
    let world = World::new();
    for kind in ["WARNING", "STATE"] {
        let draft = PheromoneDraft {
            kind: kind.into(),
            intensity: None,
            half_life_minutes: None,
            target: None,
            ttl_seconds: None,
            payload: None,
        };
        once(world.ask("", Operation::Emit(draft)).await).unwrap();
    }
    assert_eq!(world.services.pheromones.emitted(), 2);
    world.policy.forbid("eve", Action::Sense, "WARNING");
    let all = Operation::Sense(SenseFilter::default());
    let sensed = value(&once(world.ask_as("eve", "", all).await).unwrap());
    let kinds: Vec<_> = sensed["pheromones"].as_array().unwrap().iter().collect();
    assert_eq!(kinds.len(), 1, "{sensed}");
    assert_eq!(kinds[0]["type"], "STATE");
    let warnings = Operation::Sense(SenseFilter {
        kind: Some("WARNING".into()),
        ..SenseFilter::default()
    });
    let failed = failure(world.ask_as("eve", "", warnings).await);
    assert_eq!(failed.kind, FailureKind::Denied);
}

#[tokio::test]
async fn a_health_change_notifies_watchers_of_the_agent_list() {
    let world = World::new();
    let directory = world.registry.directory();
    let helper = directory.agent("helper").unwrap();
    // The second time nothing changes.
    for _ in 0..2 {
        let mark = Mark {
            is_from_tenant: false,
            status: Status::Failed,
            reason: "it is marked".into(),
            until: std::time::Duration::MAX,
            reflexes: Default::default(),
        };
        world.services.health.mark(helper, mark, || true);
    }
    assert_eq!(world.services.health.changes(), 1);
}

#[tokio::test]
async fn a_failed_probe_refetches_the_card() {
    for (outcome, is_read) in [
        (Outcome::Answered(1), false),
        (Outcome::Status(500), true),
        (Outcome::TimedOut(1), true),
        (Outcome::Unreachable, true),
    ] {
        let world = World::new();
        let probed = format!("{outcome:?}");
        world.agent.probed.lock().unwrap().push_back(outcome);
        world.services.health.round().await;
        let directory = world.registry.directory();
        let now = Instant::now();
        let is_renewing = directory
            .agents()
            .any(|agent| agent.renewal.begin(now).is_some());
        assert_eq!(is_renewing, is_read, "{probed}");
    }
}

#[tokio::test]
async fn sensing_an_unknown_pheromone_type_is_an_error() {
    for (kind, expected) in [("warning", "`WARNING`"), ("STORM", "METAPHOR")] {
        let world = World::new();
        let filter = SenseFilter {
            kind: Some(kind.into()),
            ..SenseFilter::default()
        };
        let failed = failure(world.ask("", Operation::Sense(filter)).await);
        assert_eq!(failed.kind, FailureKind::InvalidParams);
        assert!(failed.message.starts_with("`type`: "), "{failed}");
        assert!(failed.message.contains(expected), "{failed}");
        world
            .ended(
                DecisionOutcome::Failed,
                Some(FailureKind::InvalidParams.code()),
            )
            .await;
    }
}

impl World {
    async fn ended_later(&self, outcome: DecisionOutcome) -> kgents_audit::AgentAuditEvent {
        until(|| !self.outcomes().is_empty() && self.metrics.active.get() == 0).await;
        self.ended(outcome, None).await
    }
}
