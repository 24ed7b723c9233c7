//! metrics.md. A scrape lacks the metrics that have no series yet, so names and help texts are read
//! from the source. The slot `{{NAME TYPE LABEL…}}` gives the rest, and real scrapes check it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use kgents_tests::process::free_address;
use kgents_tests::scripted::Scripted;
use kgents_tests::{Agent, Client, Mesh, Sidecar, root, until};

use super::generate;
use super::markdown::{code_list, description, row};
use crate::agent_commands::fail_calls;
use crate::governance::inference::{self, chat, serving};

/// Finds each `"kgents_NAME", "HELP"` outside tests, in the files that use the Prometheus client.
fn collect(path: &Path, metrics: &mut BTreeMap<String, String>) {
    if path.is_dir() && !path.ends_with("tests") {
        for entry in fs::read_dir(path).unwrap() {
            collect(&entry.unwrap().path(), metrics);
        }
    } else if path.extension().is_some_and(|it| it == "rs") {
        let source = fs::read_to_string(path).unwrap();
        let source = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
        let names = source.split("\"kgents_").skip(1);
        for rest in names.filter(|_| source.contains("prometheus_client")) {
            let parts: Vec<&str> = rest.splitn(4, '"').collect();
            let name = format!("kgents_{}", parts[0]);
            assert_eq!(parts[1].trim(), ",", "no help text follows {name}");
            metrics.insert(name, parts[2].replace("\\\n", ""));
        }
    }
}

/// Scrapes a nucleus and a sidecar that have served some calls.
fn scrape() -> String {
    let provider = Scripted::start(inference::generate);
    let agent = Agent::start();
    let mesh = Mesh::with(serving(&[&provider], "tokens: 1000000"));
    mesh.add(&agent);
    mesh.client().say("/", "how many tokens are left?");
    fail_calls(&mesh, "parrot");
    let user = mesh.client_of("kim");
    user.post("/v1/chat/completions", &chat("m-1", true));
    let admin = free_address();
    let token = mesh.cli(&["identity", "join", "caller"]);
    let mut sidecar = Sidecar::new(&mesh, &["--join", token.stdout.trim(), "--admin", &admin]);
    sidecar.up();
    let sidecar_admin = Client::new(&format!("http://{admin}"), None);
    let nucleus = until("the status to count the calls", || {
        Some(mesh.metrics()).filter(|page| page.contains("kgents_status_agent_success_ratio{"))
    });
    format!("{nucleus}{}", sidecar_admin.get("/metrics").text())
}

/// Compares the type and the labels of every series in a scrape with the slots.
fn check(scrape: &str, slots: &BTreeMap<String, Vec<String>>) {
    let mut labels = BTreeSet::new();
    for line in scrape.lines() {
        if let Some(family) = line.strip_prefix("# TYPE ") {
            let (name, kind) = family.split_once(' ').unwrap();
            let slot = slots.get(name.trim_end_matches("_total"));
            let slot = slot.unwrap_or_else(|| panic!("{name} was not found in the source"));
            assert_eq!(slot[0], kind, "the type of {name} in metrics.md.in");
            labels = slot[1..].iter().map(String::as_str).collect();
        } else if !line.starts_with('#') {
            let series = line.split(" # ").next().unwrap().split("=\"");
            let mut found: Vec<&str> = series
                .filter_map(|it| it.rsplit(['{', ',']).next())
                .collect();
            found.pop();
            let found: BTreeSet<&str> = found.into_iter().filter(|it| *it != "le").collect();
            assert_eq!(labels, found, "the labels in metrics.md.in of {line}");
        }
    }
}

#[test]
fn the_page_of_metrics_is_current_and_agrees_with_a_scrape() {
    let mut left = BTreeMap::new();
    let mut slots = BTreeMap::new();
    collect(&root().join("host"), &mut left);
    generate("metrics", |slot| {
        let [name, kind, labels @ ..] = slot else {
            panic!("unknown slot {slot:?}");
        };
        let help = left.remove(*name);
        let help = description(name, &help.unwrap_or_else(|| panic!("{name} is no metric")));
        let words = slot[1..].iter().map(|it| (*it).to_owned());
        slots.insert((*name).to_owned(), words.collect());
        let suffix = if *kind == "counter" { "_total" } else { "" };
        row(&[
            format!("`{name}{suffix}`"),
            (*kind).to_owned(),
            code_list(labels),
            help,
        ])
    });
    assert!(left.is_empty(), "metrics.md.in has no slot for {left:?}");
    check(&scrape(), &slots);
}
