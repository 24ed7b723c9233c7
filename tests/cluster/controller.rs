//! The controller under kills and API failures. It runs as a local process with its pod's
//! ServiceAccount, so that it can be killed quickly and given a proxy to the real API server.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::Command;
use std::sync::atomic::{AtomicU16, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use kgents_tests::http::Client;
use kgents_tests::process::free_port;
use serde_json::{Value, json};

use crate::cluster::{Cluster, in_force, kubectl};
use crate::manifests::{budget, card, policy};
use crate::process::{Daemon, Forward, assert_has, eventually, has};

/// The proxy passes requests on.
const HEALTHY: u16 = 0;
/// The proxy closes every connection.
const AWAY: u16 = 1;

/// A proxy to the API server that can answer with an error status instead.
struct Proxy {
    port: u16,
    fault: Arc<AtomicU16>,
    open: Arc<Mutex<Vec<TcpStream>>>,
    _kubectl: Daemon,
}

impl Proxy {
    fn start() -> Self {
        let upstream = free_port();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let account = "system:serviceaccount:kgents:kgents-controller";
        let proxy = Self {
            port: listener.local_addr().unwrap().port(),
            fault: Arc::default(),
            open: Arc::default(),
            _kubectl: Daemon::start(&mut kubectl(&format!(
                "proxy --port {upstream} --as {account}"
            ))),
        };
        let connect = move || TcpStream::connect(("127.0.0.1", upstream));
        eventually(|| connect().map_err(|error| error.to_string()));
        let fault = Arc::clone(&proxy.fault);
        let open = Arc::clone(&proxy.open);
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                match (fault.load(Ordering::Relaxed), connect()) {
                    (HEALTHY, Ok(server)) => {
                        open.lock().unwrap().push(client.try_clone().unwrap());
                        pipe(client.try_clone().unwrap(), server.try_clone().unwrap());
                        pipe(server, client);
                    }
                    (HEALTHY | AWAY, _) => {}
                    (code, _) => drop(thread::spawn(move || refuse(client, code))),
                }
            }
        });
        proxy
    }

    /// Also ends the watches.
    fn set(&self, fault: u16) {
        self.fault.store(fault, Ordering::Relaxed);
        for connection in self.open.lock().unwrap().drain(..) {
            let _ = connection.shutdown(Shutdown::Both);
        }
    }
}

fn pipe(mut from: TcpStream, mut to: TcpStream) {
    thread::spawn(move || {
        let _ = std::io::copy(&mut from, &mut to);
        let _ = to.shutdown(Shutdown::Both);
    });
}

fn refuse(mut client: TcpStream, code: u16) {
    let _ = client.read(&mut [0; 65_536]);
    let body =
        json!({ "kind": "Status", "status": "Failure", "code": code, "message": "injected" })
            .to_string();
    let length = body.len();
    let _ = write!(
        client,
        "HTTP/1.1 {code} Injected\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n{body}"
    );
}

/// The controller outside its pod.
struct Local {
    proxy: Proxy,
    admin: Forward,
    folder: tempfile::TempDir,
}

impl Local {
    fn new(cluster: &Cluster) -> Self {
        cluster.kubectl("-n kgents scale deployment kgents-controller --replicas 0");
        let proxy = Proxy::start();
        let folder = tempfile::tempdir().unwrap();
        let config = json!({
            "clusters": [{ "name": "proxy", "cluster": { "server": format!("http://127.0.0.1:{}", proxy.port) } }],
            "contexts": [{ "name": "proxy", "context": { "cluster": "proxy" } }],
            "current-context": "proxy",
        });
        std::fs::write(folder.path().join("kubeconfig"), config.to_string()).unwrap();
        std::fs::write(
            folder.path().join("token"),
            cluster.pod_token("kgents", "kgents-controller"),
        )
        .unwrap();
        let admin = Forward::to("kgents-admin", 8421);
        Self {
            proxy,
            admin,
            folder,
        }
    }

    fn start(&self, cluster: &Cluster) -> Daemon {
        let mut command = Command::new(&cluster.binary);
        command
            .current_dir(&self.folder)
            .env("KUBECONFIG", "kubeconfig")
            .env("NO_PROXY", "*");
        command.args(
            "controller --identity local --token-file token --data . --listen 127.0.0.1:0"
                .split(' '),
        );
        Daemon::start(command.args(["--nucleus", &self.admin.url]))
    }
}

