//! Routing feedback: its permissions, its effect, and that it reveals no hidden agent.

use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_codecs::Card;
use kgents_ports::Action;
use kgents_types::audit::ActionType;
use kgents_types::{FailureKind, FeedbackDraft, Operation, Verdict};
use serde_json::Value;

fn draft(decision: &str, verdict: Verdict) -> FeedbackDraft {
    FeedbackDraft {
        decision: decision.into(),
        verdict,
        should_be: None,
        skill: None,
        text: None,
        agent: None,
    }
}

/// Runs an operation and returns the response as JSON.
async fn run_json(world: &World, principal: &str, operation: Operation) -> Value {
    value(&once(world.ask_as(principal, "", operation).await).unwrap())
}

/// Routes a query to `helper` and returns the decision's id.
async fn route_to_helper(world: &World, principal: &str) -> String {
    let routed = run_json(world, principal, route("helper")).await;
    assert_eq!(routed["agent"], "helper", "{routed}");
    routed["id"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn feedback_is_given_listed_undone_and_audited() {
    let world = World::new();
    let decision = route_to_helper(&world, "ada").await;
    let wrong = FeedbackDraft {
        should_be: Some("other".into()),
        ..draft(&decision, Verdict::Wrong)
    };
    let given = run_json(&world, "ada", Operation::GiveFeedback(wrong)).await;
    assert_eq!(given["decision"], decision.as_str());
    assert_eq!(
        (
            &given["verdict"],
            &given["agent"],
            &given["shouldBe"],
            &given["text"]
        ),
        (
            &"wrong".into(),
            &"helper".into(),
            &"other".into(),
            &"helper".into()
        )
    );
    let id = given["id"].as_str().unwrap().to_owned();
    let listed = run_json(&world, "ada", Operation::ListFeedback).await;
    assert_eq!(listed["feedback"], Value::Array(vec![given.clone()]));
    let undo = || Operation::UndoFeedback { id: id.clone() };
    assert_eq!(run_json(&world, "ada", undo()).await, given);
    let listed = run_json(&world, "ada", Operation::ListFeedback).await;
    assert_eq!(listed["feedback"], Value::Array(Vec::new()));
    let again = failure(world.ask("", undo()).await);
    assert_eq!(again.kind, FailureKind::InvalidParams);
    let outcomes = world.outcomes();
    let teach_actions: Vec<(&str, &str)> = outcomes
        .iter()
        .map(|event| &event.spec.action)
        .filter(|action| action.kind == ActionType::Teach)
        .map(|action| (action.method.as_str(), action.target.as_str()))
        .collect();
    assert_eq!(
        teach_actions,
        [
            ("GiveFeedback", "other"),
            ("ListFeedback", "mesh"),
            ("UndoFeedback", "mesh"),
            ("ListFeedback", "mesh"),
            ("UndoFeedback", "mesh"),
        ]
    );
    assert_eq!(
        outcomes[1].metadata.name, id,
        "the feedback's id is its audit event's name"
    );
    world.is_quiet();
}

#[tokio::test]
async fn feedback_needs_the_teach_permission() {
    let world = World::new();
    world.policy.forbid("eve", Action::Teach, "mesh");
    let decision = route_to_helper(&world, "eve").await;
    for operation in [
        Operation::GiveFeedback(draft(&decision, Verdict::Right)),
        Operation::ListFeedback,
        Operation::UndoFeedback { id: "x".into() },
    ] {
        let denied = failure(world.ask_as("eve", "", operation).await);
        assert_eq!(denied.kind, FailureKind::Denied);
    }
    let listed = run_json(&world, "ada", Operation::ListFeedback).await;
    assert_eq!(listed["feedback"], Value::Array(Vec::new()));
    let outcomes = world.outcomes();
    let denied = outcomes
        .iter()
        .filter(|event| event.spec.decision.outcome == DecisionOutcome::Denied);
    assert_eq!(denied.count(), 3);
}

#[tokio::test]
async fn repeated_feedback_is_restored_by_undo_and_private_to_its_author() {
    let world = World::new();
    world.policy.forbid("eve", Action::Overrule, "mesh");
    let decision = route_to_helper(&world, "ada").await;
    let mut given = Vec::new();
    for verdict in [Verdict::Wrong, Verdict::Right] {
        let draft = Operation::GiveFeedback(draft(&decision, verdict));
        given.push(run_json(&world, "ada", draft).await);
    }
    let undo = |given: &Value| Operation::UndoFeedback {
        id: given["id"].as_str().unwrap().to_owned(),
    };
    let unknown = failure(world.ask_as("eve", "", undo(&given[0])).await);
    assert_eq!(unknown.kind, FailureKind::InvalidParams);
    run_json(&world, "ada", undo(&given[1])).await;
    let listed = run_json(&world, "ada", Operation::ListFeedback).await;
    assert_eq!(listed["feedback"], Value::Array(vec![given[0].clone()]));
}

#[tokio::test]
async fn undoing_anothers_feedback_needs_permission() {
    let world = World::new();
    world.policy.forbid("eve", Action::Overrule, "mesh");
    let mut given = Vec::new();
    for principal in ["ada", "eve"] {
        let right = draft(&route_to_helper(&world, principal).await, Verdict::Right);
        given.push(run_json(&world, principal, Operation::GiveFeedback(right)).await);
    }
    let undo = |given: &Value| Operation::UndoFeedback {
        id: given["id"].as_str().unwrap().to_owned(),
    };
    let denied = failure(world.ask_as("eve", "", undo(&given[0])).await);
    assert_eq!(denied.kind, FailureKind::Denied);
    for (principal, given) in [("eve", &given[1]), ("bob", &given[0])] {
        assert_eq!(
            &run_json(&world, principal, undo(given)).await,
            given,
            "{principal}"
        );
    }
}

#[tokio::test]
async fn a_hidden_agent_is_indistinguishable_from_a_missing_one() {
    let world = World::new();
    world.policy.forbid("eve", Action::List, "other");
    let should_be = |name: &str| {
        Operation::GiveFeedback(FeedbackDraft {
            should_be: Some(name.into()),
            text: Some("fold a boat".into()),
            ..draft("d", Verdict::Wrong)
        })
    };
    let hidden = failure(world.ask_as("eve", "", should_be("other")).await);
    let missing = failure(world.ask_as("eve", "", should_be("nobody")).await);
    assert_eq!(hidden.kind, FailureKind::UnknownAgent);
    assert_eq!(hidden.message.replace("other", "nobody"), missing.message);
    let given = run_json(&world, "ada", should_be("other")).await;
    let listed = run_json(&world, "eve", Operation::ListFeedback).await;
    assert_eq!(
        listed["feedback"],
        Value::Array(Vec::new()),
        "feedback that names a hidden agent is not listed"
    );
    let id = given["id"].as_str().unwrap().to_owned();
    let undo = |id: &str| Operation::UndoFeedback { id: id.into() };
    let hidden_feedback = failure(world.ask_as("eve", "", undo(&id)).await);
    let missing_feedback = failure(world.ask_as("eve", "", undo("none")).await);
    assert_eq!(
        hidden_feedback.message.replace(&id, "none"),
        missing_feedback.message
    );
    assert_eq!(run_json(&world, "ada", undo(&id)).await, given);
}

#[tokio::test]
async fn feedback_for_a_deprecated_agent_goes_to_its_successor() {
    let world = World::new();
    let mut raw = value(card("old").raw());
    raw["capabilities"]["extensions"] = serde_json::json!([
        { "uri": "https://kgents.dev/ext/deprecated/v1", "params": { "successor": "helper" } }
    ]);
    let mut old = entry("old");
    old.card = Card::parse(json(raw)).unwrap();
    world.registry.put(vec![old]).unwrap();
    let wrong = |decision: &str| {
        Operation::GiveFeedback(FeedbackDraft {
            should_be: Some("old".into()),
            ..draft(decision, Verdict::Wrong)
        })
    };
    // The successor is the agent that the feedback rejects.
    let decision = route_to_helper(&world, "ada").await;
    let refused = failure(world.ask("", wrong(&decision)).await);
    assert!(refused.message.ends_with("predecessors"), "{refused:?}");
    let routed = run_json(&world, "ada", route("other")).await;
    let given = run_json(&world, "ada", wrong(routed["id"].as_str().unwrap())).await;
    assert_eq!(given["shouldBe"], "helper");
}

#[tokio::test]
async fn feedback_on_another_callers_query_is_refused() {
    let world = World::new();
    let decision = route_to_helper(&world, "ada").await;
    let right = || Operation::GiveFeedback(draft(&decision, Verdict::Right));
    let refused = failure(world.ask_as("eve", "", right()).await);
    assert!(refused.message.starts_with("`decision`"), "{refused:?}");
    assert!(once(world.ask("", right()).await).is_ok());
}

#[tokio::test]
async fn the_responding_agent_keeps_the_callers_conversation() {
    for (request_context, response_context) in [
        (None, Some("c1")),
        (Some("c1"), Some("c1")),
        // The agent need not echo the context id.
        (Some("c1"), None),
    ] {
        let world = World::new();
        let mut response =
            serde_json::json!({ "messageId": "a1", "role": "ROLE_AGENT", "parts": [] });
        if let Some(context) = response_context {
            response["contextId"] = context.into();
        }
        let response = json(serde_json::json!({ "message": response }));
        world.agent.set_behavior(AgentBehavior::Answer(response));
        let mut message = message("hello");
        message.context_id = request_context.map(str::to_owned);
        once(world.ask("helper", Operation::SendMessage(message)).await).unwrap();
        let holder = |caller: &str| holder_of(&world, caller);
        assert_eq!(
            holder("user/ada").as_deref(),
            Some("helper"),
            "{request_context:?}"
        );
        assert_eq!(holder("user/eve"), None);
    }
}

#[tokio::test]
async fn a_fallback_response_starts_no_conversation() {
    let world = World::with(Setup {
        fallback: Some("helper".into()),
        ..Setup::default()
    });
    let holder = || holder_of(&world, "user/ada");
    let in_context = || {
        let mut message = message("zzz qqq");
        message.context_id = Some("c1".into());
        Operation::SendMessage(message)
    };
    for _ in 0..2 {
        world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
        let reply = world.ask("", in_context()).await;
        let routing = (reply.head.method.as_deref(), reply.head.fallback);
        assert_eq!(routing, (Some("fallback"), true));
        assert_eq!(reply.head.agent.as_deref(), Some("helper"));
        once(reply).unwrap();
        assert_eq!(holder(), None);
    }
    // Calling the agent by name does start one.
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("helper", in_context()).await).unwrap();
    assert_eq!(holder().as_deref(), Some("helper"));
}

#[tokio::test]
async fn a_conversation_remembers_whether_its_agent_has_asked() {
    let world = World::new();
    for (text, has_asked) in [("Which date?", true), ("Booked.", false)] {
        let response = serde_json::json!({ "message": {
            "messageId": "a1", "role": "ROLE_AGENT", "contextId": "c1", "parts": [{ "text": text }],
        } });
        world
            .agent
            .set_behavior(AgentBehavior::Answer(json(response)));
        once(
            world
                .ask("helper", Operation::SendMessage(message("hello")))
                .await,
        )
        .unwrap();
        let holder = world.exchange.catalog.holder("user/ada", "c1").unwrap();
        assert_eq!(holder.map(|holder| holder.has_asked), Some(has_asked));
    }
}

/// The agent that holds the caller's conversation `c1`.
fn holder_of(world: &World, caller: &str) -> Option<String> {
    let holder = world.exchange.catalog.holder(caller, "c1").unwrap();
    holder.map(|holder| holder.agent)
}
