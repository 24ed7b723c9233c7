//! Built-in reflexes, and reflexes saved to the mesh folder at run time.

mod editing;
mod loading;
mod shown_refusals;

use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};
use std::env;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// A reflex that denies messages containing `word`, a CEL expression that is inserted as is.
fn deny_reflex(word: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: no-gossip }}\nspec:\n  \
         description: Refuses gossip.\n  trigger: {{ request: {{}} }}\n  \
         when: request.text.contains({word})\n  then: [ {{ deny: {{ reason: no gossip }} }} ]\n  \
         examples:\n    - name: gossip\n      given: {{ request: {{ text: some gossip }} }}\n      \
         expect: [ {{ deny: {{}} }} ]\n"
    )
}

const FILE: &str = "reflexes/no-gossip.yaml";
/// A policy that permits the reflex to deny.
const PERMIT_DENY: &str =
    "permit (principal == Reflex::\"no-gossip\", action == Action::\"screen\", resource);";

/// A reflex that runs on every tick and does nothing while `when` is false.
fn periodic_reflex(when: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: lookout }}\nspec:\n  \
         description: Looks out.\n  trigger: {{ sense: {{ type: WARNING, every: 10ms }} }}\n  \
         when: {when}\n  then: [ {{ log: {{ text: many }} }} ]\n  examples:\n    - name: one\n      \
         given: {{ sensed: [ {{ intensity: 0.5 }} ] }}\n      expect: nothing\n"
    )
}

#[test]
fn shipped_reflexes_act_under_the_shipped_policies() {
    let mesh = Mesh::start();
    let client = mesh.client();
    for _ in 0..3 {
        let warning = json!({ "type": "WARNING", "target": "echo" });
        let sent = client.rest("POST", "/v1/pheromones", Some(&warning));
        assert_eq!(sent.status, 200, "{}", sent.text());
    }
    let scarce = until("three warnings to cause a SCARCITY pheromone", || {
        let listing = client.get("/v1/pheromones?type=SCARCITY").json();
        listing["pheromones"].get(0).cloned()
    });
    assert_eq!(
        (&scarce["source"], &scarce["target"]),
        (&json!("sense-and-warn"), &json!("echo"))
    );
    let routed = client.say("/", "@echo, is anybody there?");
    assert_eq!(
        routed.header("kgents-method"),
        Some("rule"),
        "{}",
        routed.text()
    );
    assert_eq!(routed.header("kgents-agent"), Some("echo"));
    // A rule that can only route does not run for a call that names its agent.
    let runs = || {
        client.get("/v1/reflexes/route-by-rule").json()["runs"]
            .as_u64()
            .unwrap()
    };
    let before = runs();
    assert_eq!(
        client.say("/agents/echo", "@b-gent hello").words(),
        "@b-gent hello"
    );
    assert_eq!((before > 0, runs()), (true, before));
    let reflex = until("the reaction to be counted", || {
        Some(client.get("/v1/reflexes/sense-and-warn").json()).filter(|reflex| reflex["fired"] != 0)
    });
    assert_eq!(
        (&reflex["state"], &reflex["fired"]),
        (&json!("running"), &json!(1)),
        "{reflex}"
    );
}

#[test]
#[ignore = "slow"]
fn a_rule_sees_the_headers_of_mcp_requests() {
    let mesh = Mesh::start();
    mesh.write("policies/no-gossip.cedar", PERMIT_DENY);
    let rule = deny_reflex("'gossip'")
        .replace("('gossip')", "('gossip') && 'x-team' in request.headers")
        .replace("some gossip", "some gossip, headers: { x-team: blue }");
    mesh.write(FILE, &rule);
    let params = json!({
        "name": "kgents_call", "arguments": { "agent": "echo", "message": "some gossip" },
    });
    let is_refused = |client: Client| {
        let response = client.mcp("/mcp", "tools/call", &params).send().text();
        response.contains("the rule `no-gossip` denied the request")
    };
    until("the rule to act", || {
        is_refused(mesh.client().with("x-team", "blue")).then_some(())
    });
    assert!(!is_refused(mesh.client()));
}

