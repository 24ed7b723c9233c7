//! Renders the Helm chart with a database, SpinKube and an Ingress. Cluster scenarios install the
//! first two.

mod deciders;
mod effects;
mod kustomize;
mod production;
mod refusals;
mod resources;

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use kgents_tests::process::run;
use kgents_tests::root;
use serde_json::{Value, json};

const CERTIFICATE: &str = "mesh.tls.certificate=tls.crt,mesh.tls.key=tls.key";
const DATABASE: &str = "nucleus.replicas=3,state.existingSecret=db";
const INGRESS: &str = "ingress.enabled=true,ingress.host=mesh.example,ingress.tlsSecret=cert";
const NGINX: &str = "nginx.ingress.kubernetes.io";

struct Helm(PathBuf);

impl Helm {
    fn find() -> Option<Self> {
        crate::manual::helm().map(Self)
    }

    fn template(&self, arguments: &[&str]) -> Result<String, String> {
        let mut helm = Command::new(&self.0);
        let fixed = "template kgents spinkube/chart --kube-version 1.34.0 --set crds.install=false";
        run(helm
            .current_dir(root())
            .args(fixed.split(' '))
            .args(arguments))
    }

    /// The objects for these comma-separated values.
    fn render(&self, values: &str) -> Result<Vec<Value>, String> {
        self.template(&["--set", values]).map(|text| objects(&text))
    }

    /// The objects with an Ingress and these further values.
    fn with_ingress(&self, values: &str) -> Result<Vec<Value>, String> {
        self.render(&format!("{INGRESS},{values}"))
    }
}

fn objects(text: &str) -> Vec<Value> {
    let parse = |document: &str| serde_saphyr::from_str::<Value>(document).unwrap();
    text.split("\n---\n").map(parse).collect()
}

fn values_schema() -> Value {
    let text = fs::read_to_string(root().join("spinkube/chart/values.schema.json"));
    serde_json::from_str(&text.unwrap()).unwrap()
}

/// The path and schema of each value that has no named keys. `team` stands for any key of a map of objects.
fn leaves(schema: &Value, path: &str) -> Vec<(String, Value)> {
    let below = |key: &str, schema| leaves(schema, format!("{path}.{key}").trim_start_matches('.'));
    if let Some(properties) = schema["properties"].as_object() {
        let properties = properties.iter();
        return properties.flat_map(|(key, one)| below(key, one)).collect();
    }
    if schema["additionalProperties"]["properties"].is_object() {
        return below("team", &schema["additionalProperties"]);
    }
    vec![(path.to_owned(), schema.clone())]
}

/// The spec of the object of this kind that is named `kgents` or `kgents-import`, or null.
fn spec(objects: &[Value], kind: &str) -> Value {
    let found = objects.iter().find(|object| {
        let name = object["metadata"]["name"].as_str();
        object["kind"] == kind && matches!(name, Some("kgents" | "kgents-import"))
    });
    found.map_or(Value::Null, |object| object["spec"].clone())
}

#[test]
fn replicas_on_a_database_have_no_volume_and_roll_one_at_a_time() {
    let Some(helm) = Helm::find() else { return };
    let values = "nucleus.env[0].name=OWN,networkPolicy.callers[0].ipBlock.cidr=10.0.0.0/8";
    let objects = helm.render(&format!("{DATABASE},{values}")).unwrap();
    assert!(spec(&objects, "StatefulSet").is_null());
    assert_eq!(spec(&objects, "PodDisruptionBudget")["maxUnavailable"], 1);
    let deployment = spec(&objects, "Deployment");
    assert_eq!(deployment["replicas"], 3);
    assert_eq!(deployment["strategy"]["rollingUpdate"]["maxUnavailable"], 0);
    let pod = &deployment["template"]["spec"];
    let volumes = pod["volumes"].as_array().unwrap();
    assert!(volumes.contains(&json!({ "name": "data", "emptyDir": {} })));
    let container = &pod["containers"][0];
    // Every key of the Secret is a file that rotates, with a mode that suits a key or a password file.
    let secret = json!({ "secretName": "db", "defaultMode": 0o440 });
    assert!(volumes.contains(&json!({ "name": "state", "secret": secret })));
    let mount = json!({ "name": "state", "mountPath": "/var/run/kgents/state", "readOnly": true });
    assert!(
        container["volumeMounts"]
            .as_array()
            .unwrap()
            .contains(&mount)
    );
    assert!(pod["securityContext"]["fsGroup"].is_number());
    assert!(container["lifecycle"]["preStop"].is_object());
    let variables = container["env"].as_array().unwrap().iter();
    let names: Vec<&str> = variables.map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(
        names,
        [
            "KGENTS_STATE",
            "KGENTS_STATE_KEY",
            "KGENTS_ADVERTISE",
            "OWN"
        ]
    );
    // Replicas reach each other although callers are restricted, and nothing blocks the database.
    let policy = spec(&objects, "NetworkPolicy");
    assert_eq!(
        policy["ingress"][0]["from"][0],
        json!({ "podSelector": {} })
    );
    assert_eq!(policy["policyTypes"], json!(["Ingress"]));
}

