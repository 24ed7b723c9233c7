//! `mesh.deciders` beside the deciders' SpinApps.

use serde_json::json;

use super::{Helm, config, objects};

#[test]
fn a_replacement_takes_the_place_of_its_own_spinapp_only() {
    let Some(helm) = Helm::find() else { return };
    let render = |values: &str| helm.template(&["--set", "spinkube.serve=true", "--set", values]);
    let reference = format!("registry.example/health@sha256:{}", "ab".repeat(32));
    let replaced = format!("mesh.deciders.health={reference}");

    let text = render(&format!("{replaced},spinkube.deciders.policy.replicas=5")).unwrap();
    assert!(!text.contains("# WARNING"), "{text}");
    let rendered = objects(&text);
    let url = |name| format!("http://kgents-{name}.default.svc.cluster.local");
    assert_eq!(
        config(&rendered, "kgents", "mesh.yaml")["deciders"],
        json!({
            "router": url("router"), "policy": url("policy"), "pheromone": url("pheromone"),
            "health": reference,
        })
    );
    let apps = config(&rendered, "kgents-spinkube", "spinkube.json")["deciders"].take();
    let apps = apps.as_array().unwrap().iter();
    let served: Vec<_> = apps.map(|app| &app["spec"]["components"][0]).collect();
    assert_eq!(served, ["router", "policy", "pheromone"]);

    let text = render(&format!("{replaced},spinkube.deciders.health.replicas=5")).unwrap();
    let warning = "spinkube.deciders.health has no effect with mesh.deciders.health";
    assert!(text.contains(warning), "{text}");
    assert!(render("mesh.deciders.health=registry.example/health:latest").is_err());
}

#[test]
fn a_url_takes_the_place_of_all_spinapps_of_deciders() {
    let Some(helm) = Helm::find() else { return };
    let url = "http://deciders.example";
    for (key, expected) in [("", json!(url)), (".policy", json!({ "policy": url }))] {
        let values = format!("spinkube.serve=true,mesh.deciders{key}={url}");
        let rendered = helm.render(&values).unwrap();
        let mesh = config(&rendered, "kgents", "mesh.yaml");
        assert_eq!(mesh["deciders"], expected);
    }
}
