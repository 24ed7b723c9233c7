//! An agent's name stays with its namespace.

use kgents_tests::Agent;
use serde_json::{Value, json};

use super::cluster::{Cluster, Key};
use crate::governance::assert_has;

/// A namespace that wants the name `calc`, and lets everyone call its agents.
struct Tenant {
    key: Key,
    agent: Agent,
    created_ms: u64,
}

impl Tenant {
    fn new(cluster: &Cluster, namespace: &str, created_ms: u64) -> Self {
        let policy = Key::new("Policy", namespace, "open");
        let cedar = r#"permit (principal, action in Action::"use", resource);"#;
        let content = cluster.prepare(&policy, &json!({ "cedar": cedar }));
        cluster.apply(&policy, &content, 1);
        Self {
            key: Key::new("AgentCard", namespace, "calc"),
            agent: Agent::start(),
            created_ms,
        }
    }

    fn claim(&self, cluster: &Cluster) {
        let host = format!("calc.{}.svc.localhost", self.key.namespace);
        let address = self.agent.address().replace("127.0.0.1", &host);
        let interface = json!({ "url": format!("http://{address}/rpc") });
        let spec = json!({ "description": "Adds", "interfaces": [interface] });
        let content = cluster.prepare(&self.key, &spec);
        cluster.apply(&self.key, &content, self.created_ms);
    }

    fn problem(&self, cluster: &Cluster) -> Value {
        let mut inventory = cluster.inventory().into_iter();
        inventory.find(|it| it.0 == self.key.json()).unwrap().1["problem"].clone()
    }
}

fn call(cluster: &Cluster) -> u16 {
    cluster.pod("shop", "job").say("/agents/calc", "hi").status
}

#[test]
#[ignore = "slow"]
fn a_name_stays_with_its_namespace_until_the_operator_releases_it() {
    let mut cluster = Cluster::start("", "");
    let [mut team, waiting, late] = [("team", 5), ("waiting", 1), ("late", 9)]
        .map(|(namespace, created_ms)| Tenant::new(&cluster, namespace, created_ms));
    team.claim(&cluster);
    waiting.claim(&cluster);
    assert_eq!(call(&cluster), 200);

    cluster.delete(&team.key);
    late.claim(&cluster);
    assert_eq!(call(&cluster), 404);
    cluster.mesh.kill();
    cluster.mesh.up();
    assert_eq!(call(&cluster), 404);
    let problem = late.problem(&cluster).to_string();
    assert_has(&problem, "NameConflict");
    assert_has(&problem, "kgents agents remove calc --to-namespace late");
    assert!(!problem.contains("team"), "{problem}");
    let outside = ["agents", "add", &late.agent.card_url(), "--name", "calc"];
    assert_has(cluster.mesh.cli(&outside).ended(1).stderr, "is reserved");
    let pod = cluster.pod("late", "default");
    assert_eq!(pod.request("DELETE", "/v1/agents/calc").send().status, 404);
    assert_eq!(pod.post("/v1/agents/calc/retire", &json!({})).status, 403);

    team.agent = Agent::start();
    team.created_ms = 20;
    team.claim(&cluster);
    assert_eq!((call(&cluster), team.agent.seen().len()), (200, 1));
    assert!(waiting.agent.seen().is_empty() && late.agent.seen().is_empty());

    let to_late = ["agents", "remove", "calc", "--to-namespace", "late"];
    let refusal = cluster.mesh.cli(&to_late).ended(1).stderr;
    assert_has(&refusal, "in Kubernetes");
    assert_has(&refusal, "kubectl -n team delete agentcard calc");
    let policy = Key::new("Policy", "team", "named");
    let cedar = r#"permit (principal, action in Action::"use", resource == Agent::"calc");"#;
    cluster.apply(
        &policy,
        &cluster.prepare(&policy, &json!({ "cedar": cedar })),
        1,
    );
    cluster.delete(&team.key);
    let notes = cluster.mesh.cli(&to_late).ended(0).stderr;
    assert_has(&notes, "belonged to the namespace `team`");
    assert_has(&notes, "now reserved for the namespace `late`");
    assert_has(
        &notes,
        "`Policy/team/named` still names `calc`, but applies only to agents in `team`",
    );
    assert_eq!(late.problem(&cluster), Value::Null);
    assert_eq!((call(&cluster), late.agent.seen().len()), (200, 1));

    cluster.delete(&late.key);
    cluster.mesh.cli(&["agents", "remove", "calc"]).ended(0);
    assert_eq!(waiting.problem(&cluster), Value::Null);
    assert_eq!((call(&cluster), waiting.agent.seen().len()), (200, 1));
}
