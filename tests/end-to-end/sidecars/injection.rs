//! `kgents inject` without a cluster.

use std::fs;

use kgents_tests::{Mesh, Setup};
use serde_json::json;

const MANIFESTS: &str = "\u{feff}---\r\nkind: Service\r\nmetadata: { name: web }\r\n---\r\n# A comment.\r\nkind: Job\r\nmetadata: { name: once }\r\n\
    spec:\r\n  template:\r\n    spec:\r\n      initContainers: [{ name: first, args: ['on', '0644', '1e3'] }]\r\n      volumes: [{ name: kgents-data, defaultMode: 0644 }]\r\n";

#[test]
fn the_sidecar_is_added_once_and_the_rest_keeps_its_meaning() {
    let mesh = Mesh::folders(Setup::default());
    let config = json!({ "data": { "container": r#"{"name":"kgents-sidecar","args":["@meshKey"]}"#, "volumes": r#"[{"name":"kgents-data"},{"name":"token"}]"#, "meshKey": "KEY" } });
    fs::write(mesh.scratch().join("config.json"), config.to_string()).unwrap();
    let inject = |text: &str, format: &str| {
        fs::write(mesh.scratch().join("in.yaml"), text).unwrap();
        mesh.cli(&[
            "inject",
            "-f",
            "in.yaml",
            "--config",
            "config.json",
            "--output",
            format,
        ])
    };
    let once = inject(MANIFESTS, "text").ended(0).stdout;
    assert!(once.contains("\"on\"") || once.contains("'on'"), "{once}");
    let items = &inject(&once, "json").ended(0).json()["items"];
    assert_eq!(
        items[0],
        json!({ "kind": "Service", "metadata": { "name": "web" } })
    );
    let expected = json!({
        "initContainers": [{ "name": "kgents-sidecar", "args": ["KEY"] }, { "name": "first", "args": ["on", "0644", "1e3"] }],
        "volumes": [{ "name": "kgents-data", "defaultMode": 0o644 }, { "name": "token" }],
    });
    assert_eq!(items[1]["spec"]["template"]["spec"], expected);
    assert!(
        inject("kind: Pod\nspec: { hostNetwork: true }", "text")
            .ended(1)
            .stderr
            .contains("host's network")
    );
}
