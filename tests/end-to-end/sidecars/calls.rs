//! Calls, streams, routing and reflexes through sidecars.

use std::process::Command;

use kgents_tests::http::message;
use kgents_tests::{Agent, Mesh, Sidecar, root, until};
use serde_json::json;

use super::{Pair, event_of, is_answered, reflex, setup};
use crate::servers::Server;

#[test]
fn a_call_goes_from_sidecar_to_sidecar_and_counts_once() {
    let mut pair = Pair::start("");
    let forged = pair
        .planner
        .client()
        .with("kgents-caller", "spiffe://mesh.local/users/tester");
    let forged = forged.with("authorization", &format!("Bearer {}", pair.mesh.token(&[])));
    let event = event_of(&forged.say("/agents/parrot", "who am I"));
    assert_eq!(
        pair.agent.last_seen().header("kgents-caller"),
        "spiffe://mesh.local/agents/planner"
    );
    let from_browser = pair.planner.client().with("origin", "https://example.org");
    assert_eq!(
        from_browser.say("/agents/parrot", "hello").refusal().reason,
        "DENIED"
    );
    let card = pair
        .planner
        .client()
        .get("/agents/parrot/.well-known/agent-card.json");
    assert!(
        !card.text().contains(&pair.agent.address()),
        "{}",
        card.text()
    );

    pair.parrot.stop();
    pair.planner.stop();
    let trail = pair.mesh.trail();
    let is_this_call = |one: &&serde_json::Value| {
        one["metadata"]["name"] == *event || one["metadata"]["callerEvent"] == *event
    };
    let found: Vec<_> = trail.iter().filter(is_this_call).collect();
    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0]["metadata"]["recordedBy"], pair.planner.id());
    assert_eq!(found[0]["spec"]["decision"]["policy"], "agents");
    pair.mesh.verified();
    for sidecar in [&pair.planner, &pair.parrot] {
        let mut verify = Command::new(kgents_tests::binary());
        assert!(
            verify
                .args(["audit", "verify", "--data"])
                .arg(sidecar.data())
                .output()
                .unwrap()
                .status
                .success()
        );
    }
    let listed = pair.mesh.json(&["sidecars", "list", "--all"]);
    for sidecar in listed["sidecars"].as_array().unwrap() {
        assert_eq!(
            (&sidecar["state"], &sidecar["leasedTokens"]),
            (&json!("stopped"), &json!(0))
        );
    }
}

#[test]
fn the_nucleus_calls_through_sidecars_and_relays_for_them() {
    let pair = Pair::start("");
    event_of(&pair.mesh.client().say("/agents/parrot", "from a user"));
    assert_eq!(
        pair.agent.last_seen().header("kgents-caller"),
        "spiffe://mesh.local/users/tester"
    );

    let plain = Agent::named("plain");
    pair.mesh.add(&plain);
    let client = pair.planner.client();
    let answer = until("the new agent", || {
        Some(client.say("/agents/plain", "use 7")).filter(is_answered)
    });
    let recorded = pair.event_with("/metadata/callerEvent", &event_of(&answer));
    assert_eq!(recorded["spec"]["agent"]["name"], "planner");
    event_of(&client.say("/agents/echo", "hello"));
    assert!(client.get("/v1/agents").text().contains("parrot"));
    assert_eq!(
        client
            .request("DELETE", "/v1/agents/plain")
            .send()
            .refusal()
            .reason,
        "UNSUPPORTED_OPERATION"
    );
}

#[test]
fn a_question_is_routed_as_the_nucleus_routes_it() {
    let pair = Pair::in_mesh(Mesh::with(kgents_tests::Setup {
        model: true,
        ..setup("")
    }));
    for text in [
        "parrot",
        "@parrot hello",
        "say back what I tell you",
        "how many tokens are left?",
        "the capital of Peru",
    ] {
        until(text, || {
            let by_nucleus = pair
                .planner
                .client()
                .post("/v1/route", &json!({ "text": text }))
                .json();
            let by_sidecar = pair.planner.client().say("/", text);
            (by_sidecar.header("kgents-agent") == by_nucleus["agent"].as_str()).then_some(())
        });
    }
    assert_eq!(
        pair.planner
            .client()
            .say("/", "parrot")
            .header("kgents-agent"),
        Some("parrot")
    );
}

