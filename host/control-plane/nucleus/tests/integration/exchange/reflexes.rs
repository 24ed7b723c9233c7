//! Reflexes in the mesh: what wakes them, what they are let, what is remembered, and how
//! the mesh keeps them from harm. What a rule makes of a stimulus is as a test says.

mod owners;

use super::described::answered;
use super::lists::list;
use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_engine::reflexes::{
    Action as Deed, Allowance, Cause, Cell, Count, Deed as May, Emission, Entry, Error, Fault,
    GroupBy, Least, Limit, Manifest, Mark, Message, Pause, Rate, Reaction, Scalar, Schedule,
    Status, Stimulus, Trigger, Value,
};
use kgents_exchange::ports::Action;
use kgents_reflex_host::reflexes::{Deployment, Now, Owner, Rule};
use kgents_types::{FailureKind, Operation, PheromoneDraft};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

type React = dyn Fn(&Stimulus, &[Entry]) -> Answer + Send + Sync;
type Answer = Result<Result<Reaction, Fault>, Error>;

/// A rule that does what a test says.
struct Fake {
    manifest: Manifest,
    is_elsewhere: bool,
    react: Box<React>,
}

impl Rule for Fake {
    fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    fn react(&self, stimulus: &Stimulus, memory: &[Entry]) -> Answer {
        (self.react)(stimulus, memory)
    }

    fn is_elsewhere(&self) -> bool {
        self.is_elsewhere
    }
}

const NANOS: i64 = 1_000_000_000;
const MAY: [May; 9] = [
    May::Emit,
    May::Call,
    May::Route,
    May::Allow,
    May::Deny,
    May::Limit,
    May::Mark,
    May::Log,
    May::Count,
];

fn rule(
    name: &str,
    trigger: Trigger,
    react: impl Fn(&Stimulus, &[Entry]) -> Answer + Send + Sync + 'static,
) -> Fake {
    Fake {
        manifest: Manifest {
            name: name.into(),
            description: String::new(),
            version: "1".into(),
            trigger,
            memory: vec![Cell {
                name: "n".into(),
                of: Scalar::Int,
            }],
            may: MAY.to_vec(),
            counts: vec!["seen".into()],
            least: Least::NOTHING,
            pause: None,
            reads_words: true,
            reads_skill: false,
            cost: 1,
        },
        is_elsewhere: false,
        react: Box::new(react),
    }
}

fn version(number: &str, rule: Fake) -> Fake {
    Fake {
        manifest: Manifest {
            version: number.into(),
            ..rule.manifest
        },
        ..rule
    }
}

fn trap(reflex: &str) -> Error {
    Error::Trapped {
        reflex: reflex.into(),
        detail: "unreachable".into(),
    }
}

fn fires(actions: Vec<Deed>) -> Answer {
    Ok(Ok(Reaction {
        fired: true,
        actions,
        memory: None,
    }))
}

fn sleeps() -> Answer {
    Ok(Ok(Reaction {
        fired: false,
        actions: vec![],
        memory: None,
    }))
}

/// Fires with these, but on nothing in particular.
fn always(actions: Vec<Deed>) -> impl Fn(&Stimulus, &[Entry]) -> Answer + Send + Sync {
    move |stimulus, _| match stimulus.now.seconds {
        0 => sleeps(),
        _ => fires(actions.clone()),
    }
}

fn sense(kind: &str) -> Trigger {
    Trigger::Sense {
        kind: kind.into(),
        every: Duration::from_millis(100),
        group_by: None,
    }
}

const ANY_REQUEST: Trigger = Trigger::Request {
    to: None,
    from: None,
};

fn emit(kind: &str) -> Deed {
    Deed::Emit(Emission {
        kind: kind.into(),
        target: None,
        intensity: Some(0.5),
        half_life: None,
        ttl: None,
        payload: None,
    })
}

fn count() -> Deed {
    Deed::Count(Count {
        name: "seen".into(),
        by: 1,
    })
}

fn call(agent: &str) -> Deed {
    Deed::Call(Message {
        agent: agent.into(),
        text: "look after it".into(),
    })
}

fn signal(kind: &str, target: Option<&str>) -> Operation {
    Operation::Emit(PheromoneDraft {
        kind: kind.into(),
        intensity: None,
        half_life_minutes: None,
        target: target.map(str::to_owned),
        ttl_seconds: None,
        payload: None,
    })
}

impl World {
    fn deploy(&self, rule: Fake) -> Deployment {
        self.reflexes.deploy(Arc::new(rule), Owner::Folder).unwrap()
    }

    /// Has the exchange do what reflexes want done.
    fn tend(&self) {
        let admin = self.admin.clone();
        tokio::spawn(async move { admin.run_reflex_calls().await });
    }

    /// Whatever is due runs; each beat is an hour after the one before.
    fn beat(&self, hour: u32) {
        self.reflexes.catch_up();
        self.reflexes.beat(Now {
            wall_ms: NOW_MS,
            steady: Duration::from_secs(3_600) * hour,
        });
    }

    /// The same within the minutes that a new version is on trial.
    fn beat_on_trial(&self) {
        self.reflexes.beat(Now {
            wall_ms: NOW_MS,
            steady: Duration::from_secs(60),
        });
    }

    fn told(&self, name: &str) -> serde_json::Value {
        serde_json::to_value(self.reflexes.describe(name).unwrap()).unwrap()
    }

    fn seen(&self, name: &str) -> u64 {
        self.counted.counted(name, "seen")
    }
}

