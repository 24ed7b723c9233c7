//! The nucleus calls the pod addresses that the controller sends, until they expire.

use kgents_tests::http::message;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, until};
use serde_json::{Value, json};

use super::cluster::{Cluster, Key};
use crate::sidecars::identity::now_ms;

/// An agent that answers with its name.
fn replica(name: &'static str) -> Scripted {
    Scripted::start(move |request, reply| {
        let message =
            json!({ "messageId": "m", "role": "ROLE_AGENT", "parts": [{ "text": name }] });
        reply.json(&request.result(&json!({ "message": message })));
    })
}

/// The card `team/calc`, whose Service and pod answer differently.
struct World {
    cluster: Cluster,
    key: Key,
    authority: String,
    pod: Scripted,
    _service: Scripted,
}

impl World {
    fn start() -> Self {
        Self::with_yaml("")
    }

    fn with_yaml(yaml: &str) -> Self {
        let service = replica("service");
        let port = service
            .url
            .trim_end_matches('/')
            .rsplit(':')
            .next()
            .unwrap();
        let world = Self {
            cluster: Cluster::start("", yaml),
            key: Key::new("AgentCard", "team", "calc"),
            authority: format!("calc.team.svc.localhost:{port}"),
            pod: replica("pod"),
            _service: service,
        };
        world.apply_card();
        world
    }

    fn apply_card(&self) {
        let url = format!("http://{}/", self.authority);
        let spec = json!({ "description": "Adds", "interfaces": [{ "url": url }] });
        let content = self.cluster.prepare(&self.key, &spec);
        self.cluster.apply(&self.key, &content, 1);
    }

    /// The controller's pod list for the card `calc` of this namespace.
    fn pods(&self, namespace: &str) -> Value {
        let address = self.pod.url.trim_start_matches("http://");
        let ready = [address.trim_end_matches('/')];
        let service = json!({ "authority": self.authority, "ready": ready, "not_ready": [] });
        json!([[Key::new("AgentCard", namespace, "calc").json(), [service]]])
    }

    fn send_pods(&self, pods: &Value) {
        assert_eq!(self.cluster.controller().post("/v1/pods", pods).status, 200);
    }

    fn answered_by(&self) -> String {
        let operator = &self.cluster.operator;
        let answer = operator.rpc("/agents/calc", "SendMessage", &message("who"));
        let text = &answer.json()["result"]["message"]["parts"][0]["text"];
        text.as_str().map_or_else(|| answer.text(), str::to_owned)
    }

    /// Restarts the nucleus as if the controller had last confirmed the pods this long ago.
    fn restart_after(&mut self, age_ms: u64) {
        self.cluster.mesh.kill();
        let file = self.cluster.mesh.data().join("pods.json");
        let mut saved: Value = serde_json::from_slice(&std::fs::read(&file).unwrap()).unwrap();
        saved["confirmed_ms"] = json!(now_ms() - age_ms);
        std::fs::write(file, saved.to_string()).unwrap();
        self.cluster.mesh.up();
    }
}

#[test]
fn only_the_controller_names_pods_and_only_for_the_card_that_holds_the_name() {
    let world = World::start();
    let token = world.cluster.token("team", "calc");
    let tenant = Client::new(world.cluster.mesh.admin_url(), Some(&token));
    assert_eq!(tenant.post("/v1/pods", &world.pods("team")).status, 403);
    world.send_pods(&world.pods("kgents"));
    assert_eq!(world.answered_by(), "service");

    world.send_pods(&world.pods("team"));
    assert_eq!(world.answered_by(), "pod");
    let received = world.pod.received();
    assert_eq!(received.last().unwrap().header("host"), world.authority);

    world.cluster.delete(&world.key);
    world.apply_card();
    assert_eq!(world.answered_by(), "service");
}

#[test]
fn a_pod_that_is_not_ready_is_not_probed() {
    let world = World::with_yaml("health: { every: 200ms }");
    let mut pods = world.pods("team");
    let service = &mut pods[0][1][0];
    service["not_ready"] = std::mem::replace(&mut service["ready"], json!([]));
    world.send_pods(&pods);
    until("the agent to fail", || {
        let shown = world.cluster.operator.get("/v1/agents/calc").text();
        shown.contains("no pod of `calc` is ready").then_some(())
    });
    assert!(world.pod.received().is_empty());
}

#[test]
fn pods_survive_a_restart_and_expire_without_the_controller() {
    let mut world = World::start();
    world.send_pods(&world.pods("team"));
    world.restart_after(0);
    assert_eq!(world.answered_by(), "pod");

    world.restart_after(25_000);
    until("the pods to expire", || {
        (world.answered_by() == "service").then_some(())
    });

    world.send_pods(&world.pods("team"));
    assert_eq!(world.answered_by(), "pod");
    world.restart_after(3_600_000);
    assert!(
        world
            .cluster
            .mesh
            .log()
            .contains("the controller sent no pods")
    );
    assert_eq!(world.answered_by(), "service");
}
