//! Requests that pass through several agents.

mod budgets;
mod cancellation;
mod chains;
mod clusters;
pub mod credentials;
mod deployments;
mod durable;
mod erasure;
mod forbids;
mod frameworks;
mod loops;
mod owners;
mod reports;
mod requests;
pub mod sessions;
pub mod sidecars;
mod standbys;
mod tasks;
mod teamwork;

use kgents_tests::relay::outcome;
use kgents_tests::{Answer, Client, Mesh, Setup};
use serde_json::Value;

/// Agents may use every agent and model, users all but `payments`, and
/// `ada` and `amy` that too.
const POLICIES: &str = r#"
@id("agents") permit (principal is Agent, action in [Action::"use", Action::"infer"], resource);
@id("users") permit (principal is User, action in [Action::"use", Action::"infer"], resource);
@id("payments") forbid (principal is User, action == Action::"invoke", resource == Agent::"payments")
unless { principal == User::"ada" || principal == User::"amy" };
"#;

/// A mesh with these lines of mesh.yaml, [`POLICIES`] and further `policies`.
pub fn setup(yaml: &str, policies: &str) -> Setup {
    let policies = POLICIES.to_owned() + policies;
    let budget = crate::governance::budget("mesh", "tokens: 100000000");
    Setup {
        yaml: format!("upstreams: {{allow: [loopback]}}\n{yaml}\n"),
        files: vec![
            ("policies/all.cedar".to_owned(), policies),
            ("budgets/mesh.yaml".to_owned(), budget),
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
