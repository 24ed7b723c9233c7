//! An invalid file does not keep the other files from taking access away, and opens nothing itself.

use std::fs;

use kgents_tests::mesh::leads;
use kgents_tests::{Agent, Client, Mesh, Postgres, until};
use serde_json::json;

use crate::governance::{assert_has, budget, setup};

const USERS: [&str; 3] = ["ada@example.com", "bob@example.com", "eve@example.com"];
const TYPO: &str = "\nforbid (principal, action resource);";

fn policy(effect: &str, group: &str) -> String {
    format!("{effect} (principal in Group::\"{group}\", action, resource);\n")
}

fn permit(group: &str) -> String {
    policy("permit", group)
}

fn forbid(group: &str) -> String {
    policy("forbid", group)
}

fn resource(cedar: &str) -> String {
    let spec = json!({ "cedar": cedar });
    format!("apiVersion: policy.kgents.io/v1\nkind: Policy\nmetadata: {{name: a}}\nspec: {spec}\n")
}

/// Whether each user may call `echo`. Each is in a group of the local part of the address.
fn allowed(mesh: &Mesh) -> [bool; 3] {
    USERS.map(|user| {
        let (group, _) = user.split_once('@').unwrap();
        let token = mesh.token(&["--user", user, "--group", group]);
        let client = Client::new(mesh.url(), Some(&token));
        client.say("/agents/echo", "hello").status == 200
    })
}

#[track_caller]
fn until_allowed(mesh: &Mesh, expected: [bool; 3]) {
    until(&format!("{expected:?} to be allowed"), || {
        (allowed(mesh) == expected).then_some(())
    });
}

#[track_caller]
fn until_problem(mesh: &Mesh, text: &str) {
    until(text, || {
        mesh.page("/readyz").text().contains(text).then_some(())
    });
}

fn delete(mesh: &Mesh, path: &str) {
    fs::remove_file(mesh.dir().join(path)).unwrap();
}

#[test]
fn a_deleted_permit_and_a_new_forbid_apply_and_the_invalid_file_keeps_its_forbid() {
    let [ada, bob, eve] = ["ada", "bob", "eve"].map(permit);
    let ban = forbid("eve");
    for (file, valid, invalid) in [
        ("policies/ban.cedar", ban.clone(), TYPO.to_owned()),
        ("policies/ban.yaml", resource(&ban), resource(TYPO)),
        (
            "policies/ban.yaml",
            resource(&ban),
            resource(&ban).replace("Policy", "Polcy"),
        ),
    ] {
        let others = format!("{bob}{eve}");
        let files = [
            ("policies/ada.cedar", &*ada),
            ("policies/others.cedar", &others),
            (file, &valid),
        ];
        let mut mesh = Mesh::with(setup("", &files));
        mesh.write(file, &invalid);
        until_problem(&mesh, "ban.");
        delete(&mesh, "policies/ada.cedar");
        until_allowed(&mesh, [false, true, false]);
        mesh.kill();
        mesh.up();
        assert_eq!(allowed(&mesh), [false, true, false], "{invalid}");
        mesh.write("policies/bob.cedar", &forbid("bob"));
        until_allowed(&mesh, [false; 3]);
        delete(&mesh, file);
        until_allowed(&mesh, [false, false, true]);
    }
}

#[test]
fn nothing_widens_access_beside_a_file_that_may_be_meant_to_forbid_except_a_grant() {
    let rules = format!("{}{}{}", permit("ada"), forbid("eve"), permit("eve"));
    let mut mesh = Mesh::with(setup("", &[("policies/rules.cedar", &rules)]));
    // One commit moves the forbid into a file with a typo, and changes two permits.
    mesh.write("policies/bans.cedar", &(forbid("eve") + TYPO));
    mesh.write("policies/bob.cedar", &permit("bob"));
    mesh.write("policies/rules.cedar", &permit("eve"));
    until_allowed(&mesh, [false; 3]);
    until_problem(&mesh, "the new permits of bob.cedar wait");
    let grant = mesh.json(&["access", "grant", "--group", "ada", "--agent", "echo"]);
    mesh.restart();
    assert_eq!(allowed(&mesh), [true, false, false]);
    mesh.json(&["access", "revoke", grant["id"].as_str().unwrap()]);
    assert_eq!(allowed(&mesh), [false; 3]);

    // A draft that clearly has only permits holds nothing back.
    mesh.write("policies/draft.cedar", "permit (");
    delete(&mesh, "policies/bans.cedar");
    until_allowed(&mesh, [false, true, true]);
}

