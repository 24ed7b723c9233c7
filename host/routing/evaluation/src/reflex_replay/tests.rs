//! Tests with scripted history and fake rules.

use super::*;
use kgents_engine::deciders::pheromone::Pheromone;
use kgents_engine::reflexes::{
    Action, Cause, Cell, Change, Entry, Error as Failed, GroupBy, Least, Manifest, Reaction,
    Request, Scalar, Schedule, Status, Trigger, Value,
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

/// Denies, with this reason, what a test says; remembers how often it was woken.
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
            least: Least::NOTHING,
            pause: None,
            reads_words: false,
            reads_skill: false,
            cost: 1,
        },
        denies,
    })
}

/// Something to note, and when.
type Note = (u64, Box<dyn FnOnce(&mut Writer) + Send>);

/// What was noted, each at its moment, as history.
fn past(notes: Vec<Note>) -> tempfile::TempDir {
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
    tried: Arc<dyn Rule>,
    in_force: Option<Arc<dyn Rule>>,
) -> ReflexReplay {
    let span = Span { from_ms, to_ms };
    replay_reflex(dir.path(), span, &PHEROMONES, tried, in_force, &()).unwrap()
}

/// What it did, and how often.
fn did(rehearsal: &ReflexReplay) -> Vec<(String, u64)> {
    let said = |came: &Came| match came {
        Came::Did(actions) => match &actions[..] {
            [Action::Deny(reason)] => reason.clone(),
            other => panic!("{other:?}"),
        },
        other => format!("{other:?}"),
    };
    let cases = rehearsal.cases.iter();
    cases.map(|case| (said(&case.came), case.count)).collect()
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
fn pheromones_fade_as_they_did_and_each_group_is_woken_for_itself() {
    let emit = |target: &'static str, at_ms| {
        note(at_ms, move |book| book.write(None, &warning(target, at_ms)))
    };
    let dir = past(vec![
        emit("a", 10_000),
        emit("b", 12_000),
        // One that outlived the mesh is there twice.
        emit("a", 10_000),
    ]);
    let trigger = Trigger::Sense {
        kind: "WARNING".into(),
        every: Duration::from_millis(500),
        group_by: Some(GroupBy::Target),
    };
    // Strong for one half-life: at 10.0, 10.5 and 11.0 s.
    let strong = |stimulus: &Stimulus, _| match &stimulus.cause {
        Cause::Sense(sensed) if sensed.iter().any(|one| one.intensity >= 0.5) => Some(format!(
            "{} {}",
            stimulus.group.as_ref().unwrap(),
            sensed.len()
        )),
        _ => None,
    };
    let told = run(&dir, (11_000, 60_000), rule(trigger, strong), None);
    assert_eq!(did(&told), [("b 1".into(), 3), ("a 1".into(), 1)]);
    // Gone below 0.01, after 6.6 half-lives each.
    assert_eq!((told.woken, told.fired), (12 + 14, 4));
    assert_eq!(told.cases[0].first, "1970-01-01T00:00:12.000Z");
}

#[test]
fn requests_are_told_with_their_repetitions_and_only_those_that_wake_it() {
    let (a, b, lost) = (Id::of(&[b"a"]), Id::of(&[b"b"]), Id::of(&[b"lost"]));
    let dir = past(vec![
        note(1_000, move |book| book.write(Some(a), &request("a"))),
        note(1_000, move |book| book.write(Some(b), &request("b"))),
        note(5_000, move |book| book.again::<RequestRecord>(a, "evt-2")),
        note(6_000, move |book| book.again::<RequestRecord>(a, "evt-3")),
        note(9_000, move |book| book.again::<RequestRecord>(a, "evt-4")),
        note(9_000, move |book| {
            book.again::<RequestRecord>(lost, "evt-5")
        }),
    ]);
    let trigger = Trigger::Request {
        to: Some("a".into()),
        from: None,
    };
    let each = |stimulus: &Stimulus, times| Some(format!("{times} at {}", stimulus.now.seconds));
    let told = run(&dir, (2_000, 60_000), rule(trigger, each), None);
    // That in the middle has no moment of its own.
    assert_eq!(
        did(&told),
        [
            ("0 at 5".into(), 1),
            ("1 at 7".into(), 1),
            ("2 at 9".into(), 1)
        ]
    );
    let [open] = &told.untold[..] else {
        panic!("{told:?}");
    };
    assert_eq!((open.why, open.count), (Untold::Absent, 1));
    assert_eq!(told.cases[0].event.as_deref(), Some("evt-a"));
}

#[test]
fn who_reads_words_is_told_them_or_nothing_is_said() {
    let (open, kept) = (Id::of(&[b"open"]), Id::of(&[b"kept"]));
    let dir = past(vec![
        note(1_000, move |book| book.write(Some(open), &request("a"))),
        note(2_000, move |book| {
            let words = Words {
                text: "urgent".into(),
                headers: Vec::new(),
            };
            let words = book.seal(ADA, &serde_json::to_string(&words).unwrap());
            assert!(words.is_some());
            book.write(
                Some(kept),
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
    let told = run(&dir, (0, 9_000), reads(true), None);
    assert_eq!(did(&told), [("urgent".into(), 1)]);
    assert_eq!(
        (told.untold[0].why, told.untold[0].count),
        (Untold::Words, 1)
    );
    assert!(run(&dir, (0, 9_000), reads(false), None).untold.is_empty());
}

#[test]
fn the_version_in_force_is_tried_beside_it() {
    let change = |at_ms, status| {
        note(at_ms, move |book| {
            let change = Change {
                agent: "a".into(),
                was: Status::Healthy,
                status,
                reason: String::new(),
            };
            book.write(None, &HealthRecord(change));
        })
    };
    let dir = past(vec![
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
    let told = run(
        &dir,
        (0, 9_000),
        rule(trigger(), any),
        Some(rule(trigger(), failed)),
    );
    let beside = told.beside.unwrap();
    assert_eq!((told.fired, beside.fired), (3, 2));
    let [difference] = &beside.differences[..] else {
        panic!("{:?}", beside.differences);
    };
    assert_eq!(difference.came.does, Came::Nothing);
    assert_eq!(difference.first, "1970-01-01T00:00:02.000Z");
    let other = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
    let told = run(
        &dir,
        (0, 9_000),
        rule(other, any),
        Some(rule(trigger(), any)),
    );
    assert_eq!((told.fired, told.beside), (9, None));
}

#[test]
fn what_is_in_none_of_the_cases_is_counted() {
    let every = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
    let numbered = |_: &Stimulus, times: i64| Some(times.to_string());
    let told = run(&past(vec![]), (0, 1_200_000), rule(every, numbered), None);
    let listed: u64 = told.cases.iter().map(|case| case.count).sum();
    assert_eq!((told.cases.len(), listed), (1_000, 1_000));
    assert_eq!((told.fired, told.others), (1_200, 200));
}

#[test]
fn a_schedule_keeps_to_the_clock_whenever_the_replay_begins() {
    let dir = past(vec![]);
    let hourly = || Trigger::Schedule(Schedule::Every(Duration::from_secs(3_600)));
    let any = |_: &Stimulus, _| Some("away".to_owned());
    for (span, fired) in [((3_599_000, 3_601_000), 1), ((3_601_000, 7_199_000), 0)] {
        assert_eq!(run(&dir, span, rule(hourly(), any), None).fired, fired);
    }
}