#[tokio::test]
async fn what_a_reflex_emits_goes_through_the_exchange_under_its_own_name() {
    let world = World::new();
    world.tend();
    world.deploy(rule(
        "warner",
        sense("STATE"),
        always(vec![emit("WARNING")]),
    ));
    world.beat(1);
    let event = world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(event.spec.agent.svid, "spiffe://mesh.local/reflexes/warner");
    assert_eq!(
        (&*event.spec.action.kind, &*event.spec.agent.name),
        ("EMIT", "warner")
    );
    let told = Operation::DescribeReflex {
        name: "warner".into(),
    };
    let told = answered(&world, ("get", "/v1/reflexes/{name}"), "", told).await;
    assert_eq!(
        told["lately"][0]["did"],
        serde_json::json!(["emit WARNING"])
    );
    assert_eq!(
        (&told["fired"], &told["state"]),
        (&1.into(), &"running".into())
    );
}

#[tokio::test]
async fn an_agent_is_called_and_nobody_waits_for_its_answer() {
    let world = World::new();
    world.tend();
    world.agent.will(Act::Answer(costly(7)));
    let often = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
    world.deploy(rule("caller", often, always(vec![call("helper")])));
    world.beat(2);
    let event = world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(
        (&*event.spec.action.kind, &*event.spec.action.target),
        ("INVOKE", "helper")
    );
    assert_eq!(world.mesh().spent, 7);
}

#[tokio::test]
async fn all_of_a_reaction_is_done_or_nothing_and_only_then_remembered() {
    let remembers = |stimulus: &Stimulus, _: &[Entry]| {
        let mut answer = always(vec![count(), call("helper")])(stimulus, &[]);
        if let Ok(Ok(reaction)) = &mut answer {
            let (name, value) = ("n".into(), Value::Whole(7));
            reaction.memory = Some(vec![Entry { name, value }]);
        }
        answer
    };
    for (forbidden, what) in [
        (Action::Invoke, "helper"),
        (Action::List, "helper"),
        (Action::Report, "mesh"),
    ] {
        let world = World::new();
        world.policy.forbid("caller", forbidden, what);
        world.deploy(rule("caller", sense("STATE"), remembers));
        world.beat(1);
        let told = world.told("caller");
        assert_eq!(
            (world.seen("caller"), &told["groups"]),
            (0, &0.into()),
            "{told}"
        );
        let why = told["lately"][0]["why"].as_str().unwrap();
        let policy = format!(
            "permit (principal == Reflex::\"caller\", action == Action::\"{}\"",
            forbidden.name()
        );
        assert!(why.contains(&policy), "{why}");
    }
}

#[tokio::test]
async fn what_a_reflex_does_not_declare_or_cannot_do_is_not_done() {
    let undeclared = |deed: Deed| {
        let mut rule = rule("r", sense("STATE"), always(vec![count(), deed]));
        rule.manifest.may = vec![May::Count];
        rule
    };
    let capable = |deed: Deed| rule("r", sense("STATE"), always(vec![count(), deed]));
    let unknown = Deed::Count(Count {
        name: "other".into(),
        by: 1,
    });
    for (rule, why) in [
        (undeclared(emit("WARNING")), "undeclared action Emit"),
        (capable(unknown), "undeclared counter"),
        (capable(Deed::Allow), "require a request trigger"),
        (capable(call("nobody")), "no agent is named `nobody`"),
        (capable(emit("warning")), "`type`"),
    ] {
        let world = World::new();
        world.deploy(rule);
        world.beat(1);
        let told = world.told("r");
        let said = told["lately"][0]["why"].as_str().unwrap();
        assert!(said.contains(why), "{said}");
        assert_eq!(world.seen("r"), 0, "{why}");
    }
}

#[tokio::test]
async fn what_is_too_much_to_remember_is_neither_remembered_nor_done() {
    let world = World::new();
    let hoards = |stimulus: &Stimulus, _: &[Entry]| {
        let mut answer = always(vec![count()])(stimulus, &[]);
        if let Ok(Ok(reaction)) = &mut answer {
            let (name, value) = ("n".into(), Value::Text("x".repeat(17 * 1024)));
            reaction.memory = Some(vec![Entry { name, value }]);
        }
        answer
    };
    let mut hoarder = rule("hoarder", sense("STATE"), hoards);
    hoarder.manifest.memory = vec![Cell {
        name: "n".into(),
        of: Scalar::String,
    }];
    world.deploy(hoarder);
    world.beat(1);
    let told = world.told("hoarder");
    assert_eq!((world.seen("hoarder"), &told["groups"]), (0, &0.into()));
    let why = told["lately"][0]["why"].as_str().unwrap();
    assert!(why.contains("bytes of text"), "{why}");
}

#[tokio::test]
async fn no_message_passes_a_rule_by_being_too_much_to_remember() {
    let remembers = |stimulus: &Stimulus, _: &[Entry]| {
        let Cause::Request(request) = &stimulus.cause else {
            return sleeps();
        };
        Ok(Ok(Reaction {
            fired: true,
            actions: vec![Deed::Deny("no".into())],
            memory: Some(vec![Entry {
                name: "n".into(),
                value: Value::Text(request.text.repeat(2)),
            }]),
        }))
    };
    let world = World::new();
    let mut guard = rule("guard", ANY_REQUEST, remembers);
    guard.manifest.memory = vec![Cell {
        name: "n".into(),
        of: Scalar::String,
    }];
    world.deploy(guard);
    for (length, why) in [
        (10, "denied the request: no"),
        (10_000, "try a shorter one"),
    ] {
        let told = failure(world.ask("helper", send(&"x".repeat(length))).await);
        assert_eq!(told.kind, FailureKind::Denied);
        assert!(told.message.ends_with(why), "{}", told.message);
    }
    let told = world.told("guard");
    let why = told["lately"][1]["why"].as_str().unwrap();
    assert!(why.contains("bytes of text"), "{told}");
}

