//! The README's first steps, and what scripts rely on: exit codes and `--output` formats.

use std::fs;

use kgents_tests::mesh::OPERATOR;
use kgents_tests::{Agent, Mesh, Setup, until};
use serde_json::{Value, json};

const QUESTION: &str = "how many tokens does the translation team have left?";

#[test]
fn the_readme_quick_start_ends_with_2000_tokens() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let listed = mesh.json(&["agents", "list"]);
    let names: Vec<&str> = names(&listed);
    for name in ["b-gent", "l-gent", "echo", "parrot"] {
        assert!(names.contains(&name), "{listed}");
    }
    let route = mesh.json(&["route", QUESTION]);
    assert_eq!(route["agent"], "b-gent", "{route}");
    assert!(agent.seen().is_empty(), "routing does not call the agent");
    mesh.cli(&["call", "b-gent", "allocate 2000 tokens to translation"])
        .ended(0);
    let asked = mesh.cli(&["ask", QUESTION]).ended(0);
    assert!(asked.stdout.contains("2,000"), "{asked:?}");
    assert!(
        asked.stdout.contains("b-gent"),
        "the output names the agent: {asked:?}"
    );
    let answer = mesh.json(&["ask", QUESTION]);
    let data = answer.pointer("/result/message/parts/1/data");
    assert_eq!(data.unwrap()["free"], 2000, "{answer}");
    let called = mesh.cli(&["call", "parrot", "hello there"]).ended(0);
    assert!(called.stdout.starts_with("hello there\n"), "{called:?}");
    let tail = mesh.cli(&["audit", "tail"]).ended(0);
    assert!(tail.stdout.contains("parrot"), "{tail:?}");
    let report = mesh.verified();
    assert_eq!(report["unknown"], 0, "{report}");
    assert_eq!(report["events"], mesh.trail().len(), "{report}");
    let check = mesh.json(&["check"]);
    assert_eq!(check["ok"], true, "{check}");
}

#[test]
fn an_agent_is_added_by_url_by_card_file_and_by_yaml() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    let card = mesh.scratch().join("card.json");
    fs::write(&card, agent.card().to_string()).unwrap();
    let url = &agent.card()["supportedInterfaces"][0]["url"];
    let yaml = mesh.scratch().join("planner.yaml");
    let text = format!(
        "apiVersion: a2a.kgents.io/v1\nkind: AgentCard\nmetadata: {{name: planner}}\nspec:\n  \
         description: Plans trips by train.\n  interfaces: [{{url: {url}, binding: JSONRPC, version: '1.0'}}]\n  \
         skills: [{{id: plan, name: Plan, description: Plans trips, tags: [train]}}]\n  labels: {{tier: free}}\n"
    );
    fs::write(&yaml, text).unwrap();
    let add = |source: &str, name: Option<&str>| {
        let named: Vec<&str> = name.into_iter().flat_map(|name| ["--name", name]).collect();
        mesh.json(&[&["agents", "add", source, "--allow", "everyone"], &*named].concat())
    };
    for (source, name, expected) in [
        (agent.card_url(), None, "parrot"),
        (card.display().to_string(), Some("from-file"), "from-file"),
        (yaml.display().to_string(), None, "planner"),
    ] {
        let added = add(&source, name);
        let shown = json!({"name": added["name"], "created": added["created"], "in_force": added["in_force"]});
        assert_eq!(
            shown,
            json!({"name": expected, "created": true, "in_force": true}),
            "{added}"
        );
        assert!(added["revision"].is_u64(), "{added}");
        let policy = mesh.dir().join(format!("policies/allow-{expected}.cedar"));
        assert!(policy.is_file(), "{added}");
        let reply = mesh
            .client_of("ada")
            .say(&format!("/agents/{expected}"), "hi");
        assert_eq!(reply.words(), "hi", "everyone may call the agent");
    }
    let again = add(&agent.card_url(), None);
    assert_eq!(again["created"], false, "{again}");
    let removed = mesh.json(&["agents", "remove", "planner"]);
    let expected = json!({"name": "planner", "removed": true, "revoked": ["allow-planner"]});
    assert_eq!(removed, expected);
    assert!(!names(&mesh.json(&["agents", "list"])).contains(&"planner"));
    let shown = mesh.json(&["agents", "show", "from-file"]);
    assert_eq!(shown["skills"][0]["id"], "repeat", "{shown}");
}

