//! A new agent does not inherit the access of a removed agent of the same name.

mod deleted_agents;

use std::fs;

use kgents_tests::http::message;
use kgents_tests::mesh::leads;
use kgents_tests::{Agent, Client, Mesh, Postgres, until};
use serde_json::{Value, json};

use crate::governance::{assert_has, setup};

const FILE: &str = "agents/parrot.json";
const QUESTION: &str = "which xylophone suits a zeppelin";

fn run(mesh: &Mesh, line: &str) -> Value {
    mesh.json(&Vec::from_iter(line.split(' ')))
}

fn grant(mesh: &Mesh, options: &str) -> String {
    let grant = run(mesh, &format!("access grant {options}"));
    grant["id"].as_str().unwrap().to_owned()
}

fn add(mesh: &Mesh, agent: &Agent) -> Value {
    mesh.json(&["agents", "add", &agent.card_url()])
}

fn status(client: &Client, agent: &str) -> u16 {
    client.say(&format!("/agents/{agent}"), "hi").status
}

/// Waits until the name `parrot` leads to this agent, or to none.
fn until_served(mesh: &Mesh, agent: Option<&Agent>) {
    let operator = mesh.client();
    until("the folder to be reloaded", || {
        let shown = operator.get("/v1/agents/parrot");
        let is_served = |agent: &Agent| shown.text().contains(&agent.address());
        agent.map_or(shown.status == 404, is_served).then_some(())
    });
}

fn save(mesh: &Mesh, agent: &Agent) {
    mesh.write(FILE, &agent.card().to_string());
    until_served(mesh, Some(agent));
}

fn delete(mesh: &Mesh) {
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    until_served(mesh, None);
}

#[test]
#[ignore = "slow"]
fn a_removal_ends_grants_credentials_and_approvals_and_names_what_stays() {
    let own = r#"@id("own") permit (principal == User::"eve", action in Action::"use", resource == Agent::"parrot");"#;
    let mesh = Mesh::with(setup("", &[("policies/own.cedar", own)]));
    let old = Agent::start();
    let new = Agent::start();
    mesh.add(&old);
    let on_it = grant(&mesh, "--user ada --agent parrot --approval");
    let to_it = grant(&mesh, "--calling-agent parrot --agent echo");
    grant(&mesh, "--user ada --agent echo");
    let key = run(&mesh, "keys create --agent parrot");
    let token = || Client::new(mesh.url(), Some(&mesh.token(&["--agent", "parrot"])));
    let credentials = [Client::new(mesh.url(), key["key"].as_str()), token()];
    assert_eq!(
        credentials.each_ref().map(|it| status(it, "echo")),
        [200; 2]
    );
    let ada = mesh.client_of("ada");
    let mut held = message("pay");
    held["configuration"] = json!({ "returnImmediately": true });
    ada.rpc("/agents/parrot", "SendMessage", &held);
    let approval = || mesh.client().get("/v1/approvals").json()["approvals"][0]["status"].clone();
    assert_eq!(approval(), "pending");

    let removed = run(&mesh, "agents remove parrot");
    let id = key["id"].as_str().unwrap();
    assert_eq!(
        removed["revoked"],
        json!([id, "allow-parrot", on_it, to_it])
    );
    assert_has(removed["notes"].to_string(), "policies/own.cedar");
    assert_eq!(approval(), "cancelled");
    assert_eq!(add(&mesh, &new)["named_by"], json!(["policies/own.cedar"]));
    assert_eq!(
        credentials.each_ref().map(|it| status(it, "echo")),
        [401; 2]
    );
    assert_eq!(status(&token(), "echo"), 404);
    assert_eq!((status(&ada, "parrot"), status(&ada, "echo")), (404, 200));
    assert_eq!(status(&mesh.client_of("eve"), "parrot"), 200);
    let revocations = mesh.client().get("/v1/audit/events?action=REVOKE_GRANT");
    assert_has(revocations.text(), &on_it);
}

#[test]
#[ignore = "slow"]
fn tasks_conversations_and_feedback_do_not_lead_to_the_next_agent() {
    let mut mesh = Mesh::start();
    let old = Agent::start();
    let new = Agent::start();
    mesh.add(&old);
    let begun = mesh.client().say("/agents/parrot", "begin").json();
    let task = json!({ "id": begun["result"]["task"]["id"] });
    let feedback =
        json!({ "decision": "d", "verdict": "right", "agent": "parrot", "text": QUESTION });
    let given = mesh.client().post("/v1/router/feedback", &feedback);
    assert_eq!(given.status, 200, "{}", given.text());
    let routes_there = |mesh: &Mesh| {
        let questions = [
            json!({ "text": "yes", "contextId": "c-1" }),
            json!({ "text": QUESTION }),
        ];
        questions.map(|it| mesh.client().post("/v1/route", &it).json()["agent"] == "parrot")
    };
    until("the feedback", || {
        (routes_there(&mesh) == [true; 2]).then_some(())
    });

    let removed = mesh.client().request("DELETE", "/v1/agents/parrot").send();
    assert_eq!(removed.status, 200, "{}", removed.text());
    mesh.add(&new);
    for _ in 0..2 {
        until("the feedback to end", || {
            (routes_there(&mesh) == [false; 2]).then_some(())
        });
        let asked = mesh.client().rpc("/agents/parrot", "GetTask", &task);
        assert_eq!(asked.refusal().reason, "TASK_NOT_FOUND");
        mesh.kill();
        mesh.up();
    }
    assert!(new.seen().is_empty(), "{:?}", new.seen());
}