#[tokio::test]
async fn a_reflex_runs_for_each_group_and_remembers_each_apart() {
    let world = World::new();
    for target in [Some("helper"), Some("other"), Some("helper"), None] {
        once(world.ask("", signal("WARNING", target)).await).unwrap();
    }
    let counts = |stimulus: &Stimulus, memory: &[Entry]| {
        let (Some(group), Cause::Sense(sensed)) = (&stimulus.group, &stimulus.cause) else {
            return sleeps();
        };
        let before = match memory {
            [
                Entry {
                    value: Value::Whole(n),
                    ..
                },
            ] => *n,
            _ => 0,
        };
        if sensed.is_empty() {
            return sleeps();
        }
        assert!(sensed.iter().all(|p| p.target.as_ref() == Some(group)));
        let value = Value::Whole(before + sensed.len() as i64);
        Ok(Ok(Reaction {
            fired: true,
            actions: vec![Deed::Count(Count {
                name: "seen".into(),
                by: before as u64,
            })],
            memory: Some(vec![Entry {
                name: "n".into(),
                value,
            }]),
        }))
    };
    let grouped = Trigger::Sense {
        kind: "WARNING".into(),
        every: Duration::from_millis(100),
        group_by: Some(GroupBy::Target),
    };
    world.deploy(rule("counter", grouped, counts));
    world.beat(1);
    assert_eq!(
        (world.seen("counter"), &world.told("counter")["groups"]),
        (0, &2.into())
    );
    world.beat(2);
    assert_eq!(world.seen("counter"), 3, "two for helper and one for other");
    // What was remembered is there for the next process.
    world.reflexes.save().unwrap();
    let stored = world.store.reflex_memory("counter\0").unwrap();
    assert_eq!(stored.len(), 2);
}

#[tokio::test]
async fn what_a_reflex_remembers_can_be_forgotten_also_when_it_is_gone() {
    let world = World::new();
    let counts = |stimulus: &Stimulus, memory: &[Entry]| match stimulus.now.seconds {
        0 => sleeps(),
        _ => Ok(Ok(Reaction {
            fired: true,
            actions: vec![Deed::Count(Count {
                name: "seen".into(),
                by: memory.len() as u64,
            })],
            memory: Some(vec![Entry {
                name: "n".into(),
                value: Value::Whole(1),
            }]),
        })),
    };
    let name = || "counter".to_owned();
    let forget = || Operation::ForgetReflex { name: name() };
    let path = ("delete", "/v1/reflexes/{name}/memory");
    for (hour, is_gone) in [(1, false), (3, true)] {
        world.deploy(rule("counter", sense("STATE"), counts));
        world.beat(hour);
        if is_gone {
            world.reflexes.withdraw("counter");
        }
        let told = answered(&world, path, "", forget()).await;
        assert_eq!(told, serde_json::json!({ "name": name(), "groups": 1 }));
        world.deploy(rule("counter", sense("STATE"), counts));
        world.beat(hour + 1);
        assert_eq!(world.seen("counter"), 0, "{is_gone}");
        answered(&world, path, "", forget()).await;
    }
    world.reflexes.withdraw("counter");
    let nothing = failure(world.ask("", forget()).await);
    assert_eq!(nothing.kind, FailureKind::InvalidParams);
    world.policy.forbid("eve", Action::Overrule, "mesh");
    let denied = failure(world.ask_as("eve", "", forget()).await);
    assert_eq!(denied.kind, FailureKind::Denied);
}

#[tokio::test]
async fn what_is_remembered_of_a_target_is_not_of_the_source_of_that_name() {
    let world = World::new();
    once(world.ask("", signal("WARNING", Some("ada"))).await).unwrap();
    let counts = |stimulus: &Stimulus, memory: &[Entry]| match stimulus.group.as_deref() {
        Some("ada") => Ok(Ok(Reaction {
            fired: true,
            actions: vec![Deed::Count(Count {
                name: "seen".into(),
                by: memory.len() as u64,
            })],
            memory: Some(vec![Entry {
                name: "n".into(),
                value: Value::Whole(1),
            }]),
        })),
        _ => sleeps(),
    };
    for (hour, by, seen) in [
        (1, GroupBy::Target, 0),
        (2, GroupBy::Source, 0),
        (3, GroupBy::Target, 1),
    ] {
        let grouped = Trigger::Sense {
            kind: "WARNING".into(),
            every: Duration::from_millis(100),
            group_by: Some(by),
        };
        world.deploy(version(&hour.to_string(), rule("counter", grouped, counts)));
        world.beat(hour);
        assert_eq!(world.seen("counter"), seen, "{by:?}");
        assert_eq!(world.told("counter")["fired"], hour);
    }
}

#[tokio::test]
async fn nobody_waits_for_the_memory_of_a_rule_that_reacts_elsewhere() {
    let world = World::new();
    let reflexes = Arc::clone(&world.reflexes);
    let is_looked_at_meanwhile = move |stimulus: &Stimulus, _: &[Entry]| {
        if stimulus.now.seconds > 0 {
            let (reflexes, (tell, told)) = (Arc::clone(&reflexes), std::sync::mpsc::channel());
            std::thread::spawn(move || tell.send(reflexes.describe("far").is_ok()));
            assert_eq!(told.recv_timeout(PATIENCE), Ok(true));
        }
        always(vec![count()])(stimulus, &[])
    };
    let mut far = rule("far", sense("STATE"), is_looked_at_meanwhile);
    far.is_elsewhere = true;
    world.deploy(far);
    world.beat(1);
    assert_eq!(world.seen("far"), 1);
}

