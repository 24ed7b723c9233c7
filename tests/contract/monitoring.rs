//! The agents decider judges anomalies and alerts at any size, and its failure hides none.

use kgents_audit::AgentAuditEvent;
use kgents_audit::calls::Calls;
use kgents_compliance::{LiveDetector, Report, Row, Settings, Trails};
use kgents_engine::deciders::Replacement;
use kgents_engine::deciders::agents::alerting::Budget;
use kgents_engine::{Agents, ArtifactFiles, Engine, EngineConfig};
use kgents_tests::generated_trail::{START_MS, TrailWriter, deny};
use kgents_tests::{components, root};
use serde_json::{Value, json};
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};

use crate::deciders::DECIDERS;

/// The decider, replaced by a component whose functions all trap.
fn trapping() -> Agents {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(root().join("wit/agents")).unwrap();
    let world = resolve
        .select_world(&[package], Some("monitoring-agents"))
        .unwrap();
    let mut module = dummy_module(
        &resolve,
        world,
        ManglingAndAbi::Standard32,
        wit_component::IndexType::I32,
    );
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let wasm = ComponentEncoder::default()
        .module(&module)
        .unwrap()
        .encode()
        .unwrap();
    let files = ArtifactFiles::read(&components(), "agents").unwrap();
    let engine = Engine::new(EngineConfig::default()).unwrap();
    let decider = Agents::load(&engine, &files.artifact()).unwrap();
    let replacement =
        Replacement::compile(decider.replaceable(), "trap.wasm", &wasm, None).unwrap();
    decider.replaceable().replace(Some(&replacement)).unwrap();
    decider
}

/// A denial of `caller`.
fn denial(caller: &str, kind: &str, reason: &str) -> AgentAuditEvent {
    let spec = json!({
        "timestamp": "2025-12-11T14:30:52.123Z",
        "agent": { "name": caller, "svid": caller, "cluster": "eu" },
        "action": { "type": kind, "target": "bank", "method": "Mcp", "input_hash": "", "approval": "apr-1" },
        "decision": { "outcome": "DENIED", "policy": "", "policies_checked": [], "latency_ms": 0, "reason": reason },
        "trace": { "trace_id": "", "span_id": "" },
    });
    AgentAuditEvent::new("evt-1", serde_json::from_value(spec).unwrap())
}

fn row(event: &AgentAuditEvent) -> Row<'_> {
    Row::new(event, ("eu", 0), &mut Calls::default(), |_| false).unwrap()
}

/// The report of a trail in which each of so many callers is denied once.
fn report(callers: u64, decider: &Agents) -> Result<Value, kgents_compliance::Error> {
    let data = tempfile::tempdir().unwrap();
    let mut trail = TrailWriter::open(data.path(), "eu");
    for number in 0..callers {
        trail.call(
            START_MS + number,
            (&format!("caller-{number}"), "bank"),
            deny,
        );
    }
    drop(trail);
    let trails = Trails::open(&[data.path().join("audit").as_path().into()], None).unwrap();
    let settings = Settings {
        start: "2025-12-01".into(),
        end: "2025-12-01".into(),
        time_zone: "UTC".into(),
        residency: "eu".into(),
    };
    Report::compute(&trails, settings, decider).map(|report| json!(report))
}

#[test]
fn a_report_has_the_anomalies_of_every_batch() {
    let report = report(2500, &DECIDERS.agents).unwrap();
    let anomalies = report["anomalies"].as_array().unwrap();
    assert_eq!(anomalies.len(), 2500);
    for anomaly in anomalies {
        let (_, name) = anomaly["caller"]
            .as_str()
            .unwrap()
            .rsplit_once('/')
            .unwrap();
        assert_eq!(
            anomaly["text"],
            format!("{name} attempted access (blocked)")
        );
    }
}

#[test]
fn long_names_do_not_exhaust_the_deciders_memory() {
    let now = row(&denial("ada", "INVOKE", "DENIED")).time;
    let mut detector = LiveDetector::new(now);
    for number in 0..1024 {
        let mut event = denial(&number.to_string(), "INVOKE", "DENIED");
        event.spec.agent.name = "a".repeat(64 * 1024).into();
        detector.add(&row(&event));
    }
    assert_eq!(
        detector.take_new(&DECIDERS.agents, now).unwrap().len(),
        1024
    );
}

#[test]
fn a_failing_decider_fails_a_report() {
    let error = report(1, &trapping()).unwrap_err();
    assert_eq!(error.code(), "decider-trapped");
}

#[test]
fn anomalies_that_a_decider_failed_to_judge_are_found_once_it_works() {
    let decider = trapping();
    let event = denial("ada", "INVOKE", "LOOP_DETECTED");
    let row = row(&event);
    let mut detector = LiveDetector::new(row.time);
    detector.add(&row);
    assert!(detector.take_new(&decider, row.time).is_err());
    decider.replaceable().replace(None).unwrap();
    let found = detector.take_new(&decider, row.time).unwrap();
    let kinds: Vec<_> = found.iter().map(|anomaly| anomaly.kind.as_str()).collect();
    assert_eq!(kinds, ["blocked_caller", "loop"]);
    assert_eq!(detector.take_new(&decider, row.time).unwrap(), []);
}

#[test]
fn an_anomaly_that_waits_past_midnight_is_raised_once_and_hides_none_of_the_next_day() {
    let decider = trapping();
    let first = denial("ada", "INVOKE", "DENIED");
    let mut second = first.clone();
    second.spec.timestamp = "2025-12-12T00:00:01.000Z".into();
    let now = row(&second).time;
    let mut detector = LiveDetector::new(row(&first).time);
    detector.add(&row(&first));
    assert!(detector.take_new(&decider, now).is_err());
    decider.replaceable().replace(None).unwrap();
    let waited = detector.take_new(&decider, now).unwrap();
    assert_eq!(waited.len(), 1);
    assert_eq!(waited[0].date, "2025-12-11");
    for expected in [&["2025-12-12"][..], &[]] {
        detector.add(&row(&second));
        let found = detector.take_new(&decider, now).unwrap();
        let days: Vec<_> = found.iter().map(|anomaly| anomaly.date.as_str()).collect();
        assert_eq!(days, expected);
    }
}

#[test]
fn a_denied_approval_is_not_an_anomaly() {
    for (kind, anomalies) in [("HOLD_CALL", 0), ("INVOKE", 1)] {
        let event = denial("ada", kind, "DENIED");
        let row = row(&event);
        let mut detector = LiveDetector::new(row.time);
        detector.add(&row);
        let found = detector.take_new(&DECIDERS.agents, row.time).unwrap();
        assert_eq!(found.len(), anomalies, "{kind}");
    }
}

#[test]
fn twice_the_most_default_budgets_are_checked_within_the_deciders_limits() {
    let budget = |number: u32| Budget {
        used_share: 1.0 + f64::from(number % 997),
        projected: None,
        limit: 0,
    };
    let budgets: Vec<_> = (0..100_000).map(budget).collect();
    let alerts = DECIDERS.agents.check_budgets(&budgets).unwrap();
    assert_eq!(alerts.exceeded.budgets.len(), budgets.len());
}
