//! Deny rules in `reflexes.elsewhere`, against a scripted application.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kgents_engine::reflexes::{
    Fault, Manifest, Reaction, ReflexAction, SenseThreshold, Trigger, to_wire_json,
};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, until};
use serde_json::json;

use crate::governance::setup;

const SCREEN: &str =
    r#"permit (principal == Reflex::"guard", action == Action::"screen", resource);"#;

/// Serves the rule `guard` for the agent `echo`. The rule allows every request.
fn application(is_up: Arc<AtomicBool>) -> Scripted {
    application_of_version("1", is_up)
}

fn application_of_version(version: &str, is_up: Arc<AtomicBool>) -> Scripted {
    let manifest = Manifest {
        name: "guard".into(),
        description: String::new(),
        version: version.into(),
        trigger: Trigger::Request {
            to: Some("echo".into()),
            from: None,
        },
        memory: Vec::new(),
        may: vec![ReflexAction::Deny],
        counts: Vec::new(),
        least: SenseThreshold::NOTHING,
        pause: None,
        reads_words: false,
        reads_skill: false,
        calls: None,
        mode: Default::default(),
        cost: 1,
    };
    let allow = to_wire_json(&Ok::<_, Fault>(Reaction {
        fired: false,
        actions: Vec::new(),
        memory: None,
    }));
    Scripted::start(move |request, reply| match &*request.path {
        _ if !is_up.load(Ordering::SeqCst) => reply.head(503, &[]),
        "/reflexes" => reply.json(&json!({ "reflexes": [manifest] })),
        _ => reply.json(&allow),
    })
}

#[test]
fn a_remote_deny_rule_refuses_while_its_application_is_down_also_after_a_restart() {
    let is_up = Arc::new(AtomicBool::new(true));
    let app = application(Arc::clone(&is_up));
    let yaml = format!("reflexes: {{ elsewhere: ['{}'] }}\n", app.url);
    let mut mesh = Mesh::with(setup(&yaml, &[("policies/guard.cedar", SCREEN)]));
    let status = |mesh: &Mesh| mesh.client().say("/agents/echo", "hello").status;
    let until_alert = |mesh: &Mesh, fires: bool| {
        until("the alert to change", || {
            let alerts = mesh.client().get("/v1/status").json()["alerts"].to_string();
            (alerts.contains("ReflexesNotInForce") == fires).then_some(())
        });
    };
    until("the rule to answer", || {
        (status(&mesh) == 200).then_some(())
    });
    until_alert(&mesh, false);

    is_up.store(false, Ordering::SeqCst);
    assert_eq!(status(&mesh), 403);
    mesh.kill();
    mesh.up();
    assert_eq!(status(&mesh), 403);
    assert_eq!(
        mesh.client().say("/agents/l-gent", "list agents").status,
        200
    );
    until_alert(&mesh, true);

    is_up.store(true, Ordering::SeqCst);
    until("the rule to answer", || {
        (status(&mesh) == 200).then_some(())
    });
    until_alert(&mesh, false);

    mesh.write("policies/guard.cedar", "");
    until_alert(&mesh, true);
    assert_eq!(
        mesh.client().get("/v1/reflexes").json()["reflexes"][1]["state"],
        "inactive"
    );
    assert!(
        mesh.cli(&["check"])
            .stdout
            .contains("`guard` has no effect")
    );

    mesh.write("policies/guard.cedar", SCREEN);
    until_alert(&mesh, false);
    mesh.write("reflexes/broken.yaml", "kind: Reflex\n");
    until_alert(&mesh, true);
}

#[test]
fn a_mesh_is_unready_until_its_application_has_answered_and_while_a_guard_may_not_screen() {
    let is_up = Arc::new(AtomicBool::new(false));
    let app = application(Arc::clone(&is_up));
    let yaml = format!("reflexes: {{ elsewhere: ['{}'] }}\n", app.url);
    let mesh = Mesh::with(setup(&yaml, &[("policies/guard.cedar", SCREEN)]));
    let statuses = || {
        let call = |agent| mesh.client().say(agent, "list agents").status;
        let ready = mesh.client().get("/readyz").status;
        [ready, call("/agents/echo"), call("/agents/l-gent")]
    };
    let until_statuses = |expected| {
        until("the mesh to follow", || {
            (statuses() == expected).then_some(())
        });
    };
    assert_eq!(statuses(), [503, 403, 403]);
    is_up.store(true, Ordering::SeqCst);
    until_statuses([200, 200, 200]);
    mesh.write("policies/guard.cedar", "");
    until_statuses([503, 403, 200]);
    assert!(mesh.client().get("/readyz").text().contains("screen"));
    mesh.write("policies/guard.cedar", SCREEN);
    until_statuses([200, 200, 200]);
}

#[test]
fn a_guard_whose_name_another_application_has_taken_refuses_its_calls() {
    for (version, expected) in [("1", [200, 200]), ("2", [503, 403])] {
        let apps = ["1", version].map(|it| application_of_version(it, Arc::new(true.into())));
        let [first, second] = apps.each_ref().map(|app| &app.url);
        let yaml = format!("reflexes: {{ elsewhere: ['{first}', '{second}'] }}\n");
        let mesh = Mesh::with(setup(&yaml, &[("policies/guard.cedar", SCREEN)]));
        let ready = mesh.client().get("/readyz").status;
        let call = mesh.client().say("/agents/echo", "hello").status;
        assert_eq!([ready, call], expected, "version {version}");
        assert!(mesh.cli(&["check"]).stdout.contains("rename one of them"));
    }
}
