//! Replacements of the router's `copies`, `weighing` and `teaching`.

use super::teaching::{file, give, indexed};
use super::*;
use kgents_engine::deciders::Replacement;
use kgents_learning::State;
use kgents_learning::topics::Topics;
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

const KITES: &str = "fly silk kites now";

/// Returns the order 0, 1.
const SAME_ORDER: &str = "(i32.store (i32.const 16) (i32.const 64))
    (i32.store (i32.const 20) (i32.const 2)) (i32.const 16)";
/// Returns an empty list, or index 0 without alternatives.
const ZEROS: &str = "(i32.const 128)";

/// A function's name, its number of `i32` parameters, and its body.
type Function<'a> = (&'a str, usize, &'a str);

/// Returns a `choose-copy` that chooses `index`, and lists the first copy as the alternative.
fn choosing(index: u32) -> String {
    format!(
        "(i32.store (i32.const 16) (i32.const {index})) (i32.store (i32.const 20) (i32.const 64))
        (i32.store (i32.const 24) (i32.const 1)) (i32.const 16)"
    )
}

/// Builds a component that exports one interface. `more` is further text of its module.
fn component(interface: &str, functions: &[Function<'_>], more: &str) -> Vec<u8> {
    let interface = format!("kgents:router/{interface}@0.1.0");
    let mut resolve = wit_parser::Resolve::default();
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../wit/router");
    resolve.push_dir(wit).unwrap();
    let world = format!("package test:part; world part {{ export {interface}; }}");
    let package = resolve.push_str("part.wit", &world).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let functions = functions.iter().map(|(name, parameters, body)| {
        let parameters = " i32".repeat(*parameters);
        format!(r#"(func (export "{interface}#{name}") (param{parameters}) (result i32) {body})"#)
    });
    let functions = functions.collect::<Vec<_>>().join("\n");
    let mut module = wat::parse_str(format!(
        r#"(module
            (memory (export "memory") 32)
            (data (i32.const 64) "\00\00\00\00\01\00\00\00")
            (global $next (mut i32) (i32.const 1024))
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (global.get $next)
                (global.set $next (i32.add (global.get $next) (i32.shl (local.get 3) (i32.const 3)))))
            {functions} {more})"#
    ))
    .unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let mut encoder = ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}

fn copies(order: &str, choose: &str) -> Vec<u8> {
    let functions = [("order-copies", 2, order), ("choose-copy", 2, choose)];
    component("copies", &functions, "")
}

/// A `weighing` that weighs no hit, and traps in its other functions.
fn weighing() -> Vec<u8> {
    let functions = [("weigh", 2, ZEROS), ("is-misread", 2, "unreachable")];
    let more = r#"
        (func (export "kgents:router/weighing@0.1.0#accepts-skill") (param i32 f32) (result i32) unreachable)
        (func (export "kgents:router/weighing@0.1.0#overrules-name") (param f32 i32 i32 i32 f32) (result i32) unreachable)
        (func (export "kgents:router/weighing@0.1.0#new-card-threshold") (result f32) unreachable)"#;
    component("weighing", &functions, more)
}

/// A `teaching` that gives no example a limit, and traps in its other functions but `tally-votes`.
fn teaching(tally_votes: &str) -> Vec<u8> {
    let functions = [
        ("tally-votes", 3, tally_votes),
        ("limit-examples", 2, ZEROS),
        ("find-rival", 3, "unreachable"),
        ("settle-disputes", 2, "unreachable"),
        ("topic-bounds", 0, "unreachable"),
        ("cap-intrusions", 3, "unreachable"),
        ("weigh-lines", 3, "unreachable"),
    ];
    let is_on_topic = r#"(func (export "kgents:router/teaching@0.1.0#is-on-topic")
        (param i32 i32 f32 f32 i32 i32) (result i32) unreachable)"#;
    component("teaching", &functions, is_on_topic)
}

/// A mesh with two copies, `a` and `b`, and a router that no other test uses.
fn world_of_copies() -> (World, Router) {
    let engine = Engine::new(EngineConfig::default()).unwrap();
    let files = ArtifactFiles::read(&components(), "router").unwrap();
    let router = Router::load(&engine, &files.artifact()).unwrap();
    let world = world_routed_by(&router, Vec::new(), None, None);
    let copies = ["a", "b"].map(|name| entry(name, "Fly silk kites", "Flies kites of silk"));
    world.registry.put(copies.into()).unwrap();
    world.settle();
    (world, router)
}

