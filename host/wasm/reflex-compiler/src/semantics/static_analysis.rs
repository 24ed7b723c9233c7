//! Soundness tests for [`crate::static_analysis`]: the compiled condition must be false
//! whenever the derived pheromone minimum is not met or the derived pause holds.

use std::time::Duration;

use kgents_engine::reflexes::{
    Cause, Cell, Entry, Manifest, Moment, Pause, Pheromone, Scalar, SenseThreshold, Stimulus,
    Trigger, Value,
};
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;

use super::batch::Batch;
use super::vectors::scheduled;
use crate::check;

const CONDITIONS: usize = 300;
const STIMULI: usize = 300;
/// A one-minute cooldown that ignores a timestamp in the future.
const COOLDOWN: &str =
    "(!has(memory.last) || now - memory.last >= duration(\"60s\") || now < memory.last)";

/// Generates predicates on a pheromone `p`, some of which can fault.
fn predicate() -> impl Strategy<Value = String> {
    let intensity = || prop::sample::select(vec!["0.0", "0.3", "0.5", "0.9"]);
    let compares = prop::sample::select(vec![">", ">=", "==", "<", "<=", "!="]);
    let plain = prop_oneof![
        3 => (compares.clone(), intensity()).prop_map(|(is, x)| format!("p.intensity {is} {x}")),
        1 => (compares, intensity()).prop_map(|(is, x)| format!("{x} {is} p.intensity")),
        1 => Just("p.target == \"a\"".to_owned()),
        1 => Just("p.source == \"s\"".to_owned()),
        1 => Just("memory.n > 1".to_owned()),
    ];
    plain.prop_recursive(2, 4, 2, |part| {
        prop_oneof![
            (part.clone(), part.clone()).prop_map(|(a, b)| format!("({a} && {b})")),
            (part.clone(), part.clone()).prop_map(|(a, b)| format!("({a} || {b})")),
            part.prop_map(|a| format!("!({a})")),
        ]
    })
}

/// Generates conditions on `sensed`.
fn condition() -> impl Strategy<Value = String> {
    let list = || {
        let once = predicate().prop_map(|test| format!("sensed.filter(p, {test})"));
        let twice = (predicate(), predicate())
            .prop_map(|(a, b)| format!("sensed.filter(p, {a}).filter(p, {b})"));
        prop_oneof![1 => Just("sensed".to_owned()), 3 => once, 1 => twice]
    };
    let compares = || prop::sample::select(vec![">", ">=", "==", "<", "<=", "!="]);
    let plain = prop_oneof![
        3 => (list(), compares(), 0..4_u8).prop_map(|(l, is, n)| format!("{l}.size() {is} {n}")),
        1 => (list(), compares(), 0..4_u8).prop_map(|(l, is, n)| format!("{n} {is} size({l})")),
        2 => (list(), predicate()).prop_map(|(l, test)| format!("{l}.exists(p, {test})")),
        1 => (list(), predicate()).prop_map(|(l, test)| format!("{l}.exists_one(p, {test})")),
        1 => (list(), predicate()).prop_map(|(l, test)| format!("{l}.all(p, {test})")),
        1 => Just("sensed[0].intensity > 0.5".to_owned()),
        1 => Just("memory.n == 1".to_owned()),
        1 => Just("false".to_owned()),
        2 => compares().prop_map(|is| format!("now - memory.last {is} duration(\"60s\")")),
        1 => compares().prop_map(|is| format!("duration(\"1m\") {is} now - memory.last")),
        2 => Just("!has(memory.last)".to_owned()),
        1 => compares().prop_map(|is| format!("now {is} memory.last")),
        1 => compares().prop_map(|is| format!("memory.last {is} now")),
        2 => Just("(!has(memory.last) || now - memory.last >= duration(\"60s\"))".to_owned()),
        2 => Just(COOLDOWN.to_owned()),
    ];
    plain.prop_recursive(3, 8, 3, |part| {
        prop_oneof![
            2 => (part.clone(), part.clone()).prop_map(|(a, b)| format!("({a} && {b})")),
            2 => (part.clone(), part.clone()).prop_map(|(a, b)| format!("({a} || {b})")),
            1 => (part.clone(), part.clone(), part.clone())
                .prop_map(|(a, b, c)| format!("({a} ? {b} : {c})")),
            1 => part.prop_map(|a| format!("!({a})")),
        ]
    })
}

