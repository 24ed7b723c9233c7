//! SpinApps that a user applies with kubectl: the last release's, and a pushed reflex's.

use std::fs;
use std::path::Path;
use std::process::Command;

use kgents_tests::root;

use super::rolled_out;
use crate::cluster::Cluster;
use crate::manifests::{filter, reflexes_may, resource};
use crate::process::{assert_has, run};

const RELEASED: &str = "tests/compatibility/release-4/spinapps.yaml";

/// Applies the last release's manifests with the whole suite of this build, as its overlay `kgents`
/// would, and waits until each is ready.
pub fn apply_released_spinapps(cluster: &Cluster, suite: &str) {
    let released = fs::read_to_string(root().join(RELEASED)).unwrap();
    let manifests = released
        .replace("kgents.invalid/suite:0.1.0", suite)
        .replace("executor: containerd-shim-spin", "executor: kgents")
        .replace("replicas: 2", "replicas: 1")
        // spin-operator 0.6.1 refuses a probe without this field, whichever the image.
        .replace("httpGet:\n", "httpGet:\n        httpHeaders: []\n");
    cluster.kubectl("-n kgents create secret generic gateway-token --from-literal token=unused");
    // One at a time, because their liveness probes leave 30 s for compiling.
    for manifest in manifests.split("---\n") {
        let spinapp: serde_json::Value = serde_saphyr::from_str(manifest).unwrap();
        let name = spinapp["metadata"]["name"].as_str().unwrap();
        // An unoptimised build needs longer to compile Cedar. The test `pods` starts these two.
        if !matches!(name, "policy" | "decide") {
            cluster.apply("kgents", manifest);
            rolled_out(name);
            cluster.kubectl(&format!("-n kgents delete spinapp {name}"));
        }
    }
    cluster.kubectl("-n kgents delete secret gateway-token");
}

/// Follows the guide twice, to change the rule under the same tag. It ends denying "ham".
pub fn push_and_apply_a_reflex(cluster: &Cluster, node: &Path, registry: &str, values: &str) {
    for word in ["eggs", "ham"] {
        let rule = resource("Reflex", "no-food", &filter("spun", word));
        fs::write(node.join("rule.yaml"), rule).unwrap();
        let mut build = Command::new(&cluster.binary);
        build
            .current_dir(node)
            .env("SSL_CERT_FILE", node.join("ca.crt"))
            .args("--data data reflex build --spin team-rules rule.yaml".split(' '))
            .args(["--push", "--executor", "kgents", "--image"])
            .arg(format!("{registry}/team-rules:1"));
        let spinapp = run(&mut build, "").unwrap();
        assert_has(&spinapp, r#"elsewhere: ["http://team-rules"]"#);
        cluster.apply("kgents", &spinapp);
        rolled_out("team-rules");
    }
    cluster.apply("kgents", &reflexes_may());
    cluster.helm(&[values, "mesh.reflexes.elsewhere[0]=http://team-rules"]);
}
