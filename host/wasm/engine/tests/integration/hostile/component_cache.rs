//! Eviction from the reflex cache, and tampering with its folder.

use std::fs;
use std::path::Path;

use kgents_engine::reflexes::{
    ComponentCache, ComponentCacheConfig, Deployed, ExhaustedResource, Reaction,
};

use super::component;
use super::reflex::{TEXT, engine, good, memory, stimulus, version};

/// Mappings of a loaded reflex with one instance.
const MAPS: usize = 5;

fn cache(folder: &Path, maps_max: usize) -> ComponentCache {
    let config = ComponentCacheConfig {
        maps_max: Some(maps_max),
        ..ComponentCacheConfig::new(folder)
    };
    ComponentCache::open(&engine(), &config).unwrap()
}

fn react(deployed: &Deployed) -> Reaction {
    let answer = deployed.react(&stimulus(0), &memory());
    answer.unwrap().unwrap()
}

#[test]
fn the_least_recently_used_are_evicted_unless_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path(), 4 * MAPS);
    let component = component("reflex", TEXT);
    let deploy = |number| cache.deploy(&version(&component, number), None).unwrap();
    let deployed: Vec<Deployed> = (0..10).map(deploy).collect();
    let held = deployed[0].reflex().unwrap();
    for _ in 0..3 {
        for reflex in &deployed {
            assert_eq!(react(reflex), good(true));
        }
        let figures = cache.figures();
        assert_eq!(figures.deployed, 10);
        assert!(figures.loaded <= 4, "{figures:?}");
        assert!(figures.maps <= figures.maps_max, "{figures:?}");
        assert_eq!(figures.short, Some(ExhaustedResource::Maps));
    }
    // Reflex 0 was held and reflex 9 was used last, so calling them evicts nothing.
    let before = cache.figures().evicted;
    drop(held);
    react(&deployed[0]);
    react(&deployed[9]);
    assert_eq!(cache.figures().evicted, before);
    react(&deployed[1]);
    assert!(cache.figures().evicted > before);
    drop(deployed);
    assert_eq!(cache.figures().loaded, 0);
    assert_eq!(cache.figures().instances, 0);
}

#[test]
fn deployed_reflexes_survive_a_restart_and_are_verified() {
    let folder = tempfile::tempdir().unwrap();
    let component = version(&component("reflex", TEXT), 1);
    let digest = *cache(folder.path(), 100)
        .deploy(&component, None)
        .unwrap()
        .digest();
    let file = |kind: &str| {
        let files = fs::read_dir(folder.path()).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        paths.find(|path| path.extension().is_some_and(|extension| extension == kind))
    };
    let reopen_and_find = || cache(folder.path(), 100).find(&digest);

    // Modified machine code is recompiled instead of run.
    let code = file("cwasm").unwrap();
    let intact = fs::read(&code).unwrap();
    let mut changed = intact.clone();
    changed[intact.len() / 2] ^= 1;
    fs::write(&code, changed).unwrap();
    let found = reopen_and_find().unwrap().unwrap();
    assert_eq!(found.manifest().version, "1");
    assert_eq!(react(&found), good(true));
    assert_eq!(fs::read(&code).unwrap(), intact);

    // A modified component is rejected.
    fs::write(file("wasm").unwrap(), b"other").unwrap();
    let error = reopen_and_find().err().unwrap();
    assert_eq!(error.code(), "reflex-file");
    assert!(error.to_string().contains("deploy it again"), "{error}");

    cache(folder.path(), 100).remove(&digest).unwrap();
    assert!(reopen_and_find().unwrap().is_none());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn concurrent_calls_succeed_during_eviction() {
    let folder = tempfile::tempdir().unwrap();
    let cache = cache(folder.path(), 4 * MAPS);
    let component = component("reflex", TEXT);
    let deploy = |number| cache.deploy(&version(&component, number), None).unwrap();
    let deployed: Vec<Deployed> = (0..8).map(deploy).collect();
    std::thread::scope(|scope| {
        for caller in 0..4 {
            let deployed = &deployed;
            scope.spawn(move || {
                for call in 0..200 {
                    let reflex = &deployed[(call * (caller + 1)) % deployed.len()];
                    assert_eq!(react(reflex), good(true));
                }
            });
        }
    });
}
