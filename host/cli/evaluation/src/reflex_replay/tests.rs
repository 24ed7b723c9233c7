//! Tests with scripted history and fake rules.

use super::*;
use kgents_engine::deciders::pheromone::Pheromone;
use kgents_engine::reflexes::{
    Action, Cause, Cell, Change, Entry, Error as Failed, GroupBy, Manifest, Reaction, Request,
    Scalar, Schedule, SenseThreshold, Status, Trigger, Value,
};
use kgents_engine::{ArtifactFiles, Engine, EngineConfig};
use kgents_history::{History, Id, Limits, Writer};
use kgents_pheromone_store::PheromoneRecord;
use kgents_reflex_host::reflexes::history_record::{HealthRecord, RequestRecord, Words};
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

static PHEROMONES: LazyLock<Pheromones> = LazyLock::new(|| {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let target = target.map_or_else(|| workspace.join("target"), PathBuf::from);
    let files = ArtifactFiles::read(&target.join("components"), "pheromone");
    let files =
        files.unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"));
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Pheromones::load(&engine, &files.artifact()).unwrap()
});

const ADA: &str = "spiffe://mesh.local/users/ada";

/// A rule that denies when `denies` gives a reason, and counts its runs in its memory.
struct Fake {
    manifest: Manifest,
    denies: fn(&Stimulus, i64) -> Option<String>,
}

impl Rule for Fake {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Failed> {
        let times = match memory {
            [
                Entry {
                    value: Value::Whole(times),
                    ..
                },
            ] => *times,
            _ => 0,
        };
        let denied = (self.denies)(stimulus, times);
        let entry = Entry {
            name: "times".into(),
            value: Value::Whole(times + 1),
        };
        Ok(Ok(Reaction {
            fired: denied.is_some(),
            actions: denied.into_iter().map(Action::Deny).collect(),
            memory: Some(vec![entry]),
        }))
    }
}

fn rule(trigger: Trigger, denies: fn(&Stimulus, i64) -> Option<String>) -> Arc<dyn Rule> {
    Arc::new(Fake {
        manifest: Manifest {
            name: "tried".into(),
            description: String::new(),
            version: "1".into(),
            trigger,
            memory: vec![Cell {
                name: "times".into(),
                of: Scalar::Int,
            }],
            may: Vec::new(),
            counts: Vec::new(),
            least: SenseThreshold::NOTHING,
            pause: None,
            reads_words: false,
            reads_skill: false,
            calls: None,
            mode: Default::default(),
            cost: 1,
        },
        denies,
    })
}

/// A time and a history write.
type Note = (u64, Box<dyn FnOnce(&mut Writer) + Send>);

/// Writes a history from timed notes.
fn write_history(notes: Vec<Note>) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    let clock = Arc::new(AtomicU64::new(0));
    let now = Arc::clone(&clock);
    let tick = move || now.load(Ordering::Relaxed);
    let history = History::open(dir.path(), Limits::default(), tick).unwrap();
    for (at_ms, note) in notes {
        clock.store(at_ms, Ordering::Relaxed);
        history.note(note);
    }
    history.close();
    dir
}

fn note(at_ms: u64, note: impl FnOnce(&mut Writer) + Send + 'static) -> Note {
    (at_ms, Box::new(note))
}

fn run(
    dir: &tempfile::TempDir,
    (from_ms, to_ms): (u64, u64),
    candidate: Arc<dyn Rule>,
    deployed: Option<Arc<dyn Rule>>,
) -> ReflexReplay {
    let span = Span { from_ms, to_ms };
    replay_reflex(dir.path(), span, &PHEROMONES, candidate, deployed, &()).unwrap()
}

/// Returns each deny reason with its count.
fn deny_reasons(report: &ReflexReplay) -> Vec<(String, u64)> {
    let reason = |came: &RuleOutcome| match came {
        RuleOutcome::Did(actions) => match &actions[..] {
            [Action::Deny(reason)] => reason.clone(),
            other => panic!("{other:?}"),
        },
        other => format!("{other:?}"),
    };
    let cases = report.cases.iter();
    cases.map(|case| (reason(&case.came), case.count)).collect()
}

fn request(target: &str) -> RequestRecord {
    RequestRecord {
        event: format!("evt-{target}"),
        who: ADA.into(),
        request: Request {
            method: "SendMessage".into(),
            caller: "ada".into(),
            target: Some(target.into()),
            skill: None,
            text: String::new(),
            headers: Vec::new(),
        },
        words: None,
    }
}

