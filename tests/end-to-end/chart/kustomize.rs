//! Builds the plain SpinKube manifests with a user's kustomization.

use std::fs;
use std::process::Command;

use kgents_tests::process::{has, run};
use kgents_tests::root;

use super::{Helm, objects};

#[test]
fn each_spinapp_keeps_its_own_artifact_under_a_new_tag() {
    let Some(helm) = Helm::find() else { return };
    let kubectl = helm.0.with_file_name("kubectl");
    if !kubectl.is_absolute() && !has("kubectl") {
        return;
    }
    let folder = tempfile::tempdir().unwrap();
    std::os::unix::fs::symlink(root().join("spinkube"), folder.path().join("spinkube")).unwrap();
    for overlay in ["shim", "kgents"] {
        let kustomization = format!(
            "resources: [spinkube/{overlay}]\ntransformers: [spinkube/artifacts]\n\
             images: [{{name: kgents.invalid/suite, newName: 'my-health.example:5000/s', newTag: v2-rc}}]\n"
        );
        fs::write(folder.path().join("kustomization.yaml"), kustomization).unwrap();
        let built = run(Command::new(&kubectl).arg("kustomize").arg(folder.path())).unwrap();
        let mut apps = objects(&built);
        apps.retain(|object| object["kind"] == "SpinApp");
        assert!(!apps.is_empty());
        for app in apps {
            let component = app["spec"]["components"][0].as_str().unwrap();
            let expected = format!("my-health.example:5000/s:v2-rc-{component}");
            assert_eq!(app["spec"]["image"], expected, "{overlay}");
        }
    }
}
