//! `kgents backup FILE` and `kgents restore FILE` under `kubectl exec`.

use kgents_tests::Mesh;

#[test]
fn a_file_in_a_pod_is_explained_with_the_command_that_streams_it() {
    let _folder = kgents_tests::keep_state_in_folder();
    let mesh = Mesh::start();
    let in_data = mesh.data().join("mesh.tar");
    for (args, succeeds, advice) in [
        (["backup", "absent/mesh.tar"], false, "backup - >FILE"),
        (
            ["backup", in_data.to_str().unwrap()],
            false,
            "backup - >FILE",
        ),
        (["backup", "mesh.tar"], true, "backup - >FILE"),
        (["restore", "absent.tar"], false, "restore - --yes <FILE"),
    ] {
        for is_in_pod in [true, false] {
            let mut command = mesh.command();
            command.env_remove("KUBERNETES_SERVICE_HOST");
            command.envs(is_in_pod.then_some(("KUBERNETES_SERVICE_HOST", "127.0.0.1")));
            let output = command.args(args).output().unwrap();
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert_eq!(output.status.success(), succeeds, "{args:?}: {stderr}");
            assert_eq!(stderr.contains(advice), is_in_pod, "{args:?}: {stderr}");
        }
    }
}
