//! The installation, and the first steps of docs/operate/kubernetes.md.

use std::process::Command;

use kgents_tests::root;
use serde_json::json;

use crate::cluster::{Cluster, kubectl};
use crate::manifests::{filter, reflexes_may, resource};
use crate::process::{assert_has, eventually, has, run as try_run, succeed};

/// The chart installs into a namespace that enforces the restricted Pod Security Standard.
pub fn install(cluster: &Cluster) {
    let rendered = tempfile::tempdir().unwrap();
    let bases = root().join("spinkube/kustomize");
    succeed(Command::new(bases.join("render.sh")).arg(rendered.path()));
    for base in ["crds", "mesh", "spinkube"] {
        let read = |folder: &std::path::Path| {
            std::fs::read_to_string(folder.join(base).join("rendered.yaml")).unwrap()
        };
        assert!(
            read(&bases) == read(rendered.path()),
            "run `cargo xtask manifests`"
        );
        succeed(kubectl("kustomize").arg(bases.join(base)));
    }
    cluster.namespace("kgents");
    cluster.kubectl(
        "label --overwrite namespace kgents pod-security.kubernetes.io/enforce=restricted",
    );
    cluster.helm(&[]);
}

pub fn run(cluster: &Cluster) {
    let namespace = cluster.namespace("smoke");
    cluster.deploy_agent(namespace, "calculator");
    assert_has(
        cluster.kgents(&["ask", "what is the sum of 12 and 30?"]),
        "42",
    );

    let caller = std::fs::read_to_string(root().join("spinkube/examples/caller.yaml")).unwrap();
    cluster.apply(namespace, &caller);
    eventually(|| has(try_run(&mut kubectl("-n smoke logs job/caller"), "")?, "42"));
    let trail = cluster.kubectl("-n kgents exec kgents-0 -- kgents audit tail -o json");
    assert_has(&trail, "/agents/default.smoke");
    assert_has(&trail, "/users/k8s.");

    cluster.apply(
        namespace,
        &(reflexes_may() + &resource("Reflex", "filter", &filter("calculator", "secret"))),
    );
    cluster.in_force(namespace, "reflex/filter");
    assert_has(
        cluster
            .try_kgents(&["call", "calculator", "add 1 and 2, a secret"])
            .unwrap_err(),
        "no secret here",
    );

    eventually(|| {
        has(
            cluster.kubectl("get agentcards,reflexes,policies,budgets -A"),
            "healthy",
        )
    });
    let check = || {
        try_run(
            Command::new(&cluster.binary).args(["check", "--context", &cluster.context]),
            "",
        )
    };
    assert_has(check().unwrap(), "1 of 1 agentcards without problems");
    cluster.apply(
        namespace,
        &resource(
            "AgentCard",
            "lost",
            &json!({ "description": "has no Service" }),
        ),
    );
    cluster.reason(namespace, "agentcard/lost", "ServiceNotFound");
    assert_has(check().unwrap_err(), "there is no Service `lost`");
    cluster.kubectl("-n smoke delete agentcard lost");
}
