//! For which callers and models a provider is ejected, and when it returns.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kgents_tests::process::free_address;
use kgents_tests::relay::Relay;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

use super::{CHAT, KEY, POLICIES, answer, chat, chunk, entry, refuse, stream};
use crate::governance::assert_has;

const USE: &str = r#"@id("use") permit (principal, action in [Action::"use"], resource);"#;

/// Two providers of every model. The first fails in the way that a request's `user` says.
struct Pair {
    mesh: Mesh,
    first: Scripted,
    _spare: Scripted,
}

fn fail(request: &Received, reply: &mut Reply) {
    match request.json()["user"].as_str().unwrap() {
        "none" => answer(request, reply),
        "hangs" => reply.wait_for_close(),
        "breaks" => stream(reply, &[chunk("begun")]),
        "limited" => refuse(reply, 429, "Rate limit reached"),
        "too-large" => refuse(reply, 429, "Request too large for this model"),
        "no-credit" => refuse(reply, 402, "This request requires more credits"),
        status => reply.head(status.parse().unwrap(), &[]),
    }
}

impl Pair {
    fn start() -> Self {
        Self::with(Scripted::start(fail), &json!({}), None)
    }

    /// `keys` are further settings of the first provider, and `health` replaces that decider.
    fn with(first: Scripted, keys: &Value, health: Option<Vec<u8>>) -> Self {
        let spare = Scripted::start(answer);
        let providers = json!({ "first": entry(&first, keys), "spare": entry(&spare, &json!({})) });
        let mut settings = json!({ "providers": providers, "aliases": { "best": ["m"] } });
        if health.is_some() {
            settings["deciders"] = json!({ "health": "health.wasm" });
        }
        let files = [
            ("key", KEY),
            ("policies/models.cedar", POLICIES),
            ("policies/use.cedar", USE),
        ];
        let files = files.map(|(path, text)| (path.to_owned(), text.to_owned()));
        let mut mesh = Mesh::folders(Setup {
            yaml: settings.to_string(),
            files: files.into(),
            ..Setup::default()
        });
        if let Some(wasm) = health {
            fs::write(mesh.dir().join("health.wasm"), wasm).unwrap();
        }
        mesh.up();
        Self {
            mesh,
            first,
            _spare: spare,
        }
    }

    /// Makes a call, and returns whether the first provider got it.
    fn reaches(&self, client: &Client, model: &str, fault: &str) -> bool {
        let before = self.first.received().len();
        let more = json!({ "user": fault, "stream": fault == "breaks", "max_tokens": 10 });
        let got = client.post(CHAT, &chat(model, &more));
        assert_eq!(got.status, 200, "{}", got.text());
        self.first.received().len() > before
    }

    /// The number of four calls that the first provider gets.
    fn attempts(&self, client: &Client, model: &str, fault: &str) -> usize {
        (0..4)
            .filter(|_| self.reaches(client, model, fault))
            .count()
    }

    fn assert_ejections(&self, count: usize) {
        let line = format!("ejections_total{{provider=\"first\"}} {count}\n");
        assert_has(self.mesh.metrics(), &line);
    }
}

#[test]
fn one_callers_faults_move_neither_other_callers_nor_other_models() {
    let pair = Pair::with(Scripted::start(fail), &json!({ "timeout": "2s" }), None);
    let mallory = pair.mesh.client_of("mallory");
    let ada = pair.mesh.client_of("ada");
    // Each fault has a model of its own.
    for (fault, attempts) in [
        ("500", 3),
        ("529", 3),
        ("429", 3),
        ("breaks", 3),
        ("hangs", 1),
        ("limited", 1),
        ("no-credit", 1),
        ("too-large", 4),
        ("404", 4),
    ] {
        assert_eq!(pair.attempts(&mallory, fault, fault), attempts, "{fault}");
        assert!(pair.reaches(&mallory, "sibling", "none"), "{fault}");
        assert!(pair.reaches(&ada, fault, "none"), "{fault}");
        let stays = pair.reaches(&mallory, fault, "none");
        assert_eq!(stays, attempts == 4, "{fault}");
    }
    pair.assert_ejections(7);
}

#[test]
fn the_faults_of_two_callers_move_all_callers_of_that_model_and_of_its_alias() {
    let pair = Pair::start();
    let [ada, bob, new] = ["ada", "bob", "new"].map(|user| pair.mesh.client_of(user));
    assert_eq!(pair.attempts(&ada, "m", "503"), 3);
    assert_eq!(pair.attempts(&bob, "best", "503"), 2);
    assert!(pair.reaches(&new, "sibling", "none"));
    assert!(!pair.reaches(&new, "m", "none"));
    assert!(!pair.reaches(&new, "best", "none"));
    pair.assert_ejections(2);
}

