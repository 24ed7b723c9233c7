//! Reports, proofs, search and export, on generated audit trails and on a running mesh.

mod administration;
mod completeness;
mod repeated;

use std::fs;
use std::process::Command;

use kgents_tests::generated_trail::{CROSS_CLUSTER, DAY_MS, DENIALS, START_MS, TrailWriter, deny};
use kgents_tests::{Agent, CommandOutput, Mesh, Setup, root, until};
use serde_json::{Value, json};

const DECEMBER: [&str; 6] = [
    "compliance",
    "report",
    "--start",
    "2025-12-01",
    "--end",
    "2025-12-11",
];

fn stopped_mesh(write: impl FnOnce(TrailWriter)) -> Mesh {
    let mesh = Mesh::folders(Setup::default());
    write(TrailWriter::open(&mesh.data(), "eu"));
    mesh
}

fn report(mesh: &Mesh, extra_args: &[&str]) -> CommandOutput {
    mesh.cli(&[&DECEMBER, extra_args].concat())
}

fn verify(mesh: &Mesh, document: &Value) -> CommandOutput {
    fs::write(
        mesh.scratch().join("it.json"),
        format!("\u{feff}{document:#}\r\n"),
    )
    .unwrap();
    mesh.cli(&["compliance", "verify", "it.json"])
}

#[test]
#[ignore = "slow"]
fn the_report_of_a_large_trail_has_the_known_figures_and_duckdb_agrees() {
    let mesh = stopped_mesh(|trail| trail.fill(1_247_892));
    let found = mesh.json(&DECEMBER);
    let calls = &found["interactions"];
    assert_eq!(
        [&calls["total"], &calls["cross_cluster"], &calls["denials"]],
        [1_247_892, CROSS_CLUSTER, DENIALS]
    );
    assert_eq!(
        found["audit"],
        json!({ "events": 1_247_892, "with_trace": 1_247_892, "gaps": 0 })
    );
    assert_eq!(
        found["erasures"],
        json!({ "requests": 3, "completed": 3, "pending": [] })
    );
    let anomalies = found["anomalies"].as_array().unwrap();
    let texts: Vec<_> = anomalies
        .iter()
        .map(|one| format!("{} {}", one["date"], one["text"]).replace('"', ""))
        .collect();
    assert_eq!(
        texts,
        [
            "2025-12-05 b-gent accessed l-gent 10x normal rate",
            "2025-12-08 unknown-agent attempted access (blocked)"
        ]
    );
    assert_duckdb_agrees(&mesh, &found);
}

#[test]
#[ignore = "slow"]
fn duckdb_computes_the_figures_of_a_report_from_the_exported_trail() {
    let mesh = stopped_mesh(|trail| trail.fill(20_000));
    assert_duckdb_agrees(&mesh, &mesh.json(&DECEMBER));
}

/// Exports the trail as Parquet, and compares DuckDB's figures with those of the report.
fn assert_duckdb_agrees(mesh: &Mesh, found: &Value) {
    let anomalies = found["anomalies"].as_array().unwrap();
    mesh.cli(&["audit", "export", "events.parquet"]).ended(0);
    let folder = root().join("tests/end-to-end/compliance");
    let python = match kgents_tests::python::python(&folder.join("requirements.txt")) {
        Ok(python) => python,
        Err(why) => return println!("skipped: duckdb: {why}"),
    };
    let script = "import duckdb, sys; duckdb.execute('SET enable_progress_bar = false'); print(duckdb.execute(open(sys.argv[1]).read(), {'file': sys.argv[2]}).fetchone()[0])";
    let ran = Command::new(python)
        .args(["-c", script])
        .arg(folder.join("figures.sql"))
        .arg(mesh.scratch().join("events.parquet"))
        .output()
        .unwrap();
    let figures: Value = serde_json::from_slice(&ran.stdout)
        .unwrap_or_else(|_| panic!("{}", String::from_utf8_lossy(&ran.stderr)));
    for (name, value) in figures
        .as_object()
        .unwrap()
        .iter()
        .filter(|(name, _)| *name != "anomalies")
    {
        assert_eq!(
            ["interactions", "residency", "erasures", "audit"]
                .iter()
                .find_map(|section| found[section].get(name)),
            Some(value),
            "{name}"
        );
    }
    assert_eq!(
        figures["anomalies"],
        anomalies
            .iter()
            .map(|one| json!({ "date": one["date"], "count": one["count"] }))
            .collect::<Value>()
    );
}

