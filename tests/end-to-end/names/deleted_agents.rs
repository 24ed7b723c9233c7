//! An agent's keys and tokens do not work while its card is deleted.

use std::fs;

use kgents_tests::mesh::leads;
use kgents_tests::{Agent, Client, Mesh, Postgres, until};
use serde_json::json;

use super::{FILE, delete, grant, run, save, until_served};
use crate::governance::{assert_has, setup};

/// An API key and a token of a calling agent that may use `echo`.
fn credentials(mesh: &Mesh, agent: &str) -> [String; 2] {
    grant(mesh, &format!("--calling-agent {agent} --agent echo"));
    let key = run(mesh, &format!("keys create --agent {agent}"));
    let key = key["key"].as_str().unwrap().to_owned();
    [key, mesh.token(&["--agent", agent])]
}

fn statuses(mesh: &Mesh, credentials: &[String; 2]) -> [u16; 2] {
    let call = |secret: &String| Client::new(mesh.url(), Some(secret)).say("/agents/echo", "hi");
    credentials.each_ref().map(|secret| call(secret).status)
}

#[test]
fn credentials_stop_with_the_card_file_and_return_with_it() {
    let mut mesh = Mesh::with(setup("", &[]));
    let agent = Agent::start();
    save(&mesh, &agent);
    let parrot = credentials(&mesh, "parrot");
    let job = credentials(&mesh, "nightly-job");
    assert_eq!(statuses(&mesh, &parrot), [200; 2]);

    delete(&mesh);
    assert_eq!(statuses(&mesh, &parrot), [401; 2]);
    let refused = Client::new(mesh.url(), Some(&parrot[0])).get("/v1/me");
    assert_has(refused.text(), "its card was deleted");
    let created = mesh.cli(&["keys", "create", "--agent", "parrot"]).ended(1);
    assert_has(created.stderr, "--keep-access");
    assert_has(mesh.cli(&["keys", "list"]).ended(0).stdout, "disabled");
    save(&mesh, &agent);
    assert_eq!(statuses(&mesh, &parrot), [200; 2]);
    let listed = mesh.cli(&["keys", "list"]).ended(0).stdout;
    assert!(!listed.contains("disabled"), "{listed}");

    mesh.stop();
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    for _ in 0..2 {
        mesh.up();
        assert_eq!(statuses(&mesh, &parrot), [401; 2]);
        assert_eq!(statuses(&mesh, &job), [200; 2]);
        mesh.kill();
    }
    mesh.up();
    run(&mesh, "agents remove parrot --keep-access");
    assert_eq!(statuses(&mesh, &parrot), [200; 2]);
}

#[test]
fn a_mistake_in_the_card_file_is_no_deletion() {
    let mesh = Mesh::with(setup("", &[]));
    let agent = Agent::start();
    save(&mesh, &agent);
    let parrot = credentials(&mesh, "parrot");
    mesh.write(FILE, "{{{");
    until("the mistake to be read", || {
        mesh.log().contains("invalid cards").then_some(())
    });
    assert_eq!(statuses(&mesh, &parrot), [200; 2]);

    // This card parses, but `upstreams.allow` refuses its address, so nothing calls it.
    let mistyped = agent.card().to_string().replace("127.0.0.1", "192.0.2.1");
    mesh.write(FILE, &mistyped);
    until_served(&mesh, None);
    assert_eq!(statuses(&mesh, &parrot), [200; 2]);
    fs::remove_file(mesh.dir().join(FILE)).unwrap();
    until("the deletion", || {
        (statuses(&mesh, &parrot) == [401; 2]).then_some(())
    });
}

#[test]
fn credentials_stop_with_an_mcp_entry_or_a_listed_file() {
    let agent = Agent::start();
    let server = json!({ "url": format!("http://{}/mcp", agent.address()) });
    let entry = format!("mcp: {{ notes: {server} }}\n");
    let yaml = format!("{entry}agents: [more/parrot.json]\n");
    let files = [("more/parrot.json", &*agent.card().to_string())];
    let mesh = Mesh::with(setup(&yaml, &files));
    let both = ["notes", "parrot"].map(|name| credentials(&mesh, name));
    let until_statuses = |expected: [u16; 2]| {
        until("the deletion", || {
            let found = both.each_ref().map(|own| statuses(&mesh, own));
            (found == expected.map(|status| [status; 2])).then_some(())
        });
    };
    until_statuses([200, 200]);
    let settings = fs::read_to_string(mesh.dir().join("mesh.yaml")).unwrap();
    mesh.write("mesh.yaml", &settings.replace(&entry, ""));
    until_statuses([401, 200]);
    mesh.write("mesh.yaml", "{{{");
    fs::remove_file(mesh.dir().join("more/parrot.json")).unwrap();
    until_statuses([401, 401]);
}

#[test]
#[ignore = "slow"]
fn on_postgresql_a_standby_refuses_a_deleted_agent_also_once_it_leads() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let [mut leader, standby] = [(); 2].map(|()| {
        let mut setup = setup("", &[]);
        setup.args = server.arguments(&server.url());
        Mesh::with(setup)
    });
    let agent = Agent::start();
    save(&leader, &agent);
    let parrot = credentials(&leader, "parrot");
    assert_eq!(statuses(&standby, &parrot), [200; 2]);
    delete(&leader);
    assert_eq!(statuses(&standby, &parrot), [401; 2]);
    leader.kill();
    until("the standby to lead", || leads(&standby).then_some(()));
    assert_eq!(statuses(&standby, &parrot), [401; 2]);
}