/// The controller is killed at random during 200 changes.
pub fn kills(cluster: &Cluster) {
    let namespace = cluster.namespace("chaos");
    let seed =
        std::env::var("SEED").map_or(u64::from(std::process::id()), |seed| seed.parse().unwrap());
    println!("kills: SEED={seed}");
    let mut state = seed;
    let mut random = |below: u64| {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) % below
    };
    let local = Local::new(cluster);
    let mut controller = local.start(cluster);
    let mut expected: BTreeMap<(&str, String), u64> = BTreeMap::new();
    for step in 1..=200 {
        let kind =
            ["agentcard", "agentcard", "budget", "policy"][usize::try_from(random(4)).unwrap()];
        let name = format!("chaos-{}", random(10));
        if random(3) == 0 {
            cluster.kubectl(&format!("-n chaos delete {kind} {name} --ignore-not-found"));
            expected.remove(&(kind, name));
        } else {
            let manifest = match kind {
                "agentcard" => card(&name, &format!("step {step}"), "http://nowhere"),
                "budget" => budget(&name, step),
                _ => policy(
                    &name,
                    &format!(
                        "@id(\"step-{step}\") permit (principal == User::\"x\", action, resource);"
                    ),
                ),
            };
            cluster.apply(namespace, &manifest);
            expected.insert((kind, name), step);
        }
        if random(8) == 0 {
            drop(controller);
            controller = local.start(cluster);
        }
    }
    let forward = Forward::to("kgents", 8420);
    let token = cluster.kgents(&["token"]);
    let mesh = Client::new(&forward.url, Some(token.trim()));
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let wanted = |kind: &str| -> Vec<(String, u64)> {
        let of_kind = expected.iter().filter(|((of, _), _)| *of == kind);
        of_kind
            .map(|((_, name), step)| (name.clone(), *step))
            .collect()
    };
    let same = |mut found: Vec<String>, mut wanted: Vec<String>| {
        found.sort();
        wanted.sort();
        (found == wanted)
            .then_some(())
            .ok_or(format!("{found:?} instead of {wanted:?}"))
    };
    let objects = || {
        cluster.json("-n chaos get kgents")["items"]
            .as_array()
            .unwrap()
            .clone()
    };
    eventually(|| {
        let agents = mesh.get("/v1/agents").json()["agents"]
            .as_array()
            .unwrap()
            .clone();
        let agents = agents
            .iter()
            .map(|one| format!("{} {}", text(&one["name"]), text(&one["description"])));
        let cards = wanted("agentcard")
            .into_iter()
            .map(|(name, step)| format!("{name} step {step}"));
        same(
            agents.filter(|one| one.starts_with("chaos-")).collect(),
            cards.collect(),
        )?;
        let ids = Client::new(&local.admin.url, Some(token.trim()))
            .get("/policies")
            .json()["ids"]
            .as_array()
            .unwrap()
            .clone();
        let policies = wanted("policy")
            .into_iter()
            .map(|(_, step)| format!("chaos/step-{step}"));
        same(
            ids.iter()
                .map(text)
                .filter(|id| id.starts_with("chaos/"))
                .collect(),
            policies.collect(),
        )?;
        for name in (0..10).map(|number| format!("chaos-{number}")) {
            let answer = mesh
                .say("/agents/b-gent", &format!("balance of {name}.chaos"))
                .json()
                .to_string();
            match expected.get(&("budget", name)) {
                Some(step) => has(answer, &format!("\"allocated\":{step},"))?,
                None => has(answer, "no-account")?,
            }
        }
        let is_settled = |one: &Value| {
            in_force(one).is_some_and(|condition| condition["status"] == "True")
                && (one["kind"] != "AgentCard" || one["status"]["health"] == "failed")
        };
        objects()
            .iter()
            .all(is_settled)
            .then_some(())
            .ok_or("a status is behind".to_owned())
    });
    let writes = || {
        let metrics = cluster.kubectl("get --raw /metrics");
        let ours = metrics.lines().filter(|line| {
            line.starts_with("apiserver_request_total") && line.contains("kgents.io")
        });
        ours.filter(|line| !line.contains("WATCH"))
            .collect::<String>()
    };
    let before = writes();
    thread::sleep(Duration::from_secs(6));
    assert_eq!(
        writes(),
        before,
        "the controller makes requests while nothing changes"
    );
    cluster.kubectl("-n chaos delete kgents --all");
    drop(controller);
    cluster.helm(&[]);
}

/// Each failure of the API gives an Event that names it, and calls go on.
pub fn faults(cluster: &Cluster) {
    let namespace = cluster.namespace("faults");
    cluster.deploy_agent(namespace, "steady");
    let forward = Forward::to("kgents", 8420);
    let pod = Client::new(&forward.url, Some(&cluster.pod_token(namespace, "default")));
    let call = || {
        assert!(
            pod.say("/agents/steady", "add 1 and 2")
                .json()
                .get("result")
                .is_some()
        )
    };
    let local = Local::new(cluster);
    let controller = local.start(cluster);
    let mut tokens = 0;
    let mut change = || {
        tokens += 1;
        cluster.apply(namespace, &budget("probe", tokens));
    };
    let faults = [
        (409, "Conflict"),
        (410, "ResourceVersionExpired"),
        (429, "TooManyRequests"),
        (AWAY, "APIServerUnavailable"),
    ];
    for (fault, reason) in faults {
        change();
        cluster.in_force(namespace, "budget/probe");
        local.proxy.set(fault);
        change();
        // The outage outlasts the Lease.
        for _ in 0..if fault == AWAY { 18 } else { 4 } {
            call();
            thread::sleep(Duration::from_secs(1));
        }
        local.proxy.set(HEALTHY);
        assert_has(cluster.event("kgents", reason), "cannot ");
        cluster.in_force(namespace, "budget/probe");
    }

    cluster.kubectl("delete clusterrolebinding kgents-controller");
    local.proxy.set(HEALTHY);
    eventually(|| {
        has(
            cluster.event("kgents", "Forbidden"),
            "agentcards.a2a.kgents.io is forbidden",
        )
    });
    eventually(|| {
        has(
            cluster.event("kgents", "Forbidden"),
            "so calls go to Services",
        )
    });
    call();
    drop(controller);
    cluster.helm(&[]);

    cluster.kubectl("delete crd pheromones.kgents.io");
    assert_has(
        cluster.event("kgents", "CRDMissing"),
        "pheromones.kgents.io",
    );
    assert_has(
        cluster.try_kgents(&["check"]).unwrap_err(),
        "its CRD is missing",
    );
    change();
    cluster.in_force(namespace, "budget/probe");
    call();

    cluster.kubectl("-n kgents scale statefulset kgents --replicas 0");
    cluster.kubectl("-n kgents wait --for delete pod/kgents-0");
    change();
    assert_has(
        cluster.reason(namespace, "budget/probe", "MeshUnavailable"),
        "kgents-admin",
    );
    cluster.helm(&[]);
    cluster.in_force(namespace, "budget/probe");
}