/// Generates sensed pheromones, strongest first, and a memory.
fn situation() -> impl Strategy<Value = (Vec<Pheromone>, Vec<Entry>)> {
    let intensity = prop::sample::select(vec![0.01, 0.3, 0.5, 0.500_000_1, 0.9, 1.0]);
    let target = prop::sample::select(vec![None, Some("a"), Some("b")]);
    let one = (intensity, target, prop::sample::select(vec!["s", "t"]));
    let one = one.prop_map(|(intensity, target, source)| Pheromone {
        kind: "WARNING".into(),
        source: source.into(),
        target: target.map(str::to_owned),
        intensity,
        emitted_at: scheduled().now,
    });
    // The rules run at the epoch. The distance to the first value overflows a duration.
    let last = prop::sample::select(vec![-62_135_596_800, -61, -60, -59, -1, 0, 60]);
    let remembered = (prop::option::of(0..3_i64), prop::option::of(last));
    let remembered = remembered.prop_map(|(n, last)| {
        let entry = |name: &str, value| Entry {
            name: name.into(),
            value,
        };
        let last = last.map(|seconds| Moment {
            seconds,
            nanoseconds: 0,
        });
        let n = n.map(|n| entry("n", Value::Whole(n)));
        let last = last.map(|last| entry("last", Value::Moment(last)));
        n.into_iter().chain(last).collect()
    });
    (prop::collection::vec(one, 0..5), remembered).prop_map(|(mut sensed, remembered)| {
        sensed.sort_by(|a, b| b.intensity.total_cmp(&a.intensity));
        (sensed, remembered)
    })
}

fn rule(condition: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: a }}\nspec:\n  \
         trigger: {{ sense: {{ type: WARNING }} }}\n  memory: {{ n: {{ type: int }}, last: {{ type: timestamp }} }}\n  \
         when: >-\n    {condition}\n  then: [ {{ log: {{ text: a }} }} ]\n"
    )
}

fn manifest(condition: &str) -> Manifest {
    let checked = check(&rule(condition)).unwrap_or_else(|found| panic!("{condition}: {found:?}"));
    checked.manifest
}

#[test]
fn a_condition_is_false_below_its_minimum_and_during_its_pause() {
    let mut runner = TestRunner::deterministic();
    let trigger = Trigger::Sense {
        kind: "WARNING".into(),
        every: Duration::from_millis(100),
        group_by: None,
    };
    let cell = |name: &str, of| Cell {
        name: name.into(),
        of,
    };
    let cells = vec![cell("n", Scalar::Int), cell("last", Scalar::Timestamp)];
    let mut batch = Batch::new(trigger, cells);
    let mut conditions = Vec::new();
    // `check` rejects a condition with a comparison that can never hold.
    let valid = condition().prop_filter("impossible", |text| check(&rule(text)).is_ok());
    for _ in 0..CONDITIONS {
        let text = valid.new_tree(&mut runner).unwrap().current();
        let (number, _) = batch.add(&text).unwrap();
        conditions.push((number, manifest(&text), text));
    }
    let compiled = batch.build();
    let mut skipped = 0;
    let mut paused = 0;
    for _ in 0..STIMULI {
        let (sensed, remembered) = situation().new_tree(&mut runner).unwrap().current();
        for (number, manifest, text) in &conditions {
            let mut stimulus = Stimulus {
                cause: Cause::Sense(sensed.clone()),
                ..scheduled()
            };
            // The nanoseconds select the rule in the batch.
            stimulus.now.nanoseconds = *number;
            let Manifest { least, pause, .. } = manifest;
            let pauses = pause.as_ref();
            let pauses = pauses.is_some_and(|pause| pause.holds(stimulus.now, &remembered));
            if least.is_in(&sensed) && !pauses {
                continue;
            }
            skipped += u32::from(!least.is_in(&sensed));
            paused += u32::from(pauses);
            let value = compiled.value(*number, stimulus, &remembered);
            let is_false = matches!(value, Ok(Value::Truth(false)));
            assert!(
                is_false,
                "{text}\n{least:?} {pause:?}\n{sensed:?} {remembered:?}\n{value:?}"
            );
        }
    }
    // Make sure that the test exercised both analyses.
    let tried = (CONDITIONS * STIMULI) as u32;
    assert!(
        skipped > tried / 20 && paused > tried / 100,
        "{skipped} {paused}"
    );
}

