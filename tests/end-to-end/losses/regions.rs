//! London is not in the EU, although AWS calls it `eu-west-2`.

use kgents_tests::{Agent, Mesh};

use super::*;
use crate::governance::setup;

const POLICY: &str = r#"forbid (principal, action == Action::"invoke", resource)
when { context has data_class && context.data_class == "eu-personal" }
unless { resource has region && resource.region like "eu-*" };"#;

#[test]
fn london_is_outside_the_eu_for_the_manuals_policy_and_for_the_report() {
    let agent = Agent::start();
    for (region, is_in_eu) in [("eu-west-2", false), ("eu-west-1", true)] {
        let mesh = Mesh::with(setup(
            &format!("region: {region}"),
            &[("policies/eu.cedar", POLICY)],
        ));
        mesh.add(&agent);
        let is_served = |class| {
            let client = mesh.client().with("x-kgents-data-class", class);
            client.say("/agents/parrot", "hello").json()["result"].is_object()
        };
        assert_eq!(is_served("eu-personal"), is_in_eu);
        assert!(is_served("eu-other"));
        signed_call(&mesh);
        let day = days_ago(0);
        let report = mesh.json(&["compliance", "report", "--start", &day, "--end", &day]);
        let residency = &report["residency"];
        let counts = [&residency["in_region"], &residency["elsewhere"]];
        assert_eq!(counts, if is_in_eu { [2, 0] } else { [0, 1] });
    }
}
