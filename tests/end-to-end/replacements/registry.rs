//! Replacements in a real OCI registry.

use std::process::Command;

use kgents_tests::process::{Killed, free_address, has};
use kgents_tests::{Agent, Client, Mesh, until};
use serde_json::json;

use super::{allows, components, digest, set_key, setup, until_running, until_warned};

/// Pushes a component as `wkg oci push` does, and returns the digest of the manifest.
fn push(url: &str, wasm: &[u8]) -> String {
    let client = Client::new(url, None);
    let upload = |media_type: &str, bytes: &[u8]| {
        let started = client.request("POST", "/v2/policy/blobs/uploads/").send();
        let path = started.header("location").unwrap().trim_start_matches(url);
        let path = format!("{path}&digest={}", digest(bytes));
        let stored = client.request("PUT", &path).body(bytes).send();
        assert_eq!(stored.status, 201, "{}", stored.text());
        json!({ "mediaType": media_type, "digest": digest(bytes), "size": bytes.len() })
    };
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media_type,
        "config": upload("application/vnd.wasm.config.v0+json", b"{}"),
        "layers": [upload("application/wasm", wasm)],
    });
    let manifest = manifest.to_string();
    let request = client.request("PUT", "/v2/policy/manifests/1");
    let request = request.header("content-type", media_type);
    let stored = request.body(manifest.clone()).send();
    assert_eq!(stored.status, 201, "{}", stored.text());
    digest(manifest.as_bytes())
}

#[test]
fn a_reference_is_pulled_once_and_a_wrong_digest_or_a_lost_registry_changes_nothing() {
    if !has("docker-registry") {
        return;
    }
    let agent = Agent::start();
    let mut mesh = Mesh::with(setup());
    mesh.json(&["agents", "add", &agent.card_url()]);
    let address = free_address();
    let config = json!({
        "version": "0.1",
        "storage": { "filesystem": { "rootdirectory": mesh.scratch().join("registry") } },
        "http": { "addr": address },
    });
    let config_file = mesh.scratch().join("registry.yaml");
    std::fs::write(&config_file, config.to_string()).unwrap();
    let mut command = Command::new("docker-registry");
    let log = mesh.scratch().join("registry.log");
    let registry = Killed::start(command.arg("serve").arg(config_file), &log);
    until("the registry", || {
        std::net::TcpStream::connect(&address).ok()
    });
    let wasm = components::policy(&mesh);
    let pushed = push(&format!("http://{address}"), &wasm);

    let wrong = digest(b"another manifest");
    set_key(
        &mesh,
        Some(&format!("policy: '{address}/policy:1@{wrong}'")),
    );
    until_warned(&mesh, "policy", "cannot pull");
    assert!(allows(&mesh, "eve"));

    set_key(&mesh, Some(&format!("policy: '{address}/policy@{pushed}'")));
    until_running(&mesh, "policy", Some(&wasm));
    drop(registry);
    mesh.restart();
    assert!(!allows(&mesh, "eve"));
    until_running(&mesh, "policy", Some(&wasm));
}
