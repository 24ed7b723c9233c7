//! Built-in reflexes, and reflexes saved to the mesh folder at run time.

use kgents_tests::{Client, Mesh, Setup, until};
use serde_json::{Value, json};
use std::env;
use std::fs::{self, File, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// A reflex that denies messages containing `word`, which is not escaped.
fn refuses(word: &str) -> String {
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
const MAY: &str =
    "permit (principal == Reflex::\"no-gossip\", action == Action::\"screen\", resource);";

/// A reflex that runs on every tick and does nothing while `when` is false.
fn looks(when: &str) -> String {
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
    let scarce = until("three warnings to make it scarce", || {
        let air = client.get("/v1/pheromones?type=SCARCITY").json();
        air["pheromones"].get(0).cloned()
    });
    assert_eq!(
        (&scarce["source"], &scarce["target"]),
        (&json!("sense-and-warn"), &json!("echo"))
    );
    let led = client.say("/", "@echo, is anybody there?");
    assert_eq!(led.header("kgents-method"), Some("rule"), "{}", led.text());
    assert_eq!(led.header("kgents-agent"), Some("echo"));
    let told = until("the reaction to be counted", || {
        Some(client.get("/v1/reflexes/sense-and-warn").json()).filter(|told| told["fired"] != 0)
    });
    assert_eq!(
        (&told["state"], &told["fired"]),
        (&json!("running"), &json!(1)),
        "{told}"
    );
}

#[test]
fn a_rule_sees_the_headers_of_mcp_requests() {
    let mesh = Mesh::start();
    mesh.write("policies/no-gossip.cedar", MAY);
    let rule = refuses("'gossip'")
        .replace("('gossip')", "('gossip') && 'x-team' in request.headers")
        .replace("some gossip", "some gossip, headers: { x-team: blue }");
    mesh.write(FILE, &rule);
    let wanted = json!({
        "name": "kgents_call", "arguments": { "agent": "echo", "message": "some gossip" },
    });
    let is_refused = |client: Client| {
        let said = client.mcp("/mcp", "tools/call", &wanted).send().text();
        said.contains("the rule `no-gossip` denied the request")
    };
    until("the rule to act", || {
        is_refused(mesh.client().with("x-team", "blue")).then_some(())
    });
    assert!(!is_refused(mesh.client()));
}

#[test]
fn a_duplicate_rule_takes_over_when_the_first_file_is_changed() {
    let mesh = Mesh::start();
    mesh.write("policies/no-gossip.cedar", MAY);
    mesh.write(FILE, &refuses("'gossip'"));
    let is_refused = || mesh.client().say("/agents/echo", "some gossip").status == 403;
    until("the rule to act", || is_refused().then_some(()));
    let is_told = || {
        let check = mesh.cli(&["check"]);
        ["gossip", "rumours"].iter().any(|name| {
            check
                .stdout
                .contains(&format!("`no-{name}` is already defined in"))
        })
    };
    mesh.write("reflexes/a-copy.yaml", &refuses("'gossip'"));
    until("the copy to be told", || is_told().then_some(()));
    let other = refuses("'gossip'").replace("no-gossip", "no-rumours");
    mesh.write(FILE, &other);
    until("the copy to be in force", || (!is_told()).then_some(()));
    assert!(is_refused());
    // The two files swap rule names.
    mesh.write("reflexes/a-copy.yaml", &other);
    until("the taken name to be told", || is_told().then_some(()));
    mesh.write(FILE, &refuses("'gossip'"));
    until("both to have swapped", || (!is_told()).then_some(()));
    assert!(is_refused());
}

#[test]
fn a_rule_that_is_saved_into_the_folder_acts_and_a_broken_one_leaves_it_in_force() {
    let mesh = Mesh::start();
    let say = |text: &str| mesh.client().say("/agents/echo", text);
    mesh.write("policies/no-gossip.cedar", MAY);
    mesh.write(FILE, &refuses("'gossip'"));
    let refused = until("the rule to act", || {
        let said = say("some gossip");
        (said.status == 403).then(|| said.text())
    });
    assert!(
        refused.contains("the rule `no-gossip` denied the request: no gossip"),
        "{refused}"
    );
    assert_eq!(say("the truth").status, 200);
    // A type error, found before compiling.
    mesh.write(FILE, &refuses("7"));
    let check = until("the mistake to be told", || {
        let check = mesh.cli(&["check"]);
        check.stdout.contains("no-gossip.yaml").then_some(check)
    });
    assert!(check.stdout.contains("line 7"), "{check:?}");
    assert_eq!(say("some gossip").status, 403, "last valid version");
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    until("the rule to go with its file", || {
        (say("some gossip").status == 200).then_some(())
    });
    let left = mesh.client().get("/v1/reflexes").json();
    let names: Vec<&Value> = left["reflexes"]
        .as_array()
        .unwrap()
        .iter()
        .map(|r| &r["name"])
        .collect();
    assert_eq!(names.len(), 4, "those that come with the mesh: {names:?}");
}

#[test]
fn while_a_reflex_compiles_policies_change_and_a_renamed_one_stays_in_force() {
    let folder = tempfile::tempdir().unwrap();
    let path = env::var("PATH").unwrap();
    let [gate, began, rustc] = ["gate", "began", "rustc"].map(|name| folder.path().join(name));
    assert!(
        Command::new("mkfifo")
            .arg(&gate)
            .status()
            .unwrap()
            .success()
    );
    // The compiler waits until this is closed, at the latest by the end of the test.
    let closed = File::options().read(true).write(true).open(&gate).unwrap();
    let script = format!(
        "#!/bin/sh\nif [ -p '{0}' ]; then : > '{1}'; read line < '{0}'; fi\n\
         PATH='{path}'; export PATH; exec rustc \"$@\"\n",
        gate.display(),
        began.display()
    );
    fs::write(&rustc, script).unwrap();
    fs::set_permissions(&rustc, Permissions::from_mode(0o755)).unwrap();
    let mesh = Mesh::with(Setup {
        env: vec![("PATH".into(), format!("{}:{path}", folder.path().display()))],
        files: vec![("policies/no-gossip.cedar".into(), MAY.into())],
        ..Setup::default()
    });
    let status = |text: &str| mesh.client().say("/agents/echo", text).status;
    // Compiled in advance, so the mesh finds it in the cache.
    let short_lived = refuses("'gossip'").replace("no-gossip", "no-hearsay");
    for (file, text) in [
        (FILE, refuses("'gossip'")),
        ("reflexes/no-hearsay.yaml", short_lived),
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
    let other = refuses("'some'").replace("no-gossip", "no-rumours");
    mesh.write("reflexes/first.yaml", &other);
    until("the compiler to begin", || began.exists().then_some(()));
    assert_eq!(status("some gossip"), 403, "it has another file now");
    assert!(!deployed("no-hearsay"), "it has no file any more");
    assert_eq!(status("hello"), 200);
    mesh.write(
        "policies/closed.cedar",
        "@id(\"closed\") forbid (principal, action == Action::\"invoke\", resource);",
    );
    until("the policy to hold", || {
        (status("hello") != 200).then_some(())
    });
    assert!(!deployed("no-rumours"), "the compiler waits");
    fs::remove_file(&gate).unwrap();
    drop(closed);
    until("the other rule to be in force", || {
        deployed("no-rumours").then_some(())
    });
}

#[test]
fn a_broken_rule_that_is_renamed_leaves_its_last_good_version_in_force() {
    let mut mesh = Mesh::start();
    let is_refused = |mesh: &Mesh| mesh.client().say("/agents/echo", "some gossip").status == 403;
    mesh.write("policies/no-gossip.cedar", MAY);
    mesh.write(FILE, &refuses("'gossip'"));
    let kept = mesh.data().join("reflexes/in-force.json");
    until("the rule to act, and that to be kept", || {
        let kept = fs::read_to_string(&kept).ok()?;
        (kept.contains("no-gossip") && is_refused(&mesh)).then_some(())
    });
    mesh.write(FILE, &refuses("7"));
    let renamed = mesh.dir().join("reflexes/renamed.yaml");
    fs::rename(mesh.dir().join(FILE), renamed).unwrap();
    mesh.restart();
    assert!(is_refused(&mesh));
}

#[test]
fn a_rolled_back_version_stays_inactive_after_a_restart() {
    let mut mesh = Mesh::with(Setup {
        files: vec![(
            "policies/lookout.cedar".into(),
            "permit (principal == Reflex::\"lookout\", action, resource);".into(),
        )],
        ..Setup::default()
    });
    let told = |mesh: &Mesh| mesh.client().get("/v1/reflexes/lookout").json();
    let mut file = "reflexes/lookout.yaml";
    mesh.write(file, &looks("sensed.size() > 100"));
    let good = until("the rule to be in force", || {
        told(&mesh)["version"].as_str().map(str::to_owned)
    });
    // Fails to evaluate while there are no pheromones.
    mesh.write(file, &looks("100 / sensed.size() > 100"));
    until("the new version to be taken back", || {
        told(&mesh)["rolled_back"].as_str().map(drop)
    });
    let kept = mesh.data().join("reflexes/in-force.json");
    until("that to be kept", || {
        let kept = fs::read_to_string(&kept).ok()?;
        kept.contains("taken_back").then_some(())
    });
    for renamed in ["reflexes/first.yaml", "reflexes/second.yaml"] {
        let from = mesh.dir().join(std::mem::replace(&mut file, renamed));
        fs::rename(from, mesh.dir().join(file)).unwrap();
        mesh.restart();
        assert_eq!(told(&mesh)["version"], good.as_str());
        let check = mesh.cli(&["check"]);
        assert!(check.stdout.contains("was rolled back"), "{check:?}");
    }
    // The state that a rollback to a remote version leaves.
    let mut goods: Value = serde_json::from_slice(&fs::read(&kept).unwrap()).unwrap();
    for good in goods.as_object_mut().unwrap().values_mut() {
        good.as_object_mut().unwrap().remove("component").unwrap();
    }
    fs::write(&kept, goods.to_string()).unwrap();
    mesh.restart();
    assert_ne!(mesh.client().get("/v1/reflexes/lookout").status, 200);
}
