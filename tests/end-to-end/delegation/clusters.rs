//! Requests that cross between the clusters of a federation.

use kgents_tests::http::message;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use super::{event, say, setup};
use crate::federation::{self, join, until_health};
use crate::sidecars::identity::{authorities, now_ms, post_bytes, svid};

const ENFORCE: &str = "delegation: {enforce: true}";

/// `us` with the agent `a`, and `eu` with `b` and `c`.
struct Clusters {
    us: Mesh,
    eu: Mesh,
    a: Relay,
    b: Relay,
    c: Relay,
}

/// Clusters with the usual policies, and further `policies`.
fn clusters(policies: &str) -> Clusters {
    clusters_with("", &setup("", policies).files)
}

/// Adds `us_yaml` to the mesh.yaml of `us`, and `files` to both clusters.
fn clusters_with(us_yaml: &str, files: &[(String, String)]) -> Clusters {
    let [us, eu] = [("us", us_yaml), ("eu", "")].map(|(name, yaml)| {
        let mut cluster = federation::setup(name, "");
        cluster.yaml += &format!("{yaml}\n");
        cluster.files.extend_from_slice(files);
        Mesh::with(cluster)
    });
    join(&eu, &us);
    let [a, b, c] = [(&us, "a"), (&eu, "b"), (&eu, "c")].map(|(at, name)| Relay::join(at, name));
    until_health(&us, "b--eu", "healthy");
    until_health(&eu, "a--us", "healthy");
    Clusters { us, eu, a, b, c }
}

/// The last event of a call to `target`.
fn call_to(mesh: &Mesh, target: &str) -> Value {
    let mut trail = mesh.trail().into_iter();
    let found = trail.rfind(|event| {
        let action = &event["spec"]["action"];
        action["target"] == target && action["method"] == "SendMessage"
    });
    found.unwrap()
}

#[test]
#[ignore = "slow"]
fn another_clusters_policies_and_trail_see_the_chain_its_data_class_and_its_subject() {
    let policies = r#"
        forbid (principal, action == Action::"invoke", resource == Agent::"c") unless {
          context has on_behalf_of && context.on_behalf_of in Group::"cluster.us" &&
          context.on_behalf_of == User::"spiffe://us.example/users/ada" &&
          context has via && context.via.contains(Agent::"spiffe://us.example/agents/a") };
        forbid (principal, action == Action::"invoke", resource == Agent::"c")
        when { context has data_class && context.data_class == "secret" };"#;
    let it = clusters(policies);
    let ada = it.us.client_of("ada");
    let script = "call b--eu call c done";
    let about_sam = ada.clone().with("x-kgents-subject", "sam");
    let answer = about_sam.say("/agents/a", script);
    assert_eq!(outcome(&answer), "done");

    let request = answer.header("kgents-event").unwrap();
    let [first, second] = ["b", "c"].map(|target| call_to(&it.eu, target));
    let trace_of = |event: &Value| event["spec"]["trace"]["trace_id"].clone();
    assert_eq!(trace_of(&second), trace_of(&event(&it.us, &answer)));
    let a = "spiffe://us.example/agents/a";
    let b = "spiffe://eu.example/agents/b";
    let user = json!({"name": "ada", "svid": "spiffe://us.example/users/ada", "cluster": "us"});
    assert_eq!(
        first["metadata"]["chain"],
        json!({"request": request, "parent": request, "onBehalfOf": user, "via": [a]})
    );
    let parent = &first["metadata"]["callerEvent"];
    assert_eq!(
        second["metadata"]["chain"],
        json!({"request": request, "parent": parent, "onBehalfOf": user, "via": [a, b]})
    );
    assert!(second["spec"]["processing"]["subject"].is_string());
    assert_eq!(it.b.baggage(0).matches("kgents.chain").count(), 1);
    assert_ne!(it.b.baggage(0), it.a.baggage(0));

    assert_eq!(say(&it.us.client_of("bob"), "a", script), "DENIED");
    let secret = ada.with("x-kgents-data-class", "secret");
    assert_eq!(say(&secret, "a", script), "DENIED");
    assert_eq!((it.b.messages().len(), it.c.messages().len()), (3, 1));
}

