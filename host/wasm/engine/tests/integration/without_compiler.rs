//! An engine built without Cranelift runs the code that the full build precompiled.
//!
//! A workspace build turns `compile` on, so run this crate alone, after `cargo xtask build`:
//! `cargo test -p kgents-engine`.

use std::path::{Path, PathBuf};

use kgents_engine::deciders::{policy, router};
use kgents_engine::{Artifact, ArtifactFiles, Engine, EngineConfig, Policy, Precompiled, Router};

fn files(name: &str) -> ArtifactFiles {
    let default = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target/components");
    let components = std::env::var_os("KGENTS_COMPONENTS").map_or(default, PathBuf::from);
    ArtifactFiles::read(&components, name).unwrap()
}

fn engine() -> Engine {
    Engine::new(EngineConfig::default()).unwrap()
}

#[test]
fn the_precompiled_router_decides() {
    let router = Router::load(&engine(), &files("router").artifact()).unwrap();
    let question = router::Question {
        text: "echo".into(),
        target: None,
        accept: 0.8,
    };
    let evidence = router::Evidence {
        exact: None,
        rule: None,
        conversation: None,
        cache: None,
        similar: None,
        classifier: None,
        search: None,
        fallback: None,
    };
    let step = router.decide(&question, &evidence).unwrap();
    assert_eq!(step, router::Step::Need(router::Rung::Exact));
}

#[test]
fn the_precompiled_policy_decider_evaluates() {
    let decider = Policy::load_decider(&engine(), &files("policy").artifact()).unwrap();
    let source = policy::Source {
        name: "test.cedar".into(),
        text: r#"@id("echo") permit(principal, action, resource == Agent::"echo");"#.into(),
    };
    let subject = policy::Subject {
        kind: policy::Kind::User,
        id: "ada".into(),
        groups: Vec::new(),
        attributes: Vec::new(),
    };
    let queries = ["echo", "other"].map(|agent| policy::Query {
        action: "invoke".into(),
        resource_kind: policy::Kind::Agent,
        resource_id: agent.into(),
        resource_groups: Vec::new(),
        resource_attributes: Vec::new(),
        context: Vec::new(),
    });
    let verdicts = decider
        .load(&[source])
        .unwrap()
        .evaluate(&subject, &queries);
    let allowed: Vec<bool> = verdicts
        .unwrap()
        .iter()
        .map(|verdict| verdict.allowed)
        .collect();
    assert_eq!(allowed, [true, false]);
}

#[test]
fn a_decider_without_matching_code_is_an_error() {
    let router = files("router");
    let health = files("health");
    let corrupt = Precompiled {
        cwasm: b"damaged",
        ..router.artifact().precompiled.unwrap()
    };
    for (precompiled, problem) in [
        (None, "is missing"),
        (
            health.artifact().precompiled,
            "belongs to another component",
        ),
        (Some(corrupt), "does not match its checksum"),
    ] {
        let artifact = Artifact {
            precompiled,
            ..router.artifact()
        };
        let error = Router::load(&engine(), &artifact).err().unwrap();
        assert_eq!(error.code(), "decider-artifact");
        let message = error.to_string();
        assert!(
            message.contains(problem) && message.contains("no compiler"),
            "{message}"
        );
    }
}
