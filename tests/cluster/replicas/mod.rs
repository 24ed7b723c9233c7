//! Three replicas each of an `a2a-sdk` agent and of a stateful MCP server, with and without
//! sidecars, under load: at rest, in a rolling restart, and when a pod is killed.

mod workloads;

use std::io::{BufRead as _, BufReader};
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use serde_json::Value;

use crate::cluster::{Cluster, kubectl};
use crate::process::{eventually, succeed};
pub use workloads::packages;
use workloads::{REPLICAS, Workloads};

pub fn run(cluster: &Cluster) {
    for has_sidecars in [false, true] {
        let workloads = Workloads::deploy(cluster, has_sidecars);
        eventually(|| {
            let flows = load(&workloads, || sleep(Duration::from_secs(1)));
            let failure = failed(&flows).first().map(ToString::to_string);
            failure.map_or(Ok(()), Err)
        });
        shares_are_fair(&workloads);
        a_rolling_restart_fails_nothing(&workloads);
        a_killed_pod_fails_only_its_own_work(&workloads);
        let namespace = workloads.namespace;
        cluster.kubectl(&format!("delete namespace {namespace} --wait=false"));
    }
}

/// Runs load.py for as long as `meanwhile` takes, and returns its flows.
fn load(workloads: &Workloads<'_>, meanwhile: impl FnOnce()) -> Vec<Value> {
    let namespace = workloads.namespace;
    let mesh = workloads.mesh;
    let agents = workloads.agents.join(" ");
    let mut command = kubectl(&format!(
        "-n {namespace} exec -i caller -c app -- python3 /code/load.py {mesh} {agents}"
    ));
    command.stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "started");
    meanwhile();
    drop(child.stdin.take());
    let flows = serde_json::from_str(&lines.next().unwrap().unwrap()).unwrap();
    assert!(child.wait().unwrap().success());
    flows
}

fn failed(flows: &[Value]) -> Vec<&Value> {
    flows
        .iter()
        .filter(|flow| flow["error"].is_string())
        .collect()
}

#[track_caller]
fn assert_none(what: &str, failures: &[&Value]) {
    let first: Vec<String> = failures.iter().take(12).map(ToString::to_string).collect();
    let count = failures.len();
    let first = first.join("\n");
    assert!(
        failures.is_empty(),
        "{what}: {count} flows failed:\n{first}"
    );
}

fn shares_are_fair(workloads: &Workloads<'_>) {
    let flows = load(workloads, || sleep(Duration::from_secs(30)));
    assert_none("at rest", &failed(&flows));
    for agent in &workloads.agents {
        let all = flows.iter().filter(|flow| flow["agent"] == **agent).count();
        let share = |pod: &String| flows.iter().filter(|flow| flow["pod"] == **pod).count();
        let shares: Vec<usize> = workloads.pods(agent).iter().map(share).collect();
        println!("{agent}: flows by replica {shares:?}");
        assert_eq!(shares.len(), REPLICAS);
        // Half of an even share: chance alone stays above that.
        assert!(shares.iter().all(|share| share * REPLICAS * 2 >= all));
    }
}

fn a_rolling_restart_fails_nothing(workloads: &Workloads<'_>) {
    let pods = || {
        workloads
            .agents
            .iter()
            .flat_map(|agent| workloads.pods(agent))
    };
    let old: Vec<String> = pods().collect();
    let flows = load(workloads, || {
        sleep(Duration::from_secs(5));
        workloads.kubectl("rollout restart deployment");
        workloads.wait_until_available();
        eventually(|| {
            let left = pods().find(|pod| old.contains(pod));
            left.map_or(Ok(()), |pod| Err(format!("{pod} is still there")))
        });
    });
    assert_none("in a rolling restart", &failed(&flows));
    println!(
        "{}: {} flows in a rolling restart",
        workloads.namespace,
        flows.len()
    );
}

fn a_killed_pod_fails_only_its_own_work(workloads: &Workloads<'_>) {
    let victims = workloads
        .agents
        .each_ref()
        .map(|agent| workloads.pods(agent).remove(0));
    let mut killed_at = 0.0;
    let flows = load(workloads, || {
        sleep(Duration::from_secs(10));
        kill(workloads, &victims);
        killed_at = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .unwrap()
            .as_secs_f64();
        workloads.kubectl(&format!(
            "delete pod {} --grace-period 0 --force",
            victims.join(" ")
        ));
        sleep(Duration::from_secs(10));
        workloads.wait_until_available();
    });
    let survivors = workloads
        .agents
        .iter()
        .flat_map(|agent| workloads.pods(agent));
    let begun_elsewhere: String = survivors
        .map(|pod| workloads.kubectl(&format!("logs {pod} -c app")))
        .collect();
    let was_held = |flow: &&Value| {
        flow["began"].as_f64().unwrap() < killed_at
            && !begun_elsewhere.contains(flow["id"].as_str().unwrap())
    };
    let (held, others): (Vec<_>, Vec<_>) = failed(&flows).into_iter().partition(was_held);
    assert_none("beside a killed pod", &others);
    println!(
        "{}: killed pods held {} of {} flows",
        workloads.namespace,
        held.len(),
        flows.len()
    );
}

/// Sends SIGKILL to the containers of these pods. Even a forced deletion would warn them first.
fn kill(workloads: &Workloads<'_>, pods: &[String]) {
    let ids = "{.items[*].status['initContainerStatuses','containerStatuses'][*].containerID}";
    let ids = workloads.kubectl(&format!("get pods {} -o jsonpath={ids}", pods.join(" ")));
    assert!(ids.split_whitespace().count() >= pods.len(), "{ids}");
    for id in ids.split_whitespace() {
        let mut ctr = Command::new("ctr");
        ctr.args(["-n", "k8s.io", "tasks", "kill", "--signal", "SIGKILL"]);
        succeed(ctr.arg(id.trim_start_matches("containerd://")));
    }
}