fn warning(target: &str, emitted_at_ms: u64) -> PheromoneRecord {
    PheromoneRecord {
        number: emitted_at_ms,
        signal: Pheromone {
            kind: "WARNING".into(),
            source: "probe".into(),
            emitted_at_ms,
            initial_intensity: 1.0,
            half_life_ms: 1_000,
            target: Some(target.into()),
            ttl_ms: None,
        },
    }
}

#[test]
fn pheromones_decay_and_each_group_triggers_separately() {
    let emit = |target: &'static str, at_ms| {
        note(at_ms, move |writer| {
            writer.write(None, &warning(target, at_ms))
        })
    };
    let dir = write_history(vec![
        emit("a", 10_000),
        emit("b", 12_000),
        // A pheromone that survived a restart is recorded twice.
        emit("a", 10_000),
    ]);
    let trigger = Trigger::Sense {
        kind: "WARNING".into(),
        every: Duration::from_millis(500),
        group_by: Some(GroupBy::Target),
    };
    // At or above 0.5 for one half-life: at 10.0, 10.5 and 11.0 s.
    let strong = |stimulus: &Stimulus, _| match &stimulus.cause {
        Cause::Sense(sensed) if sensed.iter().any(|one| one.intensity >= 0.5) => Some(format!(
            "{} {}",
            stimulus.group.as_ref().unwrap(),
            sensed.len()
        )),
        _ => None,
    };
    let report = run(&dir, (11_000, 60_000), rule(trigger, strong), None);
    assert_eq!(
        deny_reasons(&report),
        [("b 1".into(), 3), ("a 1".into(), 1)]
    );
    // Each pheromone expires when it falls below 0.01, after 6.6 half-lives.
    assert_eq!((report.woken, report.fired), (12 + 14, 4));
    assert_eq!(report.cases[0].first, "1970-01-01T00:00:12.000Z");
}

#[test]
fn matching_requests_are_replayed_with_their_repeats() {
    let a = Id::of(&[b"a"]);
    let b = Id::of(&[b"b"]);
    let lost = Id::of(&[b"lost"]);
    let dir = write_history(vec![
        note(1_000, move |writer| writer.write(Some(a), &request("a"))),
        note(1_000, move |writer| writer.write(Some(b), &request("b"))),
        note(5_000, move |writer| {
            writer.again::<RequestRecord>(a, "evt-2")
        }),
        note(6_000, move |writer| {
            writer.again::<RequestRecord>(a, "evt-3")
        }),
        note(9_000, move |writer| {
            writer.again::<RequestRecord>(a, "evt-4")
        }),
        note(9_000, move |writer| {
            writer.again::<RequestRecord>(lost, "evt-5")
        }),
    ]);
    let trigger = Trigger::Request {
        to: Some("a".into()),
        from: None,
    };
    let each = |stimulus: &Stimulus, times| Some(format!("{times} at {}", stimulus.now.seconds));
    let report = run(&dir, (2_000, 60_000), rule(trigger, each), None);
    // The middle repeat has no timestamp, so it is interpolated.
    assert_eq!(
        deny_reasons(&report),
        [
            ("0 at 5".into(), 1),
            ("1 at 7".into(), 1),
            ("2 at 9".into(), 1)
        ]
    );
    let [open] = &report.untold[..] else {
        panic!("{report:?}");
    };
    assert_eq!((open.why, open.count), (Undetermined::Absent, 1));
    assert_eq!(report.cases[0].event.as_deref(), Some("evt-a"));
}

