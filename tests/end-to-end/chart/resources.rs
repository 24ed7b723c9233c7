//! The CPU and memory of the chart's containers.

use serde_json::json;

use super::{Helm, config, leaves, values_schema};

#[test]
#[ignore = "slow"]
fn resources_that_kubernetes_would_refuse_are_refused() {
    let Some(helm) = Helm::find() else { return };
    let paths = leaves(&values_schema(), "")
        .into_iter()
        .map(|(path, _)| path);
    for path in paths.filter(|path| path.ends_with(".resources")) {
        for (values, refusal) in [
            (
                "@.requests.memory=2Gi,@.limits.memory=2G",
                "above its limit",
            ),
            ("@.requests.cpu=2,@.limits.cpu=1500m", "above its limit"),
            ("@.limits.memory=2GB", "use a quantity"),
            ("@.limit.memory=2Gi", "unknown key"),
            ("@.limits.mem=2Gi", "unknown resource"),
        ] {
            let values = format!("spinkube.serve=true,{}", values.replace('@', &path));
            let error = helm.render(&values).unwrap_err();
            assert!(error.contains(refusal) && error.contains(&path), "{error}");
        }
        let equal =
            "@.requests.memory=1024Mi,@.limits.memory=1Gi,@.requests.cpu=0.7,@.limits.cpu=700m";
        let values = format!("spinkube.serve=true,{}", equal.replace('@', &path));
        helm.render(&values).unwrap();
    }
}

#[test]
fn a_request_above_a_default_limit_is_refused() {
    let Some(helm) = Helm::find() else { return };
    for values in [
        "nucleus.resources.requests.memory=4Gi",
        "sidecar.resources.requests.cpu=2",
        "spinkube.enabled=true,spinkube.resources.requests.memory=2Gi",
    ] {
        let refusal = helm.render(values).unwrap_err();
        assert!(refusal.contains("above its limit"), "{refusal}");
    }
}

#[test]
fn the_resources_of_a_decider_are_merged_over_the_defaults() {
    let Some(helm) = Helm::find() else { return };
    let request = |memory: &str| json!({ "cpu": "50m", "memory": memory });
    let limit = |memory: &str| json!({ "memory": memory });
    for (own, requests, limits) in [
        (
            "limits.cpu=2",
            request("96Mi"),
            json!({ "cpu": 2, "memory": "5Gi" }),
        ),
        ("requests.memory=1Gi", request("1Gi"), limit("5Gi")),
        ("limits.memory=null", request("96Mi"), json!(null)),
        // An inherited amount gives way.
        ("requests.memory=6Gi", request("6Gi"), limit("6Gi")),
        ("limits.memory=80Mi", request("80Mi"), limit("80Mi")),
    ] {
        let values = format!("spinkube.serve=true,spinkube.deciders.policy.resources.{own}");
        let objects = helm.render(&values).unwrap();
        let apps = config(&objects, "kgents-spinkube", "spinkube.json")["deciders"].take();
        let policy = &apps[1]["spec"]["resources"];
        assert_eq!(
            (&policy["requests"], &policy["limits"]),
            (&requests, &limits)
        );
        assert_eq!(apps[2]["spec"]["resources"]["limits"], limit("1Gi"));
    }
}