#[test]
fn a_pause_is_derived_from_a_condition() {
    let minute = || {
        Some(Pause {
            since: "last".into(),
            lasts: 60_000_000_000,
        })
    };
    let strong = "sensed.exists(p, p.intensity > 0.5)";
    let usual = "(!has(memory.last) || now - memory.last >= duration(\"60s\"))";
    for (condition, expected) in [
        (format!("{strong} && {usual}"), minute()),
        (format!("{usual} && {strong} && memory.n > 1"), minute()),
        (
            "duration(\"1m\") < now - memory.last || !has(memory.last)".into(),
            minute(),
        ),
        ("now - memory.last > duration(\"60s\")".into(), minute()),
        (format!("{strong} && {COOLDOWN}"), minute()),
        (
            "memory.last > now || (now - memory.last > duration(\"1m\") || !has(memory.last))"
                .into(),
            minute(),
        ),
        (format!("{usual} || now > memory.last"), None),
        (
            format!("{usual} || now < memory.last || memory.n > 1"),
            None,
        ),
        (format!("{strong} || {usual}"), None),
        (format!("!{usual}"), None),
        (
            "!has(memory.n) || now - memory.last >= duration(\"60s\")".into(),
            None,
        ),
        ("now - memory.last <= duration(\"60s\")".into(), None),
    ] {
        assert_eq!(manifest(&condition).pause, expected, "{condition}");
    }
}

#[test]
fn a_pheromone_minimum_is_derived_from_a_condition() {
    let strong = "sensed.filter(p, p.intensity > 0.5)";
    for (condition, count, intensity) in [
        (format!("{strong}.size() >= 3 && memory.n > 1"), 3, 0.5),
        (format!("{strong}.size() > 3"), 4, 0.5),
        (format!("2 <= {strong}.size()"), 2, 0.5),
        (format!("{strong}.size() != 0"), 1, 0.5),
        (format!("{strong}.size() < 3"), 0, 0.5),
        (format!("{strong}.exists(p, p.intensity >= 0.7)"), 1, 0.0),
        ("size(sensed) == 2".into(), 2, 0.0),
        ("sensed.exists(p, p.intensity >= 0.7)".into(), 1, 0.7),
        // A broadcast has no target, so one is enough for a fault.
        (
            "sensed.filter(p, p.target == \"a\" && p.intensity > 0.5).size() >= 3".into(),
            1,
            0.5,
        ),
        (
            "sensed.size() > 1 || sensed.exists(p, p.intensity > 0.9)".into(),
            1,
            0.0,
        ),
        ("sensed[0].intensity > 0.5".into(), 0, 0.0),
        (
            "size(sensed) > 0 && sensed[0].intensity > 0.5".into(),
            1,
            0.0,
        ),
        ("!has(memory.n)".into(), 0, 0.0),
    ] {
        let expected = SenseThreshold { count, intensity };
        assert_eq!(manifest(&condition).least, expected, "{condition}");
    }
}
