//! An operator tries a decider before the mesh runs it: `kgents check`, and the replays.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Setup, components, root, until};
use serde_json::{Value, json};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};

/// A function's name, the types of its parameters, and its body, which returns an `i32`.
pub type Function<'a> = (&'a str, &'a str, &'a str);

/// Returns the address of a result that is all zeros.
const ZEROS: &str = "(i32.const 128)";
const JUDGE: &str = "i32 i32 i32 i32 i64 i64";

/// Builds a component that exports one interface. `more` is further text of its module.
pub fn component(
    decider: &str,
    interface: &str,
    functions: &[Function<'_>],
    more: &str,
) -> Vec<u8> {
    let interface = format!("kgents:{decider}/{interface}@0.1.0");
    let mut resolve = wit_parser::Resolve::default();
    resolve.push_dir(root().join("wit").join(decider)).unwrap();
    let world = format!("package test:part; world part {{ export {interface}; }}");
    let package = resolve.push_str("part.wit", &world).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let functions = functions.iter().map(|(name, parameters, body)| {
        format!(r#"(func (export "{interface}#{name}") (param {parameters}) (result i32) {body})"#)
    });
    let functions = functions.collect::<Vec<_>>().join("\n");
    let mut module = wat::parse_str(format!(
        r#"(module {more}
            (memory (export "memory") 256)
            (global $next (mut i32) (i32.const 1024))
            (func $alloc (export "cabi_realloc") (param i32 i32 i32 i32) (result i32)
                (global.get $next)
                (global.set $next (i32.and (i32.const -8)
                    (i32.add (global.get $next) (i32.add (local.get 3) (i32.const 7))))))
            {functions})"#
    ))
    .unwrap();
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let mut encoder = ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}

fn judging(body: &str) -> Vec<u8> {
    component("health", "judging", &[("judge", JUDGE, body)], "")
}

/// Returns a health decider that gives every agent the status with this number.
fn always(status: u8) -> Vec<u8> {
    judging(&format!(
        "(i32.store8 (i32.const 128) (i32.const {status})) {ZEROS}"
    ))
}

/// Returns a policy decider for sets in which each file `ID.cedar` has the one policy `ID`.
/// `is_allowed` is an expression, in which local 3 is the length of the subject's id.
fn policy(is_allowed: &str) -> Vec<u8> {
    let load = "(global.set $sources (local.get 0)) (global.set $count (local.get 1))
        (i32.store (i32.const 36) (call $new (i32.const 7))) (i32.const 32)";
    // Returns a list, whose element `$index` is written at `$at`.
    let list = |length: &str, bytes: u32, write: &str| {
        format!(
            "(local $index i32) (local $at i32)
            (local.set $at (call $alloc (i32.const 0) (i32.const 0) (i32.const 4)
                (i32.mul {length} (i32.const {bytes}))))
            (i32.store (i32.const 16) (local.get $at)) (i32.store (i32.const 20) {length})
            (block $done (loop $again
                (br_if $done (i32.eq (local.get $index) {length}))
                {write}
                (local.set $at (i32.add (local.get $at) (i32.const {bytes})))
                (local.set $index (i32.add (local.get $index) (i32.const 1)))
                (br $again)))
            (i32.const 16)"
        )
    };
    let source = "(i32.add (global.get $sources) (i32.shl (local.get $index) (i32.const 4)))";
    let stem = format!(
        "(i32.store (local.get $at) (i32.load {source}))
        (i32.store offset=4 (local.get $at) (i32.sub (i32.load offset=4 {source}) (i32.const 6)))"
    );
    let ids = list("(global.get $count)", 8, &stem);
    let verdict = format!("(i32.store8 (local.get $at) {is_allowed})");
    let evaluate = list("(local.get 9)", 28, &verdict);
    let functions = [
        ("[static]policy-set.load", "i32 i32", load),
        ("[method]policy-set.ids", "i32", &ids),
        ("[method]policy-set.evaluate", &"i32 ".repeat(10), &evaluate),
        ("schema", "", ZEROS),
    ];
    let more = r#"(import "[export]kgents:policy/authorization@0.1.0" "[resource-new]policy-set"
            (func $new (param i32) (result i32)))
        (global $sources (mut i32) (i32.const 0)) (global $count (mut i32) (i32.const 0))"#;
    component("policy", "authorization", &functions, more)
}

