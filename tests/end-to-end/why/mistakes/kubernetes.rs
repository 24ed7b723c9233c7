//! Mistakes in Kubernetes, with a scripted API server. The test plays the controller.

use kgents_tests::process::free_port;
use kgents_tests::{Agent, Client, Mesh};
use serde_json::{Value, json};

use super::symptom::{Outcome, Symptom, say};
use super::{Fix, Mistake, World, check};
use crate::sidecars::identity::now_ms;
use crate::tenants::cluster::{Cluster, Key, MESH};

/// The agent `expenses` in the namespace `team`, and a pod there that calls it.
pub struct Kubernetes {
    cluster: Cluster,
    agent: Agent,
    /// The audience of the pod's token.
    audience: &'static str,
    /// The resource that was applied last.
    last: Key,
}

impl World for Kubernetes {
    fn mesh(&self) -> &Mesh {
        &self.cluster.mesh
    }

    /// Applies the Policy of a grant.
    fn meanwhile(&mut self, _: &str) {
        let objects = self.cluster.objects.lock().unwrap().clone();
        for (path, object) in objects {
            let name = path.rsplit('/').next().unwrap();
            self.apply(Key::new("Policy", "team", name), &object["spec"]);
        }
    }
}

impl Kubernetes {
    fn apply(&mut self, key: Key, spec: &Value) {
        self.cluster
            .apply(&key, &self.cluster.prepare(&key, spec), now_ms());
        self.last = key;
    }

    fn port(&self) -> String {
        self.agent.address().replace("127.0.0.1:", "")
    }

    /// Applies an AgentCard for this Service, `NAME.NAMESPACE`.
    fn card(&mut self, key: Key, service: &str, port: &str) {
        let url = format!("http://{service}.svc.localhost:{port}/rpc");
        let spec = json!({ "description": "Files expenses", "interfaces": [{ "url": url }] });
        self.apply(key, &spec);
    }

    /// Applies an AgentCard for the Service of the same name.
    fn own_card(&mut self, namespace: &str, name: &str) {
        let key = Key::new("AgentCard", namespace, name);
        self.card(key, &format!("{name}.{namespace}"), &self.port());
    }

    fn send(&self, text: &str) -> Outcome {
        let token = self.cluster.token_for(self.audience, "team", "planner");
        say(&Client::new(self.cluster.mesh.url(), Some(&token)), text)
    }

    fn call(&mut self) -> Outcome {
        self.send("hello")
    }

    /// The condition `InForce` of the last resource. Its message ends with the fix.
    fn in_force(&mut self) -> Outcome {
        let mut inventory = self.cluster.inventory().into_iter();
        let (_, state) = inventory.find(|(key, _)| *key == self.last.json()).unwrap();
        let Some(problem) = state.get("problem") else {
            return Ok(());
        };
        let [reason, message] = ["reason", "message"].map(|key| problem[key].as_str().unwrap());
        Err(Symptom::with_fix(&format!("`{reason}`: {message}")))
    }
}

pub const MISTAKES: &[Mistake<Kubernetes>] = &[
    Mistake {
        title: "No Policy lets the pod use the agent",
        stage: |_| {},
        attempt: Kubernetes::call,
        names: &["planner.team", "`expenses`", "polic"],
        fix: Fix::Run("kgents access grant"),
    },
    Mistake {
        title: "The pod sends its default ServiceAccount token",
        stage: |it| it.audience = "https://kubernetes.default.svc",
        attempt: Kubernetes::call,
        names: &["audience"],
        fix: Fix::Edit("`audience: kgents`", |it| it.audience = "kgents"),
    },
    Mistake {
        title: "The AgentCard has a port on which the pods do not listen",
        stage: |it| {
            let key = Key::new("AgentCard", "team", "expenses");
            it.card(key, "expenses.team", &free_port().to_string());
        },
        attempt: Kubernetes::call,
        names: &["`expenses`", "refused"],
        fix: Fix::Edit("port", |it| it.own_card("team", "expenses")),
    },
    Mistake {
        title: "The namespace's share is used up",
        stage: |it| it.send("use 5000").unwrap(),
        attempt: Kubernetes::call,
        names: &["`namespace.team`", "tokens"],
        fix: Fix::Edit("`budget.shares`", |it| {
            let mesh = &mut it.cluster.mesh;
            let settings = std::fs::read_to_string(mesh.dir().join("mesh.yaml")).unwrap();
            let raised = "shares: { team: { tokens: 50000 } }, share:";
            mesh.write("mesh.yaml", &settings.replace("share:", raised));
            mesh.restart();
        }),
    },
    Mistake {
        title: "Two namespaces have an AgentCard of the same name",
        stage: |it| it.own_card("staging", "expenses"),
        attempt: Kubernetes::in_force,
        names: &["NameConflict", "`expenses`"],
        fix: Fix::Edit("name", |it| {
            it.cluster.delete(&it.last);
            it.own_card("staging", "expenses-staging");
        }),
    },
    Mistake {
        title: "An AgentCard names a Service of another namespace",
        stage: |it| {
            it.card(
                Key::new("AgentCard", "team", "travel"),
                "travel.staging",
                &it.port(),
            )
        },
        attempt: Kubernetes::in_force,
        names: &["Forbidden", "travel.staging"],
        fix: Fix::Edit("the namespace `kgents`", |it| {
            it.cluster.delete(&it.last);
            it.card(
                Key::new("AgentCard", MESH, "travel"),
                "travel.staging",
                &it.port(),
            );
        }),
    },
];

#[test]
#[ignore = "slow"]
fn each_mistake_is_named_and_its_advice_mends_it() {
    let mut world = Kubernetes {
        cluster: Cluster::start("share: { tokens: 5000 }, proposals: [team]", ""),
        agent: Agent::start(),
        audience: "kgents",
        last: Key::new("AgentCard", "team", "expenses"),
    };
    world.own_card("team", "expenses");
    check("Kubernetes", world, MISTAKES);
}
