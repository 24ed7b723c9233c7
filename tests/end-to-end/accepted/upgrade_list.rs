//! `kgents check` lists the upgrade steps that concern a mesh folder.

use std::collections::BTreeMap;
use std::fs;

use kgents_tests::relay::Relay;
use kgents_tests::{Mesh, Setup, keep_state_in_folder, root};

use crate::governance::{assert_has, budget};

const FORBID: &str =
    r#"forbid (principal in Group::"contractors", action, resource == Agent::"payroll");"#;
const WITHIN_MESH: &str = "A Budget without `parent` is within `mesh`";
const DELETED_CARD: &str = "An agent whose card was deleted cannot call";

/// The places that the check names for each step. It must pass, and the changelog must have the steps.
fn listed(mesh: &Mesh) -> BTreeMap<String, String> {
    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    let report = mesh.json(&["check", mesh.dir().to_str().unwrap()]);
    let findings = report["findings"].as_array().unwrap().iter();
    let steps = findings.filter(|finding| finding["subject"] == "upgrade");
    steps
        .map(|finding| {
            let message = finding["message"].as_str().unwrap();
            let (title, places) = message.split_once(": ").unwrap();
            assert!(changelog.contains(&format!("**{title}.**")), "{message}");
            (title.to_owned(), places.to_owned())
        })
        .collect()
}

/// A folder that this release's `kgents init` did not write.
fn earlier_folder(yaml: &str, files: &[(&str, &str)]) -> Mesh {
    let mesh = Mesh::folders(Setup::default());
    fs::remove_file(mesh.dir().join("mesh.id")).unwrap();
    mesh.write("mesh.yaml", yaml);
    for (path, text) in files {
        mesh.write(path, text);
    }
    mesh
}

#[track_caller]
fn check(mesh: &Mesh, expected: &[(&str, &str)]) {
    let expected = expected.iter();
    let expected = expected.map(|(title, places)| ((*title).to_owned(), (*places).to_owned()));
    assert_eq!(listed(mesh), expected.collect());
}

#[test]
fn a_new_folder_lists_nothing_whatever_is_added_to_it() {
    let mesh = Mesh::folders(Setup::default());
    check(&mesh, &[]);
    mesh.write("budgets/sales.yaml", &budget("sales", "tokens: 1000"));
    check(&mesh, &[]);
}

#[test]
fn an_invalid_file_hides_no_step_silently() {
    let files = [
        ("policies/payroll.cedar", FORBID),
        ("policies/draft.cedar", "forbid ("),
    ];
    let mesh = earlier_folder("anonymous: deny\n", &files);
    let report = || mesh.cli(&["check", mesh.dir().to_str().unwrap()]).stdout;
    let step = "A user's `forbid` applies through agents: policies/payroll.cedar";
    assert!(report().contains(step), "{}", report());
    mesh.write("budgets/bob.yaml", "");
    assert!(report().contains("the upgrade steps cannot be listed"));
}

#[test]
fn a_folder_that_no_change_affects_lists_nothing() {
    let policies = r#"
        // forbid User::"ada@example.com"
        @id("never \"forbid\"") permit (principal is User, action == Action::"invoke", resource);
        forbid (principal is Agent, action == Action::"invoke", resource == Agent::"payroll");
        forbid (principal, action == Action::"register", resource);
        @shadow forbid (principal, action == Action::"infer", resource);"#;
    let files = [
        ("policies/own.cedar", policies),
        ("budgets/company.yaml", &budget("company", "tokens: 9000")),
        (
            "budgets/mesh.yaml",
            &budget("mesh", "tokens: 1000, parent: company"),
        ),
    ];
    check(&earlier_folder("anonymous: deny\n", &files), &[]);
}

#[test]
fn each_step_names_the_files_budgets_and_settings_that_it_affects() {
    let yaml = "\
providers:
  plain: { url: 'http://127.0.0.1:1/v1', models: [m] }
  search: { url: 'http://127.0.0.1:1/v1', models: [s], features: { 'tools=web_search': {} } }
oauth: { issuer: 'https://accounts.google.com', keys: keys.json, audience: mesh, subject: email }
kubernetes: { namespace: kgents, shares: { paid: { tokens: 10, cost: 1 } } }
";
    let keys = r#"{"keys": [{"kty": "RSA", "n": "AQAB", "e": "AQAB"}]}"#;
    let by_address = r#"permit (principal == User::"ada@example.com", action, resource);"#;
    let rule = r#"
apiVersion: reflex.kgents.io/v1
kind: Reflex
metadata: { name: no-interns }
spec:
  trigger: { request: { calls: [messages] } }
  when: '"oauth.interns" in request.groups'
  then: [{ deny: { reason: not for interns } }]
"#;
    let card = r#"{"apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": {"name": "payroll"},
        "spec": {"description": "Pays", "skills": [{"id": "pay", "name": "Pay", "description": "Pays", "tags": []}],
        "interfaces": [{"url": "http://127.0.0.1:1/", "binding": "JSONRPC", "version": "1.0"}]}}"#;
    let files = [
        ("keys.json", keys),
        ("agents/payroll.yaml", card),
        ("policies/payroll.cedar", FORBID),
        ("policies/ada.cedar", by_address),
        ("reflexes/no-interns.yaml", rule),
        ("budgets/mesh.yaml", &budget("mesh", "tokens: 9000")),
        ("budgets/payroll.yaml", &budget("payroll", "tokens: 10")),
        (
            "budgets/bob.yaml",
            &budget("bob", "tokens: 10, parent: mesh, user: bob@example.com"),
        ),
    ];
    let mesh = earlier_folder(yaml, &files);
    let in_yaml = |key: &str| format!("`{key}` in mesh.yaml");
    check(
        &mesh,
        &[
            (
                "A user's `forbid` applies through agents",
                "policies/payroll.cedar",
            ),
            (
                "What agents spend for a user counts towards her limit",
                // In Kubernetes, the folder does not show which names are those of agents.
                "Budget `bob`, Budget `payroll`",
            ),
            (
                "The chart turns on `delegation.enforce`",
                &in_yaml("delegation.enforce"),
            ),
            (WITHIN_MESH, "Budget `payroll`"),
            (
                "Hosted tools reserve their usage",
                &in_yaml("providers.search"),
            ),
            (
                "The usage of your own agents counts in full",
                "agents/payroll.yaml",
            ),
            (
                "Tenants share the cost limit of `mesh`",
                &in_yaml("kubernetes.share"),
            ),
            (
                "An email address matches its user",
                "Budget `bob`, policies/ada.cedar",
            ),
            (
                "A login name stays with its first account",
                &in_yaml("oauth.subject"),
            ),
            (
                "A reflex that denies a group also denies unknown groups",
                "reflexes/no-interns.yaml",
            ),
            (
                "The users of a public issuer are not in `everyone`",
                &in_yaml("oauth.issuer"),
            ),
        ],
    );

    mesh.write(
        "mesh.yaml",
        &format!("{yaml}delegation: {{ enforce: true }}\n"),
    );
    let titles: Vec<String> = listed(&mesh).into_keys().collect();
    let titles = titles.join("\n");
    assert_has(&titles, "An agent's model call needs no permit of its user");
    assert!(!titles.contains("through agents") && !titles.contains("The chart"));
}

