//! Each namespace pays from its own share.

use kgents_tests::{Agent, Client, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, Key};

fn apply(cluster: &Cluster, (kind, namespace, name): (&'static str, &str, &str), spec: &Value) {
    let key = Key::new(kind, namespace, name);
    cluster.apply(&key, &cluster.prepare(&key, spec), 1);
}

fn is_answered(client: &Client, text: &str) -> bool {
    let answer = client.say("/agents/greedy", text);
    answer.json().get("result").is_some()
}

#[test]
fn a_tenants_pods_budgets_and_reflexes_spend_only_its_share() {
    let mut cluster = Cluster::start("shares: { spender: { tokens: 5000 } }", "");
    let agent = Agent::start();
    let address = agent.address();
    let (_, port) = address.rsplit_once(':').unwrap();
    let url = format!("http://greedy.spender.svc.localhost:{port}/rpc");
    let card = json!({ "description": "Spends", "interfaces": [{ "url": url }], "skills": [{ "id": "spend" }] });
    apply(&cluster, ("AgentCard", "spender", "greedy"), &card);
    let policy = json!({ "cedar": "permit (principal, action, resource);" });
    apply(&cluster, ("Policy", "spender", "all"), &policy);
    let budget = json!({ "account": "rich", "tokens": 1_000_000_000 });
    apply(&cluster, ("Budget", "spender", "rich"), &budget);
    let reflex = json!({
        "io_pattern": "mesh-only", "trigger": { "request": { "to": "greedy" } }, "when": "request.text == \"again\"",
        "then": [{ "call": { "agent": "greedy", "text": "use 700" } }],
    });
    apply(&cluster, ("Reflex", "spender", "repeat"), &reflex);
    let used = |cluster: &Cluster, account: &str| {
        cluster.mesh.json(&["budget", "show", account])["used"].clone()
    };

    assert!(is_answered(&cluster.pod("spender", "default"), "again"));
    until("the reflex's call", || {
        (used(&cluster, "namespace.spender") == 700).then_some(())
    });
    assert!(is_answered(&cluster.pod("spender", "rich"), "use 2000000"));
    cluster.mesh.kill();
    cluster.mesh.up();
    for account in ["default", "rich"] {
        let refused = cluster
            .pod("spender", account)
            .say("/agents/greedy", "hello");
        assert_eq!(refused.refusal().reason, "BUDGET_EXHAUSTED", "{account}");
    }
    assert!(is_answered(&cluster.pod("bystander", "default"), "use 5"));
    assert!(is_answered(&cluster.operator, "use 9"));
    let accounts = ["namespace.spender", "namespace.bystander", "mesh"];
    assert_eq!(accounts.map(|name| used(&cluster, name)), [100_700, 5, 9]);
}

#[test]
fn only_the_agents_of_the_meshs_namespace_report_in_full() {
    let mut cluster = Cluster::start("", "");
    let agent = Agent::start();
    let address = agent.address();
    let (_, port) = address.rsplit_once(':').unwrap();
    let url = format!("http://greedy.kgents.svc.localhost:{port}/rpc");
    let card = json!({ "description": "Spends", "interfaces": [{ "url": url }], "skills": [{ "id": "spend" }] });
    apply(&cluster, ("AgentCard", "kgents", "greedy"), &card);
    assert!(is_answered(&cluster.operator, "use 400000"));
    cluster.mesh.kill();
    cluster.mesh.up();
    assert!(is_answered(&cluster.operator, "use 400000"));
    assert_eq!(
        cluster.mesh.json(&["budget", "show", "mesh"])["used"],
        800_000
    );
}

#[test]
fn tenants_spend_the_cost_limit_of_the_mesh_together_and_no_one_spends_all_of_it() {
    let provider = crate::governance::ledger::provider();
    let url = &provider.url;
    let yaml = format!(
        "providers: {{ p: {{ url: '{url}', models: [m], prices: {{ m: {{ input: 2 }} }} }} }}"
    );
    let mut cluster = Cluster::start("shares: { rich: { tokens: 1000000, cost: 5 } }", &yaml);
    let limit = json!({ "account": "mesh", "tokens": 1_000_000, "cost": 1, "window": "total" });
    apply(&cluster, ("Budget", "kgents", "mesh"), &limit);
    let policy = json!({ "cedar": r#"permit (principal, action == Action::"infer", resource);"# });
    apply(&cluster, ("Policy", "kgents", "models"), &policy);
    let separate = json!({ "account": "default", "tokens": 1_000_000, "separate": true });
    apply(&cluster, ("Budget", "one", "out"), &separate);
    assert!(
        json!(cluster.inventory())
            .to_string()
            .contains("spec.separate")
    );
    // Each call costs 0.50.
    let status = |cluster: &Cluster, namespace| {
        let body = json!({ "model": "m", "metadata": { "tokens": 250_000 } });
        cluster
            .pod(namespace, "default")
            .post("/v1/responses", &body)
            .status
    };
    assert_eq!(
        ["one", "one", "two"].map(|it| status(&cluster, it)),
        [200, 429, 200]
    );
    cluster.mesh.kill();
    cluster.mesh.up();
    assert_eq!(["three", "rich"].map(|it| status(&cluster, it)), [429, 200]);
    let mesh = cluster.mesh.json(&["budget", "show", "mesh"]);
    assert_eq!(
        (mesh["used"].as_u64(), mesh["cost_used"].as_f64()),
        (Some(0), Some(1.0))
    );
}

#[test]
fn a_tenant_cannot_hide_its_share_from_the_operator() {
    let cluster = Cluster::start("", "");
    let policy = json!({ "cedar": "forbid (principal, action, resource);" });
    apply(&cluster, ("Policy", "shy", "nobody"), &policy);
    let budget = json!({ "account": "crew", "tokens": 10 });
    apply(&cluster, ("Budget", "shy", "crew"), &budget);
    for account in ["namespace.shy", "crew.shy"] {
        assert_eq!(
            cluster.mesh.json(&["budget", "show", account])["owner"],
            "shy"
        );
    }
}

#[test]
fn only_the_operator_sets_the_budgets_of_users() {
    let cluster = Cluster::start("", "");
    let default = json!({ "account": "mesh", "tokens": 9000, "perUser": { "tokens": 700 } });
    apply(&cluster, ("Budget", "kgents", "mesh"), &default);
    let lower = json!({ "account": "mesh", "tokens": 9, "perUser": { "tokens": 1 } });
    apply(&cluster, ("Budget", "doe", "lower"), &lower);
    let taken = json!({ "account": "taken", "tokens": 9, "user": "john.doe" });
    apply(&cluster, ("Budget", "doe", "taken"), &taken);
    let namesake = json!({ "account": "john", "tokens": 9 });
    apply(&cluster, ("Budget", "doe", "john"), &namesake);
    let states = json!(cluster.inventory()).to_string();
    let refusals = states.matches("`perUser` belong in the namespace `kgents`");
    assert_eq!(refusals.count(), 2, "{states}");
    let me = cluster.mesh.client_of("john.doe").get("/v1/me").json();
    assert_eq!(me["spending"]["account"], "users/john.doe");
    assert_eq!(me["spending"]["limit"], 700);
}
