//! Mistakes with reflexes. Each version of a rule is compiled, so there are few.

use kgents_tests::{Agent, Mesh, Setup, until_computed};
use serde_json::{Value, json};

use super::symptom::{Outcome, checked, cli};
use super::{Fix, Mistake, check, register};

fn write_rule(mesh: &Mesh, name: &str, when: &str, action: &Value) {
    let trigger = json!({ "request": { "to": "expenses" } });
    let rule = json!({
        "apiVersion": "reflex.kgents.io/v1", "kind": "Reflex", "metadata": { "name": name },
        "spec": { "trigger": trigger, "when": when, "then": [action] },
    });
    mesh.write(&format!("reflexes/{name}.yaml"), &rule.to_string());
}

fn write_filter(mesh: &Mesh, when: &str) {
    let deny = json!({ "deny": { "reason": "Do not send passwords." } });
    write_rule(mesh, "no-passwords", when, &deny);
}

fn write_limit(mesh: &Mesh, rate: &str) {
    let limit = json!({ "limit": { "agent": "expenses", "rate": rate, "for": "1h" } });
    write_rule(mesh, "slow-down", "true", &limit);
}

fn call(mesh: &mut Mesh) -> Outcome {
    cli(mesh, &["call", "expenses", "renew my passport"])
}

pub const MISTAKES: &[Mistake<Mesh>] = &[
    Mistake {
        title: "A new rule has a mistake, and so is not in force",
        stage: |mesh| write_filter(mesh, "request.txt.contains('pass')"),
        attempt: |mesh| checked(mesh, "`txt`"),
        names: &["no-passwords", "`txt`", "`text`"],
        fix: Fix::Edit("correct", |mesh| {
            write_filter(mesh, "request.text.contains('pass')")
        }),
    },
    Mistake {
        title: "A rule's condition matches too much",
        stage: |mesh| until_compiled(mesh, "no-passwords"),
        attempt: call,
        names: &["`no-passwords`", "Do not send passwords"],
        fix: Fix::Edit("edit the rule", |mesh| {
            write_filter(mesh, "request.text.contains('password')")
        }),
    },
    Mistake {
        title: "No policy permits a rule's action",
        stage: |mesh| {
            write_limit(mesh, "1/h");
            until_compiled(mesh, "slow-down");
        },
        attempt: |mesh| checked(mesh, "slow-down"),
        names: &["slow-down", "limit"],
        fix: Fix::Run("kgents access grant --reflex"),
    },
    Mistake {
        title: "A rule's rate limit is too low",
        stage: |_| {},
        attempt: call,
        names: &["`slow-down`", "rate"],
        fix: Fix::Edit("edit the rule", |mesh| write_limit(mesh, "100/s")),
    },
];

fn until_compiled(mesh: &Mesh, name: &str) {
    let client = mesh.client();
    until_computed(name, || {
        (client.get(&format!("/v1/reflexes/{name}")).status == 200).then_some(())
    });
}

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let mut mesh = Mesh::folders(Setup::default());
    let agent = Agent::start();
    register(&mesh, &agent);
    mesh.up();
    check("Rules", mesh, MISTAKES);
}
