//! The chart refuses what kgents would refuse, and accepts the rest.

use std::process::Command;

use kgents_config::deciders::{ComponentSource, DeciderSource};
use kgents_config::values::check_format;
use kgents_config::{Budget, MeshFile};
use kgents_tests::process::run;
use kgents_tests::{Mesh, Setup, binary};
use serde_json::{Value, json};

use super::{Helm, config, leaves, objects, values_schema};

/// Texts that are right for some formats and wrong for the others, separated by `|`.
const TEXTS: &str = "team-a|Team_A|team.a|-a|a-|a b|USD|usd|EURO|mesh.local|spiffe://mesh.local|\
    mesh.example.com|mesh.example.com:8420|https://mesh.example.com|HTTP://a.example:80/b?c=d#e|\
    http://[::1]:8420/|http://under_score|ftp://a.example|https://|https://u:p@a.example|\
    https://a.example/@b|https://a example|https://a.example/b c|http://a:1:2|10s|2m 30s|1h30min|\
    1.5h|800ms|6m|10|ten|5 parsecs|-5s|loopback|private|public|10.0.0.0/8|10.0.0.1|10.0.0.0/33|\
    300.0.0.1|fd00::/8|fd00::/129|127.0.0.1:8425|[::]:8425|localhost:8425|redis://a.example|\
    rediss://:p@a.example:6379/1|redis://a.example/first|cards/a.json|./a.yml|../a.json|/a.json|\
    file:///a.json|keys/a.pem|deciders/a.wasm|../a.wasm|/a.wasm|ftp://a.example/a.wasm|r.example/a:1|\
    r.example/a@sha256:ab|\
    r.example/a@sha256:abababababababababababababababababababababababababababababababab";

fn kgents_schema(name: &str) -> Value {
    let text = run(Command::new(binary()).args(["schema", name])).unwrap();
    serde_json::from_str(&text).unwrap()
}

/// Every part of a schema that has one of kgents' formats.
fn with_formats(schema: &Value) -> Vec<&Value> {
    let mut found: Vec<&Value> = match schema {
        Value::Array(items) => items.iter().flat_map(with_formats).collect(),
        Value::Object(fields) => fields.values().flat_map(with_formats).collect(),
        _ => Vec::new(),
    };
    let format = schema["format"].as_str().unwrap_or_default();
    found.extend(format.starts_with("kgents-").then_some(schema));
    found
}

fn accepted_texts(schema: &Value) -> Vec<&'static str> {
    let mut schemas = boon::Schemas::new();
    let mut compiler = boon::Compiler::new();
    let url = "http://chart.invalid/part.json";
    compiler.add_resource(url, schema.clone()).unwrap();
    let index = compiler.compile(url, &mut schemas).unwrap();
    let is_valid = |text: &&str| schemas.validate(&json!(text), index).is_ok();
    TEXTS.split('|').filter(is_valid).collect()
}

fn valid_texts(format: &str) -> Vec<&'static str> {
    let is_valid = |text: &&str| match format {
        "kgents-decider" => text.parse::<DeciderSource>().is_ok(),
        "kgents-component" => text.parse::<ComponentSource>().is_ok(),
        _ => check_format(format, text).is_ok(),
    };
    TEXTS.split('|').filter(is_valid).collect()
}

#[test]
fn every_pattern_of_the_chart_agrees_with_the_parser_of_kgents() {
    let schema = values_schema();
    let parts = with_formats(&schema);
    assert!(!parts.is_empty());
    for part in parts {
        let format = part["format"].as_str().unwrap();
        assert_eq!(accepted_texts(part), valid_texts(format), "{format}");
    }
    for names in [
        "/properties/budget/properties/shares/propertyNames",
        "/properties/proposals/properties/namespaces/items",
        "/properties/reflexes/properties/namespaces/items",
    ] {
        let accepted = accepted_texts(schema.pointer(names).unwrap());
        assert_eq!(accepted, valid_texts("kgents-label"), "{names}");
    }
}

/// The choices and the range of a value.
fn constraints(schema: &Value) -> Value {
    fn choices(schema: &Value) -> Vec<Value> {
        let list = |key: &str| schema[key].as_array().cloned().unwrap_or_default();
        let variants = [list("oneOf"), list("anyOf")].concat();
        let mut all = list("enum");
        all.extend(schema.get("const").cloned());
        all.extend(variants.iter().flat_map(choices));
        all
    }
    let maximum = schema["maximum"].as_f64();
    let maximum = maximum.or((schema["format"] == "uint32").then_some(f64::from(u32::MAX)));
    json!([choices(schema), schema["minimum"].as_f64(), maximum])
}

