//! The audit event of a change of the policies in force.

use std::fs;

use kgents_tests::{Agent, Mesh, until};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::assert_has;
use crate::tenants::cluster::{Cluster, Key};

const NO_EVE: &str = r#"@id("no-eve") forbid (principal == User::"eve", action, resource);"#;
const NO_BOB: &str = r#"@id("no-bob") forbid (principal == User::"bob", action, resource);"#;

/// Waits for the last of `count` changes, and returns its diff. Each must begin where the one before ended.
#[track_caller]
fn change(mesh: &Mesh, count: usize) -> String {
    let actions = until(&format!("change {count} of the policies"), || {
        let actions = mesh
            .trail()
            .into_iter()
            .map(|mut event| event["spec"]["action"].take());
        let actions: Vec<Value> = actions
            .filter(|action| action["type"] == "POLICY_CHANGE")
            .collect();
        (actions.len() >= count).then_some(actions)
    });
    assert_eq!(actions.len(), count, "{actions:#?}");
    assert!(!json!(actions).to_string().contains("principal"));
    let word = |action: &Value, index| {
        let word = action["operation"]
            .as_str()
            .unwrap()
            .split(' ')
            .nth(index)
            .unwrap();
        assert!(word.starts_with("sha256:"), "{action}");
        word.to_owned()
    };
    for pair in actions.windows(2) {
        assert_eq!(word(&pair[0], 3), word(&pair[1], 1));
    }
    actions[count - 1]["diff"].as_str().unwrap().to_owned()
}

fn line(signed_name: &str, text: &str) -> String {
    format!(
        "{signed_name} sha256:{}\n",
        hex::encode(Sha256::digest(text))
    )
}

#[test]
fn each_change_of_the_folders_policies_is_one_event_also_while_stopped_and_after_a_restore() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let agent = Agent::start();
    let save = |mesh: &Mesh, text: &str| {
        fs::write(mesh.scratch().join("draft"), text).unwrap();
        fs::rename(
            mesh.scratch().join("draft"),
            mesh.dir().join("policies/ban.cedar"),
        )
        .unwrap();
    };
    save(&mesh, NO_EVE);
    assert_eq!(change(&mesh, 1), line("+policies/ban.cedar", NO_EVE));
    for (text, is_valid) in [("forbid (", false), (NO_EVE, true)] {
        save(&mesh, text);
        until("the reload", || {
            let active = mesh.admin_client().get("/policies").json();
            (active["problems"].as_array().unwrap().is_empty() == is_valid).then_some(())
        });
    }
    mesh.restart();
    mesh.add(&agent);
    assert_has(change(&mesh, 2), "+policies/allow-parrot.cedar sha256:");

    mesh.stop();
    mesh.cli(&["backup", "mesh.tar"]).ended(0);
    save(&mesh, NO_BOB);
    mesh.up();
    let removed = line("-policies/ban.cedar", NO_EVE);
    assert_eq!(
        change(&mesh, 3),
        removed.clone() + line("+policies/ban.cedar", NO_BOB).as_str()
    );
    fs::remove_file(mesh.dir().join("policies/ban.cedar")).unwrap();
    assert_eq!(change(&mesh, 4), line("-policies/ban.cedar", NO_BOB));

    let replayed = mesh.json(&["policy", "replay", "--with", "mesh/policies"]);
    assert!(!replayed.to_string().contains("/nucleus"), "{replayed}");
    mesh.stop();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    mesh.up();
    assert_eq!(change(&mesh, 3), removed);
}

#[test]
fn a_change_of_a_namespaces_policies_is_one_event_and_a_restart_is_none() {
    let mut cluster = Cluster::start("", "");
    let key = Key::new("Policy", "acme", "ban");
    cluster.apply(&key, &cluster.prepare(&key, &json!({ "cedar": NO_EVE })), 1);
    assert_eq!(change(&cluster.mesh, 1), line("+Policy/acme/ban", NO_EVE));
    cluster.mesh.restart();
    cluster.delete(&key);
    assert_eq!(change(&cluster.mesh, 2), line("-Policy/acme/ban", NO_EVE));
}
