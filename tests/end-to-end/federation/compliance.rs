//! Reports, erasure and status across clusters.

use kgents_tests::{Agent, until};
use serde_json::json;

use super::{answered, federation, until_health};
use crate::governance::{assert_has, report};

#[test]
fn a_report_and_an_erasure_cover_every_cluster_or_say_which_is_missing() {
    let [west, mut east] = federation(["west", "east"]);
    let agent = Agent::start();
    east.add(&agent);
    until_health(&west, "parrot--east", "healthy");
    let client = west.client().with("x-kgents-subject", "customer-1842");
    answered(client.say("/agents/parrot--east", "hello"));
    let erase = ["compliance", "erase", "--subject", "customer-1842"];
    assert_has(west.cli(&erase).ended(5).stdout, "east");
    assert_eq!(
        west.json(&["status", "--all-clusters"])["missing"][0]["cluster"],
        "east"
    );
    let stats = ["stats", "--cluster", "east"];
    assert_has(west.cli(&stats).stderr, "audit");

    east.write("policies/audit.cedar", r#"permit (principal, action in [Action::"audit", Action::"erase", Action::"observe"], resource)
        when { principal has spiffe_id && principal.spiffe_id == "spiffe://west.example/users/tester" };"#);
    until("the policy", || {
        (west.json(&["status", "--all-clusters"])["clusters"] == json!(["west", "east"]))
            .then_some(())
    });
    assert_eq!(west.json(&stats)["rows"][0]["agent"], "parrot");
    let erased = west.json(&erase);
    assert_eq!(
        [
            &erased["clusters"][0]["keys"],
            &erased["clusters"][1]["keys"]
        ],
        [0, 1]
    );
    let combined = until("the receipt", || {
        Some(report(&west, &["--all-clusters"]))
            .filter(|figures| figures["erasures"]["completed"] == 1)
    });
    assert_eq!(combined["erasures"]["requests"], 1);
    assert_eq!(
        combined["proof"]["checkpoints"].as_array().unwrap().len(),
        2
    );

    east.kill();
    let failed = west.cli(&[
        "compliance",
        "report",
        "--start",
        "2025-01-01",
        "--end",
        "9000-01-01",
        "--all-clusters",
    ]);
    assert!(
        failed.code != 0 && failed.stdout.is_empty() && failed.stderr.contains("east"),
        "{failed:?}"
    );
}
