//! `kgents stats` on a real mesh, and the generated history of the live demo.

use std::fs;
use std::process::Command;

use kgents_tests::process::{Killed, run};
use kgents_tests::scripted::Scripted;
use kgents_tests::{Client, Mesh, binary, until};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::governance::assert_has;
use crate::governance::inference::{chat, generate, serving};

const FORMULA: &str = "=SUM(1,2)<b>";

#[test]
fn stats_prints_a_table_json_and_csv_in_which_a_formula_stays_text() {
    let provider = Scripted::start(generate);
    let mut setup = serving(&[&provider], "tokens: 1000000");
    setup.yaml.push_str("currency: EUR\n");
    let mesh = Mesh::with(setup);
    let stats = |args: &[&str]| mesh.cli(&[&["stats"], args].concat()).ended(0).stdout;
    assert_has(stats(&[]), "no matching calls");

    let token = mesh.token(&["--user", "kim", "--group", FORMULA, "--group", "ops"]);
    let kim = Client::new(mesh.url(), Some(&token));
    for (model, status) in [("m-1", 200), ("m-1", 200), ("m-large", 403)] {
        let answer = kim.post("/v1/chat/completions", &chat(model, false));
        assert_eq!(answer.status, status, "{}", answer.text());
    }
    let counted = || {
        until("the calls", || {
            let stats = mesh.json(&["stats", "--by", "group"]);
            (stats["complete"] == true && stats["total"]["calls"] == 3).then_some(stats)
        })
    };
    let total = counted()["total"].take();
    assert_eq!(total["denials"], 1);
    let cost = total["cost"].as_f64().unwrap();
    assert!(cost > 0.0);

    let table = stats(&["--by", "group"]);
    for part in [
        FORMULA,
        "COST (EUR)",
        &format!("{cost:.4}"),
        "once in the total",
    ] {
        assert_has(&table, part);
    }
    assert!(table.is_ascii() && !table.contains('\u{1b}'), "{table:?}");
    assert_has(
        stats(&["--by", "model", "--limit", "1"]),
        "rows not shown: 1",
    );
    assert_has(
        stats(&["--by", "model", "--user", "lee"]),
        "no matching calls",
    );

    let csv = |more: &[&str]| {
        stats(
            &[
                &["--by", "group", "--group", FORMULA, "--format", "csv"],
                more,
            ]
            .concat(),
        )
    };
    let rows = csv(&[]);
    let steps = csv(&["--since", "3h", "--step", "1h"]);
    assert_has(&rows, &format!("\r\n\"'{FORMULA}\","));
    assert!(rows.ends_with(&format!(",{cost},\"EUR\"\r\n")), "{rows}");
    assert!(steps.matches(FORMULA).count() >= 3, "{steps}");

    assert_has(stats(&["--rebuild"]), "counting");
    assert_eq!(counted()["total"], total);
    for [flag, value] in [
        ["--since", "soon"],
        ["--tz", "Mars"],
        ["--by", "colour"],
        ["--step", "often"],
    ] {
        assert_has(&mesh.cli(&["stats", flag, value]).ended(2).stderr, value);
    }
}

/// Stops the demo with a signal, so that it stops its meshes too.
struct Demo(Killed);

impl Drop for Demo {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.0.0), Signal::TERM);
        let _ = self.0.0.wait();
    }
}

#[test]
#[ignore = "slow"]
fn the_live_demo_starts_with_a_labelled_week_that_verifies() {
    let dir = tempfile::tempdir().unwrap();
    let log = dir.path().join("demo.log");
    let mut command = Command::new(binary());
    command
        .args(["demo", "--live", "-o", "json"])
        .env("TMPDIR", dir.path())
        .env("XDG_CACHE_HOME", dir.path());
    let _demo = Demo(Killed::start(&mut command, &log));
    let ready: Value = until("the demo", || {
        let log = fs::read_to_string(&log).unwrap();
        log.lines().find_map(|line| serde_json::from_str(line).ok())
    });
    let data = ready["data"][0].as_str().unwrap();
    let kgents = |line: &str| -> Value {
        let mut command = Command::new(binary());
        command
            .args(line.split(' '))
            .args(["-o", "json", "--data", data]);
        serde_json::from_str(&run(&mut command).unwrap()).unwrap()
    };
    let spenders = until("the totals", || {
        let stats = kgents("stats --since 7d --by user --sort cost");
        (stats["complete"] == true).then_some(stats)
    });
    assert!(ready["generated_calls"].as_u64().unwrap() > 4000);
    assert_eq!(spenders["generated_calls"], ready["generated_calls"]);
    assert_eq!(spenders["rows"][0]["user"], "noor");
    let failing = kgents("stats --since 7d --until 10m --sort failures");
    assert_eq!(failing["rows"][0]["agent"], "spare");

    // Both commands fail on a trail that does not verify.
    kgents("audit verify");
    let days = "--start 2025-01-01 --end 2035-01-01";
    let report = kgents(&format!("compliance report {days}"));
    assert_eq!(report["audit"]["gaps"], 0);
    // Only the live traffic of `eve` is unusual.
    for anomaly in report["anomalies"].as_array().unwrap() {
        assert_has(anomaly["caller"].as_str().unwrap(), "/users/eve");
    }
}
