//! Unary calls.

use super::world::*;
use kgents_audit::{DecisionOutcome, Record};
use kgents_exchange::InboundCall;
use kgents_ports::Action;
use kgents_types::audit::{ActionType, RoutingMethod};
use kgents_types::{Failure, FailureKind, Operation};

#[tokio::test]
async fn an_allowed_call_reserves_first_and_settles_on_its_usage() {
    let world = World::new();
    world.agent.set_behavior(AgentBehavior::Answer(costly(42)));
    let reply = world.ask("helper", send("hello")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    assert_eq!(reply.head.method.as_deref(), Some("exact"));
    assert_eq!(reply.head.confidence, Some(1.0));
    once(reply).unwrap();
    let records = world.records();
    assert!(matches!(records[0], Record::Intent(_)) && records.len() == 2);
    assert_eq!(records[0].event(), records[1].event());
    let event = world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(event.spec.action.kind, ActionType::Invoke);
    assert_eq!(event.spec.action.target, "helper");
    assert_eq!(event.spec.agent.svid, "spiffe://mesh.local/users/ada");
    assert_eq!(event.spec.decision.policy, "all");
    assert!(event.spec.action.input_hash.starts_with("hmac-sha256:"));
    assert_eq!(world.mesh().spent, 42);
}

#[tokio::test]
async fn a_query_is_routed_to_the_matching_agent() {
    let world = World::new();
    world.policy.forbid("ada", Action::Route, "other");
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    let reply = world.ask("", send("fold paper boats")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    assert_eq!(reply.head.method.as_deref(), Some("search"));
    once(reply).unwrap();
    let event = world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(event.spec.routing.unwrap().method, RoutingMethod::Search);
}

#[tokio::test]
async fn an_unmatched_query_is_reported_as_a_fallback() {
    let world = World::new();
    let reply = world.ask("", send("zzz qqq")).await;
    assert!(reply.head.fallback);
    assert_eq!(failure(reply).kind, FailureKind::NobodyFound);
    world
        .ended(
            DecisionOutcome::Failed,
            Some(FailureKind::NobodyFound.code()),
        )
        .await;
}

#[tokio::test]
async fn a_caller_without_the_route_permission_is_not_routed() {
    for operation in [send("fold boats"), route("fold boats")] {
        let world = World::new();
        world.policy.forbid("ada", Action::Ask, "mesh");
        let reply = world.ask("", operation).await;
        assert_eq!(failure(reply).kind, FailureKind::Denied);
        world
            .ended(DecisionOutcome::Denied, Some(FailureKind::Denied.code()))
            .await;
    }
}

#[tokio::test]
async fn a_denied_call_is_not_forwarded_and_names_its_policy() {
    // The agent is named in the path, or the query is its name.
    for (target, text) in [("helper", "hello"), ("", "helper")] {
        let world = World::new();
        world.policy.forbid("ada", Action::Invoke, "helper");
        world.policy.forbid("ada", Action::Route, "other");
        let failed = failure(world.ask(target, send(text)).await);
        assert_eq!(failed.kind, FailureKind::Denied);
        assert_eq!(failed.message, "`ada` may not invoke `helper`");
        let event = world
            .ended(DecisionOutcome::Denied, Some(FailureKind::Denied.code()))
            .await;
        assert_eq!(event.spec.decision.policy, "forbidden");
        assert_eq!(event.spec.action.target, "helper");
        assert_eq!(world.agent.calls(), 0);
    }
}

#[tokio::test]
async fn a_call_over_budget_is_refused_with_the_available_amount() {
    let world = World::new();
    world
        .agent
        .set_behavior(AgentBehavior::Answer(costly(BUDGET - 30)));
    once(world.ask("helper", send("much")).await).unwrap();
    let failed = failure(world.ask("helper", send("more")).await);
    assert_eq!(failed.kind, FailureKind::BudgetExhausted);
    let fact = ("available".to_owned(), "30".to_owned());
    assert!(failed.metadata.contains(&fact), "{failed:?}");
    assert_eq!(world.agent.calls(), 1);
    let last = world.outcomes().pop().unwrap();
    assert_eq!(last.spec.decision.outcome, DecisionOutcome::Denied);
    world.is_quiet();
}

#[tokio::test]
async fn an_agent_that_cannot_be_reached_costs_nothing() {
    let world = World::new();
    world
        .agent
        .set_behavior(AgentBehavior::Fail(FailureKind::Unreachable));
    let reply = world.ask("helper", send("hello")).await;
    assert_eq!(failure(reply).kind, FailureKind::Unreachable);
    world
        .ended(
            DecisionOutcome::Failed,
            Some(FailureKind::Unreachable.code()),
        )
        .await;
    assert_eq!(world.mesh().spent, 0);
}

#[tokio::test]
async fn an_agent_error_has_the_same_code_in_the_audit_log_and_the_response() {
    for (code, reason) in [
        (-32001, "TASK_NOT_FOUND"),
        (-32602, "INVALID_PARAMS"),
        (-32042, "AGENT_ERROR"),
        // A code that is reserved for the mesh's refusals.
        (-32051, "AGENT_ERROR"),
    ] {
        let world = World::new();
        world.agent.set_behavior(AgentBehavior::Refuse(code));
        let failed = failure(world.ask("helper", send("hello")).await);
        assert_eq!(failed.codes().reason, reason);
        world.ended(DecisionOutcome::Failed, Some(reason)).await;
    }
}

#[tokio::test]
async fn a_timed_out_call_is_charged_its_reservation() {
    let world = World::new();
    world.agent.set_behavior(AgentBehavior::Hang);
    let reply = world.ask_until_timeout(send("hello")).await;
    assert_eq!(failure(reply).kind, FailureKind::TimedOut);
    world
        .ended(DecisionOutcome::Failed, Some(FailureKind::TimedOut.code()))
        .await;
    assert_eq!(world.mesh().spent, 100);
}

#[tokio::test]
async fn a_panic_in_a_port_fails_one_call_and_is_audited() {
    let world = World::new();
    world.agent.set_behavior(AgentBehavior::Panic);
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    let reply = world.ask("helper", send("hello")).await;
    let failure = failure(reply);
    assert_eq!(failure.cause(), Some(kgents_types::Cause::Panic));
    assert!(!failure.message.contains("scripted panic"));
    world
        .ended(DecisionOutcome::Failed, Some(FailureKind::Internal.code()))
        .await;
    once(world.ask("helper", send("again")).await).unwrap();
}

#[tokio::test]
async fn unauthenticated_callers_are_refused_and_audited() {
    for principal in ["", "forged"] {
        let world = World::new();
        let reply = world.ask_as(principal, "helper", send("hello")).await;
        assert_eq!(failure(reply).kind, FailureKind::Unauthenticated);
        let code = FailureKind::Unauthenticated.code();
        let event = world.ended(DecisionOutcome::Denied, Some(code)).await;
        assert_eq!(event.spec.agent.svid, "");
    }
}

#[tokio::test]
async fn a_flood_of_unauthenticated_calls_does_not_fill_the_audit_log() {
    let world = World::new();
    for _ in 0..500 {
        let reply = world.ask_as("", "helper", send("hello")).await;
        assert_eq!(failure(reply).kind, FailureKind::Unauthenticated);
    }
    let recorded = world.outcomes().len();
    assert!((100..400).contains(&recorded), "{recorded}");
    world.is_quiet();
}

#[tokio::test]
async fn a_decode_error_is_shown_only_to_authenticated_callers_and_not_audited() {
    let world = World::new();
    for (token, kind) in [
        (Some("ada"), FailureKind::Malformed),
        (None, FailureKind::Unauthenticated),
    ] {
        let arrival = InboundCall {
            peer: None,
            call: Err(Failure::new(FailureKind::Malformed, "not JSON")),
            token: token.map(str::to_owned),
            base_url: "".into(),
        };
        assert_eq!(
            failure(world.exchange.handle_inbound(arrival).await).kind,
            kind
        );
    }
    assert!(world.records().is_empty());
}

#[tokio::test]
async fn the_meshs_own_card_is_public_and_agents_cards_are_not() {
    let world = World::new();
    let reply = world.ask_as("", "", Operation::Card).await;
    assert_eq!(value(&once(reply).unwrap())["name"], "kgents");
    assert!(world.records().is_empty());
    let reply = world.ask_as("", "helper", Operation::Card).await;
    assert_eq!(failure(reply).kind, FailureKind::Unauthenticated);
}

#[tokio::test]
async fn served_cards_are_signed_for_the_meshs_own_address_alone() {
    let world = World::new();
    let keys = once(world.ask_as("", "", Operation::CardKeys).await).unwrap();
    let trusted = kgents_card_signing::Trusted {
        signer: "mesh".into(),
        key_set: Some("http://mesh.example/.well-known/jwks.json".into()),
        keys: kgents_card_signing::KeySet::read(keys.as_bytes()).unwrap(),
    };
    let mut served = Vec::new();
    for (principal, target) in [("", ""), ("ada", "helper"), ("ada", "b-gent")] {
        let card = once(world.ask_as(principal, target, Operation::Card).await).unwrap();
        let verified = kgents_card_signing::verify(card.as_bytes(), std::slice::from_ref(&trusted));
        let verified = verified.unwrap_or_else(|error| panic!("{target}: {error}"));
        assert_eq!(verified.not_covered, [""; 0], "{target}");
        served.push(card);
    }
    let again = once(world.ask("helper", Operation::Card).await).unwrap();
    assert_eq!(again, served[1], "signed once");
    let mut arrival = arrival("ada", "helper", Operation::Card);
    arrival.base_url = "http://evil.example".into();
    let card = value(&once(world.exchange.handle_inbound(arrival).await).unwrap());
    assert!(card.get("signatures").is_none(), "{card}");
}

#[tokio::test]
async fn the_original_card_needs_the_list_permission() {
    let world = World::new();
    let card = once(world.ask("helper", Operation::OriginalCard).await).unwrap();
    let directory = world.registry.directory();
    assert_eq!(&card, directory.agent("helper").unwrap().card.raw());
    for (principal, target, kind) in [
        ("ada", "b-gent", FailureKind::UnknownMethod),
        ("ada", "nobody", FailureKind::UnknownAgent),
        ("", "helper", FailureKind::Unauthenticated),
    ] {
        let reply = world
            .ask_as(principal, target, Operation::OriginalCard)
            .await;
        assert_eq!(failure(reply).kind, kind, "{principal} {target}");
    }
}

#[tokio::test]
async fn an_unknown_agent_name_is_not_written_to_the_audit_log() {
    let world = World::new();
    let reply = world.ask("my password is hunter2", send("hello")).await;
    assert_eq!(failure(reply).kind, FailureKind::UnknownAgent);
    let text = format!("{:?}", world.records());
    assert!(!text.contains("hunter2"), "{text}");
}
