//! A full pod's instances fit its memory limit, and Spin's pool of instances.

use std::path::Path;

use kgents_spin_app::{App, Component, PackOptions, Packed};
use kgents_tests::suite;
use serde_json::Value;
use wasmparser::{Parser, Payload};
use wasmtime::component::Linker;
use wasmtime::{
    Config, Engine, OptLevel, PoolConcurrencyLimitError, PoolingAllocationConfig, Store,
};

use crate::{apps, document, push};

/// The most requests that a pod serves at once, under either executor.
const INSTANCES: u32 = 1000;

fn components(app: &Path) -> Vec<Component> {
    let packed = Packed::from_folder_or_manifest(app, &PackOptions::default()).unwrap();
    App::open(&packed, &[]).unwrap().components
}

/// The initial size in bytes of each memory that a component defines.
fn memories(component: &Component) -> Vec<u64> {
    let mut sizes = Vec::new();
    for payload in Parser::new(0).parse_all(&component.wasm) {
        if let Payload::MemorySection(section) = payload.unwrap() {
            sizes.extend(section.into_iter().map(|one| one.unwrap().initial << 16));
        }
    }
    sizes
}

/// Parses a quantity such as `512Mi`.
fn bytes(quantity: &Value) -> u64 {
    let text = quantity.as_str().unwrap();
    let (number, unit) = text.split_at(text.len() - 2);
    let shift = match unit {
        "Mi" => 20,
        "Gi" => 30,
        _ => panic!("unknown unit in `{text}`"),
    };
    number.parse::<u64>().unwrap() << shift
}

fn assert_fits(component: &Component, memories_expected: usize, resources: &Value) {
    let id = &component.id;
    let sizes = memories(component);
    assert_eq!(sizes.len(), memories_expected, "{id}: {sizes:?}");
    let idle = bytes(&resources["requests"]["memory"]);
    let needed = idle + u64::from(INSTANCES) * sizes.iter().sum::<u64>();
    let limit = bytes(&resources["limits"]["memory"]);
    assert!(
        needed <= limit,
        "{id}: {INSTANCES} instances with memories of {sizes:?} bytes need {} MiB, limit {} MiB",
        needed >> 20,
        limit >> 20
    );
}

fn assert_chart_agrees(id: &str, resources: &Value) {
    let chart = document("chart/files/spinapp-memory.yaml");
    for kind in ["requests", "limits"] {
        assert_eq!(resources[kind]["memory"], chart[id][kind], "{id}: {kind}");
    }
}

/// An HTTP adapter and each decider or reflex have one memory each.
fn memories_expected(id: &str) -> usize {
    match id {
        "gateway" => 1,
        "decide" => 5,
        _ => 2,
    }
}

#[test]
fn a_thousand_instances_of_each_component_fit_the_limit_of_its_spinapp() {
    let apps = apps();
    for component in components(&suite::manifest()) {
        let id = &component.id;
        let resources = &apps[&format!("spinapp-{id}.yaml")]["spec"]["resources"];
        assert_chart_agrees(id, resources);
        assert_fits(&component, memories_expected(id), resources);
    }
}

/// Builds an application of four rules, of both WIT worlds.
fn reflex_application(folder: &Path) -> Vec<Component> {
    let rules = [
        "limit-callers",
        "check-health",
        "deny-secrets",
        "sense-and-warn",
    ];
    let mut build = push::build(folder, "rules");
    let built = build.args(rules.map(push::compiled));
    kgents_tests::process::run(built).unwrap();
    components(&folder.join("rules"))
}

#[test]
fn a_thousand_requests_fit_a_reflex_application_whatever_its_number_of_rules() {
    let folder = tempfile::tempdir().unwrap();
    let components = reflex_application(folder.path());
    assert_eq!(components.len(), 4);
    let spinapp = std::fs::read_to_string(folder.path().join("rules/spinapp.yaml")).unwrap();
    let spinapp: Value = serde_saphyr::from_str(&spinapp).unwrap();
    let resources = &spinapp["spec"]["resources"];
    assert_chart_agrees("reflex", resources);
    for component in &components {
        assert_fits(component, 2, resources);
    }
}

/// An engine with the totals of Spin 3.6's pool. Its memories are small, to save address space.
fn engine_like_spins() -> Engine {
    let mut pool = PoolingAllocationConfig::new();
    pool.total_component_instances(INSTANCES)
        .total_memories(INSTANCES)
        .total_tables(2 * INSTANCES)
        .total_core_instances(4 * INSTANCES)
        .max_memory_size(16 << 20);
    let mut config = Config::new();
    config
        .allocation_strategy(pool)
        .memory_reservation(16 << 20)
        .cranelift_opt_level(OptLevel::None);
    Engine::new(&config).unwrap()
}

/// Instantiates the component until the pool is full.
fn instances_at_once(component: &Component) -> usize {
    let engine = engine_like_spins();
    let compiled = wasmtime::component::Component::new(&engine, &component.wasm).unwrap();
    let mut linker = Linker::new(&engine);
    linker.define_unknown_imports_as_traps(&compiled).unwrap();
    let mut stores = Vec::new();
    loop {
        let mut store = Store::new(&engine, ());
        match linker.instantiate(&mut store, &compiled) {
            Ok(_) => stores.push(store),
            Err(error) if error.is::<PoolConcurrencyLimitError>() => return stores.len(),
            Err(error) => panic!("{}: {error:#}", component.id),
        }
    }
}

#[test]
#[ignore = "slow"]
fn spins_pool_holds_as_many_requests_as_the_guide_says() {
    let folder = tempfile::tempdir().unwrap();
    let suite = components(&suite::manifest()).into_iter();
    for component in suite.chain(reflex_application(folder.path())) {
        let expected = INSTANCES as usize / memories_expected(&component.id);
        assert_eq!(instances_at_once(&component), expected, "{}", component.id);
    }
}
