//! No value of the chart is accepted and then ignored.

use serde_json::{Value, json};

use super::{Helm, leaves, values_schema};

const WARNING: &str = "# WARNING: ";

/// Between them, these turn each feature on and off.
const INSTALLATIONS: [&str; 3] = [
    "",
    "ingress.enabled=true,ingress.host=mesh.example,ingress.tlsSecret=cert,\
     ingress.from[0].ipBlock.cidr=10.1.0.0/16,\
     networkPolicy.callers[0].ipBlock.cidr=10.0.0.0/8,federation.enabled=true,federation.advertise=a:1,\
     monitoring.dashboard=true,budget.perUser.tokens=1,budget.shares.team.tokens=1,\
     spinkube.enabled=true,spinkube.executor=containerd-shim-spin",
    "state.existingSecret=db,spinkube.serve=true,spinkube.image=whole:1,rbac.create=false,\
     networkPolicy.enabled=false,controller.toolchain=false",
];

/// These are for a parent chart, and for an upgrade.
const WITHOUT_OBJECTS: [&str; 2] = ["enabled", "confirmTrustDomain"];

/// Values of a schema's type. One of them fits each pattern of the chart.
fn samples(schema: &Value) -> Vec<Value> {
    let digest = format!("sha256:{}", "0".repeat(64));
    let samples = match schema["type"].as_str() {
        None => schema["enum"].clone(),
        Some("boolean") => json!([true, false]),
        Some("integer" | "number") => json!([7]),
        Some("string") => json!(["sample", "sample:7", "7Gi", digest]),
        Some("array") => json!([[{ "kind": "User", "name": "sample" }], ["sample"]]),
        Some(_) => json!([{ "sample": "sample" }, { "limits": { "memory": "7Gi" } }]),
    };
    samples.as_array().unwrap().clone()
}

fn render(helm: &Helm, installation: &str, value: &str) -> Result<String, String> {
    // This version has the admission policy for sidecars. Helm applies `--set-json` before `--set`.
    let mut arguments = vec!["--kube-version", "1.36.0"];
    let path = value.split('=').next().unwrap();
    let is_overridden = |setting: &&str| {
        let rest = setting.strip_prefix(path);
        rest.is_some_and(|rest| rest.starts_with(['=', '[']))
    };
    let settings = installation.split(',').filter(|one| !is_overridden(one));
    arguments.extend(settings.flat_map(|setting| ["--set", setting]));
    arguments.extend(["--set-json", value]);
    helm.template(&arguments)
}

fn without_warnings(text: &str) -> Vec<&str> {
    let lines = text.lines();
    lines.filter(|line| !line.starts_with(WARNING)).collect()
}

#[test]
#[ignore = "slow"]
fn every_value_changes_the_objects_or_is_refused_or_warned_of() {
    let Some(helm) = Helm::find() else { return };
    let mut values = leaves(&values_schema(), "");
    // `mesh` is copied whole, `global` is Helm's, and every rendering here sets `crds.install`.
    values.retain(|(path, _)| {
        !path.starts_with("mesh.") && path != "global" && path != "crds.install"
    });
    let bases = INSTALLATIONS.map(|one| render(&helm, one, "global={}").unwrap());
    let mut faults = Vec::new();
    for (path, schema) in values {
        let mut has_effect = WITHOUT_OBJECTS.contains(&path.as_str());
        // One sample of a switch or an enum may be the current value.
        let unchanged_max = usize::from(schema["type"] == "boolean" || schema["enum"].is_array());
        for (installation, base) in INSTALLATIONS.iter().zip(&bases) {
            let mut unchanged = 0;
            for sample in samples(&schema) {
                match render(&helm, installation, &format!("{path}={sample}")) {
                    Ok(text) if text == *base => unchanged += 1,
                    Ok(text) => {
                        has_effect |= without_warnings(&text) != without_warnings(base);
                        break;
                    }
                    Err(_) => {}
                }
            }
            if unchanged > unchanged_max {
                faults.push(format!("{path} is ignored with `{installation}`"));
            }
        }
        if !has_effect {
            faults.push(format!("{path} changes no object"));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn a_value_without_effect_is_named_with_the_reason() {
    let Some(helm) = Helm::find() else { return };
    let warnings = |values: &str| {
        let text = helm.template(&["--set", values]).unwrap();
        let warnings = text.lines().filter_map(|line| line.strip_prefix(WARNING));
        warnings.collect::<Vec<_>>().join("\n")
    };
    for values in ["", INSTALLATIONS[1], INSTALLATIONS[2]] {
        assert_eq!(warnings(values), "", "{values}");
    }
    for (values, reason) in [
        ("ingress.host=mesh.example", "without ingress.enabled"),
        ("federation.service.type=NodePort", "without federation"),
        ("spinkube.executor=containerd-shim-spin", "without spinkube"),
        ("enabled=false", "parent chart"),
        ("budget.shares.default.tokens=5", "own namespace"),
        ("nucleus.podLabels.app\\.kubernetes\\.io/name=a", "selects"),
        (
            "federation.enabled=true,federation.advertise=a:1,mesh.federation.advertise=b:1",
            "mesh.federation.advertise has no effect",
        ),
    ] {
        let warnings = warnings(values);
        assert!(warnings.contains(reason), "{values}: {warnings}");
    }
}