#[test]
#[ignore = "slow"]
fn an_update_keeps_the_grants_and_so_does_an_administrator_who_says_so() {
    let remover = r#"@id("r") permit (principal == User::"bo", action in [Action::"list", Action::"remove"], resource);"#;
    let mesh = Mesh::with(setup("", &[("policies/bo.cedar", remover)]));
    let first = Agent::start();
    let second = Agent::start();
    add(&mesh, &first);
    let id = grant(&mesh, "--user ada --agent parrot");
    let ada = mesh.client_of("ada");
    assert_has(add(&mesh, &second)["named_by"].to_string(), &id);
    assert_eq!(status(&ada, "parrot"), 200);

    let path = "/v1/agents/parrot/retire";
    let keep = json!({ "keep_access": true });
    assert_eq!(mesh.client_of("bo").post(path, &keep).status, 403);
    let elsewhere = mesh.client().post(path, &json!({ "to_namespace": "team" }));
    assert_has(elsewhere.text(), "needs Kubernetes");
    run(&mesh, "agents remove parrot --keep-access");
    // An attempt that fails is not another agent.
    let broken = ["agents", "add", "--mcp", "--name", "parrot", "./missing"];
    mesh.cli(&broken).ended(1);
    add(&mesh, &first);
    assert_eq!(status(&ada, "parrot"), 200);

    let removed = mesh.client_of("bo").request("DELETE", "/v1/agents/parrot");
    assert_eq!(removed.send().json().get("revoked"), None);
    add(&mesh, &first);
    assert_eq!(status(&ada, "parrot"), 404);
}

#[test]
#[ignore = "slow"]
fn a_card_file_keeps_its_grants_until_another_agent_takes_its_name() {
    let mut mesh = Mesh::start();
    let first = Agent::start();
    let second = Agent::start();
    let ada = |mesh: &Mesh| status(&mesh.client_of("ada"), "parrot");
    save(&mesh, &first);
    grant(&mesh, "--user ada --agent parrot");
    save(&mesh, &second);
    assert_eq!(ada(&mesh), 200, "an atomic save");
    fs::rename(mesh.dir().join(FILE), mesh.dir().join("agents/slow.yaml")).unwrap();
    until("the new source", || {
        let shown = mesh.client().get("/v1/agents/parrot").text();
        shown.contains("slow.yaml").then_some(())
    });
    mesh.write("agents/slow.yaml", "");
    until_served(&mesh, None);
    mesh.write("agents/slow.yaml", &first.card().to_string());
    until_served(&mesh, Some(&first));
    assert_eq!(ada(&mesh), 200, "a slow save");
    fs::remove_file(mesh.dir().join("agents/slow.yaml")).unwrap();
    until_served(&mesh, None);
    save(&mesh, &first);
    assert_eq!(ada(&mesh), 200, "a redeploy");

    delete(&mesh);
    save(&mesh, &second);
    assert_eq!(ada(&mesh), 404, "another file");

    let id = grant(&mesh, "--user ada --agent parrot");
    mesh.stop();
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    mesh.up();
    mesh.kill();
    mesh.up();
    assert_has(add(&mesh, &first)["warnings"].to_string(), &id);
    assert_eq!(ada(&mesh), 404, "the API, after restarts");
}

#[test]
#[ignore = "slow"]
fn a_name_stays_reserved_while_its_grants_cannot_be_revoked() {
    let mesh = Mesh::start();
    let old = Agent::start();
    let new = Agent::start();
    add(&mesh, &old);
    let id = grant(&mesh, "--user ada --agent parrot");
    let file = format!("policies/{id}.cedar");
    let text = fs::read_to_string(mesh.dir().join(&file)).unwrap();
    let until_policies = |are_valid: bool| {
        until("the policies to be read", || {
            let problems = mesh.client().get("/v1/policies").json()["problems"].clone();
            ((problems == json!([])) == are_valid).then_some(())
        });
    };
    mesh.write(&file, "permit (");
    until_policies(false);
    let removed = run(&mesh, "agents remove parrot");
    assert_has(removed["notes"].to_string(), "stays reserved");
    let refused = mesh.cli(&["agents", "add", &new.card_url()]).ended(1);
    assert_has(refused.stderr, "was edited");
    mesh.write(FILE, &new.card().to_string());
    until("the refusal", || {
        mesh.log().contains("stays reserved").then_some(())
    });
    until_served(&mesh, None);

    mesh.write(&file, &text);
    until_policies(true);
    until_served(&mesh, Some(&new));
    assert_eq!(status(&mesh.client_of("ada"), "parrot"), 404);
}

#[test]
#[ignore = "slow"]
fn on_postgresql_a_name_stays_reserved_across_a_failover() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let [mut mesh, other] = [(); 2].map(|()| {
        let mut setup = setup("", &[]);
        setup.args = server.arguments(&server.url());
        Mesh::with(setup)
    });
    let old = Agent::start();
    let new = Agent::start();
    save(&mesh, &old);
    let id = grant(&mesh, "--user ada --agent parrot");
    delete(&mesh);
    mesh.stop();
    until("the standby to lead", || leads(&other).then_some(()));
    assert_has(add(&other, &new)["warnings"].to_string(), &id);
    assert_eq!(status(&other.client_of("ada"), "parrot"), 404);
}
