//! Calls every operation of the OpenAPI document, and validates its request and its response.

use std::collections::BTreeSet;

use kgents_tests::http::{message, openapi};
use kgents_tests::process::has;
use kgents_tests::scripted::{Received, Reply, Scripted};
use kgents_tests::{Agent, AgentOptions, Answer, Client, Mesh, until};
use serde_json::{Value, json};

use crate::agent_commands::add_program;
use crate::governance::setup;
use crate::login::hosted::Hosted;

const POLICIES: &str = r#"
@id("everyone") permit (principal in Group::"everyone", action in [Action::"use", Action::"propose"], resource);
@id("models") permit (principal, action == Action::"infer", resource);
@id("supervised") @approval("Eve is supervised")
permit (principal == User::"eve", action == Action::"invoke", resource == Agent::"parrot");
"#;
const POLICY: &str = r#"permit (principal == User::"bob", action == Action::"audit", resource);"#;

/// Calls operations as the operator, and remembers those that succeeded.
struct Tour {
    client: Client,
    covered: BTreeSet<&'static str>,
}

impl Tour {
    fn get(&mut self, path: &str) -> Value {
        self.call("GET", path, None)
    }

    fn post(&mut self, path: &str, body: Value) -> Value {
        self.call("POST", path, Some(body))
    }

    fn delete(&mut self, path: &str) -> Value {
        self.call("DELETE", path, None)
    }

    fn call(&mut self, method: &str, path: &str, body: Option<Value>) -> Value {
        let operation = openapi::find(method, path).expect(path);
        let declared = operation["parameters"].as_array().into_iter().flatten();
        let declared: Vec<_> = declared.map(|one| one["name"].as_str()).collect();
        for pair in path.split(['?', '&']).skip(1) {
            assert!(declared.contains(&pair.split('=').next()), "{path}: {pair}");
        }
        let mut request = self.client.request(method, path);
        if let Some(body) = &body {
            let schema = &operation["requestBody"]["content"]["application/json"]["schema"];
            assert_eq!(openapi::validate(schema, body), Ok(()), "{path}");
            request = request.json(body);
        }
        self.record(operation, &request.send())
    }

    fn record(&mut self, operation: &'static Value, answer: &Answer) -> Value {
        let id = operation["operationId"].as_str().unwrap();
        assert_eq!(answer.status, 200, "{id}: {}", answer.text());
        let body = serde_json::from_slice(&answer.body).unwrap_or_else(|_| json!(answer.text()));
        let schema = openapi::response_schema(operation, answer).expect(id);
        assert_eq!(openapi::validate(schema, &body), Ok(()), "{id}");
        self.covered.insert(id);
        body
    }
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_else(|| panic!("no text: {value}"))
}

/// Answers every endpoint of a model provider.
fn provide(_: &Received, reply: &mut Reply) {
    let usage = json!({ "input_tokens": 1, "output_tokens": 1, "prompt_tokens": 1, "completion_tokens": 1 });
    reply.json(&json!({ "id": "resp_1", "output": [], "choices": [], "usage": usage }));
}

#[test]
fn every_operation_succeeds_and_matches_the_openapi_document() {
    let agent = Agent::with(AgentOptions {
        has_optional_features: true,
        ..AgentOptions::default()
    });
    let provider = Scripted::start(provide);
    let providers = json!({
        "a": { "url": provider.url, "models": ["gpt"] },
        "b": { "url": provider.url, "models": ["claude"], "api": "anthropic" },
    });
    let yaml = format!("providers: {providers}\nnotifications: {{ allow: [loopback] }}");
    let mesh = Mesh::with(setup(&yaml, &[("policies/tour.cedar", POLICIES)]));
    let mut tour = Tour {
        client: mesh.client(),
        covered: BTreeSet::new(),
    };
    tour.post("/v1/agents", json!({ "url": agent.card_url() }));
    routing(&mut tour);
    models(&mut tour);
    approvals(&mut tour, &mesh);
    proposals(&mut tour, &mesh);
    notification(&mut tour, &agent);
    audit(&mut tour);
    administration(&mut tour);
    lifecycle(&mut tour, &mesh);
    grants(&mut tour);
    connections(&mut tour);
    for (path, method, operation) in openapi::operations() {
        let is_covered = tour.covered.contains(text(&operation["operationId"]));
        if method == "get" && !is_covered && !path.contains("{id}") {
            tour.get(&path.replace("{name}", "parrot").replace("{model}", "gpt"));
        }
    }
    tour.delete("/v1/agents/parrot");
    let all = openapi::operations().map(|(.., operation)| text(&operation["operationId"]));
    let uncovered: Vec<_> = all.filter(|id| !tour.covered.contains(id)).collect();
    assert!(uncovered.is_empty(), "call these too: {uncovered:?}");
    assert_eq!(tour.get("/v1/openapi.json"), *openapi::DOCUMENT);
}