#[tokio::test]
async fn a_rule_that_nobody_answers_for_is_asked_once_and_not_to_blame() {
    let world = World::new();
    let asked = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&asked);
    let silent = move |stimulus: &Stimulus, _: &[Entry]| {
        counted.fetch_add(1, Ordering::Relaxed);
        match stimulus.now.seconds {
            0 => sleeps(),
            _ => Err(Error::Silent {
                url: "http://far.example".into(),
                detail: "it took longer than 1s".into(),
            }),
        }
    };
    world.deploy(rule("far", ANY_REQUEST, |_, _| sleeps()));
    let mut far = version("2", rule("far", ANY_REQUEST, silent));
    far.is_elsewhere = true;
    world.deploy(far);
    let before = asked.load(Ordering::Relaxed);
    let refused = failure(world.ask("helper", send("hello")).await);
    assert!(refused.message.contains("is unavailable"), "{refused}");
    assert_eq!(asked.load(Ordering::Relaxed), before + 1);
    let told = world.told("far");
    assert_eq!(
        (&told["version"], &told["state"]),
        (&"2".into(), &"running".into())
    );
    assert_eq!(told["lately"][1]["came"], "failed");
}

#[tokio::test]
async fn a_reflex_that_pauses_is_not_run() {
    let acts = |stimulus: &Stimulus, _: &[Entry]| {
        let mut answer = always(vec![count()])(stimulus, &[]);
        if let Ok(Ok(reaction)) = &mut answer {
            let (name, value) = ("last".into(), Value::Moment(stimulus.now));
            reaction.memory = Some(vec![Entry { name, value }]);
        }
        answer
    };
    for (pause, runs) in [(None, 3), (Some("last"), 1), (Some("other"), 3)] {
        let world = World::new();
        let mut rule = rule("r", sense("STATE"), acts);
        rule.manifest.memory = vec![Cell {
            name: "last".into(),
            of: Scalar::Timestamp,
        }];
        rule.manifest.pause = pause.map(|since| Pause {
            since: since.into(),
            lasts: NANOS,
        });
        world.deploy(rule);
        (1..=3).for_each(|hour| world.beat(hour));
        assert_eq!(world.seen("r"), runs, "{pause:?}");
    }
}

#[tokio::test]
async fn a_group_that_is_forgotten_for_a_new_one_is_counted() {
    let world = World::new();
    let known = (0..1_000).map(|number| (format!("counter\0{number}"), Some(b"[]".to_vec())));
    world.store.change_reflex_memory(&known.collect()).unwrap();
    once(world.ask("", signal("WARNING", Some("helper"))).await).unwrap();
    let grouped = Trigger::Sense {
        kind: "WARNING".into(),
        every: Duration::from_millis(100),
        group_by: Some(GroupBy::Target),
    };
    let remembers = |_: &Stimulus, _: &[Entry]| {
        Ok(Ok(Reaction {
            fired: true,
            actions: vec![],
            memory: Some(vec![]),
        }))
    };
    world.deploy(rule("counter", grouped, remembers));
    world.beat(1);
    let told = world.told("counter");
    assert_eq!(
        (&told["groups"], &told["forgotten"]),
        (&1_000.into(), &1.into())
    );
    let did = serde_json::json!(["remember"]);
    assert_eq!(told["lately"][0]["did"], did);
}

#[tokio::test]
async fn a_clock_that_goes_back_repeats_no_hour_and_one_that_was_wrong_stops_none() {
    const HOUR_MS: u64 = 3_600_000;
    let world = World::new();
    let hourly = Trigger::Schedule(Schedule::Cron("0 * * * *".into()));
    world.deploy(rule("hourly", hourly, always(vec![count()])));
    let next = (NOW_MS / HOUR_MS + 1) * HOUR_MS;
    for (steady, wall_ms, seen) in [
        (3_600, next, 1),
        // Put right by some seconds: the same hour comes again.
        (3_635, next - 5_000, 1),
        (3_670, next + 30_000, 1),
        (7_240, next + HOUR_MS, 2),
        // It had been ten days ahead.
        (7_280, next - 240 * HOUR_MS, 2),
        (10_880, next - 239 * HOUR_MS, 3),
    ] {
        world.reflexes.beat(Now {
            wall_ms,
            steady: Duration::from_secs(steady),
        });
        assert_eq!(world.seen("hourly"), seen, "after {steady} seconds");
    }
}

#[tokio::test]
async fn a_clock_that_is_set_back_silences_no_schedule_until_it_is_as_late_again() {
    const MINUTE_MS: u64 = 60_000;
    let next = (NOW_MS / MINUTE_MS + 1) * MINUTE_MS;
    for schedule in [
        Schedule::Every(Duration::from_secs(60)),
        Schedule::Cron("* * * * *".into()),
    ] {
        let world = World::new();
        let often = Trigger::Schedule(schedule);
        world.deploy(rule("often", often, always(vec![count()])));
        for (steady, wall_ms, seen) in [
            (60, next, 1),
            (95, next + 35_000 - 50 * MINUTE_MS, 1),
            (120, next - 49 * MINUTE_MS, 2),
        ] {
            world.reflexes.beat(Now {
                wall_ms,
                steady: Duration::from_secs(steady),
            });
            assert_eq!(world.seen("often"), seen, "after {steady} seconds");
        }
    }
}