#[test]
fn commands_exit_with_the_documented_codes() {
    let mut mesh = Mesh::start();
    let stopped_agent = Agent::start();
    mesh.add(&stopped_agent);
    drop(stopped_agent);
    let cases: [(&[&str], i32, &str); 12] = [
        (&["agents", "list"], 0, ""),
        (&["--help"], 0, ""),
        (&["agents", "add", "nowhere.json"], 1, "CARD"),
        (&["agents", "show", "nobody"], 1, "UNKNOWN_AGENT"),
        (&["no-such-command"], 2, "USAGE"),
        (&["call", "parrot"], 2, "USAGE"),
        (&["token", "--ttl", "9days"], 2, "TOKEN"),
        (&["route", "qwertz zuiopü"], 3, ""),
        (&["ask", "qwertz zuiopü"], 3, "NOBODY_FOUND"),
        (&["call", "parrot", "hi"], 5, "UNREACHABLE"),
        (&["call", "nobody", "hi"], 1, "UNKNOWN_AGENT"),
        (
            &["pheromones", "emit", "NONSENSE-TYPE"],
            1,
            "INVALID_PARAMS",
        ),
    ];
    for (args, code, error) in cases {
        let text = mesh.cli(args);
        assert_eq!(text.code, code, "{args:?}: {text:?}");
        if error.is_empty() {
            continue;
        }
        assert!(text.stdout.is_empty(), "{args:?}: {text:?}");
        assert!(text.stderr.starts_with("error: "), "{args:?}: {text:?}");
        let failed = mesh.cli(&[args, &["--output", "json"]].concat());
        assert_eq!(failed.code, code, "{args:?}: {failed:?}");
        let failed = failed.json();
        assert_eq!(failed["error"]["code"], error, "{args:?}: {failed}");
        assert_eq!(failed["error"]["exit"], code, "{args:?}: {failed}");
        let hinted = error == "USAGE" || failed["error"]["hint"].is_string();
        assert!(hinted, "{args:?} has no hint: {failed}");
    }
    mesh.write("policies/operator.cedar", "");
    let denied = until("the operator to lose its permissions", || {
        let ran = mesh.cli(&["pheromones", "emit", "WARNING", "--output", "json"]);
        (ran.code == 4).then_some(ran)
    });
    assert_eq!(denied.json()["error"]["code"], "DENIED", "{denied:?}");
    mesh.terminate();
    mesh.ended();
    let stopped = mesh.cli(&["agents", "list", "--output", "json"]).ended(5);
    assert!(stopped.json()["error"]["hint"].is_string(), "{stopped:?}");
}

#[test]
fn json_and_yaml_output_have_the_documented_fields() {
    let agent = Agent::start();
    let mesh = Mesh::start();
    mesh.add(&agent);
    let route = mesh.json(&["route", QUESTION]);
    assert_fields(
        &route,
        &[
            "id",
            "agent",
            "cluster",
            "method",
            "confidence",
            "fallback",
            "reason",
            "revision",
            "encoder",
            "alternatives",
            "policy",
        ],
    );
    assert_fields(&route["policy"], &["allowed", "policy", "policies_checked"]);
    assert_eq!(route["policy"]["policy"], "operator", "{route}");
    assert_eq!(route["cluster"], "local", "{route}");
    assert_eq!(route["fallback"], false, "{route}");
    let confidence = route["confidence"].as_f64().unwrap();
    assert!((0.8..=1.0).contains(&confidence), "{route}");
    for one in route["alternatives"].as_array().unwrap() {
        assert_fields(one, &["agent", "cluster", "confidence"]);
    }
    let unmatched = mesh.cli(&["route", "qwertz zuiopü", "-o", "json"]).ended(3);
    let unmatched = unmatched.json();
    let shown = json!([
        unmatched["agent"],
        unmatched["method"],
        unmatched["fallback"],
        unmatched["confidence"].as_f64()
    ]);
    assert_eq!(shown, json!([null, "fallback", true, 0.0]), "{unmatched}");
    let verified = mesh.verified();
    assert_fields(&verified, &["ok", "events", "unknown", "head"]);
    let answer = mesh.json(&["call", "parrot", "hello"]);
    assert_fields(
        &answer,
        &[
            "agent",
            "cluster",
            "method",
            "confidence",
            "fallback",
            "event",
            "result",
        ],
    );
    let event = mesh.event(answer["event"].as_str().unwrap());
    assert_event_schema(&event);
    let yaml = mesh.cli(&["agents", "list", "--output", "yaml"]).ended(0);
    assert!(yaml.stdout.contains("name: parrot"), "{yaml:?}");
    let yaml = mesh.cli(&["route", "qwertz zuiopü", "-o", "yaml"]).ended(3);
    assert!(yaml.stdout.contains("agent: null"), "{yaml:?}");
    assert!(yaml.stdout.contains("fallback: true"), "{yaml:?}");
    let streamed = mesh
        .cli(&["call", "parrot", "hello", "--stream", "-o", "json"])
        .ended(0);
    assert_eq!(streamed.lines().len(), 1, "{streamed:?}");
}