#[test]
fn every_value_for_kgents_has_the_choices_and_range_of_its_setting() {
    let mesh = leaves(&kgents_schema("mesh"), "mesh");
    let budget = leaves(&kgents_schema("budget")["properties"]["spec"], "budget");
    let settings = [mesh, budget].concat();
    let values = leaves(&values_schema(), "");
    for (path, schema) in &values {
        if !(path.starts_with("mesh.") || path.starts_with("budget.")) || path == "mesh.listen" {
            continue;
        }
        let name = path.replace("budget.share", "mesh.kubernetes.share");
        let (_, setting) = settings.iter().find(|(one, _)| *one == name).unwrap();
        assert_eq!(constraints(schema), constraints(setting), "{path}");
    }
    for (name, _) in &settings {
        let is_set_by_chart = name == "mesh.admin" || name.starts_with("mesh.kubernetes.");
        let is_offered = values.iter().any(|(path, _)| path == name);
        assert!(
            is_offered || is_set_by_chart || name.starts_with("budget."),
            "the chart lacks {name}; run `cargo xtask manifests`"
        );
    }
}

#[test]
#[ignore = "slow"]
fn every_duration_has_the_range_that_kgents_allows() {
    let Some(helm) = Helm::find() else { return };
    let required = "mesh.providers.team.url=http://a,mesh.providers.team.models={m},\
                    mesh.encoder.url=http://a,mesh.encoder.model=m";
    for (path, schema) in leaves(&values_schema(), "") {
        let Some(format @ ("kgents-duration" | "kgents-age")) = schema["format"].as_str() else {
            continue;
        };
        for text in ["0s", "11h 30min", "1day 1s"] {
            let rendered = helm.render(&format!("{required},{path}={text}"));
            let is_valid = check_format(format, text).is_ok();
            assert_eq!(rendered.is_ok(), is_valid, "{path}={text}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn settings_with_which_the_nucleus_would_not_start_are_refused() {
    let Some(helm) = Helm::find() else { return };
    let mesh = Mesh::folders(Setup::default());
    let provider = json!({ "url": "http://127.0.0.1:1", "models": ["a-*"] });
    let federation = |advertise: &str| json!({ "listen": "127.0.0.1:0", "advertise": advertise });
    for settings in [
        json!({ "public_url": "mesh.example.com" }),
        json!({ "tls": { "certificate": "a.pem" } }),
        json!({ "sidecars": { "svid_ttl": "3s" } }),
        json!({ "sidecars": { "max_age": "1s" } }),
        json!({ "sidecars": { "spiffe_socket": "agent.sock" } }),
        json!({ "cards": { "signers": { "mesh": "a.pem" } } }),
        json!({ "audit": { "archive": "bucket/prefix" } }),
        json!({ "mcp": { "a": { "description": "no address" } } }),
        json!({ "providers": { "a": provider }, "aliases": { "fast": ["b-1"] } }),
        json!({ "federation": federation("eu.example.com") }),
        json!({ "federation": federation("a:1"), "cluster": "eu--1" }),
        json!({ "federation": { "listen": "127.0.0.1:0", "expire_after": "15s" } }),
    ] {
        let values = format!("mesh={settings}");
        assert!(helm.template(&["--set-json", &values]).is_err(), "{values}");
        mesh.write("mesh.yaml", &settings.to_string());
        mesh.refuses_to_start();
    }
}

#[test]
fn names_and_budgets_that_kgents_refuses_are_refused() {
    let Some(helm) = Helm::find() else { return };
    for (values, named) in [
        ("budget.shares.Team_A.tokens=5", "Team_A"),
        ("budget.tokens=1000000000000001", "tokens"),
        ("budget.tokens=null", "tokens"),
        ("mesh.public_url=mesh.example.com", "public_url"),
        ("proposals.namespaces={Team_A}", "namespaces"),
        ("federation.enabled=true,federation.advertise=a", "PORT"),
        ("federation.service.typ=NodePort", "typ"),
    ] {
        let refusal = helm.render(values).unwrap_err();
        assert!(refusal.contains(named), "{values}: {refusal}");
    }
}

#[test]
fn kgents_reads_the_files_of_accepted_values() {
    let Some(helm) = Helm::find() else { return };
    for values in [
        "budget.window=week,budget.shares.team-a.tokens=5,mesh.public_url=",
        "budget.window=month,budget.tokens=1000000000000000,budget.perUser.tokens=5",
        "budget.window=null,mesh.mcp.a.url=http://a,mesh.mcp.a.timeout=PT5M",
        "mesh.providers.a.url=http://a,mesh.providers.a.models={a.*},mesh.aliases.fast={a.1}",
        "federation.enabled=true,federation.advertise=[::1]:8425,mesh.listen=[::]:8420",
    ] {
        let rendered = objects(&helm.template(&["--set", values]).unwrap());
        let settings = config(&rendered, "kgents", "mesh.yaml").to_string();
        kgents_config::read::parse::<MeshFile>(&settings).unwrap();
        let mut files = rendered.iter().map(|object| &object["data"]["budget.yaml"]);
        kgents_config::read::parse::<Budget>(files.find_map(Value::as_str).unwrap()).unwrap();
    }
}