#[test]
#[ignore = "slow"]
fn enforcement_goes_along_and_a_request_that_comes_back_has_its_user_while_its_call_is_open() {
    // A `forbid` applies without enforcement, so users other than `ada` only lack a permit.
    let permits = r#"
        permit (principal is Agent, action in Action::"use", resource);
        permit (principal is User, action in Action::"use", resource)
        unless { resource == Agent::"payments" && principal != User::"ada" };"#;
    let files = [("policies/all.cedar".to_owned(), permits.to_owned())];
    let it = clusters_with(ENFORCE, &files);
    let [_here, there] = [&it.us, &it.eu].map(|mesh| Relay::join(mesh, "payments"));
    until_health(&it.eu, "payments--us", "healthy");
    let ada = it.us.client_of("ada");
    let bob = it.us.client_of("bob");
    // `eu` enforces nothing itself, and its `ada` is another user.
    assert_eq!(
        say(&it.eu.client_of("bob"), "b", "call payments paid"),
        "paid"
    );
    assert_eq!(say(&ada, "a", "call b--eu call payments paid"), "DENIED");
    assert_eq!(there.messages().len(), 1);

    let back = "call b--eu call payments--us paid";
    assert_eq!(
        [say(&ada, "a", back), say(&bob, "a", back)],
        ["paid", "DENIED"]
    );

    // The task of `c` outlasts the call to `b`.
    say(&ada, "a", "call b--eu call c task");
    assert_eq!(
        say(&it.c.client(&it.c.baggage(0)), "payments--us", "paid"),
        "DENIED"
    );
    let chain = &call_to(&it.us, "payments")["metadata"]["chain"];
    assert_eq!(chain["invalid"], "ENDED");
    assert_eq!(chain["onBehalfOf"]["svid"], "spiffe://eu.example/agents/b");
}

#[test]
#[ignore = "slow"]
fn a_member_names_no_callers_but_its_own() {
    let mut it = clusters("");
    it.eu.kill();
    let status = it.us.json(&["federation", "status"]);
    let call_for = |user: &str| {
        let callers = [user, "spiffe://eu.example/agents/b"].map(|svid| json!({"svid": svid}));
        let body = json!({
            "chain": {"request": "event", "callers": callers},
            "call": {
                "target": {"agent": "a"}, "request": {"a2a": ["SendMessage", message("hello")]},
                "context": {"traceparent": "", "propagated": []}, "headers": [],
            },
        });
        let nucleus = svid(
            &it.us,
            &authorities(&it.eu),
            "spiffe://eu.example/nucleus",
            now_ms(),
        );
        post_bytes(
            nucleus.client("spiffe://us.example/nucleus").unwrap(),
            status["address"].as_str().unwrap(),
            "/v1/federation/call",
            body.to_string().as_bytes(),
        )
    };
    assert!(call_for("spiffe://eu.example/users/ada").contains("hello"));
    for user in [
        "spiffe://us.example/users/ada",
        "spiffe://apac.example/users/ada",
    ] {
        assert!(call_for(user).starts_with("HTTP/1.1 403"), "{user}");
    }
    assert_eq!(it.a.messages().len(), 1);
}

#[test]
#[ignore = "slow"]
fn a_loop_between_two_clusters_is_stopped() {
    let it = clusters("");
    let script = "call b--eu call a--us ".repeat(20) + "done";
    assert_eq!(say(&it.us.client_of("ada"), "a", &script), "LOOP_DETECTED");
    assert_eq!((it.a.messages().len(), it.b.messages().len()), (5, 5));
}

#[test]
#[ignore = "slow"]
fn another_cluster_gets_a_share_of_the_cap_and_returns_what_it_has_not_used() {
    let it = clusters("");
    let ada = it.us.client_of("ada").with("x-kgents-cap", "calls=8");
    // After the calls to `a` and `b`, half of the rest is three.
    let script = format!("call b--eu {}done", "call c ".repeat(4));
    assert_eq!(say(&ada, "a", &script), "BUDGET_EXHAUSTED");
    assert_eq!(it.c.messages().len(), 3);

    say(&ada, "a", "task");
    let a = it.a.client(&it.a.baggage(1));
    assert_eq!(say(&a, "b--eu", "call c done"), "done");
    for _ in 0..5 {
        until("the unused share", || {
            (say(&a, "b--eu", "done") == "done").then_some(())
        });
    }
    assert_eq!(say(&a, "b--eu", "done"), "BUDGET_EXHAUSTED");
}

#[test]
#[ignore = "slow"]
fn stopping_a_request_cancels_its_tasks_and_refuses_its_calls_in_another_cluster() {
    let it = clusters("");
    let ada = it.us.client_of("ada");
    let answers = [0, 1].map(|_| ada.say("/agents/a", "call b--eu call c task"));
    let request = event(&it.us, &answers[0])["metadata"]["name"].clone();
    it.us
        .cli(&["requests", "stop", request.as_str().unwrap()])
        .ended(0);
    until("the task to be cancelled", || {
        (it.c.tasks() == ["CANCELED", "WORKING"]).then_some(())
    });
    let go_on = |index| say(&it.c.client(&it.c.baggage(index)), "b", "done");
    assert_eq!([go_on(0), go_on(1)], ["DENIED", "done"]);
}
