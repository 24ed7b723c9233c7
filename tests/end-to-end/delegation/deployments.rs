//! A user's rights and limits, checked in the same way in every deployment.

use kgents_tests::process::free_address;
use kgents_tests::relay::Relay;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, Postgres, Setup, Sidecar, until};
use serde_json::json;

use super::budgets::used;
use super::sidecars::until_cards;
use super::{say, standbys};
use crate::federation::{self, until_health};
use crate::governance::budget;

/// No user has a permit for `archive`, and the agent `job` has none at all.
const POLICIES: &str = r#"
permit (principal is Agent, action in [Action::"use", Action::"infer"], resource)
unless { principal == Agent::"job" };
permit (principal is User, action in Action::"use", resource)
unless { resource == Agent::"archive" || resource == Agent::"archive--us" };
@id("no-contractors")
forbid (principal in Group::"contractors", action, resource == Agent::"payroll");
"#;
const AGENTS: [&str; 4] = ["assistant", "helper", "payroll", "archive"];
/// The setting of `kgents init`, and none.
const SETTINGS: [(&str, bool); 2] = [("delegation: {enforce: true}", true), ("", false)];

/// A model whose every call uses 10,000 tokens, for 0.10.
fn provider() -> Scripted {
    Scripted::start(|_, reply| {
        let usage = json!({"prompt_tokens": 9_990, "completion_tokens": 10});
        reply.json(&json!({"choices": [{"message": {"content": "hi"}}], "usage": usage}));
    })
}

/// Adds the model, the policies and the budgets to a mesh. Only `dana` and `erin` have a limit.
fn configure(mut setup: Setup, delegation: &str, provider: &Scripted) -> Setup {
    let url = &provider.url;
    setup.yaml += &format!(
        "\n{delegation}\nproviders: {{p: {{url: '{url}/v1', models: [m], \
         prices: {{'*': {{input: 10, output: 10}}}}}}}}\n"
    );
    let budgets = [
        ("mesh", "tokens: 100000000"),
        ("dana", "user: dana@example.com, tokens: 25000, cost: 5"),
        ("erin", "user: erin@example.com, tokens: 500000"),
    ];
    let budgets = budgets.map(|(name, spec)| (format!("budgets/{name}.yaml"), budget(name, spec)));
    setup.files.extend(budgets);
    setup
        .files
        .push(("policies/all.cedar".into(), POLICIES.into()));
    setup
}

fn local() -> Setup {
    Setup {
        yaml: "upstreams: {allow: [loopback]}".into(),
        ..Setup::default()
    }
}

/// Starts agents whose cards the operator adds, each behind a sidecar.
fn added_with_sidecars<const N: usize>(mesh: &Mesh, names: [&str; N]) -> [(Relay, Sidecar); N] {
    let pods = names.map(|name| {
        let agent = Relay::join(mesh, name);
        let sidecar = Sidecar::join(mesh, name, Some(agent.url()));
        agent.connect(sidecar.url(), None);
        (agent, sidecar)
    });
    until_cards(&pods, &names);
    pods
}

/// Users call `assistant`, which calls `helper`.
struct Deployment<'a> {
    /// The users' cluster, or its leader.
    mesh: &'a Mesh,
    /// Where users and `job` call.
    url: &'a str,
    /// The name of `helper` for `assistant`.
    helper: &'a str,
    /// The suffix with which `helper` names the agents of the users' cluster.
    home: &'a str,
    is_enforced: bool,
}

impl<'a> Deployment<'a> {
    fn of(mesh: &'a Mesh, is_enforced: bool) -> Self {
        Self {
            mesh,
            url: mesh.url(),
            helper: "helper",
            home: "",
            is_enforced,
        }
    }

    fn client(&self, identity: &[&str]) -> Client {
        Client::new(self.url, Some(&self.mesh.token(identity)))
    }

    /// Has `helper` run a script for a user.
    fn ask(&self, user: &Client, script: &str) -> String {
        say(user, "assistant", &format!("call {} {script}", self.helper))
    }

    fn until_used(&self, account: &str, tokens: u64) {
        until(&format!("{tokens} tokens in `{account}`"), || {
            (used(self.mesh, account) == tokens).then_some(())
        });
    }

    fn check(&self) {
        self.check_rights();
        self.check_background_job();
        self.check_limits();
    }

    fn check_rights(&self) {
        let ada = self.client(&["--user", "ada@example.com"]);
        let carl = self.client(&["--user", "carl@example.com", "--group", "contractors"]);
        let pay = format!("call payroll{} paid", self.home);
        assert_eq!(self.ask(&ada, &pay), "paid");
        assert_eq!(self.ask(&carl, &pay), "DENIED");
        assert_eq!(say(&carl, "assistant", "call payroll paid"), "DENIED");
        let expected = if self.is_enforced { "DENIED" } else { "read" };
        assert_eq!(
            self.ask(&ada, &format!("call archive{} read", self.home)),
            expected
        );

        until("the refusals among the calls of `carl`", || {
            let search = ["audit", "search", "--caller", "carl@example.com"];
            let found = self.mesh.cli(&search).ended(0).stdout;
            (found
                .lines()
                .filter(|line| line.contains("payroll"))
                .count()
                >= 2)
                .then_some(())
        });
    }

