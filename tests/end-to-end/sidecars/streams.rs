//! A policy change ends open streams, at the nucleus and between sidecars.

use std::sync::{Arc, Barrier};

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, until};

use super::{POLICY, Pair, setup};
use crate::governance::inference::chat;

#[test]
#[ignore = "slow"]
fn a_forbid_ends_idle_streams_of_agents_and_models() {
    forbid_open_streams(false);
}

#[test]
#[ignore = "slow"]
fn the_callers_event_names_a_forbid_that_the_callees_sidecar_saw_first() {
    forbid_open_streams(true);
}

fn forbid_open_streams(is_caller_late: bool) {
    let ended = Arc::new(Barrier::new(2));
    let waiting = Arc::clone(&ended);
    let provider = Scripted::start(move |_, reply| {
        reply.head(200, &[("content-type", "text/event-stream")]);
        reply.write("data: {\"choices\":[{}]}\n\n");
        waiting.wait();
    });
    let url = &provider.url;
    let providers = format!("providers: {{ p: {{ url: '{url}/v1', models: [m-1] }} }}\n");
    let mut setup = setup(&providers);
    let infer = r#"permit (principal, action == Action::"infer", resource);"#;
    setup
        .files
        .push(("policies/models.cedar".to_owned(), infer.to_owned()));
    let pair = Pair::in_mesh(Mesh::with(setup));
    let user = pair.mesh.client();
    let planner = pair.planner.client();
    let linger = message("linger");
    let mut streams = [
        user.rpc_request("/agents/parrot", "SendStreamingMessage", &linger),
        user.request("POST", "/agents/parrot/message:stream")
            .header("a2a-version", "1.0")
            .a2a_json(&linger),
        planner.rpc_request("/agents/parrot", "SendStreamingMessage", &linger),
        planner
            .request("POST", "/v1/chat/completions")
            .json(&chat("m-1", true)),
    ]
    .map(|request| request.open());
    for stream in &mut streams {
        let first = stream.event().unwrap();
        assert!(first.get("error").is_none(), "{first}");
    }

    let forbid = r#"@id("stop") forbid (principal, action in [Action::"invoke", Action::"infer"], resource);"#;
    pair.planner.freeze(is_caller_late);
    pair.mesh
        .write("policies/sidecars.cedar", &format!("{POLICY}{forbid}"));
    until("the agent to be disconnected", || {
        (pair.agent.abandoned() == 3).then_some(())
    });
    pair.planner.freeze(false);
    for stream in &mut streams {
        let last = stream.event().unwrap();
        assert!(last["error"].to_string().contains("may not"), "{last}");
    }
    until("the denials in the audit trail", || {
        let is_stopped = |event: &&serde_json::Value| {
            let decision = &event["spec"]["decision"];
            decision["policy"] == "stop" && decision["outcome"] == "DENIED"
        };
        (pair.mesh.trail().iter().filter(is_stopped).count() >= streams.len()).then_some(())
    });
    ended.wait();
}
