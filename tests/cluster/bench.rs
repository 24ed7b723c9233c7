//! Measures how soon AgentCards are routable, and the memory of both processes.

use std::time::{Duration, Instant};

use kgents_tests::http::Client;
use kgents_tests::process::free_port;
use serde_json::json;

use crate::cluster::{Cluster, kubectl};
use crate::manifests::resource;
use crate::process::{Daemon, Forward, eventually};

const SUBJECTS: [&str; 10] = [
    "invoices",
    "flights",
    "contracts",
    "recipes",
    "servers",
    "patients",
    "parcels",
    "songs",
    "loans",
    "tickets",
];

/// Resident memory of the processes with this argument, if they run on this machine.
fn memory_mib(argument: &str) -> usize {
    let processes = std::fs::read_dir("/proc").unwrap().flatten();
    let resident = |process: std::fs::DirEntry| {
        let read = |name| std::fs::read_to_string(process.path().join(name)).ok();
        read("cmdline")
            .filter(|line| line.starts_with(&format!("/usr/local/bin/kgents\0{argument}\0")))?;
        read("status")?
            .split("VmRSS:")
            .nth(1)?
            .split_whitespace()
            .next()?
            .parse::<usize>()
            .ok()
    };
    processes.filter_map(resident).sum::<usize>() / 1024
}

pub fn run(cluster: &Cluster) {
    cluster.namespace("bench");
    let forward = Forward::to("kgents", 8420);
    let port = free_port();
    let mesh = Client::new(&forward.url, Some(cluster.kgents(&["token"]).trim()));
    let _proxy = Daemon::start(&mut kubectl(&format!("proxy --port {port}")));
    let api = Client::new(&format!("http://127.0.0.1:{port}"), None);
    eventually(|| {
        api.request("GET", "/version")
            .try_send()
            .map_err(|error| error.to_string())
    });
    let create = |number: usize| {
        let subject = SUBJECTS[number % SUBJECTS.len()];
        let spec = json!({
            "description": format!("Manages the {subject} of office {number}"),
            "interfaces": [{ "url": "http://agents" }],
            "skills": [{ "id": "find", "description": format!("Finds {subject} in office {number}") }],
        });
        let card =
            serde_json::from_str(&resource("AgentCard", &format!("bench-{number}"), &spec)[4..])
                .unwrap();
        assert_eq!(
            api.post("/apis/a2a.kgents.io/v1/namespaces/bench/agentcards", &card)
                .status,
            201
        );
    };
    let until_routable = |number: usize| {
        while mesh.get(&format!("/v1/agents/bench-{number}")).status != 200 {
            std::thread::sleep(Duration::from_millis(5));
        }
    };
    let report = |what: String| {
        println!(
            "bench: {what}; nucleus {} MiB, controller {} MiB",
            memory_mib("up"),
            memory_mib("controller")
        );
    };
    let mut times: Vec<Duration> = (0..21)
        .map(|number| {
            let began = Instant::now();
            create(number);
            until_routable(number);
            began.elapsed()
        })
        .collect();
    times.sort();
    report(format!(
        "one card routable after {:.0?} (median), {:.0?} (worst)",
        times[10], times[20]
    ));
    let began = Instant::now();
    let mut created = times.len();
    for total in [1_000, 3_000, 10_000] {
        std::thread::scope(|threads| {
            for first in 0..4 {
                threads.spawn(move || (created + first..total).step_by(4).for_each(create));
            }
        });
        let applied = began.elapsed();
        (total - 8..total).for_each(until_routable);
        created = total;
        report(format!(
            "{total} cards created after {applied:.1?}, routable after {:.1?}",
            began.elapsed()
        ));
    }
    let page = Forward::to("kgents-admin", 8421);
    let is_embedded = || {
        let metrics = Client::new(&page.url, None).get("/metrics").body;
        let metrics = String::from_utf8_lossy(&metrics).into_owned();
        metrics
            .lines()
            .any(|line| line.starts_with("kgents_agents_without_vectors") && line.ends_with(" 0"))
    };
    while !is_embedded() {
        std::thread::sleep(Duration::from_secs(1));
    }
    report(format!("all texts embedded after {:.1?}", began.elapsed()));
}
