//! Examples from files and feedback in the search.

use super::*;
use kgents_directory::Origin;

const TAUGHT: &str = "can I deduct my bicycle in March?";
const SIMILAR: &str = "can I deduct my bicycle in April?";

pub(super) fn file(agent: &str, examples: &[&str]) -> ExampleFile {
    ExampleFile {
        file: format!("routing/{agent}.yaml"),
        agent: agent.into(),
        examples: examples.iter().map(|text| (*text).to_owned()).collect(),
        ..ExampleFile::default()
    }
}

/// Confirms that `text` is for `agent`, and returns the feedback's id.
fn confirm(world: &World, caller: &str, agent: &str, text: &str) -> String {
    give(world, caller, Verdict::Right, agent, text)
}

pub(super) fn give(
    world: &World,
    caller: &str,
    verdict: Verdict,
    agent: &str,
    text: &str,
) -> String {
    let now_ms = world.trainer.feedback().len() as u64;
    let id = format!("f{now_ms}");
    let who = user(caller);
    let context = FeedbackContext {
        id: &id,
        who: who.svid(),
        now_ms,
    };
    let draft = FeedbackDraft {
        decision: "none".into(),
        verdict,
        should_be: None,
        skill: None,
        text: Some(text.into()),
        agent: Some(agent.into()),
    };
    world.trainer.give(&context, draft).unwrap().id
}

/// The agent that the default threshold accepts.
fn accepted(world: &World, text: &str) -> Option<String> {
    world.settle();
    let request = RouteRequest {
        text,
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("ada"), &request);
    let routed = world.routing.decide_at(&mut state, 0.8);
    routed.unwrap().decision.agent
}

pub(super) fn indexed(world: &World, agent: &str) -> Vec<String> {
    let directory = world.registry.directory();
    let examples = directory.taught().get(agent).into_iter();
    let examples = examples.flat_map(|all| all.iter());
    examples.map(|example| example.text.clone()).collect()
}

#[test]
fn one_example_routes_similar_questions_and_more_examples_take_none_away() {
    let world = world_of(kgents_nucleus::builtin_agents::cards().unwrap(), None, None);
    assert_eq!(accepted(&world, SIMILAR), None);
    let more = (0..10).map(|n| format!("invoice {n} for the accountant"));
    let more: Vec<String> = more.collect();
    let mut examples = vec![TAUGHT, "is a home office worth a refund?"];
    examples.extend(more.iter().map(String::as_str));
    for count in [0, 1, 2, 3, 12] {
        let files = vec![file("tax", &examples[..count])];
        world.trainer.set_example_files(files);
        let expected = (count > 0).then_some("tax");
        assert_eq!(accepted(&world, SIMILAR).as_deref(), expected, "{count}");
        let own = accepted(&world, "prepare tax declarations");
        assert_eq!(own.as_deref(), Some("tax"), "{count}");
    }
    world.trainer.set_example_files(Vec::new());
    assert_eq!(accepted(&world, SIMILAR), None);
}

#[test]
fn a_withdrawn_example_leaves_the_search_the_cache_and_the_stored_vectors() {
    for way in ["undo", "erase", "file", "agent"] {
        let world = world_with(Some(Arc::new(Counting::default())), None);
        let is_stored = || {
            !world
                .registry
                .embedder()
                .has_unembedded(&[TAUGHT.to_owned()])
        };
        let before = accepted(&world, SIMILAR);
        assert_ne!(before.as_deref(), Some("tax"));
        let mut id = String::new();
        match way {
            "file" => world
                .trainer
                .set_example_files(vec![file("tax", &[TAUGHT])]),
            _ => id = confirm(&world, "kim", "tax", TAUGHT),
        }
        assert_eq!(accepted(&world, SIMILAR).as_deref(), Some("tax"), "{way}");
        world.decide(SIMILAR);
        assert_eq!(method_name(&world.decide(SIMILAR).decision), "cache");
        assert!(is_stored(), "{way}");
        let kim = user("kim");
        let events = std::collections::HashSet::new();
        match way {
            "undo" => drop(world.trainer.undo(&id).unwrap()),
            "erase" => assert_eq!(world.trainer.erase(kim.svid(), &events).unwrap(), 1),
            "file" => world.trainer.set_example_files(Vec::new()),
            _ => assert!(world.registry.remove("tax").is_ok()),
        }
        assert!(indexed(&world, "tax").is_empty(), "{way}");
        assert_eq!(accepted(&world, SIMILAR), before, "{way}");
        assert_ne!(method_name(&world.decide(SIMILAR).decision), "cache");
        assert!(!is_stored(), "{way}");
    }
}

#[test]
fn an_endpoint_embeds_examples_in_the_background() {
    let remote = Remote {
        timeout: Duration::from_secs(60),
        batch: 32,
    };
    let encoder = Counting(AtomicUsize::new(0), Some(remote));
    let world = world_with(Some(Arc::new(encoder)), None);
    confirm(&world, "kim", "tax", TAUGHT);
    assert_eq!(indexed(&world, "tax"), [TAUGHT]);
    while world.registry.step() != kgents_registry::Step::Done {}
    world.settle();
    let directory = world.registry.directory();
    assert!(directory.taught()["tax"][0].vector.is_some());
}

#[test]
fn one_caller_cannot_teach_the_search_another_agents_questions() {
    let world = world(None);
    let stolen = ["prepare tax declarations now", "file tax returns now"];
    for text in stolen {
        confirm(&world, "mallory", "boats", text);
    }
    assert!(indexed(&world, "boats").is_empty());
    confirm(&world, "kim", "boats", "file tax declarations");
    let expected = [stolen[0], "file tax declarations"];
    assert_eq!(indexed(&world, "boats"), expected);
}

#[test]
fn a_callers_flood_is_cut_and_evicts_no_other_example() {
    let world = world(None);
    confirm(&world, "kim", "tax", TAUGHT);
    for n in 0..70 {
        confirm(&world, "mallory", "tax", &format!("some more junk{n}"));
    }
    let texts = indexed(&world, "tax");
    assert_eq!(texts.len(), 21);
    assert_eq!(texts[..2], [TAUGHT, "some more junk50"]);
}

#[test]
fn copies_share_examples_only_within_a_namespace() {
    let world = world(None);
    let copy = |(name, namespace): (&str, &str)| Entry {
        source: Origin::source_in(namespace),
        ..entry(name, "Fly silk kites", "Flies kites of silk")
    };
    let copies = [("a1", "acme"), ("a2", "acme"), ("b1", "rival")];
    world.registry.put(copies.map(copy).into()).unwrap();
    let found = |text: &str| {
        let directory = world.registry.directory();
        let hits = directory.search(text, None, 8).into_iter();
        hits.map(|(agent, _)| agent.name.clone())
            .collect::<Vec<_>>()
    };
    for (taught, expected) in [("a2", &["a1", "a2"][..]), ("b1", &["b1"]), ("none", &[])] {
        let files = vec![file(taught, &["quokka"])];
        world.trainer.set_example_files(files);
        assert_eq!(found("quokka"), expected, "{taught}");
        assert_eq!(found("silk kites"), ["a1", "a2", "b1"], "{taught}");
        assert_eq!(accepted(&world, "fly silk kites now").unwrap(), "a1");
    }
}
