//! Corrupt state on disk: the mesh reports what would be lost before discarding it, and its
//! recovery hint works.

use std::fs;

use kgents_tests::{Mesh, Setup, until};

/// Tokens that the translation team has left.
#[track_caller]
fn tokens_left(mesh: &Mesh) -> u64 {
    let answer = mesh.json(&["call", "b-gent", "balance of translation"]);
    let free = answer.pointer("/result/message/parts/1/data/free");
    free.unwrap().as_u64().unwrap()
}

fn stop(mesh: &mut Mesh) {
    mesh.terminate();
    assert!(mesh.ended().success(), "{}", mesh.log());
}

#[test]
#[ignore = "slow"]
fn a_mesh_refuses_a_corrupt_store_and_its_recovery_hint_works() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let allocate = ["call", "b-gent", "allocate 2000 tokens to translation"];
    mesh.cli(&allocate).ended(0);
    stop(&mut mesh);
    let state = mesh.data().join("state.redb");
    let original = fs::read(&state).unwrap();
    for damaged in [&original[..0], &original[..5_000]] {
        fs::write(&state, damaged).unwrap();
        let refused = mesh.refuses_to_start().ended(1);
        for expected in ["STATE_DAMAGED", "state.redb", "mv ", "you lose"] {
            assert!(refused.stdout.contains(expected), "{expected}: {refused:?}");
        }
        assert!(!refused.stderr.contains("panicked"), "{refused:?}");
        let check = mesh.cli(&["check"]).ended(1);
        assert!(check.stdout.contains("state.redb` is damaged"), "{check:?}");
    }
    fs::rename(&state, mesh.data().join("state.redb.damaged")).unwrap();
    // These files can be rebuilt, so damage is only a warning.
    fs::write(mesh.data().join("reflexes/in-force.json"), "{").unwrap();
    mesh.up();
    assert_eq!(tokens_left(&mesh), 2000, "rebuilt from the audit trail");
    assert!(mesh.log().contains("in-force.json"), "{}", mesh.log());
}

#[test]
#[ignore = "slow"]
fn budgets_survive_a_new_audit_log() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mut mesh = Mesh::start();
    let allocate = ["call", "b-gent", "allocate 2000 tokens to translation"];
    mesh.cli(&allocate).ended(0);
    stop(&mut mesh);
    let audit = mesh.data().join("audit");
    fs::rename(&audit, mesh.data().join("audit.damaged")).unwrap();
    mesh.up();
    assert_eq!(tokens_left(&mesh), 2000);
    mesh.cli(&allocate).ended(0);
    mesh.restart();
    assert_eq!(tokens_left(&mesh), 4000);
    mesh.verified();
}

#[test]
#[ignore = "slow"]
fn check_names_missing_agents_and_unreachable_reflex_hosts() {
    let examples = "apiVersion: routing.kgents.io/v1\nkind: RoutingExamples\n\
                    metadata: {name: ghost}\nspec: {agent: ghost, examples: [who haunts us]}\n";
    let mesh = Mesh::with(Setup {
        yaml: "fallback: nobody\nreflexes: {elsewhere: ['http://127.0.0.1:1']}\n".into(),
        files: vec![("routing/ghost.yaml".into(), examples.into())],
        ..Setup::default()
    });
    let check = until("all three problems to be reported", || {
        let check = mesh.cli(&["check"]);
        let named = ["`nobody`", "`ghost`", "http://127.0.0.1:1"];
        let is_reported = named.iter().all(|name| check.stdout.contains(name));
        is_reported.then_some(check)
    });
    check.ended(1);
}