#[tokio::test]
async fn what_runs_daily_does_so_in_a_mesh_that_begins_anew_each_day() {
    const DAY_MS: u64 = 86_400_000;
    let world = World::new();
    let daily = Trigger::Schedule(Schedule::Every(Duration::from_secs(86_400)));
    world.deploy(rule("daily", daily, always(vec![count()])));
    let midnight = (NOW_MS / DAY_MS + 1) * DAY_MS;
    for (minute, wall_ms, seen) in [
        (1, midnight - 1_000, 0),
        (2, midnight, 1),
        (3, midnight + 60_000, 1),
    ] {
        world.reflexes.beat(Now {
            wall_ms,
            steady: Duration::from_secs(60) * minute,
        });
        assert_eq!(world.seen("daily"), seen, "after {minute} minutes");
    }
}

#[tokio::test]
async fn reflexes_that_wake_each_other_are_cut_and_their_neighbour_is_not() {
    let world = World::new();
    world.tend();
    let answers = |from: &'static str, to: &'static str| {
        rule(
            &to.to_lowercase(),
            sense(from),
            move |stimulus, _| match &stimulus.cause {
                Cause::Sense(sensed) if !sensed.is_empty() => fires(vec![emit(to), count()]),
                _ => sleeps(),
            },
        )
    };
    world.deploy(answers("STATE", "WARNING"));
    world.deploy(answers("WARNING", "STATE"));
    world.deploy(rule("neighbour", sense("WARNING"), always(vec![count()])));
    once(world.ask("", signal("STATE", None)).await).unwrap();
    let is_cut = |name: &str| world.told(name)["state"] == "stopped";
    for hour in 1..60 {
        if is_cut("warning") || is_cut("state") {
            break;
        }
        let before = world.outcomes().len();
        let fired = world.seen("warning") + world.seen("state");
        world.beat(hour);
        let sent = (world.seen("warning") + world.seen("state") - fired) as usize;
        until(|| world.outcomes().len() == before + sent).await;
    }
    let cut = if is_cut("warning") {
        "warning"
    } else {
        "state"
    };
    let told = world.told(cut);
    let why = told["lately"][0]["why"].as_str().unwrap();
    assert!(
        why.contains("reflexes trigger each other in a cycle: `"),
        "{told}"
    );
    assert_eq!(world.told("neighbour")["state"], "running");
}

