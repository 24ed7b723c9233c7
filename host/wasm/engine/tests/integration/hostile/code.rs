//! Loading rejects imports, wrong WIT worlds and damaged precompiled code.

use std::fs;

use kgents_engine::{Artifact, Error, Health, Origin, Precompiled, Stamp, precompile};

use super::health::{TEXT, judge};
use super::{artifact, component, engine};

fn refused(wasm: &[u8]) -> Error {
    match Health::load(&engine(), &artifact("health", wasm)) {
        Ok(_) => panic!("loading should have failed"),
        Err(error) => error,
    }
}

#[test]
fn a_component_with_an_import_is_refused_by_name() {
    let wasm = wat::parse_str(
        r#"(component
            (import "wasi:clocks/monotonic-clock@0.2.0" (instance
                (export "now" (func (result u64))))))"#,
    );
    let error = refused(&wasm.unwrap());
    let expected = Error::Imports {
        decider: "health".into(),
        import: "wasi:clocks/monotonic-clock@0.2.0".into(),
    };
    assert_eq!(error, expected);
    assert_eq!(error.code(), "decider-imports");
}

#[test]
fn a_component_of_another_world_is_refused() {
    let error = refused(&wat::parse_str("(component)").unwrap());
    assert_eq!(error.code(), "decider-world");
    assert!(error.to_string().contains("judging"), "{error}");
}

#[test]
fn bytes_that_are_not_a_component_are_refused() {
    for wasm in [&b"nonsense"[..], &wat::parse_str("(module)").unwrap(), &[]] {
        assert_eq!(refused(wasm).code(), "decider-artifact");
    }
}

