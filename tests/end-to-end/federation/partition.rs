//! Three clusters in network namespaces on one bridge, partitioned with nftables.

use std::process::{Child, Command, Stdio};

use kgents_tests::process::{has, run};
use kgents_tests::{Mesh, Setup, binary, until};

use super::{add_gdpr_agent, agent_of, join, setup_at, until_gone, until_health, until_peer};

const AGENT: &str = "127.0.0.1:9999";
/// Makes the user namespace that owns a test's networks.
const UNSHARE: &str = "unshare --user --map-root-user";
/// A user's PATH may omit `ip` and `nft`.
const ADMIN_PATH: &str = "PATH=$PATH:/usr/sbin:/sbin";

/// Whether these programs are installed, and `probe` succeeds in a new network namespace. If not,
/// this prints the line that marks the test as skipped.
fn is_supported(programs: &[&str], probe: &str) -> bool {
    let mut programs = ["unshare", "nsenter", "ip"].iter().chain(programs);
    if !programs.all(|program| has(program)) {
        return false;
    }
    let unshare = split_words(UNSHARE);
    let mut command = Command::new(&unshare[0]);
    command.args(&unshare[1..]).args(["--net", "sh", "-ec"]);
    let probed = run(command.arg(format!("{ADMIN_PATH}; {probe}")));
    if let Err(output) = &probed {
        let why = output.lines().next().unwrap_or_default();
        println!("skipped: network-namespaces: {why}");
    }
    probed.is_ok()
}

/// A process that is killed when this is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn spawn(split_words: &[String]) -> Process {
    Process(
        Command::new(&split_words[0])
            .args(&split_words[1..])
            .stdout(Stdio::null())
            .spawn()
            .unwrap(),
    )
}

fn split_words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// A network namespace, which lasts as long as its process.
struct Namespace(Process);

impl Namespace {
    fn new(launcher: &str) -> Self {
        let process = spawn(&split_words(&format!("{launcher} --net sleep 3600")));
        let name = format!("/proc/{}/comm", process.0.id());
        until("a network namespace", || {
            std::fs::read_to_string(&name)
                .ok()
                .filter(|name| name == "sleep\n")
        });
        Self(process)
    }

    fn enter(&self) -> String {
        format!(
            "nsenter --target {} --user --net --preserve-credentials",
            self.0.0.id()
        )
    }

    fn run(&self, script: &str) {
        let enter = split_words(&self.enter());
        let script = format!("{ADMIN_PATH}; {script}");
        let ran = Command::new(&enter[0])
            .args(&enter[1..])
            .args(["sh", "-ec", &script])
            .output()
            .unwrap();
        assert!(
            ran.status.success(),
            "{script}: {}",
            String::from_utf8_lossy(&ran.stderr)
        );
    }

    /// Drops incoming packets from these addresses. Replaces earlier rules.
    fn block(&self, addresses: &str) {
        self.run(&format!(
            "nft 'flush ruleset; table ip cut {{ chain in {{ type filter hook input priority 0; ip saddr {{ {addresses} }} drop; }}; }}'"
        ));
    }
}

fn cluster(hub: &Namespace, name: &str, number: u8) -> (Mesh, Process, Namespace) {
    let namespace = Namespace::new(&format!("{} unshare", hub.enter()));
    hub.run(&format!("ip link add v{number} type veth peer name eth0 netns {}; ip link set v{number} master hub up", namespace.0.0.id()));
    namespace.run(&format!(
        "ip link set lo up; ip address add 10.25.0.{number}/24 dev eth0; ip link set eth0 up"
    ));
    let launcher = split_words(&namespace.enter());
    let agent = spawn(
        &[
            launcher.clone(),
            vec![binary().display().to_string()],
            split_words(&format!("demo --agent --listen {AGENT}")),
        ]
        .concat(),
    );
    let mesh = Mesh::with(Setup {
        launcher,
        ..setup_at(name, &format!("10.25.0.{number}:8425"), "")
    });
    until("the agent", || {
        (mesh
            .cli(&["agents", "add", &format!("http://{AGENT}")])
            .code
            == 0)
            .then_some(())
    });
    (mesh, agent, namespace)
}