#[tokio::test]
async fn who_errs_is_stopped_and_its_neighbour_goes_on() {
    let world = World::new();
    world.deploy(rule("bad", sense("STATE"), |stimulus, _| {
        match stimulus.now.seconds {
            0 => sleeps(),
            _ => Err(trap("bad")),
        }
    }));
    world.deploy(rule("good", sense("STATE"), always(vec![count()])));
    world.beat(1);
    assert_eq!(world.seen("good"), 1);
    let why = world.told("bad")["lately"][0]["why"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(why, "reflex `bad` trapped: unreachable; suspended for 1s");
    assert_eq!(world.reflexes.troubles(), [format!("`bad`: {why}")]);
    let never = rule("never", sense("STATE"), move |_, _| {
        Err(Error::Deadline {
            reflex: "never".into(),
            deadline_ms: 20,
        })
    });
    let refused = world
        .reflexes
        .deploy(Arc::new(never), Owner::Folder)
        .unwrap_err();
    assert_eq!(refused.code(), "reflex-deadline");
}

#[tokio::test]
async fn a_new_version_takes_over_and_is_taken_back_if_it_errs() {
    let world = World::new();
    let first = || version("1", rule("r", sense("STATE"), always(vec![count()])));
    assert_eq!(world.deploy(first()), Deployment::New);
    assert_eq!(world.deploy(first()), Deployment::Unchanged);
    let bad = || {
        let react = |stimulus: &Stimulus, _: &[Entry]| match stimulus.now.seconds {
            0 => sleeps(),
            _ => Err(Error::Memory {
                reflex: "r".into(),
                memory_bytes_max: 1,
            }),
        };
        let hourly = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
        version("2", rule("r", hourly, react))
    };
    world.deploy(first());
    assert_eq!(world.deploy(bad()), Deployment::Replaced);
    world.beat_on_trial();
    let told = world.told("r");
    assert_eq!(told["version"], "1", "{told}");
    assert_eq!(told["lately"][0]["came"], "rolled-back");
    let why = told["rolled_back"].as_str().unwrap();
    assert!(why.starts_with("version 2 was rolled back: "), "{told}");
    assert_eq!(world.reflexes.troubles(), [format!("`r`: {why}")]);
    let again = world.reflexes.took_over("r").unwrap();
    assert_eq!((&*again.manifest().version, again.component()), ("1", None));
    world.beat(1);
    assert_eq!(world.seen("r"), 1, "woken as its version in force says");
    assert_eq!(world.deploy(bad()), Deployment::Unchanged, "it was tried");
    assert!(world.reflexes.withdraw("r") && !world.reflexes.withdraw("r"));
    world.beat(2);
    assert!(world.reflexes.names().is_empty());
}

#[tokio::test]
async fn a_new_version_may_not_sense_what_the_one_before_it_might() {
    let world = World::new();
    world.policy.forbid("r", Action::Sense, "INTENT");
    for (hour, kind, seen) in [(1, "WARNING", 1), (2, "INTENT", 1), (3, "WARNING", 2)] {
        let counts = rule("r", sense(kind), always(vec![count()]));
        world.deploy(version(&hour.to_string(), counts));
        world.beat(hour);
        assert_eq!(world.seen("r"), seen, "{kind}");
    }
}

#[tokio::test]
async fn a_version_that_errs_late_does_not_undo_the_one_after_it() {
    let world = World::new();
    let reflexes = Arc::clone(&world.reflexes);
    let quiet = |number: &str| version(number, rule("r", sense("STATE"), |_, _| sleeps()));
    let overtaken = move |stimulus: &Stimulus, _: &[Entry]| match stimulus.now.seconds {
        0 => sleeps(),
        _ => {
            reflexes
                .deploy(Arc::new(quiet("3")), Owner::Folder)
                .unwrap();
            Err(trap("r"))
        }
    };
    world.deploy(quiet("1"));
    world.deploy(version("2", rule("r", sense("STATE"), overtaken)));
    world.beat_on_trial();
    let told = world.told("r");
    assert_eq!(
        (&told["version"], &told["state"]),
        (&"3".into(), &"running".into())
    );
    assert!(told["rolled_back"].is_null(), "{told}");
}

#[tokio::test]
async fn a_rule_leads_questions_ahead_of_what_is_weighed() {
    let leads = |agent: &str| {
        rule(
            "billing-first",
            ANY_REQUEST,
            always(vec![Deed::Route(agent.into())]),
        )
    };
    let world = World::new();
    world.agent.will(Act::Answer(costly(1)));
    world.deploy(leads("other"));
    let reply = world.ask("", send("fold paper boats")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("other"));
    assert_eq!(reply.head.method.as_deref(), Some("rule"));
    let decided = value(&once(world.ask("", route("fold paper boats")).await).unwrap());
    assert_eq!(
        (&decided["method"], &decided["agent"]),
        (&"rule".into(), &"other".into())
    );
    assert_eq!(
        decided["reason"],
        "the rule `billing-first` leads this to `other`"
    );
    // Who names an agent gets that one, and nobody is led where they may not go.
    world.agent.will(Act::Answer(costly(1)));
    let reply = world.ask("helper", send("hello")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    world.policy.forbid("ada", Action::Route, "other");
    let decided = value(&once(world.ask("", route("fold paper boats")).await).unwrap());
    assert_eq!(decided["agent"], "helper");
}

#[tokio::test]
async fn a_rule_refuses_requests_and_says_why_to_those_who_may_see_the_agent() {
    let refuses = || {
        let to = Some("helper".to_owned());
        let react = always(vec![Deed::Deny("not at night".into())]);
        rule("night", Trigger::Request { to, from: None }, react)
    };
    let world = World::new();
    world.deploy(refuses());
    let told = failure(world.ask("helper", send("hello")).await);
    assert_eq!(
        (told.kind, &*told.message),
        (
            FailureKind::Denied,
            "the rule `night` denied the request: not at night"
        )
    );
    let event = world.ended(DecisionOutcome::Denied, Some("DENIED")).await;
    assert_eq!(event.spec.decision.policy, "reflex:night");
    world.agent.will(Act::Answer(costly(1)));
    once(world.ask("other", send("hello")).await).unwrap();
    world.policy.forbid("ada", Action::List, "helper");
    let hidden = failure(world.ask("helper", send("hello")).await);
    assert_eq!(hidden.kind, FailureKind::UnknownAgent);
    // A reflex before it, by name, may let a request pass unseen by it.
    world.deploy(rule("guests", ANY_REQUEST, always(vec![Deed::Allow])));
    world.agent.will(Act::Answer(costly(1)));
    once(world.ask_as("eve", "helper", send("hello")).await).unwrap();
}

#[tokio::test]
async fn a_rule_guards_an_agent_by_whatever_way_a_request_comes_there() {
    let world = World::new();
    let begun = Act::Answer(task("t1", "TASK_STATE_WORKING"));
    world.agent.will(begun);
    once(world.ask("helper", send("hello")).await).unwrap();
    let refuses = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.target.as_deref() == Some("helper") => {
            fires(vec![count(), Deed::Deny("not at night".into())])
        }
        _ => sleeps(),
    };
    let to = Some("helper".to_owned());
    world.deploy(rule("night", Trigger::Request { to, from: None }, refuses));
    let leads = vec![count(), Deed::Route("helper".into())];
    world.deploy(rule("leader", ANY_REQUEST, always(leads)));
    for (target, operation) in [
        ("helper", send("hello")),
        ("", send("hello")),
        ("", stream("hello")),
        ("", route("hello")),
        ("", Operation::GetTask(task_call("t1"))),
    ] {
        let told = failure(world.ask(target, operation).await);
        assert_eq!(told.kind, FailureKind::Denied);
        assert_eq!(
            told.message,
            "the rule `night` denied the request: not at night"
        );
        let last = world.outcomes().pop().unwrap();
        assert_eq!(last.spec.decision.policy, "reflex:night");
    }
    let listed = once(world.ask("", list(serde_json::json!({}))).await).unwrap();
    assert_eq!(value(&listed)["tasks"], serde_json::json!([]));
    let seen = (world.seen("night"), world.seen("leader"));
    assert_eq!(seen, (6, 6), "each request once");
    // Who lets a question pass says nothing of the agent that it is led to.
    world.deploy(rule("lenient", ANY_REQUEST, always(vec![Deed::Allow])));
    let told = failure(world.ask("", send("hello")).await);
    assert_eq!(told.kind, FailureKind::Denied);
}

#[tokio::test]
async fn a_rule_holds_back_what_is_led_to_its_agent_and_leads_it_no_further() {
    let world = World::new();
    let limit = Deed::Limit(Limit {
        agent: Some("helper".into()),
        caller: None,
        allowance: Allowance::Rate(Rate {
            requests: 1,
            per: 60 * NANOS,
            burst: 1,
        }),
        lasts: 60 * NANOS,
    });
    let to = Some("helper".to_owned());
    let holds = always(vec![limit, Deed::Route("other".into())]);
    world.deploy(rule("holder", Trigger::Request { to, from: None }, holds));
    let leads = always(vec![Deed::Route("helper".into())]);
    world.deploy(rule("leader", ANY_REQUEST, leads));
    world.agent.will(Act::Answer(costly(1)));
    let reply = world.ask("", send("one")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    let held = failure(world.ask("", send("two")).await);
    assert_eq!(held.kind, FailureKind::RateLimited);
}

#[tokio::test]
async fn a_message_that_a_rule_cannot_judge_stops_it_for_nobody() {
    let judges = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.text.len() > 3_000 => Ok(Err(Fault {
            place: "when".into(),
            reason: "more memory than a reflex may have".into(),
        })),
        Cause::Request(request) if request.text.len() > 1_000 => Err(trap("guard")),
        Cause::Request(request) if request.text == "secret" => {
            fires(vec![Deed::Deny("no secrets".into())])
        }
        _ => sleeps(),
    };
    for may_deny in [true, false] {
        let world = World::new();
        let mut guard = version("2", rule("guard", ANY_REQUEST, judges));
        guard
            .manifest
            .may
            .retain(|may| may_deny || *may != May::Deny);
        world.deploy(rule("guard", ANY_REQUEST, |_, _| sleeps()));
        world.deploy(guard);
        for length in [2_000, 4_000, 2_000] {
            world.agent.will(Act::Answer(costly(1)));
            let reply = once(world.ask("helper", send(&"x".repeat(length))).await);
            assert_eq!(reply.is_err(), may_deny, "{reply:?}");
        }
        let told = world.told("guard");
        assert_eq!(
            (&told["version"], &told["state"]),
            (&"2".into(), &"running".into())
        );
        let lately = told["lately"].as_array().unwrap();
        assert!(lately.iter().any(|one| one["came"] == "failed"), "{told}");
        if may_deny {
            let told = failure(world.ask("helper", send("secret")).await);
            assert!(told.message.ends_with("no secrets"), "{}", told.message);
        }
    }
}

fn no_such_key() -> Answer {
    Ok(Err(Fault {
        place: "when".into(),
        reason: "no such key".into(),
    }))
}

#[tokio::test]
async fn a_rule_that_faults_on_requests_stays_in_force_and_is_told_of() {
    let world = World::new();
    world.deploy(rule("guard", ANY_REQUEST, |_, _| no_such_key()));
    assert!(world.reflexes.faults().is_empty());
    for _ in 0..30 {
        let refused = failure(world.ask("helper", send("hello")).await);
        assert_eq!(refused.kind, FailureKind::Denied);
    }
    assert_eq!(world.told("guard")["state"], "running");
    let told = "`guard`: cannot evaluate `when`: no such key (such requests are refused)";
    assert_eq!(world.reflexes.faults(), [told]);
    assert!(world.reflexes.troubles().is_empty());
    // Another version has not faulted yet.
    world.deploy(version("2", rule("guard", ANY_REQUEST, |_, _| sleeps())));
    assert!(world.reflexes.faults().is_empty());
}

#[tokio::test]
async fn a_new_version_that_only_faults_is_taken_back_if_the_one_before_it_does_not() {
    let judges = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.text == "odd" => no_such_key(),
        _ => sleeps(),
    };
    for (words, in_force) in [("hello", "1"), ("odd", "2")] {
        let world = World::new();
        world.deploy(rule("guard", ANY_REQUEST, judges));
        world.deploy(version(
            "2",
            rule("guard", ANY_REQUEST, |_, _| no_such_key()),
        ));
        for run in 1..=20 {
            assert_eq!(world.told("guard")["version"], "2", "before run {run}");
            let refused = failure(world.ask("helper", send(words)).await);
            assert_eq!(refused.kind, FailureKind::Denied);
        }
        assert_eq!(world.told("guard")["version"], in_force, "{words}");
    }
}

