//! `kgents access remove-user` and `readmit-user` across clusters.

use kgents_tests::http::message;
use kgents_tests::relay::outcome;
use kgents_tests::{Agent, Client, Mesh, Postgres, Setup, keep_state_in_folder, until};
use serde_json::{Value, json};

use super::{join, setup, until_health};
use crate::delegation::sidecars::pods;
use crate::governance::assert_has;
use crate::restored_access::lose_machine;

const ADA: &str = "ada@example.com";
const REMOVE: [&str; 3] = ["access", "remove-user", ADA];
const READMIT: [&str; 3] = ["access", "readmit-user", ADA];
const EVERYONE: &str = r#"@id("all") permit (principal, action in Action::"use", resource);"#;
/// Lets the other clusters' `tester` remove and readmit users.
const ADMINISTRATORS: &str = r#"
@id("administrators") permit (principal in Group::"clusters",
  action in [Action::"audit", Action::"erase", Action::"overrule", Action::"approve"], resource)
when { principal has spiffe_id && principal.spiffe_id like "*/users/tester" };
"#;

fn setup_with(name: &str, policies: &str) -> Setup {
    let mut cluster = setup(name, "");
    let file = "policies/all.cedar".to_owned();
    cluster.files.push((file, format!("{EVERYONE}{policies}")));
    cluster
}

/// Starts `us` and `eu`, each with these further policies.
fn clusters(policies: &str) -> [Mesh; 2] {
    let [us, eu] = ["us", "eu"].map(|name| Mesh::with(setup_with(name, policies)));
    join(&eu, &us);
    [us, eu]
}

/// Whether a new token of the user works in her own cluster.
fn is_admitted(mesh: &Mesh, user: &str) -> bool {
    mesh.client_of(user).get("/v1/me").status == 200
}

/// Runs a command with JSON output, and returns each other cluster's name and state.
#[track_caller]
fn states(mesh: &Mesh, command: &[&str], exit_code: i32) -> Value {
    let output = mesh.cli(&[command, &["-o", "json"]].concat());
    let result: Value = serde_json::from_str(&output.ended(exit_code).stdout).unwrap();
    let clusters = result["clusters"].as_array().unwrap().iter();
    clusters
        .map(|result| (result["cluster"].as_str().unwrap(), result["state"].clone()))
        .collect()
}

fn notes(mesh: &Mesh) -> String {
    mesh.json(&["access", "show"])["notes"].to_string()
}

fn until_finished(mesh: &Mesh) {
    until("every cluster to follow", || {
        (!notes(mesh).contains(ADA)).then_some(())
    });
}

fn count_events(mesh: &Mesh, kind: &str) -> usize {
    let trail = mesh.trail().into_iter();
    trail
        .filter(|event| event["spec"]["action"]["type"] == kind)
        .count()
}

