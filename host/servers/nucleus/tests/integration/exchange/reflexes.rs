//! Reflexes in the mesh, with scripted rules: triggers, permissions, memory, limits and rollback.

mod owners;

use super::described::answered;
use super::lists::list;
use super::world::*;
use kgents_audit::DecisionOutcome;
use kgents_engine::reflexes::{
    Action as ReflexAction, Allowance, Cause, Cell, Count, Emission, Entry, Error, Fault, GroupBy,
    Limit, Manifest, Mark, Message, Pause, Rate, Reaction, ReflexAction as May, Scalar, Schedule,
    SenseThreshold, Status, Stimulus, Trigger, Value,
};
use kgents_ports::Action;
use kgents_reflex_host::reflexes::{Deployment, Now, Owner, Rule};
use kgents_types::{FailureKind, Operation, PheromoneDraft};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

type React = dyn Fn(&Stimulus, &[Entry]) -> Answer + Send + Sync;
type Answer = Result<Result<Reaction, Fault>, Error>;

/// A rule whose reaction is a closure.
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
            least: SenseThreshold::NOTHING,
            pause: None,
            reads_words: true,
            reads_skill: false,
            calls: None,
            mode: Default::default(),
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

fn fires(actions: Vec<ReflexAction>) -> Answer {
    Ok(Ok(Reaction {
        fired: true,
        actions,
        memory: None,
    }))
}

fn does_not_fire() -> Answer {
    Ok(Ok(Reaction {
        fired: false,
        actions: vec![],
        memory: None,
    }))
}