#[test]
fn a_sidecar_routes_by_a_taught_example_until_it_is_removed() {
    let pair = Pair::start("");
    let until_routed_to = |agent: Option<&str>| {
        until("the sidecar's examples", || {
            let answer = pair.planner.client().say("/", "feed my quokka in April");
            (answer.header("kgents-agent") == agent).then_some(())
        });
    };
    until_routed_to(None);
    let example = "feed my quokka in March";
    pair.mesh.json(&["router", "teach", "parrot", example]);
    until_routed_to(Some("parrot"));
    std::fs::remove_file(pair.mesh.dir().join("routing/taught-parrot.yaml")).unwrap();
    until_routed_to(None);
}

#[test]
fn streams_pass_and_a_task_is_its_callers_on_every_replica() {
    let pair = Pair::start("");
    let client = pair.planner.client();
    let mut stream = client
        .rpc_request("/agents/parrot", "SendStreamingMessage", &message("stream"))
        .open();
    let task = stream.event().unwrap()["result"]["task"]["id"].clone();
    pair.agent.release();
    pair.agent.release();
    pair.agent.release();
    assert!(std::iter::from_fn(|| stream.event()).count() > 0);
    let get = json!({ "id": task });
    event_of(&client.rpc("/", "GetTask", &get));

    let replica = Sidecar::join(&pair.mesh, "planner", None);
    until("the replica to find the task", || {
        is_answered(&replica.client().rpc("/", "GetTask", &get)).then_some(())
    });
    assert!(
        replica
            .client()
            .rpc("/", "ListTasks", &json!({}))
            .text()
            .contains(task.as_str().unwrap())
    );
    let other = Sidecar::join(&pair.mesh, "other", None);
    assert_eq!(
        other
            .client()
            .rpc("/agents/parrot", "GetTask", &get)
            .refusal()
            .reason,
        "TASK_NOT_FOUND"
    );
}

#[test]
fn a_push_config_can_follow_a_direct_call_at_once() {
    let pair = Pair::start("notifications: { allow: [loopback] }\n");
    let receiver = Agent::named("receiver");
    let url = format!("http://{}/hook", receiver.address());
    let client = pair.planner.client();
    for path in ["/agents/parrot", "/"].repeat(5) {
        let begun = pair.say("begin").json();
        let config = json!({ "taskId": begun["result"]["task"]["id"], "url": url });
        event_of(&client.rpc(path, "CreateTaskPushNotificationConfig", &config));
    }
}

#[test]
fn a_relayed_message_can_refer_to_a_direct_calls_task_at_once() {
    let pair = Pair::start("");
    let plain = Agent::named("plain");
    pair.mesh.add(&plain);
    let client = pair.planner.client();
    until("the agent without a sidecar", || {
        is_answered(&client.say("/agents/plain", "hello")).then_some(())
    });
    for _ in 0..5 {
        let begun = pair.say("begin").json();
        let mut params = message("hello");
        params["message"]["referenceTaskIds"] = json!([begun["result"]["task"]["id"]]);
        event_of(&client.rpc("/agents/plain", "SendMessage", &params));
    }
}

#[test]
fn an_mcp_server_registers_and_is_called_through_its_sidecar() {
    let pair = Pair::start("");
    let server = Server::of("shout");
    let _sidecar = Sidecar::join(
        &pair.mesh,
        "tools",
        Some(&format!("http://{}/mcp", server.address)),
    );
    for client in [pair.planner.client(), pair.mesh.client()] {
        let name = until("the tool", || {
            let listed = client.mcp("/mcp", "tools/list", &json!({})).send().text();
            listed
                .split('"')
                .find(|word| word.starts_with("tools") && word.ends_with("shout"))
                .map(str::to_owned)
        });
        let called = client
            .mcp(
                "/mcp",
                "tools/call",
                &json!({ "name": name, "arguments": {} }),
            )
            .send()
            .text();
        assert!(
            called.contains("\"content\"") && !called.contains("\"isError\":true"),
            "{called}"
        );
    }
}