#[test]
fn with_a_certificate_cards_and_the_gateway_use_https() {
    let Some(helm) = Helm::find() else { return };
    let render = |values: &str| helm.template(&["--set", &format!("{CERTIFICATE},{values}")]);
    let url = r#""https://kgents.default.svc.cluster.local:8420""#;
    let direct = render("spinkube.serve=false").unwrap();
    assert!(direct.contains(&format!(r#""public_url": {url}"#)));
    assert!(direct.contains("name: https, appProtocol: https"));
    for gateway in ["spinkube.enabled=true", "spinkube.serve=true"] {
        let refusal = render(gateway).unwrap_err();
        assert!(refusal.contains("spinkube.caCertSecret"), "{refusal}");
    }
    let served = render(&format!(
        "{INGRESS},spinkube.serve=true,spinkube.caCertSecret=ca"
    ))
    .unwrap();
    assert!(served.contains(&format!(r#""value": {url}"#)));
    // The Ingress then leads to the gateway, which has no TLS.
    assert!(!served.contains("backend-protocol"));
}

#[test]
fn the_grace_period_of_the_nucleus_outlasts_its_drain() {
    let Some(helm) = Helm::find() else { return };
    for (values, kind, seconds) in [
        (DATABASE.to_owned(), "Deployment", 40),
        (
            format!("{DATABASE},mesh.drain_timeout=2m 30s"),
            "Deployment",
            180,
        ),
        (
            "mesh.drain_timeout=1hour 1500ms".to_owned(),
            "StatefulSet",
            3632,
        ),
    ] {
        let pod = &spec(&helm.render(&values).unwrap(), kind)["template"]["spec"];
        assert_eq!(pod["terminationGracePeriodSeconds"], seconds, "{values}");
    }
}

#[test]
fn values_that_would_split_or_lose_a_mesh_are_refused() {
    let Some(helm) = Helm::find() else { return };
    let with_claim = format!("{DATABASE},persistence.existingClaim=old");
    for (values, advice) in [
        ("nucleus.replicas=2", "set state.existingSecret"),
        ("state.migration=import", "set state.existingSecret"),
        (with_claim.as_str(), "state.migration=import"),
    ] {
        let refusal = helm.render(values).unwrap_err();
        assert!(refusal.contains(advice), "{refusal}");
    }
    let importing = helm.render(&format!("{with_claim},state.migration=import"));
    let importing = importing.unwrap();
    assert!(spec(&importing, "Deployment").is_null() && spec(&importing, "StatefulSet").is_null());
    let job = spec(&importing, "Job");
    let volume = &job["template"]["spec"]["volumes"][0];
    assert_eq!(volume["persistentVolumeClaim"]["claimName"], "old");
    let done = helm.render(&format!("{with_claim},state.migration=done"));
    assert_eq!(spec(&done.unwrap(), "Deployment")["replicas"], 3);
}

/// The JSON under a key of the ConfigMap with this name.
fn config(objects: &[Value], name: &str, key: &str) -> Value {
    let is_map =
        |object: &&Value| object["kind"] == "ConfigMap" && object["metadata"]["name"] == name;
    let text = &objects.iter().find(is_map).unwrap()["data"][key];
    serde_json::from_str(text.as_str().unwrap()).unwrap()
}

#[test]
fn one_value_puts_the_gateway_and_a_spinapp_for_each_decider_to_use() {
    let Some(helm) = Helm::find() else { return };
    let args = |objects: &[Value]| {
        spec(objects, "StatefulSet")["template"]["spec"]["containers"][0]["args"].take()
    };
    let objects = helm
        .render("spinkube.serve=true,spinkube.deciders.policy.replicas=5")
        .unwrap();
    assert_eq!(args(&objects)[2], "--gateway-only");
    let mesh = config(&objects, "kgents", "mesh.yaml");
    assert_eq!(
        mesh["public_url"],
        "http://kgents-gateway.default.svc.cluster.local"
    );
    let apps = config(&objects, "kgents-spinkube", "spinkube.json")["deciders"].take();
    assert_eq!(apps.as_array().unwrap().len(), 4);
    for app in apps.as_array().unwrap() {
        let decider = app["spec"]["components"][0].as_str().unwrap();
        let service = app["metadata"]["name"].as_str().unwrap();
        assert_eq!(
            mesh["deciders"][decider],
            format!("http://{service}.default.svc.cluster.local")
        );
        assert_eq!(
            app["spec"]["replicas"],
            if decider == "policy" { 5 } else { 2 }
        );
    }

    let objects = helm.render("spinkube.enabled=true").unwrap();
    assert_eq!(args(&objects), json!(["up", "/etc/kgents"]));
    assert!(config(&objects, "kgents", "mesh.yaml")["deciders"].is_null());
    let app = config(&objects, "kgents-spinkube", "spinkube.json")["deciders"].take();
    assert_eq!(app["metadata"]["name"], "kgents-deciders");
}

#[test]
fn each_spinapp_has_its_own_artifact_and_memory_unless_values_name_others() {
    let Some(helm) = Helm::find() else { return };
    let apps = |values: &str| {
        let values = format!("spinkube.serve=true,image.repository=r.example/kgents,{values}");
        let objects = helm.render(&values).unwrap();
        let mut all = config(&objects, "kgents-spinkube", "spinkube.json");
        let deciders = all["deciders"].as_array().unwrap().iter();
        let mut specs = deciders.map(|app| &app["spec"]);
        let policy = specs.find(|spec| spec["components"][0] == "policy");
        [policy.unwrap().clone(), all["gateway"]["spec"].take()]
    };
    let [policy, gateway] = apps("image.tag=v7");
    assert_eq!(policy["image"], "r.example/suite:v7-policy");
    assert_eq!(gateway["image"], "r.example/suite:v7-gateway");
    let limit = |spec: &Value| spec["resources"]["limits"]["memory"].clone();
    assert!(limit(&policy) != limit(&gateway) && limit(&gateway) != "auto");
    assert_eq!(apps("spinkube.suite=s:1")[0]["image"], "s:1-policy");
    assert!(helm.render("spinkube.suite=r.example:5000/s").is_err());

    // The values of earlier releases keep their meaning.
    for spec in apps("spinkube.image=s:1,spinkube.resources.limits.memory=5Gi") {
        assert_eq!(
            (&spec["image"], limit(&spec)),
            (&json!("s:1"), json!("5Gi"))
        );
    }
    assert!(limit(&apps("spinkube.resources.limits=null")[0]).is_null());
}

#[test]
fn there_is_no_ingress_by_default_or_with_values_that_lack_its_key() {
    let Some(helm) = Helm::find() else { return };
    // `ingress=null` removes the key, as `--reuse-values` of a release without it does.
    for values in ["ingress.host=mesh.example", "ingress=null"] {
        let callers = "networkPolicy.callers[0].ipBlock.cidr=10.0.0.0/8";
        let objects = helm.render(&format!("{values},{callers}")).unwrap();
        assert!(spec(&objects, "Ingress").is_null(), "{values}");
        assert_eq!(
            config(&objects, "kgents", "mesh.yaml")["public_url"],
            "http://kgents.default.svc.cluster.local:8420"
        );
    }
    let absent = "ingress.className=null,ingress.tlsSecret=null,ingress.annotations=null";
    let values = format!("{absent},mesh.public_url=https://mesh.example");
    let ingress = spec(&helm.with_ingress(&values).unwrap(), "Ingress");
    assert_eq!(ingress["rules"][0]["host"], "mesh.example");
    assert!(ingress["tls"].is_null() && ingress["ingressClassName"].is_null());
}

#[test]
fn the_ingress_leads_only_to_the_port_that_serves_callers() {
    let Some(helm) = Helm::find() else { return };
    for (values, service, port) in [
        (
            "federation.enabled=true,federation.advertise=a:1",
            "kgents",
            8420,
        ),
        (DATABASE, "kgents", 8420),
        ("spinkube.enabled=true", "kgents", 8420),
        ("spinkube.serve=true", "kgents-gateway", 80),
    ] {
        let values = format!("{values},ingress.className=edge,ingress.tlsSecret=cert");
        let backend = json!({ "service": { "name": service, "port": { "number": port } } });
        let path = json!({ "path": "/", "pathType": "Prefix", "backend": backend });
        assert_eq!(
            spec(&helm.with_ingress(&values).unwrap(), "Ingress"),
            json!({
                "ingressClassName": "edge",
                "tls": [{ "hosts": ["mesh.example"], "secretName": "cert" }],
                "rules": [{ "host": "mesh.example", "http": { "paths": [path] } }],
            })
        );
    }
}

#[test]
fn annotations_admit_streams_and_large_prompts_unless_values_override_them() {
    let Some(helm) = Helm::find() else { return };
    let annotation = |values: &str, name: &str| {
        let objects = helm.with_ingress(values).unwrap();
        let ingress = objects.iter().find(|object| object["kind"] == "Ingress");
        ingress.unwrap()["metadata"]["annotations"][format!("{NGINX}/{name}")].clone()
    };
    for (values, name, expected) in [
        ("", "proxy-buffering", json!("off")),
        ("", "proxy-read-timeout", json!("3600")),
        ("", "proxy-body-size", json!("33554432")),
        ("mesh.limits.body=1024", "proxy-body-size", json!("8192")),
        (
            "mesh.limits.body=16777216",
            "proxy-body-size",
            json!("67108864"),
        ),
        ("", "backend-protocol", Value::Null),
        ("mesh.tls.required=true", "backend-protocol", json!("HTTPS")),
        (CERTIFICATE, "backend-protocol", json!("HTTPS")),
    ] {
        assert_eq!(annotation(values, name), expected, "{name} with {values}");
    }
    // Kubernetes refuses an annotation that is a number or a boolean.
    for (name, value, expected) in [
        ("proxy-read-timeout", "120", json!("120")),
        ("proxy-body-size", "0", json!("0")),
        ("ssl-redirect", "false", json!("false")),
        ("proxy-buffering", "null", Value::Null),
    ] {
        let values = format!(
            "ingress.annotations.{}/{name}={value}",
            NGINX.replace('.', "\\.")
        );
        assert_eq!(annotation(&values, name), expected, "{values}");
    }
}

#[test]
fn the_public_url_is_that_of_the_ingress() {
    let Some(helm) = Helm::find() else { return };
    for (values, url) in [
        ("ingress.tlsSecret=cert", "https://mesh.example"),
        (
            "ingress.tlsSecret=,mesh.public_url=http://mesh.example",
            "http://mesh.example",
        ),
        (
            "mesh.public_url=https://mesh.example:8443/",
            "https://mesh.example:8443/",
        ),
    ] {
        let objects = helm.with_ingress(&format!("spinkube.serve=true,{values}"));
        let objects = objects.unwrap();
        assert_eq!(config(&objects, "kgents", "mesh.yaml")["public_url"], url);
        let gateway = config(&objects, "kgents-spinkube", "spinkube.json")["gateway"].take();
        let variables = gateway["spec"]["variables"].as_array().unwrap();
        assert!(variables.contains(&json!({ "name": "public_url", "value": url })));
    }
}

#[test]
fn an_ingress_that_could_not_work_is_refused() {
    let Some(helm) = Helm::find() else { return };
    for (values, advice) in [
        ("ingress.host=", "set ingress.host"),
        ("ingress.tlsSecret=", "set ingress.tlsSecret"),
        ("ingress.host=https://mesh.example", "host"),
        ("ingress.host=*.example", "host"),
        (
            "mesh.public_url=https://mesh.example.org",
            "unset mesh.public_url",
        ),
        (
            "mesh.public_url=https://mesh.example/mesh",
            "unset mesh.public_url",
        ),
        (
            "mesh.public_url=http://mesh.example,ingress.tlsSecret=cert",
            "unset mesh.public_url",
        ),
        (
            "networkPolicy.callers[0].ipBlock.cidr=10.0.0.0/8",
            "ingress.from",
        ),
    ] {
        let refusal = helm.with_ingress(values).unwrap_err();
        assert!(refusal.contains(advice), "{refusal}");
    }
}

#[test]
fn the_network_policy_admits_the_ingress_controller_to_its_backend_only() {
    let Some(helm) = Helm::find() else { return };
    let controller = json!({ "ipBlock": { "cidr": "10.9.0.0/16" } });
    let from = "ingress.from[0].ipBlock.cidr=10.9.0.0/16";
    for (serve, backend) in [(false, "kgents"), (true, "kgents-gateway")] {
        let callers = "networkPolicy.callers[0].ipBlock.cidr=10.1.0.0/16";
        let values = format!("{from},{callers},spinkube.serve={serve}");
        let objects = helm.with_ingress(&values).unwrap();
        let mut admitted = Vec::new();
        for policy in objects.iter().filter(|it| it["kind"] == "NetworkPolicy") {
            let rules = policy["spec"]["ingress"].as_array().unwrap();
            for (index, rule) in rules.iter().enumerate() {
                if rule["from"].as_array().unwrap().contains(&controller) {
                    admitted.push((policy["metadata"]["name"].as_str().unwrap(), index));
                }
            }
        }
        assert_eq!(admitted, [(backend, 0)]);
    }
    // A port that is open to everyone stays open.
    let policy = spec(&helm.with_ingress(from).unwrap(), "NetworkPolicy");
    assert_eq!(policy["ingress"][0], json!({ "ports": [{ "port": 8420 }] }));
}
