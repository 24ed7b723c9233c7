//! Requests that pass through several agents.

mod budgets;
mod chains;
mod clusters;
mod credentials;
mod frameworks;
mod loops;
mod reports;
mod requests;
mod sidecars;
mod standbys;

use kgents_tests::relay::outcome;
use kgents_tests::{Answer, Client, Mesh, Setup};
use serde_json::Value;

/// The operator may do anything. Agents may use every agent and model, users all but `payments`, and
/// `ada` that too.
const POLICIES: &str = r#"
@id("operator") permit (principal == User::"OPERATOR", action, resource);
@id("agents") permit (principal is Agent, action in [Action::"use", Action::"infer"], resource);
@id("users") permit (principal is User, action in [Action::"use", Action::"infer"], resource);
@id("payments") forbid (principal is User, action == Action::"invoke", resource == Agent::"payments")
unless { principal == User::"ada" };
"#;

/// A mesh with these lines of mesh.yaml, [`POLICIES`] and further `policies`.
fn setup(yaml: &str, policies: &str) -> Setup {
    let policies = POLICIES.replace("OPERATOR", kgents_tests::mesh::OPERATOR) + policies;
    let budget = "apiVersion: kgents.io/v1\nkind: Budget\nmetadata: {name: mesh}\nspec: {tokens: 100000000}\n";
    Setup {
        yaml: format!("upstreams: {{allow: [loopback]}}\n{yaml}\n"),
        files: vec![
            ("policies/all.cedar".to_owned(), policies),
            ("budgets/mesh.yaml".to_owned(), budget.to_owned()),
        ],
        ..Setup::default()
    }
}

/// Sends `text` to an agent, and returns its answer or the reason of the refusal.
fn say(client: &Client, agent: &str, text: &str) -> String {
    outcome(&client.say(&format!("/agents/{agent}"), text))
}

/// The audit event of a response.
fn event(mesh: &Mesh, answer: &Answer) -> Value {
    mesh.event(answer.header("kgents-event").unwrap())
}