#[test]
#[ignore = "slow"]
fn a_removal_and_a_readmission_reach_every_cluster_that_permits_them() {
    let [us, eu] = clusters(ADMINISTRATORS);
    let key = eu.json(&["keys", "create", "--user", "Ada@example.com"]);
    let grant = eu.json(&["access", "grant", "--user", ADA, "--agent", "echo"]);
    let with_key = Client::new(eu.url(), key["key"].as_str());

    let preview = us.json(&[&REMOVE[..], &["--dry-run"]].concat());
    let revoked = json!([key["id"], grant["id"]]);
    assert_eq!(preview["clusters"][0]["revoked"], revoked, "{preview}");
    assert_eq!(with_key.get("/v1/me").status, 200);

    assert_has(us.cli(&REMOVE).ended(0).stdout, "removed her in eu too");
    assert_eq!(with_key.get("/v1/me").status, 401);
    assert!(!is_admitted(&eu, ADA));
    assert_eq!(eu.json(&["access", "show"])["grants"], json!([]));
    // `eu` does not pass it back.
    assert_eq!([&us, &eu].map(|at| count_events(at, "REMOVE_USER")), [1, 1]);

    assert_eq!(states(&eu, &READMIT, 0), json!({"us": "done"}));
    assert!(is_admitted(&us, ADA) && is_admitted(&eu, ADA));
    assert_eq!(with_key.get("/v1/me").status, 401);

    // Any other name can be another person's there.
    let by_name = us.json(&["access", "remove-user", "sam"]);
    assert_has(by_name["notes"].to_string(), "`eu`");
    assert_has(
        by_name["notes"].to_string(),
        "`kgents access remove-user sam` there",
    );
    assert!(!is_admitted(&us, "sam") && is_admitted(&eu, "sam"));
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_refuses_is_named_and_is_no_way_back_in() {
    let only_erasures = r#"permit (principal, action == Action::"erase", resource);"#;
    let [mut us, eu] = clusters(only_erasures);
    let agent = Agent::start();
    us.add(&agent);
    let call = |at: &Mesh, user| at.client_of(user).say("/agents/parrot--us", "hi");
    until_health(&eu, "parrot--us", "healthy");
    assert_eq!(call(&eu, ADA).status, 200);

    let removal = us.cli(&REMOVE).ended(5);
    assert_has(removal.stdout, "spiffe://us.example/users/tester");
    assert_has(removal.stderr, "`eu`");
    assert_has(notes(&us), "not removed in `eu`");
    assert!(is_admitted(&eu, ADA));

    us.restart();
    let later = Mesh::with(setup_with("apac", ""));
    join(&later, &us);
    for at in [&eu, &later] {
        until_health(at, "parrot--us", "healthy");
        until("the call of another user", || {
            (outcome(&call(at, "mary.ada@example.com")) == "hi").then_some(())
        });
        let refused = call(at, "ADA@example.com");
        assert_eq!(outcome(&refused), "DENIED");
        assert_has(refused.text(), "was removed");
    }

    let refused = json!({"apac": "refused", "eu": "refused"});
    assert_eq!(states(&us, &READMIT, 5), refused);
    assert_eq!(outcome(&call(&eu, ADA)), "hi");
    eu.write("policies/administrators.cedar", ADMINISTRATORS);
    us.cli(&["federation", "evict", "apac"]).ended(0);
    until("the policy", || (us.cli(&READMIT).code == 0).then_some(()));
    assert!(!notes(&us).contains(ADA));
}

#[test]
#[ignore = "slow"]
fn a_removal_is_repeated_for_a_cluster_that_was_down_also_after_a_restore() {
    let _folder = keep_state_in_folder();
    let [mut us, mut eu] = clusters(ADMINISTRATORS);
    us.json(&["backup", "mesh.tar"]);
    eu.kill();
    assert_eq!(states(&us, &REMOVE, 5), json!({"eu": "unavailable"}));
    us.kill();
    us.json(&["restore", "mesh.tar", "--yes"]);
    us.up();
    assert_has(notes(&us), "not removed in `eu`");
    eu.up();
    until_finished(&us);
    assert!(!is_admitted(&eu, ADA));
}

#[test]
#[ignore = "slow"]
fn the_warning_of_a_cluster_that_removes_her_late_is_shown_until_the_command_is_repeated() {
    let hers = r#"@id("hers") permit (principal == User::"ada_40example.com", action == Action::"ask", resource);"#;
    let [us, mut eu] = clusters(&format!("{ADMINISTRATORS}{hers}"));
    eu.kill();
    us.cli(&REMOVE).ended(5);
    eu.up();
    let warning = "in `eu`, the policy in";
    until("the warning", || notes(&us).contains(warning).then_some(()));
    assert_has(us.cli(&REMOVE).ended(0).stdout, warning);
    assert!(!notes(&us).contains(warning));
}

#[test]
#[ignore = "slow"]
fn the_next_leader_repeats_a_removal() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let common = setup_with("us", "");
    let replica = || {
        Mesh::with(Setup {
            yaml: common.yaml.clone(),
            files: common.files.clone(),
            args: database.arguments(&database.url()),
            ..Setup::default()
        })
    };
    let mut first = replica();
    let mut eu = Mesh::with(setup_with("eu", ADMINISTRATORS));
    join(&eu, &first);
    eu.kill();
    first.cli(&REMOVE).ended(5);
    first.kill();
    let _second = replica();
    eu.up();
    until("her removal", || (!is_admitted(&eu, ADA)).then_some(()));
}

#[test]
#[ignore = "slow"]
fn a_waiting_removal_does_not_undo_a_readmission() {
    let [mut us, mut eu] = clusters(ADMINISTRATORS);
    eu.kill();
    us.cli(&REMOVE).ended(5);
    us.cli(&READMIT).ended(5);
    eu.up();
    until_finished(&us);
    assert_eq!(count_events(&eu, "REMOVE_USER"), 0);

    // Now `eu` readmits her while `us`, which has not heard of that, still has a removal to repeat.
    eu.kill();
    us.cli(&REMOVE).ended(5);
    us.kill();
    eu.up();
    eu.cli(&REMOVE).ended(5);
    eu.cli(&READMIT).ended(5);
    eu.stop();
    // Without its policy, `us` refuses the readmission, and so goes on with the removal.
    us.write("policies/all.cedar", EVERYONE);
    us.up();
    eu.up();
    until("the refusal", || {
        notes(&us)
            .contains("readmitted in `eu` since")
            .then_some(())
    });
    assert!(is_admitted(&eu, ADA) && !is_admitted(&us, ADA));
}