#[test]
#[ignore = "slow"]
fn a_duplicate_rule_takes_over_when_the_first_file_is_changed() {
    let mesh = Mesh::start();
    mesh.write("policies/no-gossip.cedar", PERMIT_DENY);
    mesh.write(FILE, &deny_reflex("'gossip'"));
    let is_refused = || mesh.client().say("/agents/echo", "some gossip").status == 403;
    until("the rule to act", || is_refused().then_some(()));
    let has_duplicate = || {
        let check = mesh.cli(&["check"]);
        ["gossip", "rumours"].iter().any(|name| {
            check
                .stdout
                .contains(&format!("`no-{name}` is already defined in"))
        })
    };
    mesh.write("reflexes/a-copy.yaml", &deny_reflex("'gossip'"));
    until("the duplicate to be reported", || {
        has_duplicate().then_some(())
    });
    let other = deny_reflex("'gossip'").replace("no-gossip", "no-rumours");
    mesh.write(FILE, &other);
    until("the copy to be active", || (!has_duplicate()).then_some(()));
    assert!(is_refused());
    // The two files swap rule names.
    mesh.write("reflexes/a-copy.yaml", &other);
    until("the name conflict to be reported", || {
        has_duplicate().then_some(())
    });
    mesh.write(FILE, &deny_reflex("'gossip'"));
    until("the conflict to clear", || (!has_duplicate()).then_some(()));
    assert!(is_refused());
}

