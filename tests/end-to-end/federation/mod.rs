//! Clusters as processes, joined into a federation.

mod calls;
mod compliance;
mod failover;
mod membership;
#[cfg(target_os = "linux")]
mod partition;
mod primary;
mod removals;
mod restores;
mod routing;

use kgents_tests::process::free_address;
use kgents_tests::{Answer, Mesh, Setup, until};
use serde_json::{Value, json};

const SHARE: &str = r#"
@id("export") permit (principal, action == Action::"export", resource) unless { resource == Agent::"private" };
@id("import") permit (principal, action == Action::"import", resource);
@id("visitors") permit (principal, action in Action::"use", resource)
  when { principal has spiffe_id && principal.spiffe_id like "*/users/tester" };
"#;

/// The setup of a cluster that listens at `listen`. `extra_keys` adds keys to `federation`.
fn setup_at(name: &str, listen: &str, extra_keys: &str) -> Setup {
    Setup {
        yaml: format!(
            "cluster: {name}\ntrust_domain: {name}.example\nregion: {name}-1\nupstreams: {{ allow: [loopback] }}\n\
             health: {{ every: 200ms }}\nfederation: {{ listen: '{listen}', stale_after: 2s, {extra_keys} }}\n"
        ),
        files: vec![("policies/share.cedar".to_owned(), SHARE.to_owned())],
        ..Setup::default()
    }
}

fn cluster(name: &str, extra_keys: &str) -> Mesh {
    Mesh::with(setup(name, extra_keys))
}

/// Like [`setup_at`], with a free address.
pub fn setup(name: &str, extra_keys: &str) -> Setup {
    setup_at(name, &free_address(), extra_keys)
}

fn invite(mesh: &Mesh) -> String {
    mesh.cli(&["federation", "invite"])
        .ended(0)
        .stdout
        .trim()
        .to_owned()
}

pub fn join(mesh: &Mesh, member: &Mesh) {
    mesh.cli(&["federation", "join", &invite(member)]).ended(0);
}

/// Starts clusters, and joins each to the previous one.
fn federation<const N: usize>(names: [&str; N]) -> [Mesh; N] {
    let all = names.map(|name| cluster(name, ""));
    all.windows(2).for_each(|two| join(&two[1], &two[0]));
    all
}

/// Waits until this field of a peer's status contains `text`.
#[track_caller]
fn until_peer(mesh: &Mesh, name: &str, key: &str, text: &str) -> Value {
    until(&format!("`{text}` in `{key}` of `{name}`"), || {
        let peers = mesh.json(&["federation", "status"])["peers"]
            .as_array()?
            .clone();
        peers
            .into_iter()
            .find(|peer| peer["cluster"] == name && peer[key].to_string().contains(text))
    })
}

fn agent_of(mesh: &Mesh, name: &str) -> Option<Value> {
    let agents = mesh.json(&["agents", "list"])["agents"].as_array()?.clone();
    agents.into_iter().find(|agent| agent["name"] == name)
}

#[track_caller]
pub fn until_health(mesh: &Mesh, name: &str, health: &str) -> Value {
    until(&format!("`{name}` to be {health}"), || {
        agent_of(mesh, name).filter(|agent| agent["health"] == health)
    })
}

#[track_caller]
fn until_gone(mesh: &Mesh, name: &str) {
    until(&format!("`{name}` to be removed"), || {
        agent_of(mesh, name).is_none().then_some(())
    });
}

/// Registers a GDPR compliance agent that is served at `url`.
fn add_gdpr_agent(mesh: &Mesh, name: &str, url: &str) {
    let card = json!({
        "name": name, "description": "Answers questions on GDPR compliance and data protection.", "version": "1",
        "supportedInterfaces": [{ "url": url, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }],
        "skills": [{ "id": "gdpr", "name": "GDPR compliance", "description": "Checks GDPR compliance", "tags": ["gdpr", "privacy"],
            "examples": ["Is this GDPR compliant?", "Do we need consent to store personal data?", "Review our privacy policy for compliance"] }],
    });
    let file = mesh.scratch().join("card.json");
    std::fs::write(&file, card.to_string()).unwrap();
    mesh.cli(&["agents", "add", file.to_str().unwrap()])
        .ended(0);
}

#[track_caller]
fn answered(answer: Answer) -> Answer {
    assert!(answer.json().get("result").is_some(), "{}", answer.text());
    answer
}
