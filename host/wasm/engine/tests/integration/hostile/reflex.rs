//! A reflex that misbehaves.

use kgents_engine::reflexes::{
    Cause, Entry, Error, Manifest, Moment, Reaction, Reflex, ReflexConfig, ReflexEngine, Schedule,
    SenseThreshold, Stimulus, Trigger, Value,
};

use super::component;

pub const TEXT: &str = include_str!("reflex.wat");
/// The fault number that behaves correctly but marks its instance, to detect reuse.
const FAULTLESS: u32 = 8;

fn manifest(version: u32) -> Manifest {
    Manifest {
        name: "hostile".into(),
        description: String::new(),
        version: version.to_string(),
        trigger: Trigger::Schedule(Schedule::Cron("* * * * *".into())),
        memory: Vec::new(),
        may: Vec::new(),
        counts: Vec::new(),
        least: SenseThreshold::NOTHING,
        pause: None,
        reads_words: true,
        reads_skill: false,
        calls: None,
        mode: Default::default(),
        cost: 1,
    }
}

pub fn built(text: &str) -> Vec<u8> {
    version(&component("reflex", text), 0)
}

/// Adds a manifest with this version, which gives the reflex a distinct digest.
pub fn version(component: &[u8], version: u32) -> Vec<u8> {
    let mut component = component.to_vec();
    manifest(version).add(&mut component);
    component
}

pub fn engine() -> ReflexEngine {
    ReflexEngine::new(ReflexConfig {
        instances_max: 16,
        ..ReflexConfig::default()
    })
    .unwrap()
}

fn hostile() -> Reflex {
    engine().load(&built(TEXT), None).unwrap()
}

/// Runs the reflex and triggers fault number `fault`; 0 means no fault.
fn react(reflex: &Reflex, fault: u32) -> Result<Reaction, Error> {
    let answer = reflex.react(&stimulus(fault), &memory())?;
    Ok(answer.unwrap())
}

pub fn stimulus(fault: u32) -> Stimulus {
    Stimulus {
        now: Moment {
            seconds: -5,
            nanoseconds: fault,
        },
        group: Some("l-gent".into()),
        cause: Cause::Schedule,
    }
}

pub fn memory() -> Vec<Entry> {
    vec![
        Entry {
            name: "last".into(),
            value: Value::Text("nobody".into()),
        },
        Entry {
            name: "count".into(),
            value: Value::Whole(i64::MIN),
        },
    ]
}

pub fn good(fired: bool) -> Reaction {
    Reaction {
        fired,
        actions: Vec::new(),
        memory: Some(memory()),
    }
}

/// Checks that the fault gives this error, and that later calls get a fresh instance.
fn check(fault: u32, code: &str, message: &str) {
    let reflex = hostile();
    for _ in 0..3 {
        let error = react(&reflex, fault).unwrap_err();
        assert_eq!(error.code(), code, "{error}");
        assert!(error.to_string().contains(message), "{error}");
        for _ in 0..3 {
            assert_eq!(react(&reflex, 0), Ok(good(true)));
        }
    }
}

#[test]
fn each_fault_has_its_error_code_and_costs_one_instance() {
    super::with_watchdog(|| {
        check(1, "reflex-deadline", "after 20 ms of processor time");
        check(2, "reflex-memory", "more than 1048576 bytes");
        check(3, "reflex-trapped", "unreachable");
        check(4, "reflex-trapped", "call stack exhausted");
        check(5, "reflex-trapped", "reflex `hostile` trapped");
        check(6, "reflex-trapped", "fuel");
    });
}

#[test]
fn a_healthy_instance_is_reused_unless_it_grew() {
    let reflex = hostile();
    assert_eq!(react(&reflex, FAULTLESS), Ok(good(true)));
    assert_eq!(react(&reflex, 0), Ok(good(false)));
    reflex.drop_idle_instances();
    assert_eq!(react(&reflex, 7), Ok(good(true)));
    assert_eq!(react(&reflex, 0), Ok(good(true)));
}

#[test]
fn a_looping_reflex_does_not_block_others() {
    super::with_watchdog(|| {
        let engine = engine();
        let component = built(TEXT);
        let code = engine.precompile(&component).unwrap();
        let [bad, good_one] = [(); 2].map(|()| engine.load(&component, Some(&code)).unwrap());
        std::thread::scope(|scope| {
            scope.spawn(|| (0..5).for_each(|_| assert!(react(&bad, 1).is_err())));
            for _ in 0..4 {
                scope.spawn(|| {
                    (0..200).for_each(|_| assert_eq!(react(&good_one, 0), Ok(good(true))))
                });
            }
        });
    });
}

#[test]
fn modified_or_mismatched_machine_code_is_not_run() {
    let engine = engine();
    let component = built(TEXT);
    let code = engine.precompile(&component).unwrap();
    let mut changed = code.clone();
    *changed.last_mut().unwrap() ^= 1;
    let other = built(&TEXT.replace("0x7070", "0x7071"));
    let other = engine.precompile(&other).unwrap();
    for code in [&code[..], &changed, &other, b"", &component] {
        let reflex = engine.load(&component, Some(code)).unwrap();
        assert_eq!(react(&reflex, 0), Ok(good(true)));
    }
}

#[test]
fn an_engine_without_a_compiler_runs_precompiled_code_only() {
    let compiler = engine();
    let component = built(TEXT);
    let code = compiler.precompile(&component).unwrap();
    let engine =
        ReflexEngine::without_compiler(*compiler.config(), compiler.compatibility()).unwrap();
    let reflex = engine.load(&component, Some(&code)).unwrap();
    assert_eq!(react(&reflex, 0), Ok(good(true)));
    let error = engine.load(&component, None).err().unwrap();
    assert!(error.to_string().contains("no compiler"), "{error}");
    assert_eq!(engine.precompile(&component), Err(error));
}

#[test]
fn invalid_reflexes_are_refused_with_their_error_code() {
    let mut importing = wat::parse_str(r#"(component (import "clock" (func)))"#).unwrap();
    let mut empty = wat::parse_str("(component)").unwrap();
    let unnamed = empty.clone();
    manifest(0).add(&mut importing);
    manifest(0).add(&mut empty);
    let cases: [(&[u8], &str, &str); 4] = [
        (&importing, "reflex-imports", "imports `clock`"),
        (&empty, "reflex-world", "react"),
        (&unnamed, "reflex-no-manifest", "not a reflex"),
        (b"#!/bin/sh", "reflex-no-component", "not a WebAssembly"),
    ];
    for (component, code, message) in cases {
        let error = engine().load(component, None).err().unwrap();
        assert_eq!(error.code(), code, "{error}");
        assert!(error.to_string().contains(message), "{error}");
    }
}