#[test]
fn a_duplicate_id_is_the_fault_of_the_file_that_takes_it() {
    let named = |id: &str, policy: String| format!("@id(\"{id}\") {policy}");
    let ban = named("ban", forbid("eve"));
    let bob = named("bob", permit("bob"));
    let files = [
        ("policies/a.cedar", &*permit("eve")),
        ("policies/ban.cedar", &ban),
        ("policies/z.cedar", &format!("{bob}{}", permit("ada"))),
    ];
    let mesh = Mesh::with(setup("", &files));
    mesh.write("policies/a.cedar", &format!("{}{bob}", permit("eve")));
    mesh.write("policies/z.cedar", &bob);
    until_allowed(&mesh, [false, true, false]);
    until_problem(&mesh, "a.cedar");
    mesh.write("policies/a.cedar", &permit("eve"));

    // The last valid version of an invalid file gives up an id that has moved.
    mesh.write("policies/ban.cedar", TYPO);
    mesh.write("policies/z.cedar", &named("ban", forbid("bob")));
    until_problem(&mesh, "ban-kept-1");
    assert_eq!(allowed(&mesh), [false; 3]);
}

#[test]
fn an_emptied_policy_file_loses_its_permits_and_keeps_its_forbids_until_it_is_deleted() {
    let rules = permit("ada") + forbid("eve").as_str();
    for (file, text) in [
        ("policies/rules.cedar", rules.clone()),
        ("policies/rules.yaml", resource(&rules)),
    ] {
        let files = [(file, &*text), ("policies/eve.cedar", &permit("eve"))];
        let mut mesh = Mesh::with(setup("", &files));
        mesh.stop();
        mesh.write(file, "");
        mesh.up();
        assert_eq!(allowed(&mesh), [false; 3], "{file}");
        assert_has(mesh.page("/readyz").text(), "stays in force");
        delete(&mesh, file);
        until_allowed(&mesh, [false, false, true]);
    }
}

/// Breaks a file of each kind, and then takes access away with the others.
fn take_away_beside_invalid_files(mesh: &Mesh) {
    let agent = Agent::start();
    let card = |name: &str| {
        let mut card = agent.card();
        card["name"] = json!(name);
        card.to_string()
    };
    mesh.write("agents/kept.json", &card("kept"));
    mesh.write("agents/gone.json", &card("gone"));
    mesh.write("budgets/team.yaml", &budget("team", "tokens: 90000"));
    mesh.write("policies/ada.cedar", &permit("ada"));
    mesh.write("policies/bob.cedar", &permit("bob"));
    mesh.write(
        "policies/eve.cedar",
        &(permit("eve") + forbid("eve").as_str()),
    );
    until_allowed(mesh, [true, true, false]);
    until_state(mesh, ([200, 200], 90_000));

    for file in ["agents/kept.json", "budgets/new.yaml", "mesh.yaml"] {
        mesh.write(file, "{{{");
    }
    mesh.write("policies/bans.cedar", &(forbid("eve") + TYPO));
    mesh.write("policies/eve.cedar", &permit("eve"));
    mesh.write("budgets/team.yaml", &budget("team", "tokens: 7000"));
    delete(mesh, "agents/gone.json");
    delete(mesh, "policies/ada.cedar");
    until_allowed(mesh, [false, true, false]);
    until_state(mesh, ([200, 404], 7000));
}

/// Waits for the statuses of the two agents, and for the limit of the account `team`.
#[track_caller]
fn until_state(mesh: &Mesh, (statuses, tokens): ([u16; 2], u64)) {
    let operator = mesh.client();
    until("the cards and the budget", || {
        let status = |name| operator.get(&format!("/v1/agents/{name}")).status;
        let balance = mesh.json(&["call", "b-gent", "balance of team"]);
        let has_limit =
            balance.pointer("/result/message/parts/1/data/allocated") == Some(&json!(tokens));
        (["kept", "gone"].map(status) == statuses && has_limit).then_some(())
    });
}

#[test]
fn a_deleted_agent_and_a_lowered_budget_apply_beside_invalid_files_of_every_kind() {
    take_away_beside_invalid_files(&Mesh::with(setup("", &[])));
}

#[test]
#[ignore = "slow"]
fn on_postgresql_what_was_taken_away_beside_invalid_files_stays_away_after_a_failover() {
    let Some(server) = Postgres::start() else {
        return;
    };
    let [mut leader, standby] = [(); 2].map(|()| {
        let mut setup = setup("", &[]);
        setup.args = server.arguments(&server.url());
        Mesh::with(setup)
    });
    take_away_beside_invalid_files(&leader);
    assert_eq!(allowed(&standby), [false, true, false]);
    leader.kill();
    until("the standby to lead", || leads(&standby).then_some(()));
    assert_eq!(allowed(&standby), [false, true, false]);
    until_state(&standby, ([200, 404], 7000));
}
