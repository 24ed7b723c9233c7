//! A Policy resource that is not in force raises an alert.

use serde_json::json;

use super::cluster::{Cluster, Key};
use crate::health::alert_subjects::{until_ended, until_named};

const ALERT: &str = "PoliciesInvalid";

#[test]
fn an_invalid_policy_resource_raises_an_alert_until_it_is_corrected_or_deleted() {
    let mut cluster = Cluster::start("", "");
    let key = Key::new("Policy", "kgents", "residency");
    let apply = |cluster: &Cluster, action: &str| {
        let cedar = format!(r#"forbid (principal, action == Action::"{action}", resource);"#);
        cluster.apply(&key, &cluster.prepare(&key, &json!({ "cedar": cedar })), 1);
    };
    apply(&cluster, "invok");
    until_named(&cluster.mesh, ALERT, "Policy kgents/residency");
    cluster.mesh.restart();
    until_named(&cluster.mesh, ALERT, "Policy kgents/residency");
    apply(&cluster, "invoke");
    until_ended(&cluster.mesh, ALERT);

    // The last valid version stays in force.
    apply(&cluster, "infr");
    until_named(&cluster.mesh, ALERT, "Policy kgents/residency");
    cluster.delete(&key);
    until_ended(&cluster.mesh, ALERT);
}