#[test]
#[ignore = "slow"]
fn a_report_is_recomputed_after_the_trail_has_grown_and_a_changed_figure_is_named() {
    let mesh = stopped_mesh(|trail| trail.fill(20_000));
    let mut signed = mesh.json(&DECEMBER);
    assert!(
        report(&mesh, &[]).stdout.contains(
            "Policy denials: 47 (0.23%)\n\nDATA RESIDENCY\nEU data processed in EU: 100%"
        )
    );
    TrailWriter::open(&mesh.data(), "eu").call(START_MS, ("late", "b-gent"), |_| ());
    assert!(
        verify(&mesh, &signed)
            .ended(0)
            .stdout
            .contains("signed by kgents/eu/audit")
    );
    assert!(
        verify(&stopped_mesh(|trail| trail.fill(20_000)), &signed)
            .ended(1)
            .stderr
            .contains("another key")
    );

    let mut first_version = signed.clone();
    first_version["version"] = json!(1);
    first_version["erasures"] = Value::Null;
    first_version.as_object_mut().unwrap().remove("spending");
    first_version["proof"]["signature"] = Value::Null;
    verify(&mesh, &first_version).ended(0);
    first_version["proof"]["checkpoints"][0]["expired"] = json!(1);
    assert!(
        verify(&mesh, &first_version)
            .ended(1)
            .stderr
            .contains("have not expired")
    );

    let mut newer = mesh.json(&DECEMBER);
    newer["proof"]["signature"] = signed["proof"]["signature"].clone();
    assert!(verify(&mesh, &newer).ended(1).stderr.contains("signature"));
    signed["interactions"]["denials"] = json!(4);
    assert!(
        verify(&mesh, &signed)
            .ended(1)
            .stderr
            .contains("`interactions.denials` is 4 in the report, but 47")
    );

    let event = signed["anomalies"][1]["events"][0].as_str().unwrap();
    let mut proof = mesh.json(&["audit", "prove", event]);
    verify(&Mesh::folders(Setup::default()), &proof).ended(0);
    proof["record"] = proof["record"]
        .as_str()
        .unwrap()
        .replace("DENIED", "ALLOWED")
        .into();
    verify(&mesh, &proof).ended(1);
    mesh.cli(&["audit", "prove", "evt-none"]).ended(1);
}

#[test]
fn damage_reversed_dates_and_an_empty_period_give_no_numbers() {
    let mesh = stopped_mesh(|mut trail| trail.call(START_MS - 1, ("a", "b"), |_| ()));
    let empty = mesh.json(&DECEMBER);
    assert_eq!(
        [
            &empty["interactions"],
            &empty["residency"],
            &empty["audit"],
            &empty["anomalies"]
        ],
        [&Value::Null; 4]
    );
    assert!(
        report(&mesh, &[])
            .stdout
            .contains("! The period has no events.\n\nAGENT INTERACTIONS\nTotal: no data")
    );
    assert!(
        report(&mesh, &["--tz", "Europe/Berlin"])
            .stdout
            .contains("Total: 1\n")
    );
    assert!(
        report(&mesh, &["--tz", "Mars"])
            .ended(2)
            .stderr
            .contains("time zone")
    );
    assert!(
        mesh.cli(&[
            "compliance",
            "report",
            "--start",
            "2025-12-11",
            "--end",
            "2025-12-01"
        ])
        .ended(2)
        .stderr
        .contains("is after")
    );
    report(&mesh, &["--trail", "nowhere"]).ended(1);

    let files = fs::read_dir(mesh.data().join("audit"))
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let segment = files
        .into_iter()
        .find(|path| path.extension().is_some_and(|extension| extension == "log"))
        .unwrap();
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes
        .windows(7)
        .position(|word| word == b"ALLOWED")
        .unwrap();
    bytes[at] = b'a';
    fs::write(segment, bytes).unwrap();
    let refused = report(&mesh, &[]).ended(1);
    assert!(
        refused.stdout.is_empty() && refused.stderr.contains("damaged"),
        "{}",
        refused.stderr
    );
}