/// Returns a router that, of two copies, calls the one at `index`.
fn choosing(index: u32) -> Vec<u8> {
    let order = "(local $index i32)
        (block $done (loop $again
            (br_if $done (i32.eq (local.get $index) (local.get 1)))
            (i32.store offset=0xf00000 (i32.shl (local.get $index) (i32.const 2)) (local.get $index))
            (local.set $index (i32.add (local.get $index) (i32.const 1)))
            (br $again)))
        (i32.store (i32.const 16) (i32.const 0xf00000)) (i32.store (i32.const 20) (local.get 1))
        (i32.const 16)";
    let choose = format!("(i32.store (i32.const 128) (i32.const {index})) {ZEROS}");
    let functions = [
        ("order-copies", "i32 i32", order),
        ("choose-copy", "i32 i32", &choose),
    ];
    component("router", "copies", &functions, "")
}

/// Writes a file, by its path from the folder in which commands run.
fn put(mesh: &Mesh, path: &str, bytes: &[u8]) {
    let path = mesh.scratch().join(path);
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, bytes).unwrap();
}

/// Runs `kgents check`, and returns each finding about deciders as `LEVEL: MESSAGE`.
#[track_caller]
fn check(mesh: &Mesh, deciders: &[&str], code: i32) -> String {
    let mut args = vec!["check", "mesh", "--output", "json"];
    args.extend(deciders.iter().flat_map(|decider| ["--decider", decider]));
    let report = mesh.cli(&args).ended(code).json();
    let findings = report["findings"].as_array().unwrap().iter();
    let findings = findings.filter(|finding| finding["subject"] == "deciders");
    let line = |finding: &Value| {
        assert_eq!(finding["level"] != "ok", finding["mend"].is_string());
        let [level, message] = ["level", "message"].map(|field| finding[field].as_str().unwrap());
        format!("{level}: {message}\n")
    };
    findings.map(line).collect()
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}

/// Returns a stopped mesh whose one policy permits everything.
fn open_mesh() -> Mesh {
    let mesh = Mesh::folders(Setup::default());
    std::fs::remove_dir_all(mesh.dir().join("policies")).unwrap();
    let permit = "@id(\"all\") permit (principal, action, resource);";
    mesh.write("policies/all.cedar", permit);
    mesh
}

fn assert_built_in_files_pass(names: &[&str]) {
    let mesh = Mesh::folders(Setup::default());
    for name in names {
        let file = components().join(format!("{name}.wasm"));
        let found = check(&mesh, &[&format!("{name}={}", file.display())], 0);
        assert!(found.starts_with("ok: "), "{found}");
        assert!(
            !found.contains("fails") && !found.contains("built in"),
            "{found}"
        );
    }
}

#[test]
fn the_files_of_the_small_built_in_deciders_pass_their_contract_cases() {
    assert_built_in_files_pass(&["health", "pheromone"]);
}

#[test]
#[ignore = "slow"]
fn the_files_of_the_large_built_in_deciders_pass_their_contract_cases() {
    assert_built_in_files_pass(&["router", "agents", "policy"]);
}

#[test]
fn check_passes_a_decider_with_another_rule_before_and_after_mesh_yaml_names_it() {
    let mesh = Mesh::folders(Setup::default());
    put(&mesh, "mesh/deciders/health.wasm", &always(2));
    let unused = "warn: `deciders/health.wasm` is not in use\n";
    assert_eq!(check(&mesh, &[], 0), unused);
    let found = check(&mesh, &["health=mesh/deciders/health.wasm"], 0);
    let summary = [
        "passed 2 of 2",
        "sha256:",
        "replaces judging; built in: outcomes, failover",
    ];
    assert!(found.starts_with("ok: `--decider health`"), "{found}");
    assert_has(&found, &summary);
    mesh.write("mesh.yaml", "deciders: {health: deciders/health.wasm}\n");
    let found = check(&mesh, &[], 0);
    assert!(found.starts_with("ok: `deciders.health`"), "{found}");
    assert_has(&found, &summary);
    put(&mesh, "strict.wasm", &always(3));
    put(&mesh, "router.wasm", &choosing(1));
    let found = check(&mesh, &["health=strict.wasm", "router=router.wasm"], 0);
    assert_has(&found, &["warn: `strict.wasm`", "replaces copies;"]);
    assert!(!found.contains("deciders.health"), "{found}");
    assert!(!mesh.data().exists());
}