#[test]
fn local_calls_work_during_a_partition_and_clusters_converge_after_it() {
    let _folder = kgents_tests::keep_state_in_folder();
    let probe = "ip link add hub type bridge; ip link add v1 type veth peer name v2; \
        nft 'table ip cut { chain in { type filter hook input priority 0; }; }'";
    if !is_supported(&["nft"], probe) {
        return;
    }
    let hub = Namespace::new(UNSHARE);
    hub.run("ip link add hub type bridge; ip link set hub up");
    let [(us, _a, _us), (eu, _b, network), (apac, _c, _apac)] =
        [("us", 1), ("eu", 2), ("apac", 3)].map(|(name, number)| cluster(&hub, name, number));
    let can_add = |mesh: &Mesh, agent: &str| {
        mesh.cli(&["call", agent, "add 12 and 30"])
            .stdout
            .contains("42")
    };
    let url = format!("http://{AGENT}/");
    join(&eu, &us);
    join(&apac, &us);
    add_gdpr_agent(&eu, "old", &url);
    until_health(&us, "old--eu", "healthy");
    assert!(can_add(&us, "calc--eu"));

    network.block("10.25.0.1, 10.25.0.3");
    // A slow test may miss the seconds in which the agent is degraded.
    let unhealthy = until("the partition to be noticed", || {
        agent_of(&us, "calc--eu").filter(|agent| agent["health"] != "healthy")
    });
    let is_stale = unhealthy["health_reason"]
        .as_str()
        .unwrap()
        .starts_with("stale");
    assert_eq!(is_stale, unhealthy["health"] == "degraded", "{unhealthy}");
    until_health(&us, "calc--eu", "failed");
    until_peer(&eu, "us", "state", "unavailable");
    assert!(
        [&us, &eu, &apac].iter().all(|mesh| can_add(mesh, "calc")) && can_add(&us, "calc--apac")
    );
    assert!(
        eu.cli(&["ask", "What is the sum of 17 and 391?"])
            .stdout
            .contains("408")
    );
    assert!(!can_add(&us, "calc--eu"));
    eu.cli(&["agents", "remove", "old"]).ended(0);
    add_gdpr_agent(&eu, "new", &url);
    add_gdpr_agent(&us, "new", &url);

    // `us` and `eu` now connect only through `apac`: gossip arrives, but calls fail.
    network.block("10.25.0.1");
    until_gone(&us, "old--eu");
    until_health(&us, "new--eu", "failed");

    network.run("nft flush ruleset");
    for (mesh, names) in [
        (&us, ["new--eu", "calc--apac"]),
        (&eu, ["new--us", "calc--apac"]),
        (&apac, ["new--eu", "new--us"]),
    ] {
        names
            .into_iter()
            .for_each(|name| drop(until_health(mesh, name, "healthy")));
        assert!(agent_of(mesh, "old--eu").is_none());
        mesh.verified();
    }
    assert!(can_add(&us, "calc--eu") && can_add(&eu, "calc--us"));
}

/// This test is in this file because it needs a non-loopback address.
#[test]
#[ignore = "slow"]
fn with_tls_required_only_this_machine_may_use_plaintext() {
    let _folder = kgents_tests::keep_state_in_folder();
    if !is_supported(&["python3"], "ip link set lo up") {
        return;
    }
    let namespace = Namespace::new(UNSHARE);
    namespace.run("ip link set lo up; ip address add 10.25.0.1/32 dev lo");
    let launcher = split_words(&namespace.enter());
    let listen = Some("0.0.0.0:8420".to_owned());
    let mesh = Mesh::with(Setup {
        yaml: "tls: { required: true }".to_owned(),
        launcher,
        listen,
        ..Setup::default()
    });
    let status = |host: &str, path: &str, expected: u16| {
        let request =
            format!("c = http.client.HTTPConnection('{host}', 8420); c.request('GET', '{path}')");
        namespace.run(&format!("python3 -c \"import http.client; {request}; assert c.getresponse().status == {expected}\""));
    };
    status("127.0.0.1", "/v1/agents", 401);
    status("10.25.0.1", "/v1/agents", 403);
    status("10.25.0.1", "/readyz", 200);
    drop(mesh);
}
