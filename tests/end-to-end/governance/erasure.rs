//! Erasure of a data subject in one cluster.

use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::json;

use super::{is_stored, report, setup};

#[test]
fn an_erased_subject_is_unlinked_everywhere_and_proofs_still_verify() {
    let policy =
        r#"permit (principal is Agent, action in [Action::"use", Action::"ask"], resource);"#;
    let (mesh, agent) = (
        Mesh::with(setup("", &[("policies/agents.cedar", policy)])),
        Agent::start(),
    );
    mesh.add(&agent);
    let sidecar = Sidecar::join(&mesh, "planner", None);
    let about = |subject: &str| sidecar.client().with("x-kgents-subject", subject);
    let event = about("customer-1842")
        .say("/agents/parrot", "the address of Mallory")
        .header("kgents-event")
        .unwrap()
        .to_owned();
    about("customer-7").say("/agents/parrot", "hello");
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
    let found = |subject: &str| {
        mesh.client()
            .get(&format!("/v1/audit/events?subject={subject}"))
            .json()["events"]
            .as_array()
            .unwrap()
            .len()
    };
    assert_eq!([found("customer-1842"), found("customer-7")], [2, 1]);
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
    assert_eq!([found("customer-1842"), found("customer-7")], [0, 1]);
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