/// A rule that fires these actions on every stimulus except the warm-up run at time 0.
fn always(actions: Vec<ReflexAction>) -> impl Fn(&Stimulus, &[Entry]) -> Answer + Send + Sync {
    move |stimulus, _| match stimulus.now.seconds {
        0 => does_not_fire(),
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

fn emit(kind: &str) -> ReflexAction {
    ReflexAction::Emit(Emission {
        kind: kind.into(),
        target: None,
        intensity: Some(0.5),
        half_life: None,
        ttl: None,
        payload: None,
    })
}

fn count() -> ReflexAction {
    ReflexAction::Count(Count {
        name: "seen".into(),
        by: 1,
    })
}

fn call(agent: &str) -> ReflexAction {
    ReflexAction::Call(Message {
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

    /// Starts the task that executes reflex actions.
    fn start_executor(&self) {
        let admin = self.admin.clone();
        tokio::spawn(async move { admin.run_reflex_calls().await });
    }

    /// Runs the due reflexes at this hour.
    fn tick(&self, hour: u32) {
        self.reflexes.catch_up();
        self.reflexes.run_due_timers(Now {
            wall_ms: NOW_MS,
            steady: Duration::from_secs(3_600) * hour,
        });
    }

    /// Runs the due reflexes within a new version's trial period.
    fn tick_in_trial(&self) {
        self.reflexes.run_due_timers(Now {
            wall_ms: NOW_MS,
            steady: Duration::from_secs(60),
        });
    }

    fn status(&self, name: &str) -> serde_json::Value {
        serde_json::to_value(self.reflexes.describe(name).unwrap()).unwrap()
    }

    fn seen(&self, name: &str) -> u64 {
        self.counted.counted(name, "seen")
    }
}

#[tokio::test]
async fn an_emit_action_is_audited_under_the_reflexs_identity() {
    let world = World::new();
    world.start_executor();
    world.deploy(rule(
        "warner",
        sense("STATE"),
        always(vec![emit("WARNING")]),
    ));
    world.tick(1);
    let event = world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(event.spec.agent.svid, "spiffe://mesh.local/reflexes/warner");
    assert_eq!(
        (event.spec.action.kind.as_str(), &*event.spec.agent.name),
        ("EMIT", "warner")
    );
    let status = Operation::DescribeReflex {
        name: "warner".into(),
    };
    let status = answered(&world, ("get", "/v1/reflexes/{name}"), "", status).await;
    assert_eq!(
        status["lately"][0]["did"],
        serde_json::json!(["emit WARNING"])
    );
    assert_eq!(
        (&status["fired"], &status["state"]),
        (&1.into(), &"running".into())
    );
}

#[tokio::test]
async fn a_call_action_does_not_wait_for_the_response() {
    let world = World::new();
    world.start_executor();
    world.agent.set_behavior(AgentBehavior::Answer(costly(7)));
    let often = Trigger::Schedule(Schedule::Every(Duration::from_secs(1)));
    world.deploy(rule("caller", often, always(vec![call("helper")])));
    world.tick(2);
    let event = world.ended(DecisionOutcome::Allowed, None).await;
    assert_eq!(
        (event.spec.action.kind.as_str(), &*event.spec.action.target),
        ("INVOKE", "helper")
    );
    assert_eq!(world.mesh().spent, 7);
}

#[tokio::test]
async fn a_reaction_is_atomic_with_its_memory_update() {
    let remembers = |stimulus: &Stimulus, _: &[Entry]| {
        let mut answer = always(vec![count(), call("helper")])(stimulus, &[]);
        if let Ok(Ok(reaction)) = &mut answer {
            let name = "n".into();
            let value = Value::Whole(7);
            reaction.memory = Some(vec![Entry { name, value }]);
        }
        answer
    };
    for (forbidden, resource) in [
        (Action::Invoke, "helper"),
        (Action::List, "helper"),
        (Action::Report, "mesh"),
    ] {
        let world = World::new();
        world.policy.forbid("caller", forbidden, resource);
        world.deploy(rule("caller", sense("STATE"), remembers));
        world.tick(1);
        let status = world.status("caller");
        assert_eq!(
            (world.seen("caller"), &status["groups"]),
            (0, &0.into()),
            "{status}"
        );
        let why = status["lately"][0]["why"].as_str().unwrap();
        let policy = format!(
            "permit (principal == Reflex::\"caller\", action == Action::\"{}\"",
            forbidden.name()
        );
        assert!(why.contains(&policy), "{why}");
    }
}

#[tokio::test]
async fn undeclared_and_invalid_actions_are_refused() {
    let undeclared = |action: ReflexAction| {
        let mut rule = rule("r", sense("STATE"), always(vec![count(), action]));
        rule.manifest.may = vec![May::Count];
        rule
    };
    let capable = |action: ReflexAction| rule("r", sense("STATE"), always(vec![count(), action]));
    let unknown = ReflexAction::Count(Count {
        name: "other".into(),
        by: 1,
    });
    for (rule, why) in [
        (undeclared(emit("WARNING")), "undeclared action Emit"),
        (capable(unknown), "undeclared counter"),
        (capable(ReflexAction::Allow), "require a request trigger"),
        (capable(call("nobody")), "no agent is named `nobody`"),
        (capable(emit("warning")), "`type`"),
    ] {
        let world = World::new();
        world.deploy(rule);
        world.tick(1);
        let status = world.status("r");
        let actual = status["lately"][0]["why"].as_str().unwrap();
        assert!(actual.contains(why), "{actual}");
        assert_eq!(world.seen("r"), 0, "{why}");
    }
}

#[tokio::test]
async fn a_reaction_above_the_memory_limit_has_no_effect() {
    let world = World::new();
    let oversized = |stimulus: &Stimulus, _: &[Entry]| {
        let mut answer = always(vec![count()])(stimulus, &[]);
        if let Ok(Ok(reaction)) = &mut answer {
            let name = "n".into();
            let value = Value::Text("x".repeat(17 * 1024));
            reaction.memory = Some(vec![Entry { name, value }]);
        }
        answer
    };
    let mut oversized_rule = rule("hoarder", sense("STATE"), oversized);
    oversized_rule.manifest.memory = vec![Cell {
        name: "n".into(),
        of: Scalar::String,
    }];
    world.deploy(oversized_rule);
    world.tick(1);
    let status = world.status("hoarder");
    assert_eq!((world.seen("hoarder"), &status["groups"]), (0, &0.into()));
    let why = status["lately"][0]["why"].as_str().unwrap();
    assert!(why.contains("bytes of text"), "{why}");
}

#[tokio::test]
async fn exceeding_the_memory_limit_does_not_bypass_a_rule() {
    let remembers = |stimulus: &Stimulus, _: &[Entry]| {
        let Cause::Request(request) = &stimulus.cause else {
            return does_not_fire();
        };
        Ok(Ok(Reaction {
            fired: true,
            actions: vec![ReflexAction::Deny("no".into())],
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
        let refused = failure(world.ask("helper", send(&"x".repeat(length))).await);
        assert_eq!(refused.kind, FailureKind::Denied);
        assert!(refused.message.ends_with(why), "{}", refused.message);
    }
    let status = world.status("guard");
    let why = status["lately"][1]["why"].as_str().unwrap();
    assert!(why.contains("bytes of text"), "{status}");
}

#[tokio::test]
async fn a_grouped_reflex_has_separate_memory_for_each_group() {
    let world = World::new();
    for target in [Some("helper"), Some("other"), Some("helper"), None] {
        once(world.ask("", signal("WARNING", target)).await).unwrap();
    }
    let counts = |stimulus: &Stimulus, memory: &[Entry]| {
        let (Some(group), Cause::Sense(sensed)) = (&stimulus.group, &stimulus.cause) else {
            return does_not_fire();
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
            return does_not_fire();
        }
        assert!(sensed.iter().all(|p| p.target.as_ref() == Some(group)));
        let value = Value::Whole(before + sensed.len() as i64);
        Ok(Ok(Reaction {
            fired: true,
            actions: vec![ReflexAction::Count(Count {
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
    world.tick(1);
    assert_eq!(
        (world.seen("counter"), &world.status("counter")["groups"]),
        (0, &2.into())
    );
    world.tick(2);
    assert_eq!(world.seen("counter"), 3, "two for helper and one for other");
    // The memory is persisted.
    world.reflexes.save().unwrap();
    let stored = world.store.reflex_memory("counter\0").unwrap();
    assert_eq!(stored.len(), 2);
}

#[tokio::test]
async fn memory_can_be_cleared_also_after_the_reflex_is_removed() {
    let world = World::new();
    let counts = |stimulus: &Stimulus, memory: &[Entry]| match stimulus.now.seconds {
        0 => does_not_fire(),
        _ => Ok(Ok(Reaction {
            fired: true,
            actions: vec![ReflexAction::Count(Count {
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
        world.tick(hour);
        if is_gone {
            world.reflexes.withdraw("counter");
        }
        let status = answered(&world, path, "", forget()).await;
        assert_eq!(status, serde_json::json!({ "name": name(), "groups": 1 }));
        world.deploy(rule("counter", sense("STATE"), counts));
        world.tick(hour + 1);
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
async fn a_target_and_a_source_of_one_name_have_separate_memory() {
    let world = World::new();
    let warning = signal("WARNING", Some("helper"));
    once(world.ask_as("helper", "", warning).await).unwrap();
    let counts = |stimulus: &Stimulus, memory: &[Entry]| match stimulus.group.as_deref() {
        Some("helper") => Ok(Ok(Reaction {
            fired: true,
            actions: vec![ReflexAction::Count(Count {
                name: "seen".into(),
                by: memory.len() as u64,
            })],
            memory: Some(vec![Entry {
                name: "n".into(),
                value: Value::Whole(1),
            }]),
        })),
        _ => does_not_fire(),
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
        world.tick(hour);
        assert_eq!(world.seen("counter"), seen, "{by:?}");
        assert_eq!(world.status("counter")["fired"], hour);
    }
}

#[tokio::test]
async fn a_remote_rule_does_not_lock_its_memory_while_it_runs() {
    let world = World::new();
    let reflexes = Arc::clone(&world.reflexes);
    let reads_own_status = move |stimulus: &Stimulus, _: &[Entry]| {
        if stimulus.now.seconds > 0 {
            let reflexes = Arc::clone(&reflexes);
            let (sender, receiver) = std::sync::mpsc::channel();
            std::thread::spawn(move || sender.send(reflexes.describe("far").is_ok()));
            assert_eq!(receiver.recv_timeout(LONG_TIMEOUT), Ok(true));
        }
        always(vec![count()])(stimulus, &[])
    };
    let mut far = rule("far", sense("STATE"), reads_own_status);
    far.is_elsewhere = true;
    world.deploy(far);
    world.tick(1);
    assert_eq!(world.seen("far"), 1);
}

#[tokio::test]
async fn an_unreachable_remote_rule_is_tried_once_and_not_rolled_back() {
    let world = World::new();
    let calls = Arc::new(AtomicUsize::new(0));
    let counted = Arc::clone(&calls);
    let silent = move |stimulus: &Stimulus, _: &[Entry]| {
        counted.fetch_add(1, Ordering::Relaxed);
        match stimulus.now.seconds {
            0 => does_not_fire(),
            _ => Err(Error::Silent {
                url: "http://far.example".into(),
                detail: "it took longer than 1s".into(),
            }),
        }
    };
    world.deploy(rule("far", ANY_REQUEST, |_, _| does_not_fire()));
    let mut far = version("2", rule("far", ANY_REQUEST, silent));
    far.is_elsewhere = true;
    world.deploy(far);
    let before = calls.load(Ordering::Relaxed);
    let refused = failure(world.ask("helper", send("hello")).await);
    assert!(refused.message.contains("is unavailable"), "{refused}");
    assert_eq!(calls.load(Ordering::Relaxed), before + 1);
    let status = world.status("far");
    assert_eq!(
        (&status["version"], &status["state"]),
        (&"2".into(), &"running".into())
    );
    assert_eq!(status["lately"][1]["came"], "failed");
}

#[tokio::test]
async fn a_reflex_that_pauses_is_not_run() {
    let acts = |stimulus: &Stimulus, _: &[Entry]| {
        let mut answer = always(vec![count()])(stimulus, &[]);
        if let Ok(Ok(reaction)) = &mut answer {
            let name = "last".into();
            let value = Value::Moment(stimulus.now);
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
        (1..=3).for_each(|hour| world.tick(hour));
        assert_eq!(world.seen("r"), runs, "{pause:?}");
    }
}

#[tokio::test]
async fn an_evicted_group_is_counted() {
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
    world.tick(1);
    let status = world.status("counter");
    assert_eq!(
        (&status["groups"], &status["forgotten"]),
        (&1_000.into(), &1.into())
    );
    let did = serde_json::json!(["remember"]);
    assert_eq!(status["lately"][0]["did"], did);
}

#[tokio::test]
async fn a_clock_correction_neither_repeats_nor_stops_a_schedule() {
    const HOUR_MS: u64 = 3_600_000;
    let world = World::new();
    let hourly = Trigger::Schedule(Schedule::Cron("0 * * * *".into()));
    world.deploy(rule("hourly", hourly, always(vec![count()])));
    let next = (NOW_MS / HOUR_MS + 1) * HOUR_MS;
    for (steady, wall_ms, seen) in [
        (3_600, next, 1),
        // The clock is set back 5 s, so the same hour starts again.
        (3_635, next - 5_000, 1),
        (3_670, next + 30_000, 1),
        (7_240, next + HOUR_MS, 2),
        // The clock was ten days fast and is corrected.
        (7_280, next - 240 * HOUR_MS, 2),
        (10_880, next - 239 * HOUR_MS, 3),
    ] {
        world.reflexes.run_due_timers(Now {
            wall_ms,
            steady: Duration::from_secs(steady),
        });
        assert_eq!(world.seen("hourly"), seen, "after {steady} seconds");
    }
}

#[tokio::test]
async fn a_schedule_keeps_running_after_the_clock_is_set_back() {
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
            world.reflexes.run_due_timers(Now {
                wall_ms,
                steady: Duration::from_secs(steady),
            });
            assert_eq!(world.seen("often"), seen, "after {steady} seconds");
        }
    }
}

#[tokio::test]
async fn a_daily_schedule_runs_in_a_mesh_that_restarts_every_day() {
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
        world.reflexes.run_due_timers(Now {
            wall_ms,
            steady: Duration::from_secs(60) * minute,
        });
        assert_eq!(world.seen("daily"), seen, "after {minute} minutes");
    }
}

#[tokio::test]
async fn a_loop_of_reflexes_is_stopped_without_affecting_others() {
    let world = World::new();
    world.start_executor();
    let answers = |from: &'static str, to: &'static str| {
        rule(
            &to.to_lowercase(),
            sense(from),
            move |stimulus, _| match &stimulus.cause {
                Cause::Sense(sensed) if !sensed.is_empty() => fires(vec![emit(to), count()]),
                _ => does_not_fire(),
            },
        )
    };
    world.deploy(answers("STATE", "WARNING"));
    world.deploy(answers("WARNING", "STATE"));
    world.deploy(rule("neighbour", sense("WARNING"), always(vec![count()])));
    once(world.ask("", signal("STATE", None)).await).unwrap();
    let is_stopped = |name: &str| world.status(name)["state"] == "stopped";
    for hour in 1..60 {
        if is_stopped("warning") || is_stopped("state") {
            break;
        }
        let before = world.outcomes().len();
        let fired = world.seen("warning") + world.seen("state");
        world.tick(hour);
        let sent = (world.seen("warning") + world.seen("state") - fired) as usize;
        until(|| world.outcomes().len() == before + sent).await;
    }
    let stopped = if is_stopped("warning") {
        "warning"
    } else {
        "state"
    };
    let status = world.status(stopped);
    let why = status["lately"][0]["why"].as_str().unwrap();
    assert!(
        why.contains("reflexes trigger each other in a cycle: `"),
        "{status}"
    );
    assert_eq!(world.status("neighbour")["state"], "running");
}

#[tokio::test]
async fn a_failing_reflex_is_stopped_without_affecting_others() {
    let world = World::new();
    world.deploy(rule("bad", sense("STATE"), |stimulus, _| {
        match stimulus.now.seconds {
            0 => does_not_fire(),
            _ => Err(trap("bad")),
        }
    }));
    world.deploy(rule("good", sense("STATE"), always(vec![count()])));
    world.tick(1);
    assert_eq!(world.seen("good"), 1);
    let why = world.status("bad")["lately"][0]["why"]
        .as_str()
        .unwrap()
        .to_owned();
    assert_eq!(why, "reflex `bad` trapped: unreachable; suspended for 1s");
    assert_eq!(
        world.reflexes.problem_summaries(),
        [format!("`bad`: {why}")]
    );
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
async fn a_failing_new_version_is_rolled_back() {
    let world = World::new();
    let first = || version("1", rule("r", sense("STATE"), always(vec![count()])));
    assert_eq!(world.deploy(first()), Deployment::New);
    assert_eq!(world.deploy(first()), Deployment::Unchanged);
    let bad = || {
        let react = |stimulus: &Stimulus, _: &[Entry]| match stimulus.now.seconds {
            0 => does_not_fire(),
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
    world.tick_in_trial();
    let status = world.status("r");
    assert_eq!(status["version"], "1", "{status}");
    assert_eq!(status["lately"][0]["came"], "rolled-back");
    let why = status["rolled_back"].as_str().unwrap();
    assert!(why.starts_with("version 2 was rolled back: "), "{status}");
    assert_eq!(world.reflexes.problem_summaries(), [format!("`r`: {why}")]);
    let restored = world.reflexes.restored_rule("r").unwrap();
    assert_eq!(
        (&*restored.manifest().version, restored.component()),
        ("1", None)
    );
    world.tick(1);
    assert_eq!(world.seen("r"), 1, "the restored version's trigger applies");
    assert_eq!(
        world.deploy(bad()),
        Deployment::Unchanged,
        "a rolled-back version is not retried"
    );
    assert!(world.reflexes.withdraw("r") && !world.reflexes.withdraw("r"));
    world.tick(2);
    assert!(world.reflexes.names().is_empty());
}

#[tokio::test]
async fn a_new_version_does_not_inherit_the_permission_to_sense() {
    let world = World::new();
    world.policy.forbid("r", Action::Sense, "INTENT");
    for (hour, kind, seen) in [(1, "WARNING", 1), (2, "INTENT", 1), (3, "WARNING", 2)] {
        let counts = rule("r", sense(kind), always(vec![count()]));
        world.deploy(version(&hour.to_string(), counts));
        world.tick(hour);
        assert_eq!(world.seen("r"), seen, "{kind}");
    }
}

#[tokio::test]
async fn a_late_failure_of_an_old_version_does_not_roll_back_its_successor() {
    let world = World::new();
    let reflexes = Arc::clone(&world.reflexes);
    let quiet = |number: &str| version(number, rule("r", sense("STATE"), |_, _| does_not_fire()));
    let overtaken = move |stimulus: &Stimulus, _: &[Entry]| match stimulus.now.seconds {
        0 => does_not_fire(),
        _ => {
            reflexes
                .deploy(Arc::new(quiet("3")), Owner::Folder)
                .unwrap();
            Err(trap("r"))
        }
    };
    world.deploy(quiet("1"));
    world.deploy(version("2", rule("r", sense("STATE"), overtaken)));
    world.tick_in_trial();
    let status = world.status("r");
    assert_eq!(
        (&status["version"], &status["state"]),
        (&"3".into(), &"running".into())
    );
    assert!(status["rolled_back"].is_null(), "{status}");
}

#[tokio::test]
async fn a_route_action_takes_precedence_over_scoring() {
    let routes = |agent: &str| {
        rule(
            "billing-first",
            ANY_REQUEST,
            always(vec![ReflexAction::Route(agent.into())]),
        )
    };
    let world = World::new();
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    world.deploy(routes("other"));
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
        "rule `billing-first` routes this request to `other`"
    );
    // A call by name ignores the rule, and a rule cannot route to a forbidden agent.
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    let reply = world.ask("helper", send("hello")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    world.policy.forbid("ada", Action::Route, "other");
    let decided = value(&once(world.ask("", route("fold paper boats")).await).unwrap());
    assert_eq!(decided["agent"], "helper");
}

#[tokio::test]
async fn a_deny_reason_is_shown_only_to_callers_who_may_list_the_agent() {
    let refuses = || {
        let to = Some("helper".to_owned());
        let react = always(vec![ReflexAction::Deny("not at night".into())]);
        rule("night", Trigger::Request { to, from: None }, react)
    };
    let world = World::new();
    world.deploy(refuses());
    let refused = failure(world.ask("helper", send("hello")).await);
    assert_eq!(
        (refused.kind, &*refused.message),
        (
            FailureKind::Denied,
            "the rule `night` denied the request: not at night"
        )
    );
    let event = world.ended(DecisionOutcome::Denied, Some("DENIED")).await;
    assert_eq!(event.spec.decision.policy, "reflex:night");
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("other", send("hello")).await).unwrap();
    world.policy.forbid("ada", Action::List, "helper");
    let hidden = failure(world.ask("helper", send("hello")).await);
    assert_eq!(hidden.kind, FailureKind::UnknownAgent);
    // An `allow` from a reflex whose name sorts first skips this one.
    world.deploy(rule(
        "guests",
        ANY_REQUEST,
        always(vec![ReflexAction::Allow]),
    ));
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask_as("eve", "helper", send("hello")).await).unwrap();
}

#[tokio::test]
async fn a_guard_applies_however_the_request_reaches_its_agent() {
    let world = World::new();
    let begun = AgentBehavior::Answer(task("t1", "TASK_STATE_WORKING"));
    world.agent.set_behavior(begun);
    once(world.ask("helper", send("hello")).await).unwrap();
    let refuses = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.target.as_deref() == Some("helper") => {
            fires(vec![count(), ReflexAction::Deny("not at night".into())])
        }
        _ => does_not_fire(),
    };
    let to = Some("helper".to_owned());
    world.deploy(rule("night", Trigger::Request { to, from: None }, refuses));
    let routes = vec![count(), ReflexAction::Route("helper".into())];
    world.deploy(rule("leader", ANY_REQUEST, always(routes)));
    for (target, operation) in [
        ("helper", send("hello")),
        ("", send("hello")),
        ("", stream("hello")),
        ("", route("hello")),
        ("", Operation::GetTask(task_call("t1"))),
    ] {
        let refused = failure(world.ask(target, operation).await);
        assert_eq!(refused.kind, FailureKind::Denied);
        assert_eq!(
            refused.message,
            "the rule `night` denied the request: not at night"
        );
        let last = world.outcomes().pop().unwrap();
        assert_eq!(last.spec.decision.policy, "reflex:night");
    }
    let listed = once(world.ask("", list(serde_json::json!({}))).await).unwrap();
    assert_eq!(value(&listed)["tasks"], serde_json::json!([]));
    let seen = (world.seen("night"), world.seen("leader"));
    assert_eq!(seen, (6, 6), "each request once");
    // An `allow` before routing does not skip the guards of the chosen agent.
    world.deploy(rule(
        "lenient",
        ANY_REQUEST,
        always(vec![ReflexAction::Allow]),
    ));
    let refused = failure(world.ask("", send("hello")).await);
    assert_eq!(refused.kind, FailureKind::Denied);
}

#[tokio::test]
async fn a_guard_limits_routed_requests_and_cannot_reroute_them() {
    let world = World::new();
    let limit = ReflexAction::Limit(Limit {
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
    let holds = always(vec![limit, ReflexAction::Route("other".into())]);
    world.deploy(rule("holder", Trigger::Request { to, from: None }, holds));
    let routes = always(vec![ReflexAction::Route("helper".into())]);
    world.deploy(rule("leader", ANY_REQUEST, routes));
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    let reply = world.ask("", send("one")).await;
    assert_eq!(reply.head.agent.as_deref(), Some("helper"));
    let limited = failure(world.ask("", send("two")).await);
    assert_eq!(limited.kind, FailureKind::RateLimited);
}

#[tokio::test]
async fn a_message_that_a_rule_cannot_evaluate_does_not_disable_the_rule() {
    let evaluates = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.text.len() > 3_000 => Ok(Err(Fault {
            place: "when".into(),
            reason: "more memory than a reflex may have".into(),
        })),
        Cause::Request(request) if request.text.len() > 1_000 => Err(trap("guard")),
        Cause::Request(request) if request.text == "secret" => {
            fires(vec![ReflexAction::Deny("no secrets".into())])
        }
        _ => does_not_fire(),
    };
    for may_deny in [true, false] {
        let world = World::new();
        let mut guard = version("2", rule("guard", ANY_REQUEST, evaluates));
        guard
            .manifest
            .may
            .retain(|may| may_deny || *may != May::Deny);
        world.deploy(rule("guard", ANY_REQUEST, |_, _| does_not_fire()));
        world.deploy(guard);
        for length in [2_000, 4_000, 2_000] {
            world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
            let reply = once(world.ask("helper", send(&"x".repeat(length))).await);
            assert_eq!(reply.is_err(), may_deny, "{reply:?}");
        }
        let status = world.status("guard");
        assert_eq!(
            (&status["version"], &status["state"]),
            (&"2".into(), &"running".into())
        );
        let recent = status["lately"].as_array().unwrap();
        assert!(recent.iter().any(|one| one["came"] == "failed"), "{status}");
        if may_deny {
            let refused = failure(world.ask("helper", send("secret")).await);
            assert!(
                refused.message.ends_with("no secrets"),
                "{}",
                refused.message
            );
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
async fn a_rule_that_faults_on_requests_stays_active_and_is_reported() {
    let world = World::new();
    world.deploy(rule("guard", ANY_REQUEST, |_, _| no_such_key()));
    assert!(world.reflexes.faults().is_empty());
    for _ in 0..30 {
        let refused = failure(world.ask("helper", send("hello")).await);
        assert_eq!(refused.kind, FailureKind::Denied);
    }
    assert_eq!(world.status("guard")["state"], "running");
    let status = "`guard`: cannot evaluate `when`: no such key (such requests are refused)";
    assert_eq!(world.reflexes.faults(), [status]);
    assert!(world.reflexes.problem_summaries().is_empty());
    // Another version has not faulted yet.
    world.deploy(version(
        "2",
        rule("guard", ANY_REQUEST, |_, _| does_not_fire()),
    ));
    assert!(world.reflexes.faults().is_empty());
}

#[tokio::test]
async fn a_version_that_always_faults_is_rolled_back_to_a_working_one() {
    let evaluates = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.text == "odd" => no_such_key(),
        _ => does_not_fire(),
    };
    for (text, active_version) in [("hello", "1"), ("odd", "2")] {
        let world = World::new();
        world.deploy(rule("guard", ANY_REQUEST, evaluates));
        world.deploy(version(
            "2",
            rule("guard", ANY_REQUEST, |_, _| no_such_key()),
        ));
        for run in 1..=20 {
            assert_eq!(world.status("guard")["version"], "2", "before run {run}");
            let refused = failure(world.ask("helper", send(text)).await);
            assert_eq!(refused.kind, FailureKind::Denied);
        }
        assert_eq!(world.status("guard")["version"], active_version, "{text}");
    }
}

#[tokio::test]
async fn a_reflex_with_too_many_actions_in_flight_sends_no_more() {
    // The task that executes actions is not running.
    let world = World::new();
    let mut actions = vec![emit("WARNING"); 99];
    actions.push(ReflexAction::Deny("no".into()));
    world.deploy(rule("busy", ANY_REQUEST, always(actions)));
    for _ in 0..2 {
        let refused = failure(world.ask("helper", send("hello")).await);
        assert_eq!(refused.kind, FailureKind::Denied);
    }
    let status = world.status("busy");
    let first = status["lately"][1]["did"].as_array().unwrap();
    assert_eq!(first.len(), 100, "{status}");
    let rest = "skipped emit, call and log actions: more than 32 of its calls and pheromones are in flight";
    let then = serde_json::json!(["deny", rest]);
    assert_eq!(status["lately"][0]["did"], then);
}

#[tokio::test]
async fn a_limit_refuses_messages_with_a_retry_time() {
    let world = World::new();
    let limit = ReflexAction::Limit(Limit {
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
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("helper", send("one")).await).unwrap();
    let limited = failure(world.ask("helper", send("two")).await);
    assert_eq!(limited.kind, FailureKind::RateLimited);
    let wait = &limited.metadata[0];
    assert_eq!(wait.0, "retryAfterSeconds");
    assert!(
        (50..=60).contains(&wait.1.parse::<u32>().unwrap()),
        "{wait:?}"
    );
    let last = world.outcomes().pop().unwrap();
    assert_eq!(last.spec.decision.outcome, DecisionOutcome::Denied);
    assert_eq!(last.spec.decision.policy, "reflex:limiter");
    for (principal, agent) in [("ada", "other"), ("eve", "helper")] {
        world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
        once(world.ask_as(principal, agent, send("three")).await).unwrap();
    }
    // A new version starts without the limit, and its own is removed on rollback.
    world.deploy(version(
        "2",
        rule("limiter", ANY_REQUEST, |_, _| does_not_fire()),
    ));
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("helper", send("four")).await).unwrap();
    let fails = move |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Request(request) if request.text == "err" => {
            fires(vec![ReflexAction::Count(Count {
                name: "undeclared".into(),
                by: 1,
            })])
        }
        _ => always(vec![limit.clone()])(stimulus, &[]),
    };
    world.deploy(version("3", rule("limiter", ANY_REQUEST, fails)));
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("helper", send("five")).await).unwrap();
    let limited = failure(world.ask("helper", send("too many")).await);
    assert_eq!(limited.kind, FailureKind::RateLimited);
    // The rule can deny, so the request on which it misbehaves is refused.
    let refused = failure(world.ask("helper", send("err")).await);
    assert_eq!(refused.kind, FailureKind::Denied);
    world.reflexes.catch_up();
    world.agent.set_behavior(AgentBehavior::Answer(costly(1)));
    once(world.ask("helper", send("six")).await).unwrap();
}

/// A rule that marks an agent as failed.
fn marker() -> Fake {
    let mark = ReflexAction::Mark(Mark {
        agent: "helper".into(),
        status: Status::Failed,
        lasts: 60 * NANOS,
        reason: "three warnings".into(),
    });
    rule("marker", sense("STATE"), always(vec![mark]))
}

#[tokio::test]
async fn a_mark_sets_an_agents_health_for_routing_and_other_reflexes() {
    let world = World::new();
    world.deploy(marker());
    let watches = |stimulus: &Stimulus, _: &[Entry]| match &stimulus.cause {
        Cause::Health(change) if change.status == Status::Failed => {
            assert_eq!(change.reason, "three warnings");
            fires(vec![count()])
        }
        _ => does_not_fire(),
    };
    let agent = Some("helper".to_owned());
    world.deploy(rule("heeder", Trigger::Health { agent }, watches));
    world.tick(1);
    world.tick(2);
    assert_eq!(world.seen("heeder"), 1);
    let shown = value(&once(world.ask("helper", Operation::DescribeAgent).await).unwrap());
    assert_eq!(
        (&shown["health"], &shown["health_reason"]),
        (&"failed".into(), &"three warnings".into())
    );
    // A successful probe does not override the mark.
    world.services.health.round().await;
    let routed = value(&once(world.ask("", route("fold paper boats")).await).unwrap());
    assert_eq!(routed["agent"], "other");
    // The mark expires by the monotonic clock.
    world.policy.forbid("marker", Action::Mark, "helper");
    world.tick(3);
    let shown = value(&once(world.ask("helper", Operation::DescribeAgent).await).unwrap());
    assert_eq!(shown["health"], "healthy");
}

#[tokio::test]
async fn a_mark_is_removed_with_the_version_that_set_it() {
    let world = World::new();
    let health = || async {
        let shown = once(world.ask("helper", Operation::DescribeAgent).await);
        value(&shown.unwrap())["health"].clone()
    };
    world.deploy(marker());
    world.tick(1);
    assert_eq!(health().await, "failed");
    world.deploy(version("2", marker()));
    assert_eq!(health().await, "unknown", "replaced");
    world.tick(2);
    assert_eq!(health().await, "failed");
    world.reflexes.withdraw("marker");
    assert_eq!(health().await, "unknown", "withdrawn");
}

#[tokio::test]
async fn an_observer_sees_reflex_status_and_why_a_reflex_is_idle() {
    let world = World::new();
    world.deploy(rule("idle", sense("DREAM"), |_, _| does_not_fire()));
    let ask = |principal: &'static str, name: &str| {
        let name = name.to_owned();
        world.ask_as(principal, "", Operation::DescribeReflex { name })
    };
    let quiet = || async { value(&once(ask("ada", "idle").await).unwrap())["quiet"].clone() };
    assert!(
        quiet()
            .await
            .as_str()
            .unwrap()
            .starts_with("not triggered yet")
    );
    world.tick(1);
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
