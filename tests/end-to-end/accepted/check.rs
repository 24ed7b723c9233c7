//! `kgents check` without arguments, and what commands say about a mesh that has stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;

use kgents_tests::scripted::Scripted;
use kgents_tests::{Mesh, Setup, until, until_computed};
use serde_json::json;

#[test]
fn a_stopped_or_killed_mesh_is_known_by_its_folder() {
    let mut mesh = Mesh::folders(Setup {
        yaml: "trust_domain: acme.example\n".to_owned(),
        ..Setup::default()
    });
    let restart = format!("kgents up {}", mesh.dir().display());
    for end in [Mesh::kill, Mesh::stop] {
        mesh.up();
        end(&mut mesh);
        let listed = mesh.cli(&["agents", "list"]).ended(5);
        assert!(listed.stderr.contains(&restart), "{listed:?}");
        mesh.write("policies/typo.cedar", "forbid (");
        let checked = mesh.cli(&["check"]).ended(1).stdout;
        assert!(
            checked.contains("typo.cedar") && checked.contains(&restart),
            "{checked}"
        );
        let checked = mesh.cli(&["policy", "check"]).ended(1);
        assert!(checked.stderr.contains("typo.cedar"), "{checked:?}");
        std::fs::remove_file(mesh.dir().join("policies/typo.cedar")).unwrap();
        assert_eq!(mesh.json(&["token"])["audience"], "acme.example");
    }
    std::fs::remove_dir_all(mesh.dir()).unwrap();
    let checked = mesh.cli(&["check"]).stdout;
    assert!(
        checked.contains("from which the mesh last started"),
        "{checked}"
    );
}

#[test]
fn check_fetches_the_issuers_keys_before_the_mesh_starts() {
    let issuer = Scripted::start(|request, reply| match request.path.as_str() {
        "/keys" => reply.json(&json!({"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]})),
        "/page" => reply.json(&json!({"issuer": "x"})),
        _ => reply.head(404, &[]),
    });
    let mesh = Mesh::folders(Setup::default());
    let url = &issuer.url;
    for (path, cause) in [
        ("keys", None),
        ("typo", Some("404")),
        ("page", Some("JWKS")),
    ] {
        mesh.write(
            "mesh.yaml",
            &format!("oauth: {{issuer: '{url}', keys: '{url}/{path}'}}\n"),
        );
        let checked = mesh.cli(&["check", "mesh"]).ended(0).stdout;
        assert_eq!(
            checked.contains("cannot fetch `oauth.keys`"),
            cause.is_some(),
            "{checked}"
        );
        assert!(
            cause.is_none_or(|cause| checked.contains(cause)),
            "{checked}"
        );
    }
}

#[test]
fn check_starts_no_training() {
    let mesh = Mesh::start();
    mesh.cli(&["check"]).ended(0);
    // Longer than the trainer waits for further changes.
    std::thread::sleep(Duration::from_secs(2));
    let checked = mesh.cli(&["check"]).ended(0).stdout;
    assert!(checked.contains("no model is trained yet"), "{checked}");
    mesh.cli(&["route", "how many tokens are left?"]);
    until_computed("the first question to start the training", || {
        mesh.cli(&["check"])
            .stdout
            .contains("the model is trained")
            .then_some(())
    });
}

#[test]
fn polling_the_metrics_of_an_empty_mesh_ends_with_a_trained_model() {
    let mesh = Mesh::start();
    until_computed("a scrape to start the training", || {
        mesh.metrics()
            .contains(r#"kgents_router_model_state{state="learnt"} 1"#)
            .then_some(())
    });
}

#[test]
fn check_reports_an_agent_that_rejects_calls_until_it_answers_one() {
    let status = Arc::new(AtomicU16::new(200));
    let current = Arc::clone(&status);
    let agent = Scripted::start(move |request, reply| match current.load(Ordering::SeqCst) {
        200 => {
            let message =
                json!({"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": "ok"}]});
            reply.json(&request.result(&json!({ "message": message })));
        }
        status => reply.head(status, &[]),
    });
    let card = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "expenses"},
        "spec": {"description": "Files expenses", "interfaces": [{"url": agent.url}]},
    });
    let mesh = Mesh::with(Setup {
        files: vec![("agents/expenses.json".to_owned(), card.to_string())],
        ..Setup::default()
    });
    for rejection in [404, 401] {
        status.store(rejection, Ordering::SeqCst);
        assert_ne!(mesh.cli(&["call", "expenses", "hello"]).code, 0);
        let checked = mesh.cli(&["check"]).ended(0).stdout;
        let line = checked
            .lines()
            .find(|line| line.contains("the last call to `expenses`"));
        assert!(
            line.is_some_and(|line| line.contains(&rejection.to_string())),
            "{checked}"
        );
        status.store(200, Ordering::SeqCst);
        mesh.cli(&["call", "expenses", "hello"]).ended(0);
        let checked = mesh.cli(&["check"]).ended(0).stdout;
        assert!(!checked.contains("the last call"), "{checked}");
    }
}

#[test]
fn check_reports_a_probes_401_until_the_agent_answers_a_call() {
    let agent = Scripted::start(|request, reply| match request.path.as_str() {
        _ if request.json().get("method").is_some() => {
            let message =
                json!({"messageId": "m", "role": "ROLE_AGENT", "parts": [{"text": "ok"}]});
            reply.json(&request.result(&json!({ "message": message })));
        }
        "/post-only" => reply.head(404, &[]),
        _ => reply.head(401, &[]),
    });
    let file = |name: &str| {
        let card = json!({
            "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": name},
            "spec": {
                "description": name,
                "interfaces": [{"url": format!("{}/{name}", agent.url)}],
            },
        });
        (format!("agents/{name}.json"), card.to_string())
    };
    let mesh = Mesh::with(Setup {
        yaml: "health: {every: 1s}\n".to_owned(),
        files: vec![file("protected"), file("post-only")],
        ..Setup::default()
    });
    let check = || mesh.cli(&["check"]).ended(0).stdout;
    until("the warning", || {
        check()
            .contains("`protected` answers its probes with HTTP 401")
            .then_some(())
    });
    mesh.cli(&["call", "protected", "hello"]).ended(0);
    let checked = check();
    assert!(!checked.contains("its probes"), "{checked}");
}
