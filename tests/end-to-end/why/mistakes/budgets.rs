//! Mistakes with budgets. Each has a user of its own.

use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Mesh, Setup, until};
use serde_json::{Value, json};

use super::symptom::{Outcome, answered, cli_as};
use super::{Fix, Mistake, World, check, reconfigure, register};
use crate::governance::budget;
use crate::governance::inference::{chat, generate};

const POLICY: &str = r#"@id("all")
permit (principal is User, action in [Action::"use", Action::"infer"], resource);"#;

pub struct Budgets {
    mesh: Mesh,
    provider: Scripted,
}

impl World for Budgets {
    fn mesh(&self) -> &Mesh {
        &self.mesh
    }
}

impl Budgets {
    /// A call of `gpt-5` costs 0.21. Only `priced` models have a price.
    fn settings(&self, priced: &str) -> Value {
        let prices = json!({ priced: { "input": 1000, "output": 2000 } });
        let vendor = json!({ "url": self.provider.url, "models": ["*"], "prices": prices });
        json!({ "reservations": "estimate", "providers": { "vendor": vendor } })
    }

    fn write(&self, account: &str, limits: &str) {
        let spec = format!("window: total, {limits}");
        self.mesh
            .write(&format!("budgets/{account}.yaml"), &budget(account, &spec));
    }

    fn create(&self, account: &str, limits: &str) {
        self.write(account, limits);
        until("the budget", || {
            (self.mesh.cli(&["budget", "show", account]).code == 0).then_some(())
        });
    }

    fn call(&self, user: &str) -> Outcome {
        cli_as(&self.mesh, user, &["call", "expenses", "use 1000"])
    }

    fn ask(&self, user: &str, model: &str) -> Outcome {
        let client = self.mesh.client_of(user);
        answered(&client.post("/v1/chat/completions", &chat(model, false)))
    }
}

pub const MISTAKES: &[Mistake<Budgets>] = &[
    Mistake {
        title: "The user's budget is used up",
        stage: |it| it.create("sam", "tokens: 1000"),
        attempt: |it| it.call("sam"),
        names: &["`sam`", "tokens"],
        fix: Fix::Edit("`tokens`", |it| it.write("sam", "tokens: 50000")),
    },
    Mistake {
        title: "The user has tokens left, but her team has none",
        stage: |it| {
            it.create("support", "tokens: 1000");
            it.create("kim", "tokens: 50000, parent: support");
        },
        attempt: |it| it.call("kim"),
        names: &["`support`", "tokens"],
        fix: Fix::Edit("`support`", |it| it.write("support", "tokens: 50000")),
    },
    Mistake {
        title: "The budget's money is spent",
        stage: |it| it.create("joe", "tokens: 50000, cost: 0.3"),
        attempt: |it| it.ask("joe", "gpt-5"),
        names: &["`joe`", "cost"],
        fix: Fix::Edit("`cost`", |it| it.write("joe", "tokens: 50000, cost: 30")),
    },
    Mistake {
        title: "The budget limits cost, and the model has no price",
        stage: |_| {},
        attempt: |it| it.ask("joe", "o3"),
        names: &["`o3`", "price"],
        fix: Fix::Edit("`prices`", |it| {
            let settings = it.settings("*");
            reconfigure(&mut it.mesh, &settings);
        }),
    },
    Mistake {
        title: "The account `mesh`, which pays for callers without a budget, is used up",
        stage: |it| it.write("mesh", "tokens: 1000"),
        attempt: |it| it.call("ann"),
        names: &["`mesh`", "tokens"],
        fix: Fix::Edit("`tokens`", |it| it.write("mesh", "tokens: 100000000")),
    },
    Mistake {
        title: "The user has used up the default budget",
        stage: |it| it.write("mesh", "tokens: 100000000, perUser: {tokens: 1000}"),
        attempt: |it| it.call("uma"),
        names: &["`users/uma`", "`perUser`"],
        fix: Fix::Edit("`perUser`", |it| {
            it.write("mesh", "tokens: 100000000, perUser: {tokens: 100000000}");
        }),
    },
];

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let agent = Agent::start();
    let mut world = Budgets {
        mesh: Mesh::folders(Setup::default()),
        provider: Scripted::start(generate),
    };
    world
        .mesh
        .write("mesh.yaml", &world.settings("gpt-*").to_string());
    world.mesh.write("policies/all.cedar", POLICY);
    world.write("mesh", "tokens: 100000000");
    register(&world.mesh, &agent);
    world.mesh.up();
    check("Budgets", world, MISTAKES);
}
