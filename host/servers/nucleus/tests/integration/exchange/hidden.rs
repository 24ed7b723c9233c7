//! An agent that a caller may not list looks nonexistent to that caller. The audit log records a
//! denial.

use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_ports::Action;
use kgents_types::{FailureKind, Operation, ReplyHead};

fn operations() -> Vec<Operation> {
    vec![
        send("hello"),
        stream("hello"),
        Operation::GetTask(task_call("t1")),
        Operation::CancelTask(task_call("t1")),
        Operation::Card,
        Operation::OriginalCard,
        Operation::DescribeAgent,
        Operation::RemoveAgent,
    ]
}

#[tokio::test]
async fn hidden_and_missing_agents_differ_only_in_the_audit_log() {
    for operation in operations() {
        let world = World::new();
        world.policy.forbid("eve", Action::List, "helper");
        let hidden = world.ask_as("eve", "helper", operation.clone()).await;
        let missing = world.ask_as("eve", "nobody", operation.clone()).await;
        let bare = |head: &ReplyHead| ReplyHead {
            event: Default::default(),
            ..head.clone()
        };
        assert_eq!(bare(&hidden.head), bare(&missing.head), "{operation:?}");
        let hidden = failure(hidden);
        let missing = failure(missing);
        assert_eq!(hidden.kind, FailureKind::UnknownAgent);
        let renamed = hidden.message.replace("helper", "nobody");
        assert_eq!((renamed, hidden.hint), (missing.message, missing.hint));
        let keys = |facts: Vec<(String, String)>| Vec::from_iter(facts.into_iter().map(|it| it.0));
        assert_eq!(keys(hidden.metadata), ["event"]);
        assert_eq!(keys(missing.metadata), ["event"]);
        let outcomes = world.outcomes();
        let ended: Vec<_> = outcomes.iter().map(|e| e.spec.decision.outcome).collect();
        assert_eq!(ended, [DecisionOutcome::Denied, DecisionOutcome::Failed]);
        assert_eq!(outcomes[0].spec.decision.policy, "forbidden");
        world.is_quiet();
    }
}

#[tokio::test]
async fn a_hidden_agent_is_absent_from_lists_searches_and_alternatives() {
    let world = World::new();
    for hidden in ["helper", "b-gent"] {
        world.policy.forbid("eve", Action::List, hidden);
    }
    let requests = [
        ("", Operation::ListAgents),
        ("", route("fold paper boats")),
        ("", route("helper")),
        ("l-gent", send("list all agents")),
        ("l-gent", send("who can fold paper boats?")),
        ("l-gent", send("describe the agent b-gent")),
    ];
    for (target, operation) in requests {
        let answer = once(world.ask_as("eve", target, operation).await).unwrap();
        let mut text = value(&answer).to_string();
        // The response may echo the caller's own words.
        for own_words in ["`b-gent`", "\"b-gent\"", "`helper`", "b-gent\""] {
            if text.contains("no agent") || text.contains("no-agent") || text.contains("nobody") {
                text = text.replace(own_words, "");
            }
        }
        assert!(!text.contains("fold-helper"), "{text}");
        assert!(!text.contains("\"agent\":\"helper\""), "{text}");
        assert!(!text.contains("\"name\":\"helper\""), "{text}");
        assert!(!text.contains("Token balance"), "{text}");
    }
}