#[test]
fn a_rule_that_reads_text_needs_the_stored_text() {
    let open = Id::of(&[b"open"]);
    let record = Id::of(&[b"kept"]);
    let dir = write_history(vec![
        note(1_000, move |writer| writer.write(Some(open), &request("a"))),
        note(2_000, move |writer| {
            let words = Words {
                text: "urgent".into(),
                headers: Vec::new(),
            };
            let words = writer.seal(ADA, &serde_json::to_string(&words).unwrap());
            assert!(words.is_some());
            writer.write(
                Some(record),
                &RequestRecord {
                    words,
                    ..request("a")
                },
            );
        }),
    ]);
    let trigger = Trigger::Request {
        to: None,
        from: None,
    };
    let reads = |reads_words| -> Arc<dyn Rule> {
        let plain = rule(trigger.clone(), |_, _| None);
        Arc::new(Fake {
            manifest: Manifest {
                reads_words,
                ..plain.manifest().clone()
            },
            denies: |stimulus, _| match &stimulus.cause {
                Cause::Request(request) => Some(request.text.clone()),
                _ => None,
            },
        })
    };
    let report = run(&dir, (0, 9_000), reads(true), None);
    assert_eq!(deny_reasons(&report), [("urgent".into(), 1)]);
    assert_eq!(
        (report.untold[0].why, report.untold[0].count),
        (Undetermined::Words, 1)
    );
    assert!(run(&dir, (0, 9_000), reads(false), None).untold.is_empty());
}

#[test]
fn the_deployed_version_is_compared() {
    let change = |at_ms, status| {
        note(at_ms, move |writer| {
            let change = Change {
                agent: "a".into(),
                was: Status::Healthy,
                status,
                reason: String::new(),
            };
            writer.write(None, &HealthRecord(change));
        })
    };
    let dir = write_history(vec![
        change(1_000, Status::Failed),
        change(2_000, Status::Degraded),
        change(3_000, Status::Failed),
    ]);
    let trigger = || Trigger::Health { agent: None };
    let any = |_: &Stimulus, _| Some("away".to_owned());
    let failed = |stimulus: &Stimulus, _| match &stimulus.cause {
        Cause::Health(change) if change.status == Status::Failed => Some("away".to_owned()),
        _ => None,
    };
    let report = run(
        &dir,
        (0, 9_000),
        rule(trigger(), any),
        Some(rule(trigger(), failed)),
    );
    let beside = report.beside.unwrap();
    assert_eq!((report.fired, beside.fired), (3, 2));
    let [difference] = &beside.differences[..] else {
        panic!("{:?}", beside.differences);
    };
    assert_eq!(difference.came.does, RuleOutcome::Nothing);
    assert_eq!(difference.first, "1970-01-01T00:00:02.000Z");
    let other = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
    let report = run(
        &dir,
        (0, 9_000),
        rule(other, any),
        Some(rule(trigger(), any)),
    );
    assert_eq!((report.fired, report.beside), (9, None));
}

#[test]
fn outcomes_beyond_the_case_limit_are_counted() {
    let every = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
    let numbered = |_: &Stimulus, times: i64| Some(times.to_string());
    let report = run(
        &write_history(vec![]),
        (0, 1_200_000),
        rule(every, numbered),
        None,
    );
    let listed: u64 = report.cases.iter().map(|case| case.count).sum();
    assert_eq!((report.cases.len(), listed), (1_000, 1_000));
    assert_eq!((report.fired, report.others), (1_200, 200));
}

#[test]
fn a_schedule_is_aligned_to_the_clock() {
    let dir = write_history(vec![]);
    let hourly = || Trigger::Schedule(Schedule::Every(Duration::from_secs(3_600)));
    let any = |_: &Stimulus, _| Some("away".to_owned());
    for (span, fired) in [((3_599_000, 3_601_000), 1), ((3_601_000, 7_199_000), 0)] {
        assert_eq!(run(&dir, span, rule(hourly(), any), None).fired, fired);
    }
}

#[test]
fn a_rule_that_only_routes_is_not_run_for_a_named_agent() {
    let mut unnamed = request("a");
    unnamed.request.target = None;
    let a = Id::of(&[b"a"]);
    let b = Id::of(&[b"b"]);
    let dir = write_history(vec![
        note(1_000, move |writer| writer.write(Some(a), &request("a"))),
        note(2_000, move |writer| writer.write(Some(b), &unnamed)),
    ]);
    let woken = |may| {
        let any = rule(
            Trigger::Request {
                to: None,
                from: None,
            },
            |_, _| None,
        );
        let manifest = Manifest {
            may,
            memory: Vec::new(),
            ..any.manifest().clone()
        };
        let denies = |_: &Stimulus, _| None;
        run(&dir, (0, 60_000), Arc::new(Fake { manifest, denies }), None).woken
    };
    use kgents_engine::reflexes::ReflexAction::{Deny, Route};
    assert_eq!((woken(vec![Route]), woken(vec![Route, Deny])), (1, 2));
}
