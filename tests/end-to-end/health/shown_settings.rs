//! `agents show` has the settings of a registration, and none of its secrets.

use super::*;
use crate::governance::assert_has;

#[test]
fn an_agent_shows_its_settings_without_secrets_and_only_to_those_who_manage_it() {
    let mut agent = Flaky::start(WEATHER, "a");
    let spec = &mut agent.card["spec"];
    let url = agent.server.url.replace("http:", "https:");
    spec["interfaces"][0]["url"] = json!(url);
    spec["timeout"] = json!("90s");
    spec["caFile"] = json!("ca.pem");
    spec["forwardHeaders"] = json!(["X-Request-Id"]);
    spec["labels"] = json!({"team": "travel"});
    spec["credentials"] = json!([
        {"bearerFile": "token.txt"},
        {"header": {"name": "x-api-key", "value": "secret-value"}},
    ]);
    let program = json!({
        "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "local"},
        "spec": {"description": "Runs here.", "program": {"command": ["true", "secret-argument"], "env": {"KEY": "secret-variable"}}},
    });
    let mut setup = with_agents(Setup::default(), [&agent]);
    setup.files.extend([
        ("agents/local.json".into(), program.to_string()),
        ("token.txt".into(), "secret-token".into()),
    ]);
    let mesh = Mesh::with(setup);

    let mut shown = String::new();
    for name in ["weather-a", "local"] {
        shown += &mesh.cli(&["agents", "show", name]).ended(0).stdout;
        shown += &mesh.json(&["agents", "show", name]).to_string();
    }
    for part in [
        "timeout     1m 30s\nCA file     ",
        "ca.pem\nforwards    x-request-id\ncredential  bearerFile ",
        "credential  header x-api-key\nlabel       team=travel",
        "program     true (arguments not shown: 1)\nvariables   KEY",
    ] {
        assert_has(&shown, part);
    }
    assert!(!shown.contains("secret-"), "{shown}");
    let seen = mesh.client_of("ada").get("/v1/agents/weather-a").json();
    assert!(
        seen["name"] == "weather-a" && seen.get("settings").is_none(),
        "{seen}"
    );
}
