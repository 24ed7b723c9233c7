//! Every built decider has no imports and exports exactly its WIT world.

use std::fs;

use kgents_tests::{DECIDERS, components, root};
use wit_component::{DecodedWasm, decode, targets};
use wit_parser::{Resolve, WorldId};

/// The built component.
fn built(name: &str) -> Vec<u8> {
    let path = components().join(name).with_extension("wasm");
    fs::read(&path).unwrap_or_else(|error| {
        panic!(
            "`{}`: {error}; run `cargo xtask build --components`",
            path.display()
        )
    })
}

/// The world decoded from a built component.
fn decoded(name: &str) -> (Resolve, WorldId) {
    match decode(&built(name)).unwrap() {
        DecodedWasm::Component(resolve, world) => (resolve, world),
        DecodedWasm::WitPackage(..) => panic!("`{name}` is a WIT package, not a component"),
    }
}

/// The world declared in `wit/`.
fn declared(name: &str) -> (Resolve, WorldId) {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(root().join("wit").join(name)).unwrap();
    let name = match name {
        "policy" => "policy-with-tools",
        "router" => "teaching-router",
        "agents" => "reviewing-agents",
        "health" => "health-with-backoff",
        name => name,
    };
    let world = resolve.select_world(&[package], Some(name)).unwrap();
    (resolve, world)
}

/// The names of a world's imports and exports.
fn names((resolve, world): &(Resolve, WorldId)) -> (Vec<String>, Vec<String>) {
    let world = resolve.worlds.get(*world).unwrap();
    let name = |key| resolve.name_world_key(key);
    let mut exports: Vec<_> = world.exports.keys().map(name).collect();
    exports.sort();
    (world.imports.keys().map(name).collect(), exports)
}

#[test]
fn a_decider_imports_nothing() {
    for decider in DECIDERS {
        let (imports, _) = names(&decoded(decider));
        assert_eq!(imports, [""; 0], "{decider}");
    }
}

#[test]
fn a_decider_exports_its_world_and_nothing_else() {
    for decider in DECIDERS {
        let (_, exports) = names(&decoded(decider));
        let (_, expected) = names(&declared(decider));
        assert_eq!(exports, expected, "{decider}");
    }
}

#[test]
fn a_decider_has_the_types_of_its_world() {
    for decider in DECIDERS {
        let (resolve, world) = declared(decider);
        if let Err(error) = targets(&resolve, world, &built(decider), false) {
            panic!("`{decider}` does not fit wit/{decider}: {error:#}");
        }
    }
}

/// Spin's composer gives a dependency named by its package to every import of
/// that package, so each decider has to be one package and one import.
#[test]
fn decide_imports_only_its_four_deciders_and_wasi() {
    let (imports, exports) = names(&decoded("suite/decide"));
    let (system, mut deciders): (Vec<_>, Vec<_>) = imports
        .into_iter()
        .partition(|name| name.starts_with("wasi:"));
    deciders.sort();
    assert_eq!(
        deciders,
        [
            "kgents:health/judging@0.1.0",
            "kgents:health/outcomes@0.1.0",
            "kgents:pheromone/sensing@0.1.0",
            "kgents:policy/authorization@0.1.0",
            "kgents:router/contextual@0.1.0",
            "kgents:router/routing@0.1.0",
        ]
    );
    assert_eq!(exports, ["wasi:http/incoming-handler@0.2.0"]);
    // The component has no access to outbound HTTP, files or sockets.
    for interface in ["outgoing-handler", "filesystem", "sockets"] {
        let found: Vec<_> = system
            .iter()
            .filter(|name| name.contains(interface))
            .collect();
        assert!(found.is_empty(), "{found:?}");
    }
}

#[test]
fn a_component_of_another_world_would_be_noticed() {
    let (resolve, world) = declared("health");
    assert!(targets(&resolve, world, &built("pheromone"), false).is_err());
}

#[test]
fn no_declared_world_has_imports() {
    for decider in DECIDERS {
        let (imports, exports) = names(&declared(decider));
        assert_eq!(imports, [""; 0], "{decider}");
        assert!(!exports.is_empty(), "{decider}");
    }
}
