use std::time::Duration;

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

const ADAPTERS: HttpAdapters = HttpAdapters {
    react: b"react",
    inspect: b"inspect",
};

#[test]
fn an_application_contains_the_unchanged_reflexes_bound_to_imports() {
    let reflexes = [reflex("limit-callers"), reflex("back-off")];
    let made = application("rules", &reflexes, ADAPTERS).unwrap();
    let text = |name: &str| {
        let file = made.files.iter().find(|file| file.name == name).unwrap();
        String::from_utf8(file.bytes.clone()).unwrap()
    };
    let manifest = text("spin.toml");
    for line in [
        "name = \"rules\"",
        r#"dependencies = { "kgents:reflex" = { path = "reflex-limit-callers.wasm" } }"#,
        r#"dependencies = { "kgents:reflex" = { path = "reflex-back-off.wasm" } }"#,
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
    assert_eq!(text("face.wasm"), "react");
    let [.., last] = &made.files[..] else {
        panic!()
    };
    assert_eq!(
        (last.name.as_str(), &last.bytes),
        ("reflex-back-off.wasm", &reflexes[1].1)
    );
    let room = made.room.to_string();
    assert!(room.starts_with("2 of at most 100 reflexes"), "{room}");
    assert!(room.ends_with("serves 500 concurrent requests"), "{room}");
}

#[test]
fn dropped_lists_only_the_files_of_removed_reflexes() {
    let both = [reflex("a"), reflex("b")];
    let before = application("rules", &both, ADAPTERS).unwrap();
    let before = String::from_utf8(before.files[0].bytes.clone()).unwrap();
    let after = application("rules", &both[1..], ADAPTERS).unwrap();
    assert_eq!(after.dropped(&before), ["reflex-a.wasm"]);
    for path in ["../reflex-a.wasm", "reflex-/../a.wasm", "mine.wasm"] {
        let edited = before.replace("reflex-a.wasm", path);
        assert!(after.dropped(&edited).is_empty(), "{path}");
    }
}

#[test]
fn invalid_applications_are_rejected_with_an_error_code() {
    let many: Vec<_> = (0..101)
        .map(|number| reflex(&format!("r{number}")))
        .collect();
    let file = ("x.wasm".to_owned(), b"\0asm\x01\0\0\0".to_vec());
    let cases = [
        (vec![], "spin-no-reflexes", "at least one"),
        (many, "spin-too-many-reflexes", "(101, limit 100)"),
        (vec![reflex("a"), reflex("a")], "spin-reflex-twice", "`a`"),
        (vec![file], "reflex-no-component", "`x.wasm`"),
    ];
    for (reflexes, code, told) in cases {
        let error = application("rules", &reflexes, ADAPTERS).unwrap_err();
        assert_eq!(error.code(), code);
        assert!(error.to_string().contains(told), "{error}");
    }
}

#[test]
fn each_rule_gets_a_route_and_the_adapter_of_its_world() {
    let mut manifest = Manifest::read(&reflex("guard").1).unwrap();
    let calls = serde_json::json!({ "phase": "request", "kinds": ["tools"] });
    manifest.calls = Some(serde_json::from_value(calls).unwrap());
    let mut guard = ("guard.yaml".to_owned(), b"\0asm\x0d\0\x01\0".to_vec());
    manifest.add(&mut guard.1);
    let text = |made: &Application, name: &str| {
        let file = made.files.iter().find(|file| file.name == name).unwrap();
        String::from_utf8(file.bytes.clone()).unwrap()
    };

    let mixed = application("rules", &[guard.clone(), reflex("a")], ADAPTERS).unwrap();
    assert_eq!(text(&mixed, "face.wasm"), "react");
    assert_eq!(text(&mixed, "call-face.wasm"), "inspect");
    let manifest = text(&mixed, "spin.toml");
    for part in [
        "route = \"/reflexes/...\"\ncomponent = \"reflex1\"",
        "[component.reflex1]\nsource = \"call-face.wasm\"",
        r#"{ "kgents:call-reflex" = { path = "reflex-guard.wasm" } }"#,
        "route = \"/reflexes/a\"\ncomponent = \"reflex2\"",
        "[component.reflex2]\nsource = \"face.wasm\"",
    ] {
        assert!(manifest.contains(part), "{manifest}");
    }

    let alone = application("rules", &[guard], ADAPTERS).unwrap();
    assert_eq!(alone.dropped(&manifest), ["face.wasm", "reflex-a.wasm"]);
}
