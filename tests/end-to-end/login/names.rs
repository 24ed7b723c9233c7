//! An email address in a policy or a Budget means its person, and a login name stays with its account.

use std::time::{SystemTime, UNIX_EPOCH};

use kgents_tests::mesh::leads;
use kgents_tests::postgres::keep_state_in_folder;
use kgents_tests::process::free_address;
use kgents_tests::relay::{Relay, outcome};
use kgents_tests::{Agent, Postgres, Setup};

use super::*;
use crate::delegation::sidecars::pods;
use crate::governance::{budget, is_stored};

const DEV: &str = "dev@acme.example";
const POLICIES: &str = r#"
@id("no-vault") forbid (principal == User::"dev@acme.example", action == Action::"invoke", resource == Agent::"vault");
@id("not-for-dev") forbid (principal, action == Action::"invoke", resource == Agent::"payroll")
when { context has on_behalf_of && context.on_behalf_of == User::"DEV@acme.example" };
@id("dev-observes") permit (principal == User::"dev@acme.example", action == Action::"observe", resource);
"#;

/// An issuer, and the keys of `oauth` with which a mesh trusts it.
struct Company {
    issuer: Hosted,
    oauth: Value,
}

impl Company {
    fn new(more: &Value) -> Self {
        let issuer = Hosted::start();
        let mut oauth = json!({"issuer": issuer.http.url, "keys": "keys.json", "audience": "mesh"});
        for (key, value) in more.as_object().unwrap() {
            oauth[key] = value.clone();
        }
        Self { issuer, oauth }
    }

    fn setup(&self, policies: &str) -> Setup {
        let mut setup = setup(&format!("oauth: {}", self.oauth), policies);
        let keys = self.issuer.state().key_set().to_string();
        let limit = format!("tokens: 1000, window: total, user: {DEV}");
        setup.files.extend([
            ("keys.json".into(), keys),
            ("budgets/dev.yaml".into(), budget("dev", &limit)),
        ]);
        setup.listen = Some(free_address());
        setup
    }

    fn user(&self, mesh: &Mesh, sub: &str, mut claims: Value) -> Client {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        claims["iss"] = self.oauth["issuer"].clone();
        claims["aud"] = "mesh".into();
        claims["sub"] = sub.into();
        claims["iat"] = now.as_secs().into();
        claims["exp"] = (now.as_secs() + 3600).into();
        Client::new(mesh.url(), Some(&self.issuer.state().sign(&claims)))
    }

    fn with_address(&self, mesh: &Mesh, sub: &str, email: &str) -> Client {
        self.user(mesh, sub, json!({"email": email, "email_verified": true}))
    }
}

fn say(client: &Client, agent: &str, text: &str) -> String {
    outcome(&client.say(&format!("/agents/{agent}"), text))
}

/// Whether the two `forbid`s of her address, its `permit` and its Budget apply to a caller.
fn applies(user: &Client) -> [bool; 4] {
    [
        say(user, "vault", "hello") != "hello",
        say(user, "planner", "call payroll hello") != "hello",
        user.get("/v1/status").status == 200,
        user.get("/v1/me").json()["spending"]["account"] == "dev",
    ]
}

fn status(user: &Client) -> u16 {
    user.get("/v1/me").status
}

#[test]
fn an_address_means_her_with_every_credential_from_her_first_call() {
    for oauth in [
        json!({"subject": "email"}),
        json!({"subject": "email", "prefix": "corp-"}),
        json!({}),
    ] {
        let company = Company::new(&oauth);
        let mesh = Mesh::with(company.setup(POLICIES));
        let _agents = ["vault", "payroll", "planner"].map(|name| Relay::join(&mesh, name));
        let key = mesh.json(&["keys", "create", "--user", "Dev@acme.example"]);
        for user in [
            company.with_address(&mesh, "7", "Dev@Acme.example"),
            Client::new(mesh.url(), key["key"].as_str()),
            mesh.client_of("k8s.dev@acme.example"),
        ] {
            assert_eq!(applies(&user), [true; 4], "{oauth}");
        }
        let other = company.with_address(&mesh, "8", "kim@acme.example");
        assert_eq!(applies(&other), [false; 4], "{oauth}");
    }
}

