//! Retention and legal holds.

use kgents_audit::Trail;
use kgents_tests::{Mesh, until};

use super::{assert_has, report, setup};

/// The numbers of the segments that still have their records.
pub fn segments(mesh: &Mesh) -> Vec<u64> {
    let trail = Trail::from(&mesh.data().join("audit"));
    let has_records = |name: &String| {
        let bytes = trail.read_file(name, 0..u64::MAX);
        bytes.is_ok_and(|bytes| memchr::memmem::find(&bytes, b"AgentAuditEvent").is_some())
    };
    let names = trail.disk().list().unwrap().into_iter();
    names
        .filter(has_records)
        .filter_map(|name| name.strip_suffix(".log")?.parse().ok())
        .collect()
}

#[test]
fn old_segments_go_unless_held_and_the_rest_verifies() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::with(setup("", &[]));
    mesh.cli(&["call", "b-gent", "allocate 2000 tokens to translation"])
        .ended(0);
    mesh.cli(&["compliance", "hold", "case-17", "--reason", "litigation"])
        .ended(0);
    let routed = mesh
        .client()
        .with("x-kgents-subject", "customer-7")
        .post(
            "/v1/route",
            &serde_json::json!({ "text": "how many tokens are left?" }),
        )
        .json();
    mesh.cli(&[
        "router",
        "feedback",
        routed["id"].as_str().unwrap(),
        "--right",
    ])
    .ended(0);
    assert_has(
        mesh.cli(&["compliance", "erase", "--subject", "customer-7"])
            .ended(5)
            .stderr,
        "legal hold",
    );
    let first = segments(&mesh)[0];
    mesh.write("mesh.yaml", "audit: { retention: 1s, seal_after: 1s }");
    mesh.restart();
    until("three segments", || {
        mesh.client()
            .say("/agents/b-gent", "how many tokens are left?");
        (segments(&mesh).len() > 3).then_some(())
    });
    assert!(segments(&mesh).contains(&first));

    mesh.cli(&["compliance", "hold", "case-17", "--release"])
        .ended(0);
    until("the first segment to expire", || {
        (!segments(&mesh).contains(&first)).then_some(())
    });
    assert_has(mesh.client().get("/v1/router/feedback").text(), "[]");
    assert_has(
        mesh.client().get("/v1/audit/events?action=ROUTE").text(),
        "[]",
    );
    mesh.kill();
    mesh.write("mesh.yaml", "{}");
    mesh.up();
    mesh.verified();
    assert_has(report(&mesh, &[])["warnings"].to_string(), "have expired");
    assert_eq!(mesh.json(&["budget", "show", "translation"])["limit"], 2000);

    mesh.kill();
    std::fs::remove_file(mesh.data().join("audit/retention")).unwrap();
    mesh.cli(&["audit", "verify"]).ended(1);
}