#[tokio::test]
async fn a_reaction_may_send_much_and_sends_no_more_while_that_is_under_way() {
    // Nobody takes what it sends.
    let world = World::new();
    let mut wants = vec![emit("WARNING"); 99];
    wants.push(Deed::Deny("no".into()));
    world.deploy(rule("busy", ANY_REQUEST, always(wants)));
    for _ in 0..2 {
        let refused = failure(world.ask("helper", send("hello")).await);
        assert_eq!(refused.kind, FailureKind::Denied);
    }
    let told = world.told("busy");
    let first = told["lately"][1]["did"].as_array().unwrap();
    assert_eq!(first.len(), 100, "{told}");
    let rest = "skipped emit, call and log actions: more than 32 of its calls and pheromones are in flight";
    let then = serde_json::json!(["deny", rest]);
    assert_eq!(told["lately"][0]["did"], then);
}

#[tokio::test]
async fn a_limit_holds_messages_back_and_says_for_how_long() {
    let world = World::new();
    let limit = Deed::Limit(Limit {
        agent: Some("helper".into()),
        caller: Some("ada".into()),
        allowance: Allowance::Rate(Rate {
            requests: 1,
            per: 60 * NANOS,
            burst: 1,
        }),
        lasts: 60 * NANOS,
    });
    world.deploy(rule("limiter", ANY_REQUEST, always(vec![limit.clone()])));
    world.agent.will(Act::Answer(costly(1)));
    once(world.ask("helper", send("one")).await).unwrap();
    let held = failure(world.ask("helper", send("two")).await);
    assert_eq!(held.kind, FailureKind::RateLimited);
    let wait = &held.metadata[0];
    assert_eq!(wait.0, "retryAfterSeconds");
    assert!(
        (50..=60).contains(&wait.1.parse::<u32>().unwrap()),
        "{wait:?}"
    );
    let last = world.outcomes().pop().unwrap();
    assert_eq!(last.spec.decision.outcome, DecisionOutcome::Denied);
    assert_eq!(last.spec.decision.policy, "reflex:limiter");
    for (who, agent) in [("ada", "other"), ("eve", "helper")] {
        world.agent.will(Act::Answer(costly(1)));
        once(world.ask_as(who, agent, send("three")).await).unwrap();
    }
    // Another version begins without it, and leaves none when it is taken back.
    world.deploy(version("2", rule("limiter", ANY_REQUEST, |_, _| sleeps())));
    world.agent.will(Act::Answer(costly(1)));
    once(world.ask("helper", send("four")).await).unwrap();
    let errs = move |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.text == "err" => fires(vec![Deed::Count(Count {
            name: "undeclared".into(),
            by: 1,
        })]),
        _ => always(vec![limit.clone()])(stimulus, &[]),
    };
    world.deploy(version("3", rule("limiter", ANY_REQUEST, errs)));
    world.agent.will(Act::Answer(costly(1)));
    once(world.ask("helper", send("five")).await).unwrap();
    let held = failure(world.ask("helper", send("err")).await);
    assert_eq!(held.kind, FailureKind::RateLimited);
    world.reflexes.catch_up();
    world.agent.will(Act::Answer(costly(1)));
    once(world.ask("helper", send("six")).await).unwrap();
}