    fn check_background_job(&self) {
        let job = self.client(&["--agent", "job"]);
        let hint = job.say("/agents/archive", "stored").text();
        let grant = [
            "access",
            "grant",
            "--calling-agent",
            "job",
            "--agent",
            "archive",
        ];
        assert!(hint.contains(&grant.join(" ")), "{hint}");
        self.mesh.cli(&grant).ended(0);
        assert_eq!(say(&job, "archive", "stored"), "stored");
    }

    fn check_limits(&self) {
        let before = used(self.mesh, "mesh");
        let dana = self.client(&["--user", "dana@example.com"]);
        for calls in 1..=3 {
            assert_eq!(self.ask(&dana, "model m"), "200");
            self.until_used("dana", calls * 10_000);
        }
        assert_eq!(self.ask(&dana, "model m"), "BUDGET_EXHAUSTED");
        let account = self.mesh.json(&["budget", "show", "dana"]);
        assert_eq!(account["cost_used"], 0.3, "{account}");

        // The report includes the model call.
        let erin = self.client(&["--user", "erin@example.com"]);
        for calls in 1..=2 {
            assert_eq!(self.ask(&erin, "use 400000 model m"), "200");
            self.until_used("erin", calls * 400_000);
        }
        assert_eq!(self.ask(&erin, "use 400000 model m"), "BUDGET_EXHAUSTED");

        self.until_used("mesh", before + 830_000);
        let ada = self.client(&["--user", "ada@example.com"]);
        assert_eq!(self.ask(&ada, "model m"), "200");
    }
}

fn check_one_nucleus(args: &[&str]) {
    for (delegation, is_enforced) in SETTINGS {
        let provider = provider();
        let mut setup = configure(local(), delegation, &provider);
        setup.args = args.iter().map(|arg| (*arg).to_owned()).collect();
        let mesh = Mesh::with(setup);
        let _agents = AGENTS.map(|name| Relay::join(&mesh, name));
        Deployment::of(&mesh, is_enforced).check();
    }
}

#[test]
fn a_users_rights_and_limits_hold_in_one_process() {
    check_one_nucleus(&[]);
}

#[test]
#[ignore = "slow"]
fn a_users_rights_and_limits_hold_behind_the_spin_gateway() {
    check_one_nucleus(&["--spin"]);
}

#[test]
#[ignore = "slow"]
fn a_users_rights_and_limits_hold_between_sidecars() {
    for (delegation, is_enforced) in SETTINGS {
        let provider = provider();
        let mesh = Mesh::with(configure(local(), delegation, &provider));
        let _pods = added_with_sidecars(&mesh, AGENTS);
        Deployment::of(&mesh, is_enforced).check();
    }
}

#[test]
#[ignore = "slow"]
fn a_users_rights_and_limits_hold_at_a_standby() {
    for (delegation, is_enforced) in SETTINGS {
        let Some(database) = Postgres::start() else {
            return;
        };
        let provider = provider();
        let [leader, standby] = [(); 2].map(|()| {
            Mesh::with(Setup {
                args: database.arguments(&database.url()),
                listen: Some(free_address()),
                ..configure(local(), delegation, &provider)
            })
        });
        // A standby could give these two a chain that their direct calls do not charge.
        let _pods = added_with_sidecars(&leader, ["assistant", "helper"]);
        let _agents = ["payroll", "archive", "payments"].map(|name| Relay::join(&leader, name));
        standbys::user(&leader, "ada@example.com", &standby);
        let deployment = Deployment {
            url: standby.url(),
            ..Deployment::of(&leader, is_enforced)
        };
        deployment.check();
    }
}

#[test]
#[ignore = "slow"]
fn a_users_rights_and_limits_hold_in_another_cluster() {
    for (delegation, is_enforced) in SETTINGS {
        let provider = provider();
        let [us, eu] = ["us", "eu"].map(|name| {
            Mesh::with(configure(
                federation::setup(name, ""),
                delegation,
                &provider,
            ))
        });
        federation::join(&eu, &us);
        let _agents =
            AGENTS.map(|name| Relay::join(if name == "helper" { &eu } else { &us }, name));
        until_health(&us, "helper--eu", "healthy");
        for name in ["payroll--us", "archive--us"] {
            until_health(&eu, name, "healthy");
        }
        let deployment = Deployment {
            helper: "helper--eu",
            home: "--us",
            ..Deployment::of(&us, is_enforced)
        };
        deployment.check();
    }
}
