//! The deepest permitted inputs fit the stacks that `components/stack_size.rs` gives the components.
//! An overflow is a trap, which is an error in the host's engine and status 500 over HTTP.

use std::fs;
use std::process::Command;

use kgents_decide_wire::from_json;
use kgents_engine::LoadError;
use kgents_engine::deciders::policy;
use kgents_tests::http::message;
use kgents_tests::{Agent, App, Mesh, Runtime, binary, components, process, root, suite};
use serde_json::{Value, json};

use crate::deciders::DECIDERS;

/// JSON depths around the limit of 128 levels, and far beyond it.
const JSON_DEPTHS: [usize; 8] = [100, 120, 123, 125, 126, 127, 128, 10_000];

fn runtimes() -> impl Iterator<Item = Runtime> {
    suite::compile();
    [Some(Runtime::Ours), Runtime::spin()].into_iter().flatten()
}

fn nest(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// Nested arrays and nested objects at each depth.
fn deep_json() -> impl Iterator<Item = String> {
    let both = |depth| {
        [
            nest("[", "1", "]", depth),
            nest(r#"{"a":"#, "1", "}", depth),
        ]
    };
    JSON_DEPTHS.into_iter().flat_map(both)
}

/// Policies with the most brackets (20) and operators (100), in each form on which Cedar recurses.
fn deepest_policies() -> Vec<String> {
    let policy = |condition: &str| {
        format!(
            r#"permit (principal, action == Action::"invoke", resource)
            when {{ context has tool && {condition} }};"#
        )
    };
    let chains = [
        |links| format!("context.args.a{} == 1", ".a".repeat(links)),
        |links| format!("context.args.a{} == 1", r#"["a"]"#.repeat(links)),
        |links| format!("context.args has a{}", ".a".repeat(links)),
        |links| {
            format!(
                "context.args.a == context.args.b{}",
                " || false".repeat(links)
            )
        },
        |links| {
            format!(
                "{}context.args.a == context.args.b",
                "true && ".repeat(links)
            )
        },
        |links| format!("context.args.n{} > 0", " + 1".repeat(links)),
        |links| "if context has uri then false else ".repeat(links) + "context.args.n > 0",
        |links| nest("if ", "context.args.n > 0", " then true else false", links),
    ];
    let brackets = [
        ("(", ")"),
        ("!(", ")"),
        ("{a: ", "}.a"),
        ("[", "] == [true]"),
    ];
    let is_within_limits = |text: &String| match DECIDERS.policy.load(&[source(text)]) {
        Ok(_) => true,
        Err(LoadError::Problems(problems)) => !problems.iter().any(|problem| {
            problem.message.contains("chains more") || problem.message.contains("nest deeper")
        }),
        Err(error) => panic!("{error}: {text}"),
    };
    let mut policies = Vec::new();
    for chain in chains {
        for (open, close) in brackets {
            let sizes = [19, 18].map(|depth| (50..=100).rev().map(move |links| (depth, links)));
            let mut texts = sizes
                .into_iter()
                .flatten()
                .map(|(depth, links)| policy(&nest(open, &chain(links), close, depth)));
            policies.push(texts.find(is_within_limits).unwrap());
        }
    }
    policies
}

fn source(text: &str) -> policy::Source {
    policy::Source {
        name: "deep.cedar".into(),
        text: text.into(),
    }
}

/// The request `evaluate`, for tool calls with deep arguments.
fn evaluate(policy: &str) -> Value {
    let query = |json: String| {
        let text = |name, text: &str| json!({ "name": name, "value": { "text": text } });
        let arguments = format!(r#"{{"n":1,"a":{json},"b":{json}}}"#);
        json!({ "action": "invoke", "resourceKind": "agent", "resourceId": "shop",
            "resourceGroups": [], "resourceAttributes": [],
            "context": [text("tool", "refund"), text("args", &arguments)] })
    };
    json!({
        "sources": [{ "name": "deep.cedar", "text": policy }],
        "subject": { "kind": "user", "id": "ada", "groups": [], "attributes": [] },
        "queries": deep_json().map(query).collect::<Vec<_>>(),
    })
}

#[test]
fn the_policy_decider_loads_evaluates_lints_and_formats_the_deepest_policies() {
    let mesh = policy::Mesh {
        agents: None,
        servers: None,
        models: None,
        groups: Vec::new(),
        has_other_policies: false,
    };
    let mut allowed = 0;
    for text in deepest_policies() {
        let sources = [source(&text)];
        let request = evaluate(&text);
        DECIDERS.policy.format(&text).expect(&text);
        DECIDERS.policy.lint(&sources, &mesh).expect(&text);
        DECIDERS.policy.tool_rules(&sources).expect(&text);
        let Ok(set) = DECIDERS.policy.load(&sources) else {
            continue;
        };
        let subject = from_json(request["subject"].to_string().as_bytes()).unwrap();
        let queries: Vec<_> = from_json(request["queries"].to_string().as_bytes()).unwrap();
        set.arguments_read(&subject, &queries).expect(&text);
        let verdicts = set.evaluate(&subject, &queries).expect(&text);
        allowed += usize::from(verdicts.iter().any(|verdict| verdict.allowed));
    }
    assert!(allowed >= 12, "only {allowed} policies ran to their end");
}

/// Repeats the elements of the first list of objects to 5,000, because sorting recurses.
fn lengthen(value: &mut Value) -> bool {
    match value {
        Value::Array(items) if items.first().is_some_and(Value::is_object) => {
            *items = items.iter().cycle().take(5000).cloned().collect();
            true
        }
        Value::Array(items) => items.iter_mut().any(lengthen),
        Value::Object(fields) => fields.values_mut().any(lengthen),
        _ => false,
    }
}

#[test]
#[ignore = "slow"]
fn the_deciders_answer_the_deepest_and_longest_requests() {
    const NAMES: [&str; 4] = ["router", "policy", "pheromone", "health"];
    let policies = deepest_policies();
    let deployments =
        |runtime: Runtime| [&["decide"][..], &NAMES].map(|ids| (runtime.clone(), ids));
    for (runtime, ids) in runtimes().flat_map(deployments) {
        let args: Vec<&str> = ids.iter().flat_map(|id| ["--component-id", id]).collect();
        let app = App::with(
            &runtime,
            &suite::manifest(),
            &suite::UNUSED_VARIABLES,
            &args,
        );
        let check = |decider: &str, body: String, status: u16| {
            let request = app
                .client(None)
                .request("POST", &kgents_decide_wire::path(decider));
            let answer = request.body(body.clone()).send();
            assert_eq!(answer.status, status, "{}: {body:.500}", runtime.name());
        };
        for policy in &policies {
            check(
                "policy",
                json!({ "evaluate": evaluate(policy) }).to_string(),
                200,
            );
        }
        for decider in NAMES {
            deep_json().for_each(|body| check(decider, body, 400));
        }
        for decider in ["router", "pheromone", "health"] {
            let path = format!("components/decide/tests/requests/{decider}.json");
            let table = fs::read(root().join(path)).unwrap();
            for mut case in serde_json::from_slice::<Vec<Value>>(&table).unwrap() {
                if lengthen(&mut case["request"]) {
                    check(decider, case["request"].to_string(), 200);
                }
            }
        }
    }
}

#[test]
fn the_gateway_answers_the_deepest_documents_as_the_native_listener_does() {
    let mesh = Mesh::start();
    let agent = Agent::start();
    mesh.add(&agent);
    let key = mesh.token(&["--gateway", "edge"]);
    let token = mesh.token(&[]);
    let mut params = message("hello");
    params["message"]["parts"] = json!([{ "text": "hello" }, { "data": "DEEP" }]);
    params["metadata"] = json!({ "deep": "DEEP" });
    let old = json!({ "message": { "kind": "message", "role": "user", "messageId": "m",
        "parts": [{ "kind": "data", "data": { "deep": "DEEP" } }] } });
    let rpc =
        |method, params| json!({ "jsonrpc": "2.0", "id": 1, "method": method, "params": params });
    let requests = [
        ("/agents/parrot", "1.0", rpc("SendMessage", &params)),
        (
            "/agents/parrot",
            "1.0",
            rpc("SendStreamingMessage", &params),
        ),
        ("/agents/parrot", "0.3", rpc("message/send", &old)),
        ("/agents/parrot/message:send", "1.0", params.clone()),
        (
            "/v1/agents",
            "1.0",
            json!({ "name": "deep", "skills": "DEEP" }),
        ),
        (
            "/v1/pheromones",
            "1.0",
            json!({ "type": "STATE", "payload": "DEEP" }),
        ),
    ];
    for runtime in runtimes() {
        let variables = [("nucleus_url", mesh.url()), ("gateway_token", &key)];
        let only = ["--component-id", "gateway"];
        let gateway = App::with(&runtime, &suite::manifest(), &variables, &only);
        let mut succeeded = 0;
        for (path, version, body) in &requests {
            for deep in deep_json() {
                let text = body.to_string().replace(r#""DEEP""#, &deep);
                let [native, spin] = [mesh.client(), gateway.client(Some(&token))].map(|client| {
                    let request = client.request("POST", path).json(body).body(text.clone());
                    let mut stream = request.header("a2a-version", version).open();
                    while stream.try_event().unwrap().is_some() {}
                    stream.status
                });
                assert_eq!(spin, native, "{}: {path} {text:.300}", runtime.name());
                succeeded += usize::from(spin == 200);
            }
        }
        assert!(succeeded > 0 && !gateway.log().contains("wasm trap"));
    }
}

#[test]
fn the_adapters_of_reflexes_refuse_the_deepest_documents() {
    let folder = tempfile::tempdir().unwrap();
    let rules = ["limit-callers", "deny-secrets"];
    let mut build = Command::new(binary());
    build
        .current_dir(&folder)
        .args("reflex build --spin rules".split(' '));
    build.args(rules.map(|rule| components().join(format!("reflexes/{rule}.wasm"))));
    process::run(&mut build).unwrap();
    for runtime in runtimes() {
        let app = App::start(&runtime, &folder.path().join("rules/spin.toml"), &[]);
        for (rule, body) in deep_json().flat_map(|body| rules.map(|rule| (rule, body.clone()))) {
            let request = app
                .client(None)
                .request("POST", &format!("/reflexes/{rule}"));
            assert_eq!(request.body(body).send().status, 400, "{rule}");
        }
    }
}