/// Marks an agent as failed whenever it is woken.
fn marker() -> Fake {
    let mark = Deed::Mark(Mark {
        agent: "helper".into(),
        status: Status::Failed,
        lasts: 60 * NANOS,
        reason: "three warnings".into(),
    });
    rule("marker", sense("STATE"), always(vec![mark]))
}

#[tokio::test]
async fn a_mark_says_what_an_agents_health_is_and_others_heed_it() {
    let world = World::new();
    world.deploy(marker());
    let heeds = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Health(change) if change.status == Status::Failed => {
            assert_eq!(change.reason, "three warnings");
            fires(vec![count()])
        }
        _ => sleeps(),
    };
    let agent = Some("helper".to_owned());
    world.deploy(rule("heeder", Trigger::Health { agent }, heeds));
    world.beat(1);
    world.beat(2);
    assert_eq!(world.seen("heeder"), 1);
    let shown = value(&once(world.ask("helper", Operation::DescribeAgent).await).unwrap());
    assert_eq!(
        (&shown["health"], &shown["health_reason"]),
        (&"failed".into(), &"three warnings".into())
    );
    // Probes do not overrule it.
    world.admin.services.health.round().await;
    let routed = value(&once(world.ask("", route("fold paper boats")).await).unwrap());
    assert_eq!(routed["agent"], "other");
    // It ends although the clock on the wall stands still.
    world.policy.forbid("marker", Action::Mark, "helper");
    world.beat(3);
    let shown = value(&once(world.ask("helper", Operation::DescribeAgent).await).unwrap());
    assert_eq!(shown["health"], "healthy");
}

#[tokio::test]
async fn a_mark_goes_with_the_version_that_set_it() {
    let world = World::new();
    let health = || async {
        let shown = once(world.ask("helper", Operation::DescribeAgent).await);
        value(&shown.unwrap())["health"].clone()
    };
    world.deploy(marker());
    world.beat(1);
    assert_eq!(health().await, "failed");
    world.deploy(version("2", marker()));
    assert_eq!(health().await, "unknown", "replaced");
    world.beat(2);
    assert_eq!(health().await, "failed");
    world.reflexes.withdraw("marker");
    assert_eq!(health().await, "unknown", "withdrawn");
}

#[tokio::test]
async fn who_may_observe_sees_how_reflexes_are_doing_and_why_they_are_quiet() {
    let world = World::new();
    world.deploy(rule("idle", sense("DREAM"), |_, _| sleeps()));
    let ask = |who: &'static str, name: &str| {
        let name = name.to_owned();
        world.ask_as(who, "", Operation::DescribeReflex { name })
    };
    let quiet = || async { value(&once(ask("ada", "idle").await).unwrap())["quiet"].clone() };
    assert!(
        quiet()
            .await
            .as_str()
            .unwrap()
            .starts_with("not triggered yet")
    );
    world.beat(1);
    assert!(
        quiet()
            .await
            .as_str()
            .unwrap()
            .ends_with("no active DREAM pheromones")
    );
    let path = "/v1/reflexes";
    let list = answered(&world, ("get", path), "", Operation::ListReflexes).await;
    assert_eq!(list["reflexes"][0]["name"], "idle");
    assert_eq!(
        failure(ask("ada", "nobody").await).kind,
        FailureKind::InvalidParams
    );
    world.policy.forbid("eve", Action::Observe, "mesh");
    assert_eq!(failure(ask("eve", "idle").await).kind, FailureKind::Denied);
}