#[test]
fn instantiation_fails_if_the_initial_memory_exceeds_the_limit() {
    let greedy = TEXT.replace(r#"(export "memory") 1"#, r#"(export "memory") 2048"#);
    let error = refused(&component("health", &greedy));
    assert_eq!(error.code(), "decider-instance", "{error}");
}

/// Loads the decider, checks that it works and returns the origin of its code.
fn origin(wasm: &[u8], cwasm: &[u8], stamp: &str) -> Origin {
    let artifact = Artifact {
        name: "health",
        wasm,
        precompiled: Some(Precompiled {
            cwasm,
            stamp,
            path: None,
            in_place: None,
            is_embedded: false,
        }),
    };
    let health = Health::load(&engine(), &artifact).unwrap();
    judge(&health, 0).unwrap();
    health.origin()
}

#[test]
#[cfg(target_os = "linux")]
fn machine_code_from_a_folder_is_mapped_and_survives_a_rebuild() {
    let folder = tempfile::tempdir().unwrap();
    let build = |text: &str| {
        std::fs::write(folder.path().join("health.wasm"), component("health", text)).unwrap();
        precompile::directory(&engine(), folder.path()).unwrap();
    };
    build(TEXT);
    let files = kgents_engine::ArtifactFiles::read(folder.path(), "health").unwrap();
    let health = Health::load(&engine(), &files.artifact()).unwrap();
    build(&TEXT.replace(r#"(export "memory") 1"#, r#"(export "memory") 2"#));
    judge(&health, 0).unwrap();
    let name = folder.path().file_name().unwrap().to_str().unwrap();
    let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
    assert!(maps.contains(&format!("{name}/health.cwasm (deleted)")));
}

/// Copies machine code to memory that is never freed, at `offset` from the start of a page.
fn leak(cwasm: &[u8], offset: usize) -> &'static [u8] {
    let memory = vec![0; cwasm.len() + 2 * 4096].leak();
    let start = memory.as_ptr().align_offset(4096) + offset;
    let code = &mut memory[start..][..cwasm.len()];
    code.copy_from_slice(cwasm);
    code
}

/// Loads a health decider that may run `code` in place.
fn load_in_place(wasm: &[u8], code: &'static [u8]) -> Health {
    let engine = engine();
    let stamp = Stamp::new(&engine, "health", wasm, code).to_string();
    let artifact = Artifact {
        name: "health",
        wasm,
        precompiled: Some(Precompiled {
            cwasm: code,
            stamp: &stamp,
            path: None,
            in_place: Some(code),
            is_embedded: true,
        }),
    };
    Health::load(&engine, &artifact).unwrap()
}

#[test]
fn embedded_code_can_be_loaded_again_while_it_runs_and_afterwards() {
    let wasm = component("health", TEXT);
    let cwasm = precompile::compile(&engine(), &wasm).unwrap();
    for offset in [0, 8] {
        let code = leak(&cwasm, offset);
        let first = load_in_place(&wasm, code);
        let second = load_in_place(&wasm, code);
        judge(&first, 0).unwrap();
        assert_eq!(first.origin(), Origin::Precompiled);
        drop(first);
        for health in [second, load_in_place(&wasm, code)] {
            judge(&health, 0).unwrap();
            assert_eq!(health.origin(), Origin::Precompiled);
        }
    }
}

#[test]
fn embedded_code_runs_in_place_where_it_is_not_writable_and_its_traps_are_caught() {
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        println!("skipped: in-place: only x86-64 Linux runs code from the executable");
        return;
    }
    let wasm = component("health", TEXT);
    let code = leak(&precompile::compile(&engine(), &wasm).unwrap(), 0);
    let health = load_in_place(&wasm, code);
    let maps = fs::read_to_string("/proc/self/maps").unwrap();
    let is_within_code = |line: &&str| {
        let (start, end) = line.split(' ').next().unwrap().split_once('-').unwrap();
        let addresses = code.as_ptr().addr()..code.as_ptr().addr() + code.len();
        [start, end]
            .iter()
            .all(|hex| addresses.contains(&usize::from_str_radix(hex, 16).unwrap()))
    };
    let within = maps.lines().filter(is_within_code);
    let permissions: Vec<_> = within.map(|line| line.split(' ').nth(1)).collect();
    assert_eq!(permissions, [Some("r-xp")]);
    assert_eq!(judge(&health, 3).unwrap_err().code(), "decider-trapped");
    judge(&health, 0).unwrap();
}

#[test]
fn machine_code_runs_only_if_its_stamp_matches() {
    let engine = engine();
    let wasm = component("health", TEXT);
    let cwasm = precompile::compile(&engine, &wasm).unwrap();
    let stamp = Stamp::new(&engine, "health", &wasm, &cwasm);
    assert_eq!(
        origin(&wasm, &cwasm, &stamp.to_string()),
        Origin::Precompiled
    );

    let mut flipped = cwasm.clone();
    let middle = flipped.len() / 2;
    flipped[middle] ^= 1;
    assert_eq!(origin(&wasm, &flipped, &stamp.to_string()), Origin::Corrupt);

    let other = component("health", &TEXT.replace("as told", "as-told"));
    assert_eq!(
        origin(&other, &cwasm, &stamp.to_string()),
        Origin::Unstamped
    );
    assert_eq!(origin(&wasm, &cwasm, "no stamp"), Origin::Unstamped);

    let mut foreign = stamp.clone();
    foreign.engine = "0".repeat(64);
    assert_eq!(origin(&wasm, &cwasm, &foreign.to_string()), Origin::Foreign);

    let matching_stamp = Stamp::new(&engine, "health", &wasm, b"no machine code");
    let origin = origin(&wasm, b"no machine code", &matching_stamp.to_string());
    assert_eq!(origin, Origin::Refused);
}

#[test]
fn without_machine_code_the_component_is_compiled() {
    let wasm = component("health", TEXT);
    let health = Health::load(&engine(), &artifact("health", &wasm)).unwrap();
    assert_eq!(health.origin(), Origin::Absent);
}

#[test]
fn precompiling_a_directory_is_cached_and_reproducible() {
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str| folder.path().join(name);
    let engine = engine();
    let compiled = || {
        let outcomes = precompile::directory(&engine, folder.path()).unwrap();
        assert_eq!(outcomes.len(), 1);
        assert_eq!(outcomes[0].name, "health");
        outcomes[0].compiled
    };
    fs::write(file("health.wasm"), component("health", TEXT)).unwrap();
    assert!(compiled());
    let first = fs::read(file("health.cwasm")).unwrap();
    assert!(!compiled());

    fs::write(file("health.cwasm"), b"half of i").unwrap();
    assert!(compiled());
    assert_eq!(fs::read(file("health.cwasm")).unwrap(), first);

    let other = component("health", &TEXT.replace("as told", "as-told"));
    fs::write(file("health.wasm"), other).unwrap();
    assert!(compiled());
    assert!(!compiled());
}

#[test]
fn a_file_that_cannot_be_compiled_is_named() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("bad.wasm"), b"nonsense").unwrap();
    let error = precompile::directory(&engine(), folder.path()).unwrap_err();
    assert!(error.to_string().contains("bad.wasm"), "{error}");
    let error = precompile::directory(&engine(), &folder.path().join("none")).unwrap_err();
    assert!(error.to_string().contains("none"), "{error}");
}
