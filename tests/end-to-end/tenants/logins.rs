//! A tenant's MCP server at which each user logs in.

use serde_json::{Value, json};

use super::cluster::{Cluster, Key, MESH};
use crate::governance::assert_has;
use crate::login::hosted::Hosted;

#[test]
fn a_tenants_server_has_users_logins_but_no_preset_client_and_no_other_namespaces_tokens() {
    let cluster = Cluster::start("", "");
    let hosted = Hosted::start();
    let origin = hosted
        .http
        .url
        .replace("127.0.0.1", "tickets.team.svc.localhost");
    let apply = |namespace: &str, login: Value| {
        let key = Key::new("AgentCard", namespace, "tickets");
        let interface =
            json!({"url": format!("{origin}/mcp"), "binding": "MCP", "version": "2026-07-28"});
        let card = json!({"description": "", "interfaces": [interface], "credentials": {"authorizationCode": login}});
        cluster.apply(&key, &cluster.prepare(&key, &card), 1);
        key
    };
    let user = &cluster.operator;
    let connect = |account: &str| {
        let page = user
            .post("/v1/connections/tickets/begin", &json!({}))
            .json();
        let mut redirect = hosted.log_in(page["url"].as_str().unwrap(), account);
        redirect["iss"] = json!(origin);
        user.post("/v1/connections/tickets/complete", &redirect);
    };
    let params = json!({"name": "whoami", "arguments": {}});
    let call = || {
        user.mcp("/agents/tickets/mcp", "tools/call", &params)
            .send()
            .text()
    };
    let operators = apply(MESH, json!({}));
    connect("first-account");
    assert_has(call(), "first-account");
    cluster.delete(&operators);
    cluster.mesh.json(&["agents", "remove", "tickets"]);

    apply("team", json!({"clientId": "kgents"}));
    assert_has(
        json!(cluster.inventory()).to_string(),
        "at most `scope` and `listAs`",
    );
    apply("team", json!({}));
    assert_has(call(), "needs your own login");
    connect("second-account");
    assert_has(call(), "second-account");
}