fn routing(tour: &mut Tour) {
    let decision = tour.post("/v1/route", json!({ "text": "parrot", "explain": true }));
    let draft = json!({ "decision": decision["id"], "verdict": "right" });
    let feedback = tour.post("/v1/router/feedback", draft);
    tour.get("/v1/router/feedback");
    tour.delete(&format!("/v1/router/feedback/{}", text(&feedback["id"])));
    let draft = json!({ "type": "WARNING", "target": "parrot", "payload": [1] });
    let pheromone = tour.post("/v1/pheromones", draft);
    tour.get("/v1/agents/parrot");
    tour.get("/v1/pheromones?type=WARNING&limit=5");
    tour.delete(&format!("/v1/pheromones/{}", text(&pheromone["id"])));
    let reflexes = tour.get("/v1/reflexes");
    let path = format!("/v1/reflexes/{}", text(&reflexes["reflexes"][0]["name"]));
    tour.get(&path);
    tour.delete(&format!("{path}/memory"));
}

fn models(tour: &mut Tour) {
    let messages = json!([{ "role": "user", "content": "hi" }]);
    tour.post(
        "/v1/chat/completions",
        json!({ "model": "gpt", "messages": messages }),
    );
    for path in [
        "embeddings",
        "responses/compact",
        "responses/input_tokens",
        "responses",
    ] {
        tour.post(
            &format!("/v1/{path}"),
            json!({ "model": "gpt", "input": "hi" }),
        );
    }
    for path in ["/v1/messages", "/v1/messages/count_tokens"] {
        tour.post(
            path,
            json!({ "model": "claude", "messages": messages, "max_tokens": 9 }),
        );
    }
    tour.get("/v1/responses/resp_1");
    tour.get("/v1/responses/resp_1/input_items?limit=5");
    tour.delete("/v1/responses/resp_1");
}

fn approvals(tour: &mut Tour, mesh: &Mesh) {
    for verb in ["approve", "deny"] {
        mesh.client_of("eve").say("/agents/parrot", verb);
        let pending = tour.get("/v1/approvals?status=pending");
        let path = format!("/v1/approvals/{}", text(&pending["approvals"][0]["id"]));
        tour.get(&path);
        tour.post(&format!("{path}/{verb}"), json!({ "comment": "a test" }));
    }
}

fn proposals(tour: &mut Tour, mesh: &Mesh) {
    let draft = |name: &str| json!({ "target": format!("Policy/{name}"), "content": POLICY, "reason": "a test" });
    let own = tour.post("/v1/proposals", draft("own"));
    let other = mesh.client_of("ada").post("/v1/proposals", &draft("other"));
    for (proposal, verb) in [(own, "reject"), (other.json(), "approve")] {
        let path = format!("/v1/proposals/{}", text(&proposal["id"]));
        until("the review", || {
            (tour.get(&path)["phase"] == "Reviewing").then_some(())
        });
        tour.post(&format!("{path}/{verb}"), json!({ "comment": "a test" }));
    }
}