#[test]
fn a_users_keys_and_the_agents_that_act_for_her_are_one_caller() {
    let pair = Pair::start();
    let mesh = &pair.mesh;
    let planner = Relay::join(mesh, "planner");
    for user in ["mallory", "ada"] {
        let got = mesh.client_of(user).say("/agents/planner", "task");
        assert_eq!(got.status, 200, "{}", got.text());
    }
    assert!(pair.reaches(&planner.client(&planner.baggage(0)), "m", "limited"));
    for _ in 0..2 {
        let created = mesh.cli(&["keys", "create", "--user", "mallory"]).ended(0);
        let client = Client::new(mesh.url(), Some(created.stdout.trim()));
        assert!(!pair.reaches(&client, "m", "limited"));
    }
    assert!(pair.reaches(&planner.client(&planner.baggage(1)), "m", "none"));
}

#[test]
fn a_provider_that_refuses_the_key_or_connections_is_ejected_for_all_callers_and_models() {
    let pair = Pair::start();
    let [ada, bob, new] = ["ada", "bob", "new"].map(|user| pair.mesh.client_of(user));
    assert_eq!(pair.attempts(&ada, "a", "401"), 1);
    assert_eq!(pair.attempts(&bob, "b", "401"), 1);
    assert!(!pair.reaches(&new, "c", "none"));

    let closed = json!({ "url": format!("http://{}/v1", free_address()) });
    let pair = Pair::with(Scripted::start(fail), &closed, None);
    // Only the first calls of the first two callers try it.
    for user in ["ada", "bob", "new"] {
        for model in ["a", "b"] {
            pair.reaches(&pair.mesh.client_of(user), model, "none");
        }
    }
    pair.assert_ejections(2);
}

#[test]
fn a_trial_call_after_the_providers_pause_ends_the_ejection() {
    let is_limited = Arc::new(AtomicBool::new(true));
    let limit = Arc::clone(&is_limited);
    let first = Scripted::start(move |request, reply| {
        if limit.load(Ordering::SeqCst) {
            reply.head(429, &[("retry-after", "3")]);
        } else {
            answer(request, reply);
        }
    });
    let pair = Pair::with(first, &json!({}), None);
    let ada = pair.mesh.client_of("ada");
    assert!(pair.reaches(&ada, "m", "none"));
    is_limited.store(false, Ordering::SeqCst);
    assert!(!pair.reaches(&ada, "m", "none"));
    until("a trial call", || {
        pair.reaches(&ada, "m", "none").then_some(())
    });
    assert_eq!(pair.attempts(&ada, "m", "none"), 4);
}

#[test]
fn providers_that_are_all_ejected_are_still_tried() {
    let server = Scripted::start(fail);
    let entry = entry(&server, &json!({}));
    let settings = json!({ "providers": { "a": entry, "b": entry } });
    let mesh = super::start(&settings, super::DEFAULT_LIMIT);
    let ada = mesh.client_of("ada");
    let call = |fault| ada.post(CHAT, &chat("m", &json!({ "user": fault }))).status;
    assert_eq!(["limited", "limited", "none"].map(call), [429, 429, 200]);
    assert_eq!(server.received().len(), 5);
}

/// A health decider without `failover`, whose `assess` has this body. Address 128 holds zeros.
fn health_decider(assess: &str) -> Vec<u8> {
    let mut resolve = wit_parser::Resolve::default();
    let wit = Path::new(env!("CARGO_MANIFEST_DIR")).join("../wit/health");
    let (package, _) = resolve.push_dir(wit).unwrap();
    let world = resolve.select_world(&[package], Some("health-with-outcomes"));
    let mut module = wat::parse_str(format!(
        r#"(module
            (memory (export "memory") 1)
            (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) (i32.const 1024))
            (func (export "kgents:health/judging@0.1.0#judge")
                (param i32 i32 i32 i32 i64 i64) (result i32) (i32.const 128))
            (func (export "kgents:health/outcomes@0.1.0#assess")
                (param i32 i32 i32 i32 i32 i32 i32 i64) (result i32) {assess}))"#
    ))
    .unwrap();
    let encoding = StringEncoding::UTF8;
    embed_component_metadata(&mut module, &resolve, world.unwrap(), encoding, false).unwrap();
    let mut encoder = ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}

#[test]
fn a_replacement_of_the_rule_for_agents_decides_for_providers_too() {
    let never_ejects = health_decider("(i32.const 128)");
    let pair = Pair::with(Scripted::start(fail), &json!({}), Some(never_ejects));
    assert_eq!(
        pair.attempts(&pair.mesh.client_of("ada"), "m", "limited"),
        4
    );
    assert!(!pair.mesh.log().contains("the health decider failed"));
}

#[test]
fn a_health_decider_that_traps_keeps_the_configured_order_and_the_policies() {
    let traps = health_decider("unreachable");
    let pair = Pair::with(Scripted::start(fail), &json!({}), Some(traps));
    let bob = pair.mesh.client_of("bob");
    assert_eq!(pair.attempts(&bob, "m", "limited"), 4);
    assert_has(pair.mesh.log(), "tried in their configured order");
    assert_eq!(bob.post(CHAT, &chat("large", &json!({}))).status, 403);
}
