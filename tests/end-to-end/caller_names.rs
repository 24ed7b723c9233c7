//! Every command takes a user's email address, and every text for people shows it.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::{Value, json};

use crate::governance::inference::{chat, generate, serving};
use crate::governance::{assert_has, budget, is_stored, setup};

/// Each user's address, and her name in policies.
const USERS: [(&str, &str); 2] = [
    ("ada@example.com", "ada_40example.com"),
    (
        "O'Brien_x+ci@Example.com",
        "O_27Brien_5fx_2bci_40Example.com",
    ),
];
const POLICY: (&str, &str) = (
    "policies/users.cedar",
    "permit (principal is User, action, resource);",
);

/// Commands that must find or affect the user `NAME`, each with a JSON pointer to her name in
/// policies. They run in this order.
const NAMING: [(&str, &str); 10] = [
    ("token --user NAME", "/subject"),
    ("keys create --user NAME", "/subject"),
    ("budget show NAME", "/account"),
    ("stats --by user --user NAME", "/rows/0/user"),
    ("stats --by caller --caller NAME", "/rows/0/caller"),
    ("audit search --caller NAME", "/events/0/spec/agent/name"),
    ("policy explain --as NAME invoke parrot", "/principal"),
    ("access show --user NAME", "/access/0/caller/user"),
    ("access grant --user NAME --agent parrot", "/caller/user"),
    ("access remove-user NAME --dry-run", "/users/0"),
];

/// Commands whose text must show the user `NAME`. `EVENT` is a call of hers.
const LISTING: [&str; 19] = [
    "keys list",
    "budget list",
    "budget show mesh",
    "budget show mesh --by caller",
    "budget show NAME",
    "stats --by user",
    "stats --by caller",
    "audit tail -n 1000",
    "audit search --caller NAME",
    "audit tree EVENT",
    "why EVENT",
    "access show",
    "access show --user NAME",
    "access remove-user NAME --dry-run",
    "policy explain --as NAME invoke parrot",
    "router feedback",
    "pheromones list",
    "proposals list",
    "router forget NAME",
];

fn arguments<'a>(command: &'a str, name: &'a str, event: &'a str) -> Vec<&'a str> {
    let fill = |word| match word {
        "NAME" => name,
        "EVENT" => event,
        word => word,
    };
    command.split(' ').map(fill).collect()
}

#[track_caller]
fn post(client: &Client, path: &str, body: &Value) {
    let answer = client.post(path, body);
    assert!(answer.status < 300, "{path}: {}", answer.text());
}

fn give_feedback(client: &Client, text: &str) {
    let feedback =
        json!({ "decision": "none", "verdict": "right", "agent": "b-gent", "text": text });
    post(client, "/v1/router/feedback", &feedback);
}

/// Leaves a user's name in every listing. Returns the event of her call to an agent.
fn act(mesh: &Mesh, address: &str, number: usize) -> String {
    let client = mesh.client_of(address);
    post(&client, "/v1/chat/completions", &chat("m-1", false));
    let pheromone = json!({ "type": "WARNING", "payload": { "number": number } });
    post(&client, "/v1/pheromones", &pheromone);
    give_feedback(&client, &format!("how many tokens has team {number} left?"));
    let account = format!("team-{number}");
    let content = budget(&account, "tokens: 10, parent: mesh");
    let proposal =
        json!({ "target": format!("Budget/{account}"), "content": content, "reason": "a team" });
    post(&client, "/v1/proposals", &proposal);
    let answer = client.say("/agents/parrot", "use 7");
    let event = answer.header("kgents-event").unwrap().to_owned();
    mesh.event(&event);
    event
}

/// Checks that a command's text has no escaped name, and returns it in lower case, which is the
/// case of an address in an account's name.
#[track_caller]
fn shown(mesh: &Mesh, arguments: &[&str]) -> String {
    let output = mesh.cli(arguments).ended(0);
    let text = format!("{}{}", output.stdout, output.stderr);
    // `policy explain` tells a policy's author how to write the name in Cedar.
    let mut lines = text.lines().filter(|line| !line.contains("policies write"));
    assert!(
        lines.all(|line| !line.contains("_40")),
        "{arguments:?}: {text}"
    );
    text.to_lowercase()
}

