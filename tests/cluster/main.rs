//! Scenarios on a Kubernetes cluster with real pods: `cargo xtask test cluster [SCENARIO]...`.
//!
//! They share one installation of the chart and run in order. A failure may leave it broken, so
//! the remaining scenarios get a new cluster. The output has the form of a Rust test binary's, so
//! that `cargo xtask test` counts it.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on should stop where it stands"
)]

mod bench;
mod cluster;
mod controller;
mod database;
mod durability;
mod manifests;
mod mixed;
mod process;
mod proposals;
mod readiness;
mod replicas;
mod resources;
mod services;
mod sidecars;
mod smoke;
mod spinkube;
mod tenancy;

use std::collections::BTreeMap;
use std::fs;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::process::{Command, ExitCode};
use std::time::Instant;

use cluster::Cluster;
use kgents_tests::process::is_installed;
use kgents_tests::root;

type Scenario = (&'static str, fn(&Cluster));
/// Whether each scenario that has started has passed.
type Results = BTreeMap<String, bool>;

/// Runs first in every cluster.
const INSTALL: Scenario = ("install", smoke::install);
const SCENARIOS: [Scenario; 18] = [
    ("smoke", smoke::run),
    ("resources", resources::run),
    ("headless", services::headless),
    ("labels", services::labels),
    ("reflexes", resources::reflexes),
    ("readiness", readiness::run),
    ("tenancy", tenancy::run),
    ("access", tenancy::access),
    ("proposals", proposals::run),
    ("sidecars", sidecars::run),
    ("replicas", replicas::run),
    ("restart", durability::restart),
    ("kills", controller::kills),
    ("faults", controller::faults),
    ("spinkube", spinkube::run),
    ("upgrade", durability::upgrade),
    // Runs only when it is named.
    ("bench", bench::run),
    // Last, since the mesh does not return to its volume.
    ("database", database::run),
];
/// Names the file of [`Results`] for this program's second process, which runs inside the cluster.
const RESULTS_FILE: &str = "CLUSTER_RESULTS";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [_, image, _, kgents, rest @ ..] = &arguments[..] else {
        panic!("usage: cluster --image FILE --kgents FILE [--existing] [SCENARIO]...");
    };
    let is_existing = rest.iter().any(|word| word == "--existing");
    let named: Vec<&str> = rest
        .iter()
        .map(String::as_str)
        .filter(|word| *word != "--existing")
        .collect();
    let names = SCENARIOS.map(|(name, _)| name);
    if let Some(unknown) = named.iter().find(|name| !names.contains(name)) {
        eprintln!("no scenario `{unknown}`; there are {}", names.join(", "));
        return ExitCode::FAILURE;
    }
    let results_file = std::env::var_os(RESULTS_FILE);
    let runs_all = named.is_empty() && results_file.is_none();
    let mut chosen = SCENARIOS.to_vec();
    chosen.retain(|(name, _)| named.contains(name) || (runs_all && *name != "bench"));
    if let Some(file) = results_file {
        run_until_failure(&Cluster::new(kgents.into()), &chosen, file.as_ref());
        return ExitCode::SUCCESS;
    }
    let mut skipped = Vec::new();
    chosen.retain(|(name, _)| {
        let prepared = prepare(name, is_existing);
        prepared.map_err(|why| skipped.push(why)).is_ok()
    });
    let file = tempfile::NamedTempFile::new().unwrap();
    let mut results = Results::new();
    let why_stopped = loop {
        // The installation has failed if the cluster does not even start.
        results.insert(INSTALL.0.to_owned(), false);
        write_results(file.path(), &results);
        if is_existing {
            let cluster = Cluster::new(kgents.into());
            cluster.adopt(image);
            run_until_failure(&cluster, &chosen, file.path());
            cluster.remove();
        } else {
            let mut node = node_script();
            node.arg(image).arg(std::env::current_exe().unwrap());
            node.args(["--image", image, "--kgents", kgents]);
            node.args(chosen.iter().map(|(name, _)| name));
            node.env(RESULTS_FILE, file.path()).status().unwrap();
        }
        results = read_results(file.path());
        chosen.retain(|(name, _)| !results.contains_key(*name));
        if !results[INSTALL.0] {
            break "the cluster did not start, or the chart did not install";
        }
        if is_existing || chosen.is_empty() {
            break "an earlier scenario failed in the cluster of KUBECONFIG";
        }
        println!("cluster: starting a new one for {} scenarios", chosen.len());
    };
    skipped.extend(
        chosen
            .iter()
            .map(|(name, _)| format!("{name}: {why_stopped}")),
    );
    summary(&results, &skipped)
}

/// Gets what a scenario needs from outside the cluster. Fails with `NAME: reason` if it cannot run.
fn prepare(name: &str, is_existing: bool) -> Result<(), String> {
    let why = match name {
        "spinkube" if is_existing => "it needs the registry and operator of our own cluster",
        "spinkube" if !is_installed("go") => "go is not installed",
        "spinkube" if !is_installed("docker-registry") => "docker-registry is not installed",
        "spinkube" => {
            let script = root().join("tests/cluster/spin-operator.sh");
            process::succeed(Command::new(script).arg("build"));
            return Ok(());
        }
        "replicas" if is_existing => "it mounts folders of the node of our own cluster",
        "replicas" => {
            return replicas::packages()
                .map(drop)
                .map_err(|why| format!("{name}: {why}"));
        }
        "database" if is_existing || kgents_tests::Postgres::start().is_none() => {
            return Err("cluster: `database` needs PostgreSQL, and our own cluster".to_owned());
        }
        _ => return Ok(()),
    };
    Err(format!("{name}: {why}"))
}

/// Installs the chart, runs scenarios up to the first that fails, and adds their results to `file`.
fn run_until_failure(cluster: &Cluster, scenarios: &[Scenario], file: &Path) {
    let mut results = read_results(file);
    let mut record = |name: &str, has_passed| {
        results.insert(name.to_owned(), has_passed);
        write_results(file, &results);
    };
    for (name, scenario) in [INSTALL].iter().chain(scenarios) {
        println!("{name}: started");
        // A scenario that kills this process has failed too.
        record(name, false);
        let began = Instant::now();
        let has_passed = catch_unwind(AssertUnwindSafe(|| scenario(cluster))).is_ok();
        record(name, has_passed);
        let result = verdict(has_passed);
        println!("{name}: {result} in {} s", began.elapsed().as_secs());
        if !has_passed {
            return cluster.dump();
        }
    }
}

fn read_results(file: &Path) -> Results {
    serde_json::from_slice(&fs::read(file).unwrap()).unwrap()
}

fn write_results(file: &Path, results: &Results) {
    fs::write(file, serde_json::to_vec(results).unwrap()).unwrap();
}

fn node_script() -> Command {
    Command::new(root().join("tests/cluster/node.sh"))
}

/// Prints one line for each scenario, and the counts.
fn summary(results: &Results, skipped: &[String]) -> ExitCode {
    for (name, has_passed) in results {
        println!("test {name} ... {}", verdict(*has_passed));
    }
    for why in skipped {
        println!("skipped: {why}");
    }
    let passed = results.values().filter(|has_passed| **has_passed).count();
    let failed = results.len() - passed;
    let ignored = skipped.len();
    let result = verdict(failed == 0);
    println!("test result: {result}. {passed} passed; {failed} failed; {ignored} ignored");
    ExitCode::from(u8::from(failed > 0))
}

fn verdict(has_passed: bool) -> &'static str {
    if has_passed { "ok" } else { "FAILED" }
}