#[test]
fn changed_policies_and_request_reflexes_reach_sidecars() {
    let pair = Pair::start("");
    let rule = |name: &str, trigger: &str, extra_actions: &str| {
        let spec = format!(
            "  io_pattern: mesh-only\n  trigger: {{ request: {trigger} }}\n  when: request.text == \"{name}\"\n  then: [{extra_actions}{{ deny: {{ reason: not {name} }} }}]\n"
        );
        pair.mesh
            .write(&format!("reflexes/{name}.yaml"), &reflex(name, &spec));
        let refused = pair.until_refused(name, "DENIED");
        assert!(
            refused.text().contains(&format!("not {name}")) || !extra_actions.is_empty(),
            "{}",
            refused.text()
        );
    };
    rule("guard", "{ to: parrot }", "");
    rule("watch", "{ from: planner }", "");
    rule("emits", "{ to: parrot }", "{ emit: { type: WARNING } }, ");
    until("the pheromone", || {
        pair.say("emits").text().contains("not emits").then_some(())
    });
    until("the pheromone", || {
        pair.mesh
            .cli(&["pheromones", "list"])
            .stdout
            .contains("emits")
            .then_some(())
    });
    pair.until_answered();

    pair.mesh.write(
        "policies/no.cedar",
        r#"forbid (principal == Agent::"planner", action == Action::"invoke", resource);"#,
    );
    pair.until_refused("hello", "DENIED");
}

#[test]
fn a_folder_rule_denies_in_sidecars_without_a_policy() {
    let mut setup = setup("");
    let agents =
        r#"permit (principal is Agent, action in [Action::"use", Action::"act-alone"], resource);"#;
    let spec = "  trigger: { request: { to: parrot } }\n  when: request.text == \"secret\"\n  then: [{ deny: { reason: no secrets } }]\n";
    setup.files = vec![
        ("policies/agents.cedar".to_owned(), agents.to_owned()),
        ("reflexes/guard.yaml".to_owned(), reflex("guard", spec)),
    ];
    let pair = Pair::in_mesh(Mesh::with(setup));
    // The nucleus would also refuse a relayed call, so check that its run count does not change.
    until("a sidecar to refuse", || {
        let runs = || pair.mesh.client().get("/v1/reflexes/guard").json()["runs"].clone();
        let before = runs();
        let refused = pair.say("secret");
        assert!(refused.text().contains("no secrets"), "{}", refused.text());
        (runs() == before).then_some(())
    });
}

#[test]
fn the_sidecar_alone_links_no_compiler_or_control_plane() {
    let mut tree = Command::new(env!("CARGO"));
    tree.current_dir(root())
        .args("tree --locked --offline -p kgents-sidecar -e normal --prefix none".split(' '));
    let tree = String::from_utf8(tree.output().unwrap().stdout).unwrap();
    assert!(tree.contains("kgents-exchange "));
    for name in [
        "cranelift-codegen",
        "redis",
        "kube",
        "kgents-oci",
        "kgents-nucleus",
        "kgents-reflex-compiler",
        "kgents-classifier-training",
    ] {
        assert!(
            !tree
                .lines()
                .any(|line| line.starts_with(&format!("{name} "))),
            "{name}"
        );
    }
}

#[test]
fn the_demo_with_sidecars_passes() {
    let mesh = Mesh::folders(setup(""));
    assert_eq!(mesh.json(&["demo", "--sidecars"])["ok"], true);
}

#[test]
fn a_running_call_has_an_intent_in_the_trail_and_no_event() {
    let pair = Pair::start("");
    std::thread::scope(|scope| {
        let call = scope.spawn(|| pair.say("hold"));
        until("the call to arrive", || {
            pair.agent.last_seen().text().contains("hold").then_some(())
        });
        until("the intent", || {
            let mut entries = pair.mesh.trail_with_intents().into_iter();
            entries.find(|entry| entry["outcome"] == "unknown")
        });
        let events = pair.mesh.trail();
        pair.agent.release();
        event_of(&call.join().unwrap());
        for event in events {
            assert!(event["spec"]["timestamp"].is_string(), "{event}");
        }
    });
}