#[test]
#[ignore = "slow"]
fn a_user_of_another_cluster_is_shut_out_with_her_streams_and_chains() {
    let [us, eu] = clusters("");
    let agent = Agent::start();
    us.add(&agent);
    let [(planner, _a), (helper, _b), (_last, _c)] = pods(&us, ["planner", "helper", "last"]);
    until_health(&eu, "parrot--us", "healthy");
    until_health(&eu, "planner--us", "healthy");
    let visitor = "spiffe://eu.example/users/ada_40example.com";
    for typed in [visitor, ADA] {
        let ada = eu.client_of(ADA);
        let [planned, helped] = [&planner, &helper].map(|relay| relay.messages().len());
        // The nucleus knows the planner's chain. Only sidecars know the helper's.
        ada.say("/agents/planner--us", "task");
        ada.say("/agents/planner--us", "call helper task");
        let acting = [
            planner.client(&planner.baggage(planned)),
            helper.client(&helper.baggage(helped)),
        ];
        let is_served = |client: &Client| outcome(&client.say("/agents/last", "hi")) == "hi";
        assert!(acting.iter().all(is_served));
        let path = "/agents/parrot--us";
        let request = ada.rpc_request(path, "SendStreamingMessage", &message("stream"));
        let mut stream = request.open();
        stream.event().unwrap();

        let exit_code = if typed == visitor { 0 } else { 5 };
        let removal = us.cli(&["access", "remove-user", typed]).ended(exit_code);
        assert!(
            !removal.stdout.contains("open requests: none"),
            "{removal:?}"
        );
        assert_eq!(outcome(&ada.say(path, "hi")), "DENIED");
        let last = std::iter::from_fn(|| stream.event()).last().unwrap();
        assert!(last.get("error").is_some(), "{last}");
        until("the sidecars' refusal", || {
            (!acting.iter().any(is_served)).then_some(())
        });
        assert!(is_admitted(&eu, ADA));
        assert_eq!(outcome(&eu.client_of("bob").say(path, "hi")), "hi");
        if typed == visitor {
            assert!(is_admitted(&us, ADA));
            let removed = us.json(&["access", "show"])["removed_users"].take();
            assert_eq!(removed, json!([visitor]));
        }

        us.cli(&["access", "readmit-user", typed]).ended(exit_code);
        until("the sidecars to serve her again", || {
            let answer = ada.say("/agents/planner--us", "call last hi");
            (outcome(&answer) == "hi").then_some(())
        });
    }
}

#[test]
#[ignore = "slow"]
fn both_clusters_explain_that_a_visitor_was_removed() {
    let [us, eu] = clusters(ADMINISTRATORS);
    let agent = Agent::start();
    us.add(&agent);
    until_health(&eu, "parrot--us", "healthy");
    us.json(&["access", "remove-user", "spiffe://eu.example/users/gus"]);
    let refused = eu.client_of("gus").say("/agents/parrot--us", "hi");
    assert_eq!(outcome(&refused), "DENIED");
    assert_has(refused.text(), "readmit-user");
    let tail = us.cli(&["audit", "tail"]).ended(0).stdout;
    assert_has(&tail, "INVOKE gus@eu → parrot  DENIED · by removed-user");
    let event = refused.header("kgents-event").unwrap();
    for mesh in [&us, &eu] {
        let why = mesh.json(&["why", event]);
        assert_eq!(why["cause"]["name"], "removed-user", "{why}");
        for words in [
            "gus@eu called parrot",
            "had removed its caller",
            "readmit-user",
        ] {
            assert_has(why["text"].as_str().unwrap(), words);
        }
    }
}

#[test]
#[ignore = "slow"]
fn a_mistyped_trust_domain_is_refused_and_a_former_members_is_not() {
    let [us, _eu] = clusters("");
    let mistyped = us.cli(&["access", "remove-user", "spiffe://eu.exmaple/users/gus"]);
    assert_has(
        &mistyped.stderr,
        "the trust domains are: eu.example, us.example",
    );
    assert_eq!(
        us.json(&["access", "show"])["removed_users"][0],
        Value::Null
    );
    us.cli(&["federation", "evict", "eu"]).ended(0);
    for command in ["remove-user", "readmit-user"] {
        us.json(&["access", command, "spiffe://eu.example/users/gus"]);
    }
}

#[test]
#[ignore = "slow"]
fn a_restore_from_an_export_keeps_another_clusters_removal_and_spares_a_namesake() {
    let _folder = keep_state_in_folder();
    let [us, mut eu] = clusters(ADMINISTRATORS);
    eu.json(&["backup", "mesh.tar"]);
    us.json(&REMOVE);
    let visitor = "spiffe://us.example/users/sam";
    eu.json(&["access", "remove-user", visitor]);
    eu.stop();
    eu.json(&["audit", "export", "events.jsonl"]);
    lose_machine(&eu);
    let export = ["--audit-export", "events.jsonl"];
    let restored = eu.json(&[&["restore", "mesh.tar", "--yes"][..], &export].concat());
    let removed = json!(["spiffe://eu.example/users/ada_40example.com", visitor]);
    assert_eq!(restored["kept"]["users_removed"], removed);
    eu.up();
    assert!(!is_admitted(&eu, ADA) && is_admitted(&eu, "sam"));
}
