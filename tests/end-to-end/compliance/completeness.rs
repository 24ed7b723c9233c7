//! Reports count every call and show no false gaps.

use kgents_audit::Inference;
use kgents_tests::generated_trail::START_MS;
use kgents_tests::http::message;
use kgents_tests::process::free_address;
use kgents_tests::{Agent, Mesh, Sidecar, until};
use serde_json::{Value, json};

use super::{DECEMBER, stopped_mesh, verify};
use crate::governance::{assert_has, report, setup};

#[test]
fn a_call_without_an_outcome_is_a_gap_only_after_its_process_died() {
    let policy =
        r#"permit (principal is Agent, action in [Action::"use", Action::"ask"], resource);"#;
    let mut setup = setup("", &[("policies/agents.cedar", policy)]);
    setup.listen = Some(free_address());
    let mut mesh = Mesh::with(setup);
    let direct = Agent::named("direct");
    let behind_sidecar = Agent::start();
    mesh.add(&direct);
    let mut parrot = Sidecar::join(&mesh, "parrot", Some(&behind_sidecar.card_url()));
    let mut planner = Sidecar::join(&mesh, "planner", None);
    until("an answer", || {
        planner
            .client()
            .say("/agents/parrot", "hello")
            .json()
            .get("result")
            .cloned()
    });
    let _calls = [
        (mesh.client(), "/agents/direct"),
        (planner.client(), "/agents/parrot"),
    ]
    .map(|(client, path)| {
        client
            .rpc_request(path, "SendMessage", &message("hang"))
            .start()
            .unwrap()
    });
    let until_counts = |mesh: &Mesh, gaps: u64, running: Value| {
        let mut last = Value::Null;
        until(&format!("{gaps} gaps and {running} running calls"), || {
            last = report(mesh, &[]);
            assert!(last["audit"]["gaps"].as_u64() <= Some(gaps), "{last}");
            (last["audit"]["gaps"] == gaps && last["audit"]["running"] == running).then_some(())
        });
        last
    };
    // Both sidecars record the call between them.
    let early = until_counts(&mesh, 0, json!(3));
    assert!(!early["warnings"].to_string().contains("Gap"));

    mesh.kill();
    mesh.up();
    until_counts(&mesh, 1, json!(2));
    planner.kill();
    parrot.kill();
    planner.up();
    until("the sidecar's gap", || {
        (report(&mesh, &[])["audit"]["gaps"] == 2).then_some(())
    });
    verify(&mesh, &early).ended(0);
}

#[test]
fn every_class_and_model_call_is_counted_and_a_returned_sidecar_is_no_gap() {
    let mesh = stopped_mesh(|mut trail| {
        for class in ["eu", "EU_Personal", "us"] {
            trail.call(START_MS, ("a", "b"), |spec| {
                spec.processing.data_class = Some(class.to_owned());
                spec.processing.to_region = Some("us".to_owned());
            });
        }
        trail.call(START_MS, ("a", "mesh"), |spec| {
            spec.action.kind = "INFER".into();
            spec.processing.data_class = Some("eu".to_owned());
            let provider = Some("p".to_owned());
            spec.processing.inference = Some(Inference {
                provider,
                ..Inference::default()
            });
        });
        for (kind, sidecar) in [
            ("GAP", "sidecar:a"),
            ("GAP", "sidecar:b"),
            ("SIDECAR", "sidecar:a"),
        ] {
            trail.call(START_MS, ("pod", sidecar), |spec| {
                spec.action.kind = kind.into();
                spec.action.method = "Sidecar".into();
                spec.action.operation = Some("returned after it was lost".to_owned());
            });
        }
    });
    let figures = mesh.json(&DECEMBER);
    let counts = ["elsewhere", "unknown_region", "other_class"]
        .map(|name| figures["residency"][name].clone());
    assert_eq!(counts, [2, 1, 1]);
    assert_eq!(figures["audit"]["gaps"], 1);
}

#[test]
fn a_report_cannot_claim_a_later_checkpoint() {
    let mesh = stopped_mesh(|mut trail| trail.call(START_MS, ("a", "b"), |_| ()));
    let mut unsigned = mesh.json(&DECEMBER);
    unsigned["proof"]["signature"] = Value::Null;
    verify(&mesh, &unsigned).ended(0);
    for time in [json!("2099-01-01T00:00:00Z"), Value::Null] {
        unsigned["proof"]["checkpoints"][0]["signed_at"] = time;
        assert_has(verify(&mesh, &unsigned).ended(1).stderr, "`signed_at`");
    }
}

#[test]
fn the_api_refuses_labels_and_dates_that_would_match_nothing() {
    let mesh = Mesh::start();
    for path in [
        "/v1/compliance/report?start=2025-12-01&end=2025-12-11&residency=EU",
        "/v1/compliance/report?start=25-12-01&end=25-12-11",
        "/v1/audit/events?end=25-12-11",
        "/v1/audit/events?subject=a,b",
    ] {
        assert_eq!(mesh.client().get(path).status, 400, "{path}");
    }
    mesh.cli(&["audit", "search", "--subject", "a,b"]).ended(2);
}
