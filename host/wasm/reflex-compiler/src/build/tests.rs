//! Builds and runs specifications with the real rustc and engine. `semantics` tests what
//! expressions evaluate to.

use std::path::Path;

use kgents_engine::reflexes::{Reflex, ReflexConfig, ReflexEngine};

use super::*;
use crate::examples::prove;
use crate::semantics::folder;

/// Compiles a specification, whose examples must hold.
fn check(specification: &str) -> (Reflex, Built) {
    let text = format!("apiVersion: reflex.kgents.io/v1\nkind: Reflex\n{specification}");
    let checked = crate::check(&text).unwrap_or_else(|mistakes| panic!("{mistakes:#?}"));
    let builder = Builder::new(folder().join("reflexes"));
    let built = builder.build(&checked.program, &checked.manifest);
    let built = built.unwrap_or_else(|error| panic!("{error:?}"));
    let engine = ReflexEngine::new(ReflexConfig::default()).unwrap();
    let reflex = engine.load(&built.component, None).unwrap();
    // With a custom section before the module, the engine does not recognize the standard shell and
    // loads it as a generic component.
    let (preamble, sections) = built.component.split_at(8);
    let foreign = [preamble, &[0, 2, 1, b'n'], sections].concat();
    assert!(shell::module(&built.component).is_some() && shell::module(&foreign).is_none());
    let foreign = engine.load(&foreign, None).unwrap();
    for reflex in [&reflex, &foreign] {
        let unmet = prove(reflex, &checked.examples);
        assert!(unmet.is_empty(), "{unmet:#?}\n{}", built.rust);
    }
    assert!(!checked.examples.is_empty());
    (reflex, built)
}

