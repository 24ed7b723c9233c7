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

fn shelf(folder: &Path, maps_max: usize) -> ComponentCache {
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
fn those_not_used_for_longest_make_room_and_never_one_in_use() {
    let folder = tempfile::tempdir().unwrap();
    let shelf = shelf(folder.path(), 4 * MAPS);
    let component = component("reflex", TEXT);
    let deploy = |number| shelf.deploy(&version(&component, number), None).unwrap();
    let deployed: Vec<Deployed> = (0..10).map(deploy).collect();
    let held = deployed[0].reflex().unwrap();
    for _ in 0..3 {
        for one in &deployed {
            assert_eq!(react(one), good(true));
        }
        let figures = shelf.figures();
        assert_eq!(figures.deployed, 10);
        assert!(figures.loaded <= 4, "{figures:?}");
        assert!(figures.maps <= figures.maps_max, "{figures:?}");
        assert_eq!(figures.short, Some(ExhaustedResource::Maps));
    }
    // Loaded all the time, so nothing was evicted for it; the one used last is there too.
    let before = shelf.figures().evicted;
    drop(held);
    react(&deployed[0]);
    react(&deployed[9]);
    assert_eq!(shelf.figures().evicted, before);
    react(&deployed[1]);
    assert!(shelf.figures().evicted > before);
    drop(deployed);
    assert_eq!(shelf.figures().loaded, 0);
    assert_eq!(shelf.figures().instances, 0);
}

#[test]
fn what_is_deployed_outlives_the_process_and_is_checked() {
    let folder = tempfile::tempdir().unwrap();
    let component = version(&component("reflex", TEXT), 1);
    let digest = *shelf(folder.path(), 100)
        .deploy(&component, None)
        .unwrap()
        .digest();
    let file = |kind: &str| {
        let files = fs::read_dir(folder.path()).unwrap();
        let mut paths = files.map(|file| file.unwrap().path());
        paths.find(|path| path.extension().is_some_and(|it| it == kind))
    };
    let again = || shelf(folder.path(), 100).find(&digest);

    // Machine code that was changed is not run, but made again.
    let code = file("cwasm").unwrap();
    let whole = fs::read(&code).unwrap();
    let mut changed = whole.clone();
    changed[whole.len() / 2] ^= 1;
    fs::write(&code, changed).unwrap();
    let found = again().unwrap().unwrap();
    assert_eq!(found.manifest().version, "1");
    assert_eq!(react(&found), good(true));
    assert_eq!(fs::read(&code).unwrap(), whole);

    // A component that was changed is refused by name.
    fs::write(file("wasm").unwrap(), b"other").unwrap();
    let error = again().err().unwrap();
    assert_eq!(error.code(), "reflex-file");
    assert!(error.to_string().contains("deploy it again"), "{error}");

    shelf(folder.path(), 100).remove(&digest).unwrap();
    assert!(again().unwrap().is_none());
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 0);
}

#[test]
fn many_callers_of_more_than_there_is_room_for_all_get_their_answers() {
    let folder = tempfile::tempdir().unwrap();
    let shelf = shelf(folder.path(), 4 * MAPS);
    let component = component("reflex", TEXT);
    let deploy = |number| shelf.deploy(&version(&component, number), None).unwrap();
    let deployed: Vec<Deployed> = (0..8).map(deploy).collect();
    std::thread::scope(|scope| {
        for caller in 0..4 {
            let deployed = &deployed;
            scope.spawn(move || {
                for call in 0..200 {
                    let one = &deployed[(call * (caller + 1)) % deployed.len()];
                    assert_eq!(react(one), good(true));
                }
            });
        }
    });
}
