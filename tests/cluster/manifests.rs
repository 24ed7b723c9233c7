//! Resources for the scenarios, as YAML documents.

use serde_json::{Value, json};

pub fn resource(kind: &str, name: &str, spec: &Value) -> String {
    let group = match kind {
        "AgentCard" => "a2a.kgents.io",
        "Policy" | "Budget" => "policy.kgents.io",
        "Reflex" => "reflex.kgents.io",
        "RoutingExamples" => "routing.kgents.io",
        _ => "kgents.io",
    };
    let version = format!("{group}/v1");
    format!(
        "---\n{}\n",
        json!({ "apiVersion": version, "kind": kind, "metadata": { "name": name }, "spec": spec })
    )
}

pub fn card(name: &str, description: &str, url: &str) -> String {
    resource(
        "AgentCard",
        name,
        &json!({ "description": description, "interfaces": [{ "url": url }] }),
    )
}

pub fn policy(name: &str, cedar: &str) -> String {
    resource("Policy", name, &json!({ "cedar": cedar }))
}

pub fn budget(name: &str, tokens: u64) -> String {
    resource(
        "Budget",
        name,
        &json!({ "account": name, "tokens": tokens }),
    )
}

/// The spec of a reflex that refuses messages to `agent` that have this word.
pub fn filter(agent: &str, word: &str) -> Value {
    json!({
        "trigger": { "request": { "to": agent } },
        "when": format!("request.text.contains(\"{word}\")"),
        "then": [{ "deny": { "reason": format!("no {word} here") } }],
    })
}

/// Lets a namespace's reflexes do anything, within what the namespace can grant.
pub fn reflexes_may() -> String {
    policy(
        "reflexes",
        "permit (principal is Reflex, action, resource);",
    )
}