#[test]
fn a_saved_rule_applies_and_an_invalid_edit_keeps_the_last_valid_version() {
    let mesh = Mesh::start();
    let say = |text: &str| mesh.client().say("/agents/echo", text);
    mesh.write("policies/no-gossip.cedar", PERMIT_DENY);
    mesh.write(FILE, &deny_reflex("'gossip'"));
    let refused = until("the rule to act", || {
        let response = say("some gossip");
        (response.status == 403).then(|| response.text())
    });
    assert!(
        refused.contains("the rule `no-gossip` denied the request: no gossip"),
        "{refused}"
    );
    assert_eq!(say("the truth").status, 200);
    // A type error, found before compiling.
    mesh.write(FILE, &deny_reflex("7"));
    let check = until("the error to be reported", || {
        let check = mesh.cli(&["check"]);
        check.stdout.contains("no-gossip.yaml").then_some(check)
    });
    assert!(check.stdout.contains("line 7"), "{check:?}");
    assert_eq!(say("some gossip").status, 403, "last valid version");
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    until("the rule to be removed with its file", || {
        (say("some gossip").status == 200).then_some(())
    });
    let remaining = mesh.client().get("/v1/reflexes").json();
    let names: Vec<&Value> = remaining["reflexes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| &r["name"])
        .collect();
    assert_eq!(
        names.len(),
        4,
        "only the built-in reflexes remain: {names:?}"
    );
}

#[test]
#[ignore = "slow"]
fn a_slow_compilation_blocks_neither_policy_reloads_nor_renamed_reflexes() {
    let folder = tempfile::tempdir().unwrap();
    let path = env::var("PATH").unwrap();
    let [gate, started, rustc] = ["gate", "began", "rustc"].map(|name| folder.path().join(name));
    assert!(
        Command::new("mkfifo")
            .arg(&gate)
            .status()
            .unwrap()
            .success()
    );
    // The compiler wrapper blocks until this FIFO is closed, at the latest when the test ends.
    let gate_writer = File::options().read(true).write(true).open(&gate).unwrap();
    let script = format!(
        "#!/bin/sh\nif [ -p '{0}' ]; then : > '{1}'; read line < '{0}'; fi\n\
         PATH='{path}'; export PATH; exec rustc \"$@\"\n",
        gate.display(),
        started.display()
    );
    fs::write(&rustc, script).unwrap();
    fs::set_permissions(&rustc, Permissions::from_mode(0o755)).unwrap();
    let mesh = Mesh::with(Setup {
        env: vec![("PATH".into(), format!("{}:{path}", folder.path().display()))],
        files: vec![("policies/no-gossip.cedar".into(), PERMIT_DENY.into())],
        ..Setup::default()
    });
    let status = |text: &str| mesh.client().say("/agents/echo", text).status;
    // Compiled in advance, so the mesh finds it in the cache.
    let temporary = deny_reflex("'gossip'").replace("no-gossip", "no-hearsay");
    for (file, text) in [
        (FILE, deny_reflex("'gossip'")),
        ("reflexes/no-hearsay.yaml", temporary),
    ] {
        let written = mesh.scratch().join("compiled.yaml");
        fs::write(&written, &text).unwrap();
        mesh.cli(&["reflex", "test", written.to_str().unwrap()])
            .ended(0);
        mesh.write(file, &text);
    }
    let deployed = |name: &str| {
        let path = format!("/v1/reflexes/{name}");
        mesh.client().get(&path).status == 200
    };
    until("the rules to act", || {
        (status("some gossip") == 403 && deployed("no-hearsay")).then_some(())
    });

    let renamed = mesh.dir().join("reflexes/renamed.yaml");
    fs::rename(mesh.dir().join(FILE), renamed).unwrap();
    fs::remove_file(mesh.dir().join("reflexes/no-hearsay.yaml")).unwrap();
    // For another agent, since the calls of a new guard wait for it.
    let other = deny_reflex("'some'")
        .replace("no-gossip", "no-rumours")
        .replace("request: {} }", "request: { to: l-gent } }");
    mesh.write("reflexes/first.yaml", &other);
    until("the compiler to begin", || started.exists().then_some(()));
    assert_eq!(status("some gossip"), 403, "the renamed rule stays active");
    assert!(!deployed("no-hearsay"), "the deleted rule is removed");
    assert_eq!(status("hello"), 200);
    mesh.write(
        "policies/closed.cedar",
        "@id(\"closed\") forbid (principal, action == Action::\"invoke\", resource);",
    );
    until("the policy to apply", || {
        (status("hello") != 200).then_some(())
    });
    assert!(!deployed("no-rumours"), "the compiler is still blocked");
    fs::remove_file(&gate).unwrap();
    drop(gate_writer);
    until("the new rule to be active", || {
        deployed("no-rumours").then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn renaming_an_invalid_rule_keeps_its_last_valid_version() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let is_refused = |mesh: &Mesh| mesh.client().say("/agents/echo", "some gossip").status == 403;
    mesh.write("policies/no-gossip.cedar", PERMIT_DENY);
    mesh.write(FILE, &deny_reflex("'gossip'"));
    let state_file = mesh.data().join("reflexes/in-force.json");
    until("the rule to be active and persisted", || {
        let saved = fs::read_to_string(&state_file).ok()?;
        (saved.contains("no-gossip") && is_refused(&mesh)).then_some(())
    });
    mesh.write(FILE, &deny_reflex("7"));
    let renamed = mesh.dir().join("reflexes/renamed.yaml");
    fs::rename(mesh.dir().join(FILE), renamed).unwrap();
    mesh.restart();
    assert!(is_refused(&mesh));
}

#[test]
#[ignore = "slow"]
fn a_rolled_back_version_stays_inactive_after_a_restart() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(Setup {
        files: vec![(
            "policies/lookout.cedar".into(),
            "permit (principal == Reflex::\"lookout\", action, resource);".into(),
        )],
        ..Setup::default()
    });
    let details = |mesh: &Mesh| mesh.client().get("/v1/reflexes/lookout").json();
    let mut file = "reflexes/lookout.yaml";
    mesh.write(file, &periodic_reflex("sensed.size() > 100"));
    let good = until("the rule to be active", || {
        details(&mesh)["version"].as_str().map(str::to_owned)
    });
    // Fails to evaluate while there are no pheromones.
    mesh.write(file, &periodic_reflex("100 / sensed.size() > 100"));
    until("the new version to be rolled back", || {
        details(&mesh)["rolled_back"].as_str().map(drop)
    });
    let state_file = mesh.data().join("reflexes/in-force.json");
    until("the rollback to be persisted", || {
        let saved = fs::read_to_string(&state_file).ok()?;
        saved.contains("taken_back").then_some(())
    });
    for renamed in ["reflexes/first.yaml", "reflexes/second.yaml"] {
        let from = mesh.dir().join(std::mem::replace(&mut file, renamed));
        fs::rename(from, mesh.dir().join(file)).unwrap();
        mesh.restart();
        assert_eq!(details(&mesh)["version"], good.as_str());
        let check = mesh.cli(&["check"]);
        assert!(check.stdout.contains("was rolled back"), "{check:?}");
    }
    // Simulate a rollback to a remote version, which has no local component.
    let mut versions: Value = serde_json::from_slice(&fs::read(&state_file).unwrap()).unwrap();
    for version in versions.as_object_mut().unwrap().values_mut() {
        version
            .as_object_mut()
            .unwrap()
            .remove("component")
            .unwrap();
    }
    fs::write(&state_file, versions.to_string()).unwrap();
    mesh.restart();
    assert_ne!(mesh.client().get("/v1/reflexes/lookout").status, 200);
}

/// A mesh that has these files, and finds no rustc if `has_rustc` is false.
fn mesh_with(files: &[(&str, &str)], has_rustc: bool) -> Mesh {
    let mut setup = crate::governance::setup("", files);
    if !has_rustc {
        setup.env.push(("PATH".into(), "/nonexistent".into()));
    }
    Mesh::with(setup)
}

fn until_ready(mesh: &Mesh, status: u16) -> String {
    until(&format!("/readyz to be {status}"), || {
        let probe = mesh.client().get("/readyz");
        (probe.status == status).then(|| probe.text())
    })
}

#[test]
#[ignore = "slow"]
fn a_guard_that_is_not_in_force_at_the_start_keeps_the_mesh_unready_and_its_calls_refused() {
    let for_echo = |word| deny_reflex(word).replace("request: {} }", "request: { to: echo } }");
    for (file, text, has_rustc, cause, other_agent) in [
        (FILE, for_echo("'gossip'"), false, "rustc", 200),
        (FILE, for_echo("'rumour'"), true, "example `gossip`", 200),
        (FILE, for_echo("7"), true, "line 7", 200),
        (FILE, "{{{".to_owned(), true, FILE, 403),
        ("reflexes/a.wasm", "a".to_owned(), true, "component", 403),
    ] {
        let mesh = mesh_with(&[(file, &text)], has_rustc);
        let status = |agent: &str| mesh.client().say(agent, "list agents").status;
        let probe = mesh.client().get("/readyz");
        assert_eq!(probe.status, 503, "{cause}");
        assert!(probe.text().contains(cause), "{}", probe.text());
        assert_eq!(status("/agents/echo"), 403, "{cause}");
        assert_eq!(status("/agents/l-gent"), other_agent, "{cause}");
        assert_eq!(mesh.client().get("/v1/reflexes").status, 200);
        let check = mesh.cli(&["check"]).ended(1);
        assert!(check.stdout.contains(cause), "{check:?}");
        fs::remove_file(mesh.dir().join(file)).unwrap();
        until_ready(&mesh, 200);
        assert_eq!(status("/agents/echo"), 200, "{cause}");
    }
}

#[test]
#[ignore = "slow"]
fn a_running_mesh_refuses_calls_only_for_a_guard_that_cannot_be_built() {
    let audited = deny_reflex("'gossip'").replace("spec:\n", "spec:\n  mode: audit\n");
    let periodic = periodic_reflex("sensed.size() > 100");
    let files = [(FILE, &*audited), ("reflexes/lookout.yaml", &*periodic)];
    let mesh = mesh_with(&files, false);
    let status = || mesh.client().say("/agents/echo", "hello").status;
    mesh.write("reflexes/typo.yaml", &periodic_reflex("sensed.sise() > 1"));
    until("the file to be reported", || {
        until_ready(&mesh, 200).contains("typo.yaml").then_some(())
    });
    assert_eq!(status(), 200);
    mesh.write(FILE, &deny_reflex("'gossip'"));
    assert!(until_ready(&mesh, 503).contains("`no-gossip`"));
    assert_eq!(status(), 403);
}

#[test]
#[ignore = "slow"]
fn an_unreadable_file_keeps_the_last_valid_version_of_each_of_its_rules() {
    let rules = [
        periodic_reflex("sensed.size() > 100"),
        deny_reflex("'gossip'"),
    ];
    let mesh = mesh_with(&[(FILE, &rules.join("---\n"))], true);
    fs::write(mesh.dir().join(FILE), b"a: \xff").unwrap();
    until("the file to be reported", || {
        until_ready(&mesh, 200).contains(FILE).then_some(())
    });
    assert_eq!(mesh.client().say("/agents/echo", "some gossip").status, 403);
}

#[test]
#[ignore = "slow"]
fn check_finds_failing_examples_and_unknown_names_before_and_after_the_start() {
    let misspelt = deny_reflex("'gossip'").replace("request: {} }", "request: { to: ecko } }");
    let mut mesh = mesh_with(&[(FILE, &misspelt)], true);
    let warning = "`no-gossip`: `to` names the agent `ecko`";
    let running = mesh.cli(&["check"]).ended(0);
    assert!(running.stdout.contains(warning), "{running:?}");
    mesh.stop();
    let check = |mesh: &Mesh| mesh.cli(&["check", mesh.dir().to_str().unwrap()]);
    assert!(check(&mesh).ended(0).stdout.contains(warning));
    mesh.write(FILE, &deny_reflex("'rumour'"));
    assert!(check(&mesh).ended(1).stdout.contains("example `gossip`"));
}