#[test]
fn commands_take_and_show_a_users_email_address() {
    let provider = Scripted::start(generate);
    let agent = Agent::start();
    let mut setup = serving(&[&provider], "tokens: 1000000, perUser: {tokens: 10000}");
    setup.files.push((POLICY.0.to_owned(), POLICY.1.to_owned()));
    let mesh = Mesh::with(setup);
    mesh.add(&agent);
    for (number, (address, cedar_id)) in USERS.into_iter().enumerate() {
        let event = act(&mesh, address, number);
        for (command, pointer) in NAMING {
            let arguments = arguments(command, address, &event);
            // Statistics and searches follow the audit trail with a delay.
            let found = until(&format!("{pointer} of {arguments:?}"), || {
                let result = mesh.json(&arguments);
                Some(result.pointer(pointer)?.as_str()?.to_lowercase())
            });
            assert_has(found, &cedar_id.to_lowercase());
        }
        for command in LISTING {
            let arguments = arguments(command, address, &event);
            let text = shown(&mesh, &arguments);
            let has_address = text.contains(&address.to_lowercase());
            assert!(has_address, "{arguments:?}: {text}");
        }
        shown(&mesh, &["status"]);

        let client = mesh.client_of(address);
        let status = || client.say("/agents/parrot", "hello").status;
        assert_eq!(status(), 200);
        let removed = shown(&mesh, &["access", "remove-user", address]);
        assert_has(removed, &address.to_lowercase());
        assert_eq!(status(), 401);
        let removed_users = shown(&mesh, &["access", "show"]);
        assert_has(removed_users, &address.to_lowercase());
        let readmitted = shown(&mesh, &["access", "readmit-user", address]);
        assert_has(readmitted, &address.to_lowercase());
    }
}

#[test]
fn router_forget_erases_the_text_under_every_id_of_an_address() {
    // Each is the name in a token, and in the file of the key that encrypts her text.
    let names = [
        "ada_40example.com",
        "Ada_40Example.com",
        "k8s.ada_40example.com",
        "O_27Brien_5fx_2bci_40Example.com",
        "bob_40example.com",
    ];
    let settings = "trust_domain: corp.example\nhistory: {text: true}\n";
    let mut mesh = Mesh::with(setup(settings, &[POLICY]));
    let keys = mesh.data().join("history/keys");
    let has_key = |name: &str| keys.is_dir() && is_stored(&keys, &format!("/users/{name}"));
    for (number, name) in names.into_iter().enumerate() {
        let client = mesh.client_of(name);
        let text = format!("how many tokens has team {number} left?");
        client.say("/", &text);
        until("her question in the history", || {
            has_key(name).then_some(())
        });
        give_feedback(&client, &text);
    }

    let forgotten = mesh.json(&["router", "forget", "ada@example.com"]);
    let ada = "spiffe://corp.example/users/ada_40example.com";
    let expected = json!({ "caller": ada, "erased": true, "feedback": 3 });
    assert_eq!(forgotten, expected);
    assert_eq!(names.map(has_key), [false, false, false, true, true]);
    let left = mesh.json(&["router", "feedback"])["feedback"].take();
    assert_eq!(left.as_array().unwrap().len(), 2, "{left}");

    mesh.stop();
    let forget = ["router", "forget", "o'brien_x+ci@example.com"];
    if mesh.database().is_some() {
        let refused = mesh.cli(&forget).ended(1);
        assert!(refused.stderr.contains("where the mesh is running"));
        mesh.up();
    }
    let forgotten = mesh.json(&forget);
    assert_eq!(forgotten["feedback"], 1, "{forgotten}");
    assert_eq!(names.map(has_key), [false, false, false, false, true]);
}