#[test]
fn an_address_that_a_login_has_not_proven_only_restricts_it() {
    let _folder = keep_state_in_folder();
    let company = Company::new(&json!({}));
    let mut mesh = Mesh::with(company.setup(POLICIES));
    let _agents = ["vault", "payroll", "planner"].map(|name| Relay::join(&mesh, name));
    let verified = json!({"email": DEV, "email_verified": true});
    for (sub, claims, expected) in [
        (
            "1",
            json!({"email": DEV, "email_verified": false}),
            [true, true, false, false],
        ),
        (
            "2",
            json!({"preferred_username": DEV}),
            [true, true, false, true],
        ),
        ("3", verified.clone(), [true; 4]),
        ("4", verified, [true, true, false, true]),
        // A token without the address does not shed it.
        ("3", json!({}), [true; 4]),
    ] {
        assert_eq!(
            applies(&company.user(&mesh, sub, claims)),
            expected,
            "{sub}"
        );
    }
    let explained = mesh.cli(&["policy", "explain", "--as", "oauth.3", "invoke", "vault"]);
    assert_has(explained.stdout, "no-vault");
    say(&company.user(&mesh, "3", json!({})), "planner", "task");
    mesh.stop();
    assert!(!is_stored(&mesh.data().join("audit"), DEV));
}

#[test]
#[ignore = "slow"]
fn sidecars_apply_a_forbid_of_the_address_of_a_login() {
    let company = Company::new(&json!({}));
    let mesh = Mesh::with(company.setup(POLICIES));
    let _pods = pods(&mesh, ["vault", "planner", "payroll"]);
    assert_eq!(applies(&company.with_address(&mesh, "7", DEV)), [true; 4]);
    // Without her Budget, the agents call each other directly.
    let claimed = json!({"email": DEV, "email_verified": false});
    let found = applies(&company.user(&mesh, "8", claimed));
    assert_eq!(found, [true, true, false, false]);
    let other = company.with_address(&mesh, "9", "kim@acme.example");
    assert_eq!(applies(&other), [false; 4]);
}

#[test]
fn a_name_stays_with_its_account_until_an_administrator_passes_it_on() {
    let _folder = keep_state_in_folder();
    let company = Company::new(&json!({"subject": "email"}));
    let mut mesh = Mesh::with(company.setup(""));
    let _planner = Relay::join(&mesh, "planner");
    let [first, second] = ["Ada@acme.example", "ada@acme.example"];
    let task = json!({"id": say(&company.with_address(&mesh, "7", first), "planner", "task")});
    let has_task = |user: &Client| {
        let answer = user.rpc("/agents/planner", "GetTask", &task).json();
        answer.get("result").is_some()
    };
    mesh.kill();
    mesh.up();
    assert!(has_task(&company.with_address(&mesh, "7", first)));
    for address in [first, second] {
        let refused = company.with_address(&mesh, "8", address).get("/v1/me");
        assert_eq!(refused.status, 401);
        assert_has(
            refused.text(),
            &format!("readmit-user oauth.{address} --new-owner"),
        );
    }

    let name = format!("oauth.{second}");
    let pass_on = ["access", "readmit-user", &name, "--new-owner"];
    assert_has(mesh.cli(&pass_on).stderr, "not a removed user");
    mesh.json(&["access", "remove-user", &name]);
    mesh.json(&["access", "readmit-user", &name]);
    assert_eq!(status(&company.with_address(&mesh, "8", first)), 401);
    let earlier = company.with_address(&mesh, "7", first);
    assert!(has_task(&earlier));

    mesh.json(&["access", "remove-user", &name]);
    mesh.json(&pass_on);
    assert_eq!(status(&earlier), 401);
    mesh.kill();
    mesh.up();
    let newcomer = company.with_address(&mesh, "8", first);
    assert_eq!(status(&newcomer), 200);
    assert!(!has_task(&newcomer));
    assert_eq!(status(&company.with_address(&mesh, "7", first)), 401);
}

