//! The artefacts of an application that `kgents app export --decider` wrote.

use std::fs;

use kgents_spin_app::{PackOptions, Packed};
use kgents_tests::{Mesh, Setup, components, example_decider};

#[test]
fn each_artifact_of_an_export_has_its_replacement_and_the_digest_of_the_file() {
    let mesh = Mesh::folders(Setup::default());
    let example = example_decider::component();
    fs::write(mesh.scratch().join("health.wasm"), &example).unwrap();
    // An empty custom section named `x` makes it another file.
    let mut pheromone = fs::read(components().join("pheromone.wasm")).unwrap();
    pheromone.extend(b"\0\x02\x01x");
    fs::write(mesh.scratch().join("pheromone.wasm"), &pheromone).unwrap();
    let command =
        "app export suite --decider health=health.wasm --decider pheromone=pheromone.wasm";
    let report = mesh.json(&Vec::from_iter(command.split(' ')));

    let suite = mesh.scratch().join("suite");
    let whole = Packed::from_folder_or_manifest(&suite, &PackOptions::default()).unwrap();
    let artifacts = whole.per_component().unwrap();
    for (index, (name, file)) in [("health", example), ("pheromone", pheromone)]
        .iter()
        .enumerate()
    {
        let digest = report["deciders"][index]["digest"].as_str().unwrap();
        assert_eq!(digest, kgents_spin_app::Digest::of(file).to_string());
        for id in [*name, "decide"] {
            let artifact = &artifacts[id];
            assert!(format!("{:?}", artifact.lock).contains(digest), "{id}");
            let has_file = |blob: &[u8]| blob.windows(file.len()).any(|part| part == file);
            assert!(artifact.blobs.values().any(|blob| has_file(blob)), "{id}");
        }
    }
}