#[test]
fn every_kind_of_anomaly_and_gap_is_found_and_names_are_escaped() {
    const NAME: &str = "=1+1<script>\"|\n";
    let mesh = stopped_mesh(|mut trail| {
        trail.call(START_MS - 20 * DAY_MS, ("rare", "b"), |_| ());
        for number in 0..25 {
            trail.call(START_MS + number, ("rare", "b"), |_| ());
            trail.call(START_MS + DAY_MS + number, ("rare", "secret"), deny);
        }
        trail.call(START_MS + 2 * DAY_MS, (NAME, "b"), |spec| {
            spec.processing = kgents_audit::Processing {
                sent: true,
                data_class: Some("eu".to_owned()),
                to_region: Some("europa".to_owned()),
                ..Default::default()
            };
        });
        trail.call(START_MS, ("pod", "sidecar:pod"), |spec| {
            (spec.action.kind, spec.action.method) = ("GAP".into(), "Sidecar".into())
        });
    });
    let found = mesh.json(&DECEMBER);
    let kinds: Vec<_> = found["anomalies"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| &one["kind"])
        .collect();
    assert_eq!(kinds, ["rate", "denial_burst", "first_seen"]);
    assert_eq!(
        [
            &found["interactions"]["total"],
            &found["audit"]["gaps"],
            &found["residency"]["elsewhere"]
        ],
        [51, 1, 1]
    );
    assert_eq!(
        found["residency"]["violations"][0]["event"],
        found["anomalies"][2]["events"][0]
    );
    assert!(
        report(&mesh, &[])
            .stdout
            .lines()
            .nth(2)
            .unwrap()
            .starts_with("! Gap")
    );
    let render = |format| report(&mesh, &["--format", format]).ended(0).stdout;
    assert!(!render("html").contains("<script") && render("html").contains("=1+1&lt;script&gt;"));
    assert!(render("markdown").contains("=1+1\\<script\\>\"\\|\u{fffd}"));
    assert!(render("csv").contains(",\"'=1+1<script>\"\"|\n accessed"));
}

#[test]
fn declared_data_classes_are_audited_searchable_and_exported() {
    let mesh = Mesh::with(Setup {
        yaml: "region: us-west-1\nupstreams: { allow: [loopback] }\n".to_owned(),
        ..Setup::default()
    });
    let agent = Agent::start();
    mesh.add(&agent);
    let client = mesh
        .client()
        .with("x-kgents-data-class", "eu-personal")
        .with("x-kgents-purpose", "support");
    client.say("/agents/parrot", "use 7");
    let task = client.say("/agents/parrot", "begin").json()["result"]["task"]["id"].clone();
    client.rpc("/", "GetTask", &json!({ "id": task }));
    mesh.client_of("ada").say("/agents/b-gent", "hello");
    let search = |extra_args: &[&str]| mesh.json(&[&["audit", "search"], extra_args].concat());
    until("the denial to be signed", || {
        (search(&["--caller", "ada", "--outcome", "DENIED"])["matches"] == 1).then_some(())
    });
    assert_eq!(search(&["--task", task.as_str().unwrap()])["matches"], 2);
    let first = &search(&["--target", "parrot", "-n", "3"])["events"][0]["spec"];
    let expected = json!({ "data_class": "eu-personal", "purpose": "support", "from_region": "us-west-1", "to_region": "us-west-1", "sent": true, "tokens": 7 });
    assert_eq!(first["processing"], expected);
    let trace = first["trace"]["trace_id"].as_str().unwrap();
    let export = |format| {
        mesh.cli(&["audit", "export", "-", "--format", format, "--trace", trace])
            .ended(0)
            .json()
    };
    assert_eq!(export("jsonl")["spec"], *first);
    assert_eq!(
        (&export("ocsf")["type_uid"], &export("ocsf")["trace"]["uid"]),
        (&json!(600_301), &json!(trace))
    );
    mesh.cli(&["audit", "export", "mesh/mesh.yaml"]).ended(1);
    mesh.cli(&["audit", "export", "events.csv"]).ended(2);
    assert_eq!(
        mesh.json(&[
            "compliance",
            "report",
            "--start",
            "2025-01-01",
            "--end",
            "9000-01-01"
        ])["residency"]["elsewhere"],
        3
    );
}