#[test]
fn check_names_the_key_and_the_file_of_a_replacement_that_does_not_load() {
    let mesh = Mesh::folders(Setup {
        yaml: "deciders: {health: deciders/health.wasm}\n".to_owned(),
        ..Setup::default()
    });
    let named = ["fail: `deciders.health`", "deciders/health.wasm"];
    assert_has(&check(&mesh, &[], 1), &named);
    let importing = r#"(component (import "clock" (func)))"#;
    for (wasm, problem) in [
        (wat::parse_str("(module)").unwrap(), "core module"),
        (wat::parse_str(importing).unwrap(), "imports `clock`"),
        (choosing(0), "does not match its WIT world"),
    ] {
        put(&mesh, "mesh/deciders/health.wasm", &wasm);
        let found = check(&mesh, &[], 1);
        assert_has(&found, &named);
        assert_has(&found, &[problem]);
    }
    let refused = mesh.cli(&["check", "--decider", "helth=a.wasm"]).ended(2);
    assert_has(&refused.stderr, &["NAME=FILE", "health"]);
}

#[test]
fn a_decider_that_traps_loops_or_lies_fails_a_named_case() {
    let mesh = open_mesh();
    let judge = "judge accepts any probes and limits";
    let on_large =
        format!("(if (i32.gt_u (local.get 1) (i32.const 99)) (then unreachable)) {ZEROS}");
    let toggles =
        format!("(i32.store8 (i32.const 128) (i32.eqz (i32.load8_u (i32.const 128)))) {ZEROS}");
    for (name, wasm, expected) in [
        (
            "health",
            judging(&on_large),
            [judge, "size 1000: decider `health` trapped"],
        ),
        (
            "health",
            judging("(loop $again (br $again)) unreachable"),
            [judge, "was stopped"],
        ),
        (
            "health",
            judging(&toggles),
            [judge, "two different results"],
        ),
        (
            "router",
            choosing(2),
            ["are of the copies", "unknown index"],
        ),
        (
            "policy",
            policy("(i32.const 1)"),
            ["a forbid overrides", "allowed a request"],
        ),
    ] {
        put(&mesh, "bad.wasm", &wasm);
        let found = check(&mesh, &[&format!("{name}=bad.wasm")], 1);
        assert_has(&found, &["fail: `bad.wasm` fails the case"]);
        assert_has(&found, &expected);
        assert!(!found.contains("ok: "), "{found}");
    }
}

#[test]
fn a_file_with_only_an_interface_that_uses_the_types_of_another_is_tested() {
    let mesh = open_mesh();
    let seventh = "(i32.store (i32.const 16) (i32.const 7)) (i32.const 16)";
    let functions = [
        ("weigh", "i32 i32 i64", ZEROS),
        ("choose", "i32 i32 i64 i64", seventh),
    ];
    put(
        &mesh,
        "bad.wasm",
        &component("health", "failover", &functions, ""),
    );
    let found = check(&mesh, &["health=bad.wasm"], 1);
    assert_has(&found, &["passed 1 of 2", "index 7 for a list of 2"]);
    let assess = [("assess", "i32 i32 i32 i32 i32 i32 i32 i64", ZEROS)];
    put(
        &mesh,
        "part.wasm",
        &component("health", "outcomes", &assess, ""),
    );
    assert_has(
        &check(&mesh, &["health=part.wasm"], 0),
        &["replaces outcomes;"],
    );
    let exported = mesh.cli(&["app", "export", "suite", "--decider", "health=part.wasm"]);
    assert_has(
        &exported.ended(1).stderr,
        &["uses the types of `kgents:health/judging"],
    );
}

#[test]
fn a_stricter_policy_decider_gets_a_warning_and_decides_the_policy_tests() {
    let mesh = open_mesh();
    let tests = "tests:\n- {name: ada asks, request: {as: ada, action: ask}, expect: allow}\n";
    mesh.write("policies/all.test.yaml", tests);
    mesh.cli(&["policy", "test", "mesh"]).ended(0);
    put(&mesh, "mesh/deciders/policy.wasm", &policy("(i32.const 0)"));
    mesh.write("mesh.yaml", "deciders: {policy: deciders/policy.wasm}\n");
    assert_has(&check(&mesh, &[], 0), &["warn: ", "\"a permit allows\""]);
    let tested = mesh.cli(&["policy", "test", "mesh"]).ended(1);
    assert_has(&tested.stdout, &["0 passed, 1 failed"]);
    // This decider derives other ids from such a file.
    mesh.write(
        "policies/more.cedar",
        "forbid (principal, action, resource);",
    );
    assert_has(&check(&mesh, &[], 1), &["it loads the mesh's policies"]);
}