/// Passes every field of every `wit/reflex` record into a component and back out.
#[test]
fn record_layouts_match_the_wit_package() {
    check(
        "
metadata: { name: all-of-a-request }
spec:
  io_pattern: mesh-only
  trigger: { request: {} }
  memory: { n: { type: uint }, since: { type: timestamp }, was: { type: string } }
  then:
    - call: { agent: \"${request.target}\", text: \"${request.method} of ${request.caller}: ${request.text}\" }
    - log: { level: warn, text: \"${request.skill}, ${request.headers['x-b']}${request.headers['x-a']}\" }
    - count: { name: seen, by: \"${memory.n + 2u}\" }
    - limit: { caller: \"${request.caller}\", rate: { requests: \"${uint(size(request.text))}\", per: 2s, burst: 9 }, for: 90s }
    - emit:
        type: STATE
        target: \"${request.caller}\"
        intensity: \"${double(size(request.headers)) / 4.0}\"
        half_life: 1m
        ttl: \"${now - memory.since}\"
        payload: { text: \"${request.text}\", n: \"${memory.n}\", half: 0.5, yes: true, at: \"${now}\" }
    - remember: { n: \"${memory.n + 1u}\", was: \"${memory.was + '!'}\" }
    - deny: { reason: \"${memory.was}\" }
  examples:
    - name: all of it
      given:
        now: \"2026-01-01T00:00:07.25Z\"
        memory: { n: 5, since: \"2026-01-01T00:00:00Z\", was: sad }
        request: { method: SendMessage, caller: ann, target: l-gent, skill: find, text: 'a \"b\" ☃', headers: { x-a: one, x-b: two } }
      expect:
        - call: { agent: l-gent, text: 'SendMessage of ann: a \"b\" ☃' }
        - log: { level: warn, text: 'find, twoone' }
        - count: { name: seen, by: 7 }
        - emit: { type: STATE, target: ann, intensity: 0.5, half_life: 1m, ttl: 7.25s, payload: { text: 'a \"b\" ☃', n: 5, half: 0.5, yes: true, at: \"2026-01-01T00:00:07.25Z\" } }
        - remember: { n: 6, since: \"2026-01-01T00:00:00Z\", was: 'sad!' }
        - deny: { reason: sad }
",
    );
    check(
        "
metadata: { name: all-of-a-change }
spec:
  trigger: { health: {} }
  then:
    - mark: { agent: \"${health.agent}\", status: \"${health.was}\", for: 1m, reason: \"${health.status}: ${health.reason}\" }
  examples:
    - name: all of it
      given: { health: { agent: l-gent, was: degraded, status: failed, reason: gone } }
      expect: [ { mark: { agent: l-gent, status: degraded, for: 1m, reason: 'failed: gone' } } ]
",
    );
}

#[test]
fn a_number_that_is_not_finite_is_not_remembered() {
    let specification = "
metadata: { name: shares }
spec:
  trigger: { request: {} }
  memory: { share: { type: double }, least: { type: double } }
  then: [ { remember: { share: \"${1.0 / double(size(request.text))}\", least: -0.5 } } ]
  examples:
    - name: half
      given: { request: { text: ab } }
      expect: [ { remember: { share: 0.5, least: -0.5 } } ]
";
    let (reflex, _) = check(specification);
    let text = format!("apiVersion: reflex.kgents.io/v1\nkind: Reflex\n{specification}");
    let program = crate::check(&text).unwrap().program;
    let (empty, _) = crate::examples::parse_stimulus("{ request: {} }", &program).unwrap();
    let fault = reflex.react(&empty, &[]).unwrap().unwrap_err();
    assert_eq!(
        (fault.place.as_str(), fault.reason.as_str()),
        ("then[0].remember.share", "not a finite number")
    );
}

#[test]
fn names_and_literals_keep_their_meaning_in_generated_rust() {
    check(
        "
metadata: { name: alike }
spec:
  trigger: { request: {} }
  memory: { type: { type: int }, type_: { type: int } }
  when: >-
    ['a'].exists(PATTERN, PATTERN.matches('a')) &&
    (request.text == 'a' ? [b'a'] : [b'b']).size() == 1
  then: [ { remember: { type: \"${size(request.text)}\", type_: \"${size(request.method)}\" } } ]
  examples:
    - name: each has its own
      given: { request: { text: a, method: SendMessage } }
      expect: [ { remember: { type: 1, type_: 11 } } ]
",
    );
}

#[test]
fn the_same_rule_is_compiled_once_and_then_needs_no_rustc() {
    let specification = "
metadata: { name: rings }
spec:
  trigger: { sense: { type: WARNING, every: 1s } }
  when: sensed.exists(p, p.intensity > 0.5)
  then: [ { log: { text: loud } } ]
  examples:
    - name: loud
      given: { sensed: [ { intensity: 0.6 } ] }
      expect: [ { log: { text: loud } } ]
    - name: silent
      given: { sensed: [ { intensity: 0.5 } ] }
      expect: nothing
";
    let (_, first) = check(specification);
    let (_, again) = check(specification);
    assert!(again.from_cache);
    assert_eq!((first.rust, first.component), (again.rust, again.component));
}

#[test]
fn running_out_of_memory_is_a_fault_and_the_instance_survives() {
    let (reflex, _) = check(
        "
metadata: { name: greedy }
spec:
  trigger: { request: {} }
  then:
    - log: { text: \"${[1,2,3,4,5,6,7,8].map(a, [1,2,3,4,5,6,7,8].map(b, request.text + request.text)).size()}\" }
  examples:
    - name: a few words do no harm
      given: { request: { text: few } }
      expect: [ { log: { text: '8' } } ]
",
    );
    let request = |length| {
        let text = format!(
            "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: a }}\nspec:\n  \
             trigger: {{ request: {{}} }}\n  then: [ {{ allow: {{}} }} ]\n  examples:\n  - \
             {{ name: a, given: {{ request: {{ text: '{}' }} }}, expect: nothing }}\n",
            "x".repeat(length)
        );
        crate::check(&text).unwrap().examples.remove(0).stimulus
    };
    let fault = reflex.react(&request(10_000), &[]).unwrap().unwrap_err();
    assert_eq!(fault.place, "then[0].log.text");
    assert!(fault.is_memory(), "{fault:?}");
    assert!(reflex.react(&request(10), &[]).unwrap().unwrap().fired);
}

#[test]
#[cfg(target_os = "linux")]
fn a_rule_that_hits_a_resource_limit_is_too_large() {
    let folder = tempfile::tempdir().unwrap();
    let builder = Builder::new(folder.path());
    // The OOM killer and users send the last two.
    let signals = [
        ("XCPU", true),
        ("ABRT", true),
        ("KILL", false),
        ("TERM", false),
    ];
    for (signal, is_of_rule) in signals {
        let mut command = Command::new("/bin/sh");
        command.args(["-c", &format!("kill -{signal} $$")]);
        let stopped = builder.rustc(command, folder.path(), &[], &[], "huge", "reflex.wasm");
        let error = stopped.unwrap_err();
        assert_eq!(error.code(), "reflex-rustc-stopped");
        let error = error.for_rule();
        assert_eq!(error.is_of_rule(), is_of_rule, "{signal}: {error}");
    }
}

#[test]
#[cfg(unix)]
fn builders_share_an_intact_runtime_library_through_a_private_folder() {
    use std::os::unix::fs::PermissionsExt as _;
    let folder = tempfile::tempdir().unwrap();
    let shared = folder.path().join("shared");
    let toolchain = Toolchain::find(folder.path()).unwrap();
    let mut no_rustc = toolchain.clone();
    no_rustc.rustc = "/no/rustc".into();
    let library = |name: &str, toolchain: &Toolchain| {
        let cache = folder.path().join(name);
        fs::create_dir_all(&cache).unwrap();
        let builder = Builder::new(cache).share_runtime(Some(shared.clone()));
        let path = builder.runtime(toolchain, &runtime_digest()).ok()?;
        fs::read(path).ok()
    };
    let compiled = library("first", &toolchain).unwrap();
    assert!(library("second", &no_rustc) == Some(compiled));

    let set_mode = |mode| fs::set_permissions(&shared, fs::Permissions::from_mode(mode)).unwrap();
    set_mode(0o777);
    assert!(library("others-can-write", &no_rustc).is_none());
    set_mode(0o700);

    let file = fs::read_dir(&shared).unwrap().next().unwrap().unwrap();
    let bytes = fs::read(file.path()).unwrap();
    fs::write(file.path(), &bytes[..bytes.len() / 2]).unwrap();
    assert!(library("damaged", &no_rustc).is_none());
    assert!(library("repairs", &toolchain).is_some());
    assert!(library("repaired", &no_rustc).is_some());
}

/// On failure, the message explains how to update `shell.bin`.
#[test]
fn the_shell_matches_the_wit_package() {
    check_shell("reflex", "react", shell::around, "shell.bin");
}

#[test]
fn the_call_shell_matches_the_wit_package() {
    check_shell(
        "call-reflex",
        "inspect",
        shell::around_call,
        "call_shell.bin",
    );
}

fn check_shell(package: &str, function: &str, around: fn(&[u8]) -> Vec<u8>, file: &str) {
    let text = format!(
        r#"(module
        (memory (export "memory") 1)
        (func (export "cabi_realloc") (param i32 i32 i32 i32) (result i32) unreachable)
        (func (export "kgents:{package}/{function}@0.1.0#{function}") (param i32) (result i32) unreachable))"#
    );
    let mut module = wat::parse_str(text).unwrap();
    let stored = around(&module);
    let mut resolve = wit_parser::Resolve::default();
    let wit = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../wit")
        .join(package);
    let (package, _) = resolve.push_dir(&wit).unwrap();
    let world = resolve.select_world(&[package], None).unwrap();
    let utf8 = wit_component::StringEncoding::UTF8;
    wit_component::embed_component_metadata(&mut module, &resolve, world, utf8, false).unwrap();
    let mut encoder = wit_component::ComponentEncoder::default();
    let encoder = encoder.validate(true).module(&module).unwrap();
    let derived = encoder.encode().unwrap();
    let stored = sections_after_module(&stored);
    let derived = sections_after_module(&derived);
    if stored != derived {
        let right = folder().join(file);
        fs::write(&right, derived).unwrap();
        panic!(
            "copy `{}` over `host/wasm/engine/src/reflexes/{file}`",
            right.display()
        );
    }
}

/// Returns the sections after the core module, without custom sections.
fn sections_after_module(component: &[u8]) -> Vec<u8> {
    let mut kept = Vec::new();
    let mut rest = &component[8..];
    while let [id, after @ ..] = rest {
        let digits = after.iter().position(|byte| *byte < 0x80).unwrap() + 1;
        let length = after[..digits]
            .iter()
            .rev()
            .fold(0, |length, byte| length << 7 | usize::from(byte & 0x7f));
        let (section, next) = rest.split_at(1 + digits + length);
        if *id > 1 {
            kept.extend(section);
        }
        rest = next;
    }
    kept
}