fn notification(tour: &mut Tour, agent: &Agent) {
    let receiver = Scripted::start(|_, reply| reply.head(204, &[]));
    let mut params = message("begin");
    params["configuration"] = json!({ "taskPushNotificationConfig": { "url": receiver.url } });
    let answer = tour.client.rpc("/agents/parrot", "SendMessage", &params);
    let operation = openapi::find("POST", "/v1/notifications/secret").unwrap();
    for answer in agent.finish(text(&answer.json()["result"]["task"]["id"])) {
        tour.record(operation, &answer);
    }
}

fn audit(tour: &mut Tour) {
    let answer = tour.client.say("/agents/parrot", "hello");
    let event = answer.header("kgents-event").unwrap();
    tour.get("/v1/audit/events?limit=1000");
    tour.get(&format!("/v1/audit/events/{event}/tree"));
    tour.get(&format!("/v1/why?id={event}"));
    tour.post("/v1/stats/rebuild", json!({}));
    tour.get("/v1/log-level");
    tour.post("/v1/log-level", json!({ "level": "default" }));
    tour.get("/v1/stats?by=caller,agent&series=true");
    tour.get("/v1/calls?limit=5");
    tour.get(&format!("/v1/audit/calls?events={event}"));
    tour.post(&format!("/v1/requests/{event}/stop"), json!({}));
    tour.get("/v1/audit/files/vkey?offset=1");
    tour.post(
        "/v1/compliance/erasures",
        json!({ "subject": "customer-1" }),
    );
    tour.get("/v1/compliance/report?start=2025-01-01&end=9000-01-01&verify_all=true");
    tour.post(
        "/v1/compliance/holds",
        json!({ "name": "case", "reason": "a test" }),
    );
    tour.delete("/v1/compliance/holds/case");
}

fn administration(tour: &mut Tour) {
    let question = json!({ "as": "user:ada", "action": "invoke", "resource": "parrot" });
    tour.post("/v1/policies/explain", question);
    let sources = json!([{ "name": "a.cedar", "text": POLICY }]);
    let trap = r#"permit (principal, action == Action::"invoke", resource);"#;
    tour.post(
        "/v1/policies/check",
        json!({ "sources": [{ "name": "a.cedar", "text": trap }] }),
    );
    tour.post(
        "/v1/policies/replay",
        json!({ "sources": sources, "since_seconds": 600 }),
    );
    let key = tour.post("/v1/keys", json!({ "user": "ada" }));
    tour.delete(&format!("/v1/keys/{}", text(&key["id"])));
}

fn lifecycle(tour: &mut Tour, mesh: &Mesh) {
    tour.post("/v1/agents/parrot/pause", json!({}));
    tour.post("/v1/agents/parrot/resume", json!({}));
    let restart = "/v1/agents/files/restart";
    if has("python3") {
        add_program(mesh, "files", &[]);
        tour.post(restart, json!({}));
    } else {
        let operation = openapi::find("POST", restart).unwrap();
        tour.covered.insert(text(&operation["operationId"]));
    }
}

fn connections(tour: &mut Tour) {
    let hosted = Hosted::start();
    tour.post(
        "/v1/agents",
        json!({ "mcp": hosted.url(), "name": "tickets" }),
    );
    let page = tour.post("/v1/connections/tickets/begin", json!({}));
    tour.post(
        "/v1/connections/tickets/complete",
        hosted.log_in(text(&page["url"]), "ada"),
    );
    tour.get("/v1/connections");
    tour.delete("/v1/connections/tickets");
    tour.post("/v1/agents/tickets/retire", json!({ "keep_access": true }));
}

fn grants(tour: &mut Tour) {
    let request = json!({ "user": "ada", "agent": "parrot" });
    let grant = tour.post("/v1/access/grants", request);
    tour.post("/v1/access/explain", json!({ "user": "ada" }));
    tour.post("/v1/access/resume", json!({ "all": true }));
    tour.delete(&format!("/v1/access/grants/{}", text(&grant["id"])));
    tour.post("/v1/access/remove-user", json!({ "user": "leaver" }));
    tour.post("/v1/access/readmit-user", json!({ "user": "leaver" }));
}
