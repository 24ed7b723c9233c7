use std::io::Write as _;
use std::time::Duration;

use flate2::{Compression, write::ZlibEncoder};
use kgents_engine::reflexes::{Schedule, SenseThreshold, Trigger};

use super::*;

/// Builds an empty component with a reflex manifest of this name.
fn reflex(name: &str) -> (String, Vec<u8>) {
    let mut component = b"\0asm\x0d\0\x01\0".to_vec();
    let manifest = Manifest {
        name: name.into(),
        description: "'''\"]\nno text of a \u{7f} reflex gets out".into(),
        version: "0".into(),
        trigger: Trigger::Schedule(Schedule::Every(Duration::from_secs(1))),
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
    };
    manifest.add(&mut component);
    (format!("{name}.yaml"), component)
}

/// Three adapters, whose module is `M`.
fn adapters() -> Vec<u8> {
    let pieces: [&[u8]; 7] = [
        b"M",
        b"\0asm\x0d\0\x01\0one",
        b"!",
        b"\0asm\x0d\0\x01\0two",
        b"!!",
        b"\0asm\x0d\0\x01\0three",
        b"!!!",
    ];
    let mut adapters = ZlibEncoder::new(Vec::new(), Compression::fast());
    for piece in pieces {
        let length = u32::try_from(piece.len()).unwrap();
        adapters.write_all(&length.to_le_bytes()).unwrap();
        adapters.write_all(piece).unwrap();
    }
    adapters.finish().unwrap()
}

#[test]
fn an_application_contains_the_unchanged_reflexes_bound_to_imports() {
    let reflexes = [reflex("limit-callers"), reflex("back-off")];
    let made = application("rules", None, &reflexes, &adapters()).unwrap();
    let text = |name: &str| {
        let file = made.files.iter().find(|file| file.name == name).unwrap();
        String::from_utf8(file.bytes.clone()).unwrap()
    };
    let manifest = text("spin.toml");
    for line in [
        "name = \"rules\"",
        "\"reflex:n01/react@0.1.0\" = { path = \"reflex-limit-callers.wasm\", \
         export = \"kgents:reflex/react@0.1.0\" }",
        "\"reflex:n02/react@0.1.0\" = { path = \"reflex-back-off.wasm\", \
         export = \"kgents:reflex/react@0.1.0\" }",
    ] {
        assert!(manifest.lines().any(|found| found == line), "{manifest}");
    }
    let (_, listed) = manifest.split_once("REFLEXES = '''").unwrap();
    let (listed, _) = listed.split_once("'''").unwrap();
    let listed: Vec<Manifest> = serde_json::from_str(listed).unwrap();
    let given = reflexes
        .each_ref()
        .map(|(_, it)| Manifest::read(it).unwrap());
    assert_eq!(listed, given);
    assert_eq!(text("face.wasm"), "\0asm\x0d\0\x01\0twoM!!");
    let [.., last] = &made.files[..] else {
        panic!()
    };
    assert_eq!(
        (last.name.as_str(), &last.bytes),
        ("reflex-back-off.wasm", &reflexes[1].1)
    );
    let room = made.room.to_string();
    assert!(room.starts_with("2 of at most 31 reflexes"), "{room}");
    assert!(room.ends_with("serves 333 concurrent requests"), "{room}");
    assert!(text("spinapp.yaml").contains("image: registry.example/rules:0.1.0"));
}

#[test]
fn dropped_lists_only_the_files_of_removed_reflexes() {
    let both = [reflex("a"), reflex("b")];
    let before = application("rules", None, &both, &adapters()).unwrap();
    let before = String::from_utf8(before.files[0].bytes.clone()).unwrap();
    let after = application("rules", None, &both[1..], &adapters()).unwrap();
    assert_eq!(after.dropped(&before), ["reflex-a.wasm"]);
    for path in ["../reflex-a.wasm", "reflex-/../a.wasm", "mine.wasm"] {
        let edited = before.replace("reflex-a.wasm", path);
        assert!(after.dropped(&edited).is_empty(), "{path}");
    }
}

#[test]
fn invalid_applications_are_rejected_with_an_error_code() {
    let many: Vec<_> = (0..32)
        .map(|number| reflex(&format!("r{number}")))
        .collect();
    let file = ("x.wasm".to_owned(), b"\0asm\x01\0\0\0".to_vec());
    let cases = [
        (vec![], "spin-no-reflexes", "at least one"),
        (many, "spin-too-many-reflexes", "(32, limit 31)"),
        (vec![reflex("a"), reflex("a")], "spin-reflex-twice", "`a`"),
        (vec![file], "reflex-no-component", "`x.wasm`"),
        (
            ["a", "b", "c", "d"].map(reflex).to_vec(),
            "spin-faces",
            "reinstall kgents",
        ),
    ];
    for (reflexes, code, told) in cases {
        let error = application("rules", None, &reflexes, &adapters()).unwrap_err();
        assert_eq!(error.code(), code);
        assert!(error.to_string().contains(told), "{error}");
    }
}

#[test]
fn call_rules_get_their_own_adapter_and_exact_routes() {
    let mut manifest = Manifest::read(&reflex("guard").1).unwrap();
    let calls = serde_json::json!({ "phase": "request", "kinds": ["tools"] });
    manifest.calls = Some(serde_json::from_value(calls).unwrap());
    let mut guard = ("guard.yaml".to_owned(), b"\0asm\x0d\0\x01\0".to_vec());
    manifest.add(&mut guard.1);
    let mut packed = ZlibEncoder::new(Vec::new(), Compression::fast());
    let variants = (1..=32).flat_map(|number| ["\0asm\x0d\0\x01\0".into(), format!("{number}")]);
    for piece in ["M".to_owned()].into_iter().chain(variants) {
        let length = u32::try_from(piece.len()).unwrap().to_le_bytes();
        packed
            .write_all(&[&length, piece.as_bytes()].concat())
            .unwrap();
    }
    let packed = packed.finish().unwrap();
    let text = |made: &Application, name: &str| {
        let file = made.files.iter().find(|file| file.name == name).unwrap();
        String::from_utf8(file.bytes.clone()).unwrap()
    };

    let mixed = application("rules", None, &[guard.clone(), reflex("a")], &packed).unwrap();
    assert!(text(&mixed, "face.wasm").ends_with("M1"));
    assert!(text(&mixed, "call-face.wasm").ends_with("M32"));
    let manifest = text(&mixed, "spin.toml");
    for part in [
        "route = \"/reflexes/...\"\ncomponent = \"reflexes\"",
        "route = \"/reflexes/guard\"\ncomponent = \"call-reflexes\"",
        "\"reflex:n01/inspect@0.1.0\" = { path = \"reflex-guard.wasm\"",
    ] {
        assert!(manifest.contains(part), "{manifest}");
    }

    let alone = application("rules", None, &[guard], &packed).unwrap();
    let wildcard = "route = \"/reflexes/...\"\ncomponent = \"call-reflexes\"";
    assert!(text(&alone, "spin.toml").contains(wildcard));
    assert_eq!(alone.dropped(&manifest), ["face.wasm", "reflex-a.wasm"]);
}
