//! Derives from the schema of mesh.yaml a mistake in each setting that names a file, an address or a
//! secret. A new text setting must be classified here.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// The key of each map entry, such as a provider's name.
const NAME: &str = "named";
const MISSING_FILE: &str = "typo/missing";
const UNSET: &str = "KGENTS_TEST_UNSET";
const MALFORMED: &str = "no address";
/// The formats and the last keys of the text settings that name none of the three.
const OTHER_FORMATS: [&str; 5] = ["trust-domain", "label", "duration", "age", "currency"];
const OTHER_KEYS: [&str; 29] = [
    "aliases",
    "args",
    "audience",
    "clientId",
    "client_id",
    "description",
    "domain",
    "forwardHeaders",
    "groups",
    "listAs",
    "model",
    "models",
    "name",
    "parameters",
    "prefix",
    "requestedTokenType",
    "required_claims",
    "resource",
    "scope",
    "scopes",
    "session_header",
    "shared_ids",
    "subject",
    "subjectTokenType",
    "timeout",
    "type",
    "fallback",
    "region",
    "cluster",
];
/// The files that [`context`] names, apart from the certificate.
pub const FILES: [(&str, &str); 2] = [
    ("secret", "s3cret-value"),
    (
        "keys.json",
        r#"{"keys":[{"kty":"EC","crv":"P-256","kid":"1","x":"MKBCTNIcKUSDii11ySs3526iDZ8AiTo7Tu6KPAqv7D4","y":"4Etl6SRW2YiLUrN5vfvVHuhp7x8PxltmWWlbbM4IFyM"}]}"#,
    ),
];

pub struct Mistake {
    /// Such as `mcp.*.credentials[].bearerFile`.
    pub path: String,
    /// A mesh.yaml whose only fault is in that setting.
    pub settings: Value,
}

impl Mistake {
    /// The words by which an operator finds the setting: its section, and its key.
    pub fn names(&self) -> [String; 2] {
        let path = self.path.replace("[]", "").replace('*', NAME);
        let path = path.replace("credentials.header.value", "headers.named");
        let section = path.split('.').next().unwrap().to_owned();
        let mut entries = ["env.named", "headers.named"].into_iter();
        let entry = entries.find(|entry| path.contains(entry));
        let key = entry.unwrap_or_else(|| path.rsplit('.').next().unwrap());
        [section, key.to_owned()]
    }
}

/// A server listens at the URL `open`, and none at the address `closed`.
pub fn all(schema: &Value, open: &str, closed: &str) -> Vec<Mistake> {
    let mut formats = BTreeMap::new();
    collect(schema, schema, String::new(), &mut formats);
    let mut mistakes = Vec::new();
    for (path, format) in formats {
        for value in broken_values(&path, &format, open, closed) {
            let mut settings = json!({});
            for (sibling, value) in context(&path, open) {
                set(&mut settings, &sibling, value);
            }
            set(&mut settings, &path, json!(value));
            let path = path.clone();
            mistakes.push(Mistake { path, settings });
        }
    }
    mistakes
}

/// Finds the path and the format of each setting that takes free text.
fn collect(schema: &Value, node: &Value, path: String, found: &mut BTreeMap<String, String>) {
    if let Some(reference) = node["$ref"].as_str() {
        return collect(
            schema,
            schema.pointer(&reference[1..]).unwrap(),
            path,
            found,
        );
    }
    for variant in ["anyOf", "oneOf"]
        .iter()
        .filter_map(|key| node[key].as_array())
        .flatten()
    {
        collect(schema, variant, path.clone(), found);
    }
    let child = |key: &str| format!("{path}.{key}").trim_start_matches('.').to_owned();
    for (key, property) in node["properties"].as_object().into_iter().flatten() {
        collect(schema, property, child(key), found);
    }
    if node["additionalProperties"].is_object() {
        collect(schema, &node["additionalProperties"], child("*"), found);
    }
    if node["items"].is_object() {
        collect(schema, &node["items"], format!("{path}[]"), found);
    }
    let is_choice = node.get("enum").or(node.get("const")).is_some();
    if node["type"].to_string().contains("string") && !is_choice {
        let format = node["format"].as_str().unwrap_or_default();
        found.insert(path, format.trim_start_matches("kgents-").to_owned());
    }
}

