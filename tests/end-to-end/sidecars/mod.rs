//! Sidecars as processes, around a real nucleus.

mod attribution;
mod budgets;
mod calls;
mod clocks;
mod full_disk;
pub mod identity;
mod injection;
mod isolation;
mod kills;
mod leases;
mod liar;
mod lifecycle;
mod masking;
pub mod mcp_sessions;
mod mixed_releases;
mod outages;
pub mod pod;
mod removed_agents;
mod replacements;
mod restores;
mod revocation;
mod rules;
mod spire;
mod streams;
mod trust_domain;
mod unloaded_rules;
mod workload_api;

use kgents_tests::process::free_address;
use kgents_tests::{Agent, Answer, Mesh, Setup, Sidecar, until};
use serde_json::Value;

const POLICY: &str = r#"
@id("agents") permit (principal is Agent, action in [Action::"use", Action::"ask", Action::"act-alone"], resource);
@id("reflexes") permit (principal is Reflex, action, resource);
"#;

/// A mesh in which `planner` can call `parrot`, each through its sidecar.
struct Pair {
    planner: Sidecar,
    parrot: Sidecar,
    agent: Agent,
    mesh: Mesh,
}

pub fn setup(yaml: &str) -> Setup {
    Setup {
        yaml: yaml.to_owned(),
        files: vec![("policies/sidecars.cedar".to_owned(), POLICY.to_owned())],
        listen: Some(free_address()),
        ..Setup::default()
    }
}

impl Pair {
    fn start(yaml: &str) -> Self {
        Self::in_mesh(Mesh::with(setup(yaml)))
    }

    fn in_mesh(mesh: Mesh) -> Self {
        let agent = Agent::start();
        let parrot = Sidecar::join(&mesh, "parrot", Some(&agent.card_url()));
        let pair = Self {
            planner: Sidecar::join(&mesh, "planner", None),
            parrot,
            agent,
            mesh,
        };
        pair.until_answered();
        pair
    }

    fn say(&self, text: &str) -> Answer {
        self.planner.client().say("/agents/parrot", text)
    }

    fn until_answered(&self) {
        until("an answer", || {
            is_answered(&self.say("hello")).then_some(())
        });
    }

    fn until_refused(&self, text: &str, reason: &str) -> Answer {
        until(reason, || {
            Some(self.say(text))
                .filter(|answer| !is_answered(answer) && answer.refusal().reason == reason)
        })
    }

    /// Waits for an event with this value at this pointer.
    fn event_with(&self, pointer: &str, value: &str) -> Value {
        let has = |event: &Value| {
            event
                .pointer(pointer)
                .and_then(Value::as_str)
                .is_some_and(|text| text.starts_with(value))
        };
        until(value, || self.mesh.trail().into_iter().find(has))
    }
}

fn is_answered(answer: &Answer) -> bool {
    answer.json().get("result").is_some()
}

fn event_of(answer: &Answer) -> String {
    assert!(is_answered(answer), "{}", answer.text());
    answer.header("kgents-event").unwrap().to_owned()
}

fn reflex(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: {name} }}\nspec:\n{spec}"
    )
}
