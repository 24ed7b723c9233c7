//! Proposals as resources: of a policy, of a Deployment's scale, of an image that fails, and of a
//! forbidden group. Grants write their resources in the same way.

use serde_json::{Value, json};

use crate::cluster::{Cluster, kubectl};
use crate::manifests::{policy, resource};
use crate::process::{assert_has, eventually};

pub fn run(cluster: &Cluster) {
    cluster.deploy_agent(cluster.namespace("changes"), "abacus");
    cluster.helm(&["proposals.namespaces[0]=changes"]);
    let whoami = cluster.json("auth whoami");
    let me = whoami["status"]["userInfo"]["username"].as_str().unwrap();
    let propose = |name: &str, target: &str, content: &str, proposer: &str| {
        let spec = json!({ "target": target, "content": content, "reason": "a test", "proposer": proposer });
        cluster.try_apply("changes", &resource("Proposal", name, &spec))
    };
    let until = |name: &str, phase: &str| -> Value {
        eventually(|| {
            let status = cluster.json(&format!("-n changes get proposal {name}"))["status"].clone();
            (status["phase"] == phase)
                .then(|| status.clone())
                .ok_or(status.to_string())
        })
    };
    // The nucleus's operator and the administrator are different principals.
    let approve = |status: &Value| {
        let id = status["id"].as_str().unwrap();
        cluster.kubectl(&format!(
            "-n kgents exec kgents-0 -- kgents proposals approve {id}"
        ))
    };
    assert_has(
        propose("forged", "Scale/abacus", "2", "eve").unwrap_err(),
        "must be your user name",
    );

    propose("more", "Scale/abacus", "2", me).unwrap();
    cluster.kubectl("-n changes wait --for condition=Ready --timeout 2m proposal/more");
    until("more", "Merged");
    assert_eq!(
        cluster.json("-n changes get deployment abacus")["status"]["availableReplicas"],
        2
    );
    assert_has(
        propose("more", "Scale/abacus", "9", me).unwrap_err(),
        "cannot change",
    );
    propose("fewer", "Scale/abacus", "1", me).unwrap();
    until("fewer", "Reviewing");
    cluster.kubectl("-n changes delete proposal fewer");

    let mut spec =
        json!({ "target": "Scale/abacus", "content": "3", "reason": "a test", "proposer": me });
    spec["groups"] = json!(["system:authenticated", "forged"]);
    let forged = cluster.try_apply("changes", &resource("Proposal", "groups", &spec));
    assert_has(forged.unwrap_err(), "must be all of your groups");
    let forbid = |group: &str| {
        let cedar = format!(
            r#"forbid (principal in Group::"{group}", action == Action::"propose", resource);"#
        );
        cluster.apply("kgents", &policy("no-proposals", &cedar));
        cluster.in_force("kgents", "policy/no-proposals");
    };
    forbid("k8s.system:authenticated");
    propose("member", "Scale/abacus", "3", me).unwrap();
    assert_has(until("member", "Failed").to_string(), "forbids it");
    cluster.kubectl("-n changes wait --for condition=Stalled proposal/member");
    forbid("k8s.interns");
    propose("other", "Scale/abacus", "1", me).unwrap();
    until("other", "Reviewing");
    cluster.kubectl("-n changes delete proposal other");
    cluster.kubectl("-n kgents delete policy no-proposals");

    propose("foreign", "Scale/kgents/kgents-controller", "0", me).unwrap();
    assert_has(until("foreign", "Failed").to_string(), "namespace");

    propose(
        "rule",
        "Policy/no-eve",
        "forbid (principal == User::\"eve\", action, resource);",
        me,
    )
    .unwrap();
    let waiting = until("rule", "Reviewing");
    let own = cluster.try_kgents(&["proposals", "approve", waiting["id"].as_str().unwrap()]);
    assert_has(own.unwrap_err(), "their own");
    cluster.kubectl("-n changes delete proposal rule");
    eventually(|| {
        crate::process::has(
            cluster.kgents(&["proposals", "show", waiting["id"].as_str().unwrap()]),
            "was deleted",
        )
    });

    cluster.kubectl(
        r#"-n changes patch deployment abacus -p {"spec":{"progressDeadlineSeconds":10}}"#,
    );
    let image = || {
        cluster.json("-n changes get deployment abacus")["spec"]["template"]["spec"]["containers"]
            [0]["image"]
            .clone()
    };
    let before = image();
    propose("broken", "Image/abacus", "localhost:1/none:1", me).unwrap();
    let waiting = until("broken", "Reviewing");
    approve(&waiting);
    // The risk is high, so it needs a second approver.
    let reviewer = policy(
        "reviewer",
        r#"permit (principal == User::"bob", action == Action::"approve", resource);"#,
    );
    cluster.apply("kgents", &reviewer);
    cluster.in_force("kgents", "policy/reviewer");
    let token = cluster.kubectl("-n kgents exec kgents-0 -- kgents token --user bob");
    let command = format!(
        "-n kgents exec -i kgents-0 -- kgents --server http://127.0.0.1:8420 --token-file /dev/stdin proposals approve {}",
        waiting["id"].as_str().unwrap()
    );
    // It exits with 1 if the rollback comes before its response.
    let (Ok(said) | Err(said)) = crate::process::run(&mut kubectl(&command), &token);
    assert_has(said, "Image/changes/abacus");
    cluster.kubectl("-n kgents delete policy reviewer");
    assert_has(until("broken", "Failed").to_string(), "rolled back");
    assert_eq!(image(), before);
    grant_and_revoke(cluster);
    cluster.helm(&[]);
}

/// Both commands return only once the controller has delivered the change.
fn grant_and_revoke(cluster: &Cluster) {
    let cli = |words: &str| cluster.try_kgents(&Vec::from_iter(words.split(' ')));
    let may_call = || cli("policy explain --as user:sam invoke abacus").is_ok();
    assert!(!may_call());
    let granted = cli("access grant --user sam --agent abacus --output json").unwrap();
    let granted: Value = serde_json::from_str(&granted).unwrap();
    let id = granted["id"].as_str().unwrap();
    assert!(may_call());
    assert_has(cluster.kubectl("-n changes get policies"), id);
    cli(&format!("access revoke {id}")).unwrap();
    assert!(!may_call());
    assert!(!cluster.kubectl("-n changes get policies").contains(id));
}