/// Checks each field of an `audit.kgents.io/v1 AgentAuditEvent`.
fn assert_event_schema(event: &Value) {
    assert_eq!(event["apiVersion"], "audit.kgents.io/v1");
    assert_eq!(event["kind"], "AgentAuditEvent");
    let spec = &event["spec"];
    assert_fields(
        spec,
        &[
            "timestamp",
            "agent",
            "action",
            "decision",
            "routing",
            "trace",
        ],
    );
    let svid = format!("spiffe://mesh.local/users/{OPERATOR}");
    assert_eq!(
        spec["agent"],
        json!({"name": OPERATOR, "svid": svid, "cluster": "local"})
    );
    assert_eq!(spec["action"]["type"], "INVOKE");
    assert_eq!(spec["action"]["target"], "parrot");
    assert_eq!(spec["action"]["method"], "SendMessage");
    let hash = spec["action"]["input_hash"].as_str().unwrap();
    assert_eq!(hash.strip_prefix("hmac-sha256:").unwrap().len(), 64);
    assert_eq!(spec["decision"]["outcome"], "ALLOWED");
    assert!(spec["decision"]["latency_ms"].is_u64(), "{event}");
    let checked = spec["decision"]["policies_checked"].as_array().unwrap();
    assert!(checked.contains(&spec["decision"]["policy"]), "{event}");
    assert_eq!(spec["routing"]["method"], "exact", "{event}");
    assert_eq!(spec["routing"]["fallback"], false, "{event}");
    assert_eq!(spec["trace"]["trace_id"].as_str().unwrap().len(), 32);
    assert_eq!(spec["trace"]["span_id"].as_str().unwrap().len(), 16);
}

#[test]
fn a_configured_fallback_answers_unmatched_queries() {
    let mesh = Mesh::with(Setup {
        yaml: "fallback: echo\n".into(),
        ..Setup::default()
    });
    let asked = mesh
        .cli(&["ask", "qwertz zuiopü", "--output", "json"])
        .ended(3);
    let asked = asked.json();
    assert_eq!(asked["agent"], "echo", "{asked}");
    assert_eq!(asked["fallback"], true, "{asked}");
    let route = mesh
        .cli(&["route", "qwertz zuiopü", "-o", "json"])
        .ended(3)
        .json();
    assert_eq!(
        json!([route["agent"], route["method"]]),
        json!(["echo", "fallback"])
    );
}

#[test]
fn the_encoder_matches_a_query_that_shares_no_word_with_the_card() {
    let mesh = Mesh::with(Setup {
        model: true,
        ..Setup::default()
    });
    let status = mesh.cli(&["encoder", "status", "--output", "json"]);
    if status.code != 0 {
        println!("skipped: model: not installed; `kgents encoder install` does it");
        return;
    }
    let route = mesh.json(&["route", QUESTION]);
    assert_eq!(route["agent"], "b-gent", "{route}");
    assert!(route["encoder"].is_string(), "{route}");
}

fn names(listing: &Value) -> Vec<&str> {
    let agents = listing["agents"].as_array().unwrap().iter();
    agents
        .map(|agent| agent["name"].as_str().unwrap())
        .collect()
}

/// Asserts that these fields are present. Other fields are allowed.
#[track_caller]
fn assert_fields(value: &Value, expected: &[&str]) {
    for key in expected {
        assert!(value.get(key).is_some(), "`{key}` is missing in {value}");
    }
}