fn replace(router: &Router, wasm: &[u8]) {
    let decider = router.replaceable();
    let replacement = Replacement::compile(decider, "part.wasm", wasm, None).unwrap();
    decider.replace(Some(&replacement)).unwrap();
}

fn try_decide(world: &World, text: &str) -> Result<Routed, kgents_types::Failure> {
    let request = RouteRequest {
        text,
        ..RouteRequest::default()
    };
    let mut state = world.routing.ask(&user("ada"), &request);
    world.routing.decide(&mut state)
}

#[test]
fn a_replacement_chooses_the_copy_also_for_a_cached_decision() {
    let (world, router) = world_of_copies();
    let check = |expected: [&str; 2]| {
        let routed = world.decide(KITES);
        let decision = &routed.decision;
        assert_eq!(routed.agent.unwrap().name, expected[0]);
        let agent = decision.agent.as_deref().unwrap();
        assert_eq!([agent, &decision.alternatives[0].agent], expected);
        assert_eq!(routed.instead_of, None);
        method_name(decision)
    };
    check(["a", "b"]);
    replace(&router, &copies(SAME_ORDER, &choosing(1)));
    assert_eq!(check(["b", "a"]), "search");
    assert_eq!(check(["b", "a"]), "cache");
    router.replaceable().replace(None).unwrap();
    check(["a", "b"]);
}

#[test]
fn an_invalid_result_about_copies_or_hits_refuses_the_request_but_not_a_name() {
    let (world, router) = world_of_copies();
    for wasm in [
        copies(ZEROS, ZEROS),
        copies(SAME_ORDER, &choosing(2)),
        copies(SAME_ORDER, &choosing(0)),
        weighing(),
    ] {
        replace(&router, &wasm);
        let failure = try_decide(&world, KITES).unwrap_err();
        assert_eq!(failure.kind, FailureKind::Unavailable);
        assert!(failure.message.contains("decider-contract"), "{failure}");
        assert_eq!(try_decide(&world, "b").unwrap().agent.unwrap().name, "b");
    }
}

#[test]
fn while_the_router_fails_the_search_gains_no_example_and_loses_withdrawn_ones() {
    let (world, router) = world_of_copies();
    let teach = |examples: &[&str]| {
        world.trainer.set_example_files(vec![file("tax", examples)]);
        world.settle();
        indexed(&world, "tax")
    };
    assert_eq!(teach(&["kept", "withdrawn"]), ["kept", "withdrawn"]);
    replace(&router, &teaching("unreachable"));
    assert_eq!(teach(&["kept", "new"]), ["kept"]);
    assert_eq!(world.trainer.training_status().state, State::Failed);
    router.replaceable().replace(None).unwrap();
    assert_eq!(teach(&["kept", "newer"]), ["kept", "newer"]);
}

#[test]
fn while_the_router_fails_feedback_excludes_no_further_agent_and_withdrawn_feedback_leaves() {
    let (world, router) = world_of_copies();
    let reject = |caller, text| give(&world, caller, Verdict::Wrong, "tax", text);
    let excluded = || {
        let overrides = world.trainer.rejections();
        let mut texts = vec!["kept", "undone", "erased", "new"];
        texts.retain(|text| overrides.rejects(text, "tax"));
        texts
    };
    reject("ada", "kept");
    let undone = reject("ada", "undone");
    reject("bob", "erased");
    replace(&router, &teaching("unreachable"));
    reject("ada", "new");
    assert_eq!(excluded(), ["kept", "undone", "erased"]);
    world.trainer.undo(&undone).unwrap();
    let no_events = std::collections::HashSet::new();
    world.trainer.erase(user("bob").svid(), &no_events).unwrap();
    assert_eq!(excluded(), ["kept"]);
    assert_eq!(world.trainer.rejections().own.len(), 2);

    replace(&router, &teaching(ZEROS));
    world.trainer.router_switched();
    assert!(excluded().is_empty());
    router.replaceable().replace(None).unwrap();
    world.trainer.router_switched();
    assert_eq!(excluded(), ["kept", "new"]);
}

#[test]
fn a_router_that_fails_finds_no_proposed_example_on_its_topic() {
    let (world, router) = world_of_copies();
    let topics = Topics::of("tax", &world.registry.directory(), &[], &[]).unwrap();
    let check = || topics.first_off_topic(world.trainer.router(), &["file my tax return", KITES]);
    assert_eq!(check().unwrap(), Some(KITES));
    replace(&router, &teaching(ZEROS));
    let error = check().unwrap_err();
    assert!(error.to_string().contains("part.wasm"), "{error}");
}