#[test]
fn policy_replay_tries_an_operators_decider_without_switching_the_mesh() {
    let mut mesh = open_mesh();
    mesh.up();
    let echo = |user: &str| {
        let route = json!({ "text": "echo" });
        mesh.client_of(user).post("/v1/route", &route).status
    };
    assert_eq!([echo("ada"), echo("grace")], [200, 200]);
    let no_short_names = policy("(i32.ne (local.get 3) (i32.const 3))");
    put(&mesh, "policy.wasm", &no_short_names);
    let args = ["policy", "replay", "--decider", "policy=policy.wasm"];
    let replayed = mesh.json(&args);
    assert_eq!(replayed["changed"], 1, "{replayed}");
    let change = &replayed["changes"][0];
    assert_has(change["caller"].as_str().unwrap(), &["ada"]);
    assert_eq!(change["allowed"], false);
    assert_eq!(echo("ada"), 200);
    let trail = json!(mesh.trail()).to_string();
    let digest = check(&mesh, &["policy=policy.wasm"], 0);
    let digest = &digest.split_once("sha256:").unwrap().1[..64];
    assert!(!trail.contains(digest), "{trail}");

    put(&mesh, "policy.wasm", &policy("(unreachable)"));
    let refused = mesh.cli(&args).ended(1).stderr;
    assert_has(&refused, &["`policy.wasm`", "trapped"]);

    // The API runs only a file that is in the data folder, and the command has removed its own.
    let entries = std::fs::read_dir(mesh.data()).unwrap();
    let mut names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
    assert!(!names.any(|name| name.starts_with(".candidate-")));
    let outside = mesh.scratch().join("policy.wasm");
    std::fs::write(&outside, no_short_names).unwrap();
    for file in [outside.to_str().unwrap(), "../policy.wasm", ".candidate-a"] {
        let request = json!({ "decider_file": file, "since_seconds": 60 });
        let answer = mesh.client().post("/v1/policies/replay", &request);
        assert_eq!(answer.status, 400, "{file}");
    }
}

#[test]
fn router_replay_predicts_a_partial_replacement_and_uses_the_one_in_mesh_yaml() {
    let endpoint = Scripted::start(|_, reply| reply.head(200, &[]));
    let mut mesh = open_mesh();
    for name in ["kites-a", "kites-b"] {
        let card = json!({
            "name": name, "description": "Flies kites of silk", "version": "1", "capabilities": {},
            "defaultInputModes": ["text/plain"], "defaultOutputModes": ["text/plain"],
            "supportedInterfaces": [
                {"url": endpoint.url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0"}
            ],
            "skills": [{"id": "fly", "name": "Fly silk kites", "description": "Flies kites", "tags": []}],
        });
        mesh.write(&format!("agents/{name}.json"), &card.to_string());
    }
    put(&mesh, "mesh/deciders/router.wasm", &choosing(1));
    put(&mesh, "first.wasm", &choosing(0));
    let yaml = "history: {text: true}\ndeciders: {router: deciders/router.wasm}\n";
    mesh.write("mesh.yaml", yaml);
    mesh.up();
    mesh.until_trained(|_| true);
    let routed = mesh.json(&["route", "fly silk kites now"]);
    let replay = |file: &str| {
        let decider = format!("router={file}");
        until("the question to be in history", || {
            let ran = mesh.cli(&[
                "router",
                "replay",
                "--decider",
                &decider,
                "--output",
                "json",
            ]);
            Some(ran.json()).filter(|replay| replay["questions"] == 1)
        })
    };
    let same = replay("mesh/deciders/router.wasm");
    assert_eq!([&same["replayed"], &same["differ"]], [1, 0], "{same}");
    let other = replay("first.wasm");
    assert_eq!(other["differ"], 1, "{other}");
    assert_eq!(other["differences"][0]["was"], routed["agent"], "{other}");
    // Recorded evidence alone reproduces the choice of the copy, too.
    put(&mesh, "same.yaml", b"{}");
    let same = mesh.json(&["router", "replay", "--with", "same.yaml"]);
    assert_eq!([&same["replayed"], &same["differ"]], [1, 0], "{same}");
    put(&mesh, "empty.wasm", b"");
    let refused = mesh.cli(&["router", "replay", "--decider", "router=empty.wasm"]);
    assert_has(&refused.ended(1).stderr, &["`empty.wasm`", "is empty"]);
}
