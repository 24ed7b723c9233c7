//! Erasure of a data subject in one cluster.

use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::json;

use super::{assert_has, is_stored, report, setup};

#[test]
fn an_erased_subject_is_unlinked_everywhere_and_proofs_still_verify() {
    let policy =
        r#"permit (principal is Agent, action in [Action::"use", Action::"ask"], resource);"#;
    let mesh = Mesh::with(setup("", &[("policies/agents.cedar", policy)]));
    let agent = Agent::start();
    mesh.add(&agent);
    let sidecar = Sidecar::join(&mesh, "planner", None);
    let client_for = |subject: &str| sidecar.client().with("x-kgents-subject", subject);
    let event = client_for("customer-1842")
        .say("/agents/parrot", "the address of Mallory")
        .header("kgents-event")
        .unwrap()
        .to_owned();
    client_for("customer-7").say("/agents/parrot", "hello");
    let operator = mesh.client().with("x-kgents-subject", "customer-1842");
    let routed = operator
        .post(
            "/v1/route",
            &json!({ "text": "how many tokens has Mallory left?" }),
        )
        .json();
    let feedback = json!({ "decision": routed["id"], "verdict": "right", "agent": "b-gent", "text": "how many tokens has Mallory left?" });
    assert_eq!(
        mesh.client().post("/v1/router/feedback", &feedback).status,
        200
    );
    let event_count = |subject: &str| {
        mesh.client()
            .get(&format!("/v1/audit/events?subject={subject}"))
            .json()["events"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!(
        [event_count("customer-1842"), event_count("customer-7")],
        [2, 1]
    );
    let proof = until("a checkpoint", || {
        Some(mesh.cli(&["audit", "prove", &event, "-o", "json"])).filter(|ran| ran.code == 0)
    });

    let request = json!({ "subject": "customer-1842" });
    assert_eq!(
        mesh.client_of("ada")
            .post("/v1/compliance/erasures", &request)
            .status,
        403
    );
    let erased = mesh.json(&["compliance", "erase", "--subject", "customer-1842"]);
    assert_eq!(
        [
            &erased["clusters"][0]["events"],
            &erased["clusters"][0]["feedback"]
        ],
        [2, 1]
    );
    assert_eq!(
        [event_count("customer-1842"), event_count("customer-7")],
        [0, 1]
    );
    assert_eq!(
        mesh.client().get("/v1/router/feedback").json()["feedback"],
        json!([])
    );
    assert!(!is_stored(&mesh.data(), "customer-1842") && !mesh.log().contains("customer-1842"));
    assert!(!is_stored(&mesh.data(), "Mallory") && !is_stored(&sidecar.data(), "Mallory"));

    std::fs::write(mesh.scratch().join("proof.json"), proof.stdout).unwrap();
    mesh.cli(&["compliance", "verify", "proof.json"]).ended(0);
    mesh.verified();
    until("the receipt", || {
        (report(&mesh, &[])["erasures"] == json!({ "requests": 1, "completed": 1, "pending": [] }))
            .then_some(())
    });
}

/// Copies each request to the agent into its memory and into a pheromone.
const COPIER: &str = r#"
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: copier }
spec:
  description: Copies requests.
  io_pattern: mesh-only
  trigger: { request: { to: parrot } }
  when: request.text != ""
  memory: { last: { type: string } }
  then:
    - emit: { type: STATE, payload: { copy: "${request.text}" } }
    - remember: { last: "${request.text}" }
  examples:
    - name: a request
      given: { request: { text: hi } }
      expect: [ { emit: { type: STATE } }, { remember: { last: hi } } ]
"#;

#[test]
fn an_erasure_reaches_pheromones_reflexes_webhooks_and_caches() {
    let policy = r#"permit (principal == Reflex::"copier", action, resource);"#;
    let files = [
        ("reflexes/copier.yaml", COPIER),
        ("policies/copier.cedar", policy),
    ];
    let mut mesh = Mesh::with(setup("notifications: { allow: [loopback] }", &files));
    let agent = Agent::start();
    mesh.add(&agent);
    let client_for = |mesh: &Mesh, subject: &str| mesh.client().with("x-kgents-subject", subject);
    let pheromones = |mesh: &Mesh| mesh.client().get("/v1/pheromones").text();
    for (subject, name) in [("c-1", "Mallory"), ("c-2", "Trent")] {
        let warning = json!({ "type": "WARNING", "payload": { "who": name } });
        assert_eq!(
            client_for(&mesh, subject)
                .post("/v1/pheromones", &warning)
                .status,
            200
        );
    }
    let task = until("the reflex to copy a request", || {
        let answer = client_for(&mesh, "c-1").say("/agents/parrot", "begin for Mallory");
        pheromones(&mesh)
            .contains("begin for Mallory")
            .then(|| answer.json()["result"]["task"]["id"].clone())
    });
    let webhook =
        json!({ "taskId": task, "url": format!("http://{}/hook?Mallory", agent.address()) });
    let added = mesh.client().rpc(
        "/agents/parrot",
        "CreateTaskPushNotificationConfig",
        &webhook,
    );
    assert!(added.json()["result"].is_object(), "{}", added.text());
    // Erasure must find the subject's rows from disk alone.
    mesh.restart();

    let route = |mesh: &Mesh| {
        let question = json!({ "text": "how many tokens are left in the budget of Mallory?" });
        client_for(mesh, "c-1").post("/v1/route", &question).text()
    };
    until("a cached route", || {
        route(&mesh).contains("cache").then_some(())
    });
    let erased = mesh.json(&["compliance", "erase", "--subject", "c-1"]);
    assert_eq!(
        [&erased["matched"], &erased["clusters"][0]["push_configs"]],
        [&json!(true), &json!(1)]
    );
    assert!(!pheromones(&mesh).contains("Mallory") && pheromones(&mesh).contains("Trent"));
    assert!(!is_stored(&mesh.data(), "Mallory"));
    let again = mesh.cli(&["compliance", "erase", "--subject", "c-1"]);
    assert_has(again.ended(0).stdout, "nothing matched");
    assert!(!route(&mesh).contains("cache"));

    mesh.client_of("build_20").say("/agents/parrot", "hello");
    until("the command that erases a user", || {
        let plain = mesh.cli(&["compliance", "erase", "--subject", "build_20"]);
        let command = "erase --subject spiffe://mesh.local/users/build_20";
        plain.ended(0).stdout.contains(command).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn an_erasure_that_is_cut_off_is_finished_by_the_next_and_the_model_forgets() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(setup("", &[]));
    let text = "Mallory wants a quokka";
    let subject = mesh.client().with("x-kgents-subject", "c-1");
    subject.post(
        "/v1/pheromones",
        &json!({ "type": "WARNING", "payload": { "who": "Mallory" } }),
    );
    let routed = subject.post("/v1/route", &json!({ "text": text })).json();
    let feedback = json!({ "decision": routed["id"], "verdict": "wrong", "shouldBe": "b-gent" });
    let base_version = mesh.until_trained(|_| true)["version"].take();
    assert_eq!(
        mesh.client().post("/v1/router/feedback", &feedback).status,
        200
    );
    mesh.until_trained(|model| model["version"] != base_version);

    // Make the store's rewrite fail after the rows are deleted.
    let erase = ["compliance", "erase", "--subject", "c-1"];
    let obstacle = mesh.data().join("state.new");
    std::fs::create_dir(&obstacle).unwrap();
    mesh.cli(&erase).ended(5);
    mesh.kill();
    std::fs::remove_dir(obstacle).unwrap();
    mesh.up();
    assert_eq!(mesh.json(&erase)["matched"], true);
    assert!(!is_stored(&mesh.data(), "Mallory"));

    assert_eq!(mesh.client().with("x-kgents-subject", "c-1").post("/v1/router/feedback",
        &json!({ "decision": routed["id"], "verdict": "right", "agent": "b-gent", "text": text })).status, 200);
    mesh.until_trained(|model| model["version"] != base_version);
    mesh.json(&erase);
    let status = mesh.json(&["router", "model"]);
    assert_eq!(status["state"], "learnt");
    assert_eq!(status["model"]["version"], base_version);
}