#[test]
#[ignore = "slow"]
fn a_restore_keeps_the_names_that_were_taken_since_its_backup() {
    let _folder = keep_state_in_folder();
    let company = Company::new(&json!({"subject": "email"}));
    let mut mesh = Mesh::with(company.setup(""));
    assert_eq!(status(&company.with_address(&mesh, "1", DEV)), 200);
    mesh.json(&["backup", "mesh.tar"]);
    assert_eq!(
        status(&company.with_address(&mesh, "2", "kim@acme.example")),
        200
    );
    mesh.kill();
    mesh.json(&["restore", "mesh.tar", "--yes"]);
    mesh.up();
    for (sub, address) in [("1", DEV), ("2", "kim@acme.example")] {
        assert_eq!(status(&company.with_address(&mesh, "3", address)), 401);
        assert_eq!(status(&company.with_address(&mesh, sub, address)), 200);
    }
}

#[test]
#[ignore = "slow"]
fn a_standby_matches_her_address_and_keeps_her_name_after_a_failover() {
    let Some(database) = Postgres::start() else {
        return;
    };
    let company = Company::new(&json!({"subject": "preferred_username"}));
    let forbid = POLICIES.replace("vault", "parrot");
    let start = |()| {
        Mesh::with(Setup {
            args: database.arguments(&database.url()),
            ..company.setup(&forbid)
        })
    };
    let [mut leader, standby] = [(); 2].map(start);
    assert!(leads(&leader));
    let agent = Agent::start();
    leader.add(&agent);
    let user = |sub, name: &str| {
        let email = format!("{name}@acme.example");
        company.user(
            &standby,
            sub,
            json!({"preferred_username": name, "email": email}),
        )
    };
    let is_served = |user: &Client| {
        user.say("/agents/parrot", "hi")
            .json()
            .get("result")
            .is_some()
    };
    until("a call through the standby", || {
        is_served(&user("1", "kim")).then_some(())
    });
    assert!(!is_served(&user("2", "dev")));
    assert!(!is_served(&user("3", "kim")));
    leader.kill();
    until("the failover", || leads(&standby).then_some(()));
    assert_eq!(
        [status(&user("3", "kim")), status(&user("1", "kim"))],
        [401, 200]
    );
}

#[test]
fn a_public_issuers_user_gets_the_forbids_of_everyone_and_only_her_own_permits() {
    let policies = r#"
        permit (principal in Group::"everyone", action == Action::"observe", resource);
        permit (principal == User::"dev@acme.example", action == Action::"audit", resource);
        forbid (principal in Group::"everyone", action == Action::"invoke", resource == Agent::"vault");
    "#;
    // The keys are in a file, so nothing is fetched from the issuer.
    let google = "https://accounts.google.com";
    for (oauth, is_member) in [
        (json!({"issuer": google}), false),
        (
            json!({"issuer": google, "required_claims": {"hd": "acme.example"}}),
            true,
        ),
    ] {
        let company = Company::new(&oauth);
        let mesh = Mesh::with(company.setup(policies));
        let _vault = Relay::join(&mesh, "vault");
        let claims = json!({"email": DEV, "email_verified": true, "hd": "acme.example"});
        let user = company.user(&mesh, "7", claims);
        assert_eq!(user.get("/v1/status").status == 200, is_member);
        assert_eq!(user.get("/v1/audit/events").status, 200);
        let refused = user.say("/agents/vault", "hello");
        assert_ne!(outcome(&refused), "hello");
        assert_eq!(refused.text().contains("oauth.required_claims"), !is_member);

        let _wiki = Relay::join(&mesh, "wiki");
        let grant = ["access", "grant", "--group", "everyone", "--agent", "wiki"];
        mesh.cli(&grant).ended(0);
        std::fs::remove_file(mesh.dir().join("policies/all.cedar")).unwrap();
        until("the report without the permit for all users", || {
            let shown = mesh.json(&["access", "show", "--user", "oauth.7"])["access"].to_string();
            (!shown.contains("echo") && shown.contains("wiki") == is_member).then_some(())
        });
    }
}