#[test]
fn a_region_that_only_seems_to_be_in_the_eu_is_listed() {
    let yaml = "\
region: eu-west-1
providers:
  london: { url: 'http://127.0.0.1:1/v1', models: [m], region: eu-west-2 }
";
    let step = "London and Zurich are not in the EU";
    check(
        &earlier_folder(yaml, &[]),
        &[(step, "the region `eu-west-2` in mesh.yaml")],
    );
}

#[test]
fn a_certificate_is_listed_unless_tls_was_already_required() {
    let title = "A listener with a certificate refuses plain HTTP from other machines";
    for is_required in [false, true] {
        let tls = format!("certificate: tls.crt, key: tls.key, required: {is_required}");
        let mesh = earlier_folder(&format!("tls: {{ {tls} }}\n"), &[]);
        crate::database::readiness::write_certificate(&mesh);
        assert_eq!(listed(&mesh).contains_key(title), !is_required);
    }
}

#[test]
fn a_rule_that_masks_model_calls_lists_the_steps_about_addresses_and_token_ids() {
    let yaml = "providers: { p: { url: 'http://127.0.0.1:1/v1', models: [m] } }\n";
    let rule = fs::read_to_string(root().join("reflexes/mask-secrets.yaml")).unwrap();
    let listed = listed(&earlier_folder(
        yaml,
        &[("reflexes/mask-secrets.yaml", &rule)],
    ));
    for title in [
        "An address gets a masked value only at its own host",
        "Token IDs do not pass a rule on the text",
    ] {
        assert_eq!(listed[title], "reflexes/mask-secrets.yaml");
    }
}

#[test]
fn the_list_ends_once_this_release_has_run_that_folder() {
    let sales = budget("sales", "tokens: 1000");
    let files = [("budgets/sales.yaml", sales.as_str())];
    let mut mesh = earlier_folder("anonymous: deny\n", &files);
    assert_eq!(listed(&mesh)[WITHIN_MESH], "Budget `sales`");
    mesh.up();
    check(&mesh, &[]);
    mesh.stop();
    check(&mesh, &[]);

    let other = earlier_folder("anonymous: deny\n", &files);
    let checked = mesh.cli(&["check", other.dir().to_str().unwrap()]);
    assert_has(checked.ended(0).stdout, WITHIN_MESH);
}

/// The suite `replicas` builds the previous release.
mod replicas {
    use super::*;

    #[test]
    #[ignore = "slow"]
    fn the_steps_are_listed_while_the_previous_release_runs_and_again_after_a_rollback() {
        let Some(previous) = kgents_tests::previous_release() else {
            return;
        };
        let _folder = keep_state_in_folder();
        let mut mesh = Mesh::with(Setup {
            yaml: "upstreams: { allow: [loopback] }\n".to_owned(),
            files: vec![("budgets/sales.yaml".into(), budget("sales", "tokens: 1000"))],
            binary: Some(previous.clone()),
            ..Setup::default()
        });
        let _agents = ["planner", "retired"].map(|name| Relay::join(&mesh, name));
        for agent in ["planner", "retired"] {
            mesh.json(&["keys", "create", "--agent", agent]);
        }
        mesh.json(&["agents", "remove", "retired", "--keep-access"]);

        mesh.set_binary(None);
        let steps = listed(&mesh);
        assert_eq!(steps[WITHIN_MESH], "Budget `sales`");
        assert_eq!(
            steps["The usage of your own agents counts in full"],
            "agent `planner`"
        );
        assert_eq!(steps[DELETED_CARD], "agent `retired`");
        mesh.stop();
        // The state tells a removed agent from one whose card was deleted.
        let mut of_state = steps.clone();
        of_state.remove(DELETED_CARD);
        assert_eq!(listed(&mesh), of_state);

        mesh.up();
        check(&mesh, &[]);
        mesh.set_binary(Some(&previous));
        mesh.restart();
        mesh.set_binary(None);
        assert_eq!(listed(&mesh), steps);
    }
}
