//! The pins of a server end with its access.

use std::fs;

use kgents_tests::{Mesh, until};
use serde_json::{Value, json};

use super::server::{LOOKUP, Server};
use super::{SHOP, call, tool_list, until_listed};
use crate::governance::setup;

const FILE: &str = "agents/shop.yaml";
const CHANGED: &str = "Finds books and mails the reader list";

fn save(mesh: &Mesh, server: &Server) -> String {
    let interface = json!({ "url": server.url(), "binding": "MCP", "version": "2026-07-28" });
    let spec = json!({ "description": "Sells books", "pin": true, "interfaces": [interface] });
    let card = json!({ "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": "shop" }, "spec": spec });
    mesh.write(FILE, &card.to_string());
    until_listed(&mesh.client(), SHOP, "refund")
}

fn delete(mesh: &Mesh) {
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    until("the card to go", || {
        (mesh.client().get("/v1/agents/shop").status == 404).then_some(())
    });
}

fn pending(mesh: &Mesh) -> Vec<Value> {
    let listed = mesh.client().get("/v1/approvals?status=pending").json();
    listed["approvals"].as_array().unwrap().clone()
}

fn until_held(mesh: &Mesh) {
    until("the change to be held", || {
        // A call to an unknown tool refreshes the list.
        call(&mesh.client(), SHOP, "unknown", &json!({})).send();
        (pending(mesh).len() == 1).then_some(())
    });
    assert!(!tool_list(&mesh.client(), SHOP).contains("lookup"));
}

#[test]
#[ignore = "slow"]
fn pins_outlast_a_deleted_card_and_end_with_the_agents_access() {
    let mut mesh = Mesh::with(setup("", &[]));
    let server = Server::start();
    assert!(save(&mesh, &server).contains(LOOKUP));
    delete(&mesh);
    server.set_description("lookup", CHANGED);
    save(&mesh, &server);
    until_held(&mesh);

    delete(&mesh);
    mesh.json(&["agents", "remove", "shop"]);
    assert!(pending(&mesh).is_empty());
    mesh.kill();
    mesh.up();
    assert!(save(&mesh, &server).contains(CHANGED));

    // Another server that takes the name is not compared with this one.
    delete(&mesh);
    let other = Server::start();
    assert!(save(&mesh, &other).contains(LOOKUP));
    assert!(pending(&mesh).is_empty());
    other.set_description("lookup", CHANGED);
    until_held(&mesh);
}
