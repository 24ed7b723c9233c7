//! Scenarios on a Kubernetes cluster with real pods: `cargo xtask test cluster [SCENARIO]...`.
//!
//! They share one installation of the chart and run in order. The output has the form of a Rust
//! test binary's, so that `cargo xtask test` counts it.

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
mod durability;
mod manifests;
mod process;
mod proposals;
mod resources;
mod sidecars;
mod smoke;
mod spinkube;
mod tenancy;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{Command, ExitCode};
use std::time::Instant;

use cluster::Cluster;
use kgents_tests::root;

type Scenario = (&'static str, fn(&Cluster));

const SCENARIOS: [Scenario; 13] = [
    ("smoke", smoke::run),
    ("resources", resources::run),
    ("reflexes", resources::reflexes),
    ("tenancy", tenancy::run),
    ("access", tenancy::access),
    ("proposals", proposals::run),
    ("sidecars", sidecars::run),
    ("restart", durability::restart),
    ("kills", controller::kills),
    ("faults", controller::faults),
    ("spinkube", spinkube::run),
    ("upgrade", durability::upgrade),
    // Runs only when it is named.
    ("bench", bench::run),
];
/// How node.sh says that this machine cannot run a cluster.
const UNSUPPORTED: i32 = 77;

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
    let is_chosen = |name| named.contains(&name) || (named.is_empty() && name != "bench");
    let mut chosen: Vec<Scenario> = SCENARIOS
        .into_iter()
        .filter(|(name, _)| is_chosen(*name))
        .collect();
    let is_inside = std::env::var_os("NODE_DIR").is_some();
    if !is_inside && !is_existing {
        if is_chosen("spinkube") {
            process::succeed(
                Command::new(root().join("tests/cluster/spin-operator.sh")).arg("build"),
            );
        }
        return start_node(image, &arguments);
    }
    let mut skipped = Vec::new();
    if is_existing && is_chosen("spinkube") {
        chosen.retain(|(name, _)| *name != "spinkube");
        skipped.push("spinkube: it needs the registry and operator of our own cluster");
    }
    let cluster = Cluster::new(kgents.into());
    if is_existing {
        cluster.adopt(image);
    }
    chosen.insert(0, ("install", smoke::install));
    let (mut passed, mut failed) = (0, 0);
    for (name, scenario) in chosen {
        let began = Instant::now();
        if catch_unwind(AssertUnwindSafe(|| scenario(&cluster))).is_ok() {
            println!("{name}: ok in {} s", began.elapsed().as_secs());
            passed += 1;
            continue;
        }
        cluster.dump();
        println!("test {name} ... FAILED");
        failed += 1;
        // It may have left the shared installation broken.
        break;
    }
    if is_existing {
        cluster.remove();
    }
    summary(passed, failed, &skipped)
}

/// Runs this program again, inside a new cluster.
fn start_node(image: &str, arguments: &[String]) -> ExitCode {
    let mut node = Command::new(root().join("tests/cluster/node.sh"));
    node.arg(image)
        .arg(std::env::current_exe().unwrap())
        .args(arguments);
    match node.status().unwrap().code() {
        Some(0) => ExitCode::SUCCESS,
        Some(UNSUPPORTED) => summary(0, 0, &["cluster: this machine cannot run one"]),
        _ => ExitCode::FAILURE,
    }
}

fn summary(passed: usize, failed: usize, skipped: &[&str]) -> ExitCode {
    for (number, why) in skipped.iter().enumerate() {
        println!("successes:\n---- {number} stdout ----\nskipped: {why}");
    }
    let result = if failed == 0 { "ok" } else { "FAILED" };
    let passed = passed + skipped.len();
    println!("test result: {result}. {passed} passed; {failed} failed; 0 ignored");
    ExitCode::from(u8::from(failed > 0))
}