fn broken_values(path: &str, format: &str, open: &str, closed: &str) -> Vec<String> {
    let plain = path.replace("[]", "").replace(".*", "");
    let key = plain.rsplit('.').next().unwrap();
    let file = MISSING_FILE.to_owned();
    let url = format!("http://{closed}/v1");
    let lowercase = key.to_lowercase();
    match (plain.as_str(), format, key) {
        ("federation.listen", ..) => vec![open.trim_start_matches("http://").to_owned()],
        // No replica connects to these, so only their form can be wrong.
        (
            "public_url" | "origins" | "cards.issuers" | "federation.advertise" | "audit.archive",
            ..,
        )
        | (_, "address" | "range", _) => vec![MALFORMED.to_owned()],
        _ if path.starts_with("deciders.") => {
            vec![format!("deciders/{MISSING_FILE}.wasm")]
        }
        (_, "key-source" | "card-source", _) => vec![file, url],
        (_, "url", _) | (_, _, "tokenUrl" | "issuer") => vec![url],
        (_, "redis", _) => vec![format!("redis://:s3cret-value@{closed}")],
        (_, _, "spiffe_socket") => vec![format!("unix:///{MISSING_FILE}")],
        (_, _, "certificate" | "key" | "trust" | "cwd" | "command") => vec![file],
        (_, _, "headers" | "env" | "value") if path.ends_with('*') || key == "value" => {
            vec![format!("${{{UNSET}}}")]
        }
        _ if lowercase.ends_with("file") => vec![file],
        _ if lowercase.ends_with("env") => vec![UNSET.to_owned()],
        _ if OTHER_FORMATS.contains(&format) || OTHER_KEYS.contains(&key) => Vec::new(),
        _ => panic!("does `{path}` name a file, an address or a secret? Add it to this function"),
    }
}

/// The valid settings that `path` needs beside it.
fn context(path: &str, open: &str) -> Vec<(String, Value)> {
    let (parent, key) = path.rsplit_once('.').unwrap_or(("", path));
    let mut settings = Vec::new();
    let mut add = |path: &str, value: Value| settings.push((path.to_owned(), value));
    match path.split('.').next().unwrap() {
        "tls" => add("tls", json!({ "certificate": "tls.crt", "key": "tls.key" })),
        "oauth" => {
            let keys = if key.starts_with("keys_") {
                open
            } else {
                "keys.json"
            };
            add(
                "oauth",
                json!({ "issuer": open, "keys": keys, "login": { "client_id": "mesh" } }),
            );
        }
        "providers" => add("providers.*", json!({ "url": open, "models": ["m"] })),
        "encoder" => add("encoder", json!({ "url": open, "model": "m" })),
        "federation" => add("federation.listen", json!("127.0.0.1:0")),
        "mcp" if key.starts_with("command") => {}
        "mcp" if key == "cwd" || path.starts_with("mcp.*.env") => {
            add("mcp.*.command", json!(["cat"]))
        }
        "mcp" if key == "caFile" => add("mcp.*.url", json!(open.replace("http:", "https:"))),
        "mcp" => add("mcp.*.url", json!(open)),
        _ => {}
    }
    let mut grant = json!({ "clientId": "mesh" });
    if !key.starts_with("secret") {
        grant["secretFile"] = json!("secret");
    }
    match parent.rsplit('.').next().unwrap() {
        "header" => add(parent, json!({ "name": NAME })),
        "clientCredentials" | "tokenExchange" => {
            add(parent, grant);
            add(&format!("{parent}.tokenUrl"), json!(open));
        }
        "authorizationCode" => {
            add(parent, grant);
            add(&format!("{parent}.issuer"), json!(open));
        }
        _ => {}
    }
    settings
}

fn set(settings: &mut Value, path: &str, value: Value) {
    let mut node = settings;
    for segment in path.replace('*', NAME).split('.') {
        node = &mut node[segment.trim_end_matches("[]")];
        if segment.ends_with("[]") {
            if !node.is_array() {
                *node = json!([null]);
            }
            node = &mut node[0];
        }
    }
    *node = value;
}
