//! Generates the CustomResourceDefinitions from the types that parse a mesh folder.
//!
//! The API server checks field names, types and ranges. What a structural schema cannot say,
//! such as Cedar or CEL, is checked by the mesh and reported in the `Valid` condition.

use kgents_client::sync::Kind;
use kgents_config::resources::{AgentCard, Budget, Pheromone, Policy, RoutingExamples};
use kgents_config_yaml::schema_of;
use kgents_kubernetes_api::kinds;
use kgents_reflex_compiler::spec::Reflex;
use kube::api::ApiResource;
use serde_json::{Map, Value, json};

const LABEL: &str = "^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";
const ANY: &str = "x-kubernetes-preserve-unknown-fields";
/// The keywords that mean the same in JSON Schema and in a structural schema.
const SHARED_KEYWORDS: [&str; 9] = [
    "description",
    "required",
    "minimum",
    "maximum",
    "minLength",
    "maxLength",
    "minItems",
    "maxItems",
    "pattern",
];

/// All CRDs, as a Kubernetes `List`.
pub fn list() -> Value {
    let items: Vec<Value> = kinds::ALL
        .map(crd)
        .into_iter()
        .chain([proposal()])
        .collect();
    json!({ "apiVersion": "v1", "kind": "List", "items": items })
}

/// The nucleus reads Proposals itself, since it owns their life cycle.
fn proposal() -> Value {
    let text = |description: &str| json!({ "type": "string", "description": description });
    let schema = json!({
        "type": "object",
        "description": "A change to a resource of this namespace, which the mesh reviews and merges.",
        "required": ["spec"],
        "properties": {
            "spec": {
                "type": "object",
                "required": ["target", "reason", "proposer"],
                "x-kubernetes-validations": [{ "rule": "self == oldSelf", "message": "the spec cannot change; create another Proposal" }],
                "properties": {
                    "target": text("KIND/NAME. The kinds are AgentCard, Policy, Budget, Reflex, RoutingExamples, Scale and Image."),
                    "content": text("The whole new resource as YAML. For a Policy it is Cedar text, for Scale a number of pods, and for Image an image."),
                    "delete": { "type": "boolean", "description": "If true, the proposal deletes the target." },
                    "reason": text("The reason for the change, for reviewers."),
                    "proposer": text("The creator's user name, as `kubectl auth whoami` shows it."),
                    "groups": { "type": "array", "items": { "type": "string" }, "description": "All of the creator's groups. Filled in where the cluster has MutatingAdmissionPolicy." },
                },
            },
            "status": status(
                "Ready: it is merged. Reconciling: it is under way. Stalled: it ended without a merge.",
                &[
                    ("id", "Its ID for `kgents proposals`."),
                    ("phase", "Its phase."),
                    ("risk", "low, medium, high or critical."),
                    ("message", "Its last step."),
                ],
            ),
        },
    });
    let columns = [
        ("Target", ".spec.target"),
        ("ID", ".status.id"),
        ("Phase", ".status.phase"),
        ("Risk", ".status.risk"),
    ];
    let columns = columns
        .map(|(name, path)| column(name, path, 0))
        .into_iter()
        .chain([column("Message", ".status.message", 1)]);
    definition(
        &kinds::named("kgents.io", "v1", "Proposal", "proposals"),
        "prop",
        &columns.collect::<Vec<_>>(),
        &schema,
    )
}

fn column(name: &str, path: &str, priority: u8) -> Value {
    let of = match name {
        "Tokens" => "integer",
        "Age" => "date",
        _ => "string",
    };
    json!({ "name": name, "type": of, "jsonPath": path, "priority": priority })
}

fn crd(kind: Kind) -> Value {
    let (schema, short, own) = match kind {
        Kind::Policy => (schema_of::<Policy>(), "pol", vec![]),
        Kind::Budget => (
            schema_of::<Budget>(),
            "bud",
            vec![
                ("Account", ".status.account"),
                ("Tokens", ".spec.tokens"),
                ("Window", ".spec.window"),
            ],
        ),
        Kind::AgentCard => (
            schema_of::<AgentCard>(),
            "ac",
            vec![("Health", ".status.health"), ("URL", ".status.url")],
        ),
        Kind::RoutingExamples => (
            schema_of::<RoutingExamples>(),
            "rex",
            vec![("Agent", ".spec.agent")],
        ),
        Kind::Pheromone => (
            schema_of::<Pheromone>(),
            "ph",
            vec![("Type", ".spec.type"), ("Target", ".spec.target")],
        ),
        Kind::Reflex => (
            schema_of::<Reflex>(),
            "rfx",
            vec![
                ("Principal", ".status.name"),
                ("Runtime", ".status.runtime"),
            ],
        ),
    };
    let condition =
        |kind: &str, field: &str| format!(".status.conditions[?(@.type==\"{kind}\")].{field}");
    let mut columns = vec![
        column("Valid", &condition("Valid", "status"), 0),
        column("InForce", &condition("InForce", "status"), 0),
    ];
    columns.extend(own.into_iter().map(|(name, path)| column(name, path, 0)));
    columns.push(column("Age", ".metadata.creationTimestamp", 0));
    columns.push(column("Message", &condition("InForce", "message"), 1));
    definition(&kinds::resource(kind), short, &columns, &root(&schema))
}

fn definition(resource: &ApiResource, short: &str, columns: &[Value], schema: &Value) -> Value {
    let singular = resource.kind.to_ascii_lowercase();
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{}.{}", resource.plural, resource.group) },
        "spec": {
            "group": resource.group,
            "scope": "Namespaced",
            "names": {
                "kind": resource.kind,
                "plural": resource.plural,
                "singular": singular,
                "shortNames": [short],
                "categories": ["kgents"],
            },
            "versions": [{
                "name": resource.version,
                "served": true,
                "storage": true,
                "subresources": { "status": {} },
                "additionalPrinterColumns": columns,
                "schema": { "openAPIV3Schema": schema },
            }],
        },
    })
}

fn root(schema: &Value) -> Value {
    let name = json!({ "type": "string", "maxLength": 63, "pattern": LABEL });
    json!({
        "type": "object",
        "description": schema.get("description"),
        "required": ["spec"],
        "properties": {
            "apiVersion": { "type": "string" },
            "kind": { "type": "string" },
            "metadata": { "type": "object", "properties": { "name": name } },
            "spec": schema.pointer("/properties/spec").map(structural),
            "status": status(
                "Valid: the spec has no mistake. InForce and Ready: the mesh uses this generation. \
                 Reconciling: it may yet. Stalled: the resource needs a correction.",
                &[
                    ("health", "Of an AgentCard: unknown, healthy, degraded, failed or paused."),
                    ("url", "Of an AgentCard: the endpoint that the mesh calls."),
                    ("account", "Of a Budget: the account's name in the mesh."),
                    ("name", "Of a Reflex: its name in the mesh and in policies."),
                    ("runtime", "Of a Reflex: where it runs now."),
                ],
            ),
        },
    })
}

/// The schema of a `status` with these conditions, and these text fields and their descriptions.
fn status(conditions: &str, fields: &[(&str, &str)]) -> Value {
    let generation = json!({ "type": "integer", "format": "int64" });
    let conditions = json!({
        "type": "array",
        "description": conditions,
        "x-kubernetes-list-type": "map",
        "x-kubernetes-list-map-keys": ["type"],
        "items": {
            "type": "object",
            "required": ["type", "status"],
            "properties": {
                "type": { "type": "string" },
                "status": { "type": "string", "enum": ["True", "False", "Unknown"] },
                "reason": { "type": "string" },
                "message": { "type": "string" },
                "observedGeneration": generation,
                "lastTransitionTime": { "type": "string", "format": "date-time" },
            },
        },
    });
    let texts = fields.iter().map(|&(name, description)| {
        (
            name,
            json!({ "type": "string", "description": description }),
        )
    });
    let properties = [("observedGeneration", generation)]
        .into_iter()
        .chain(texts);
    json!({
        "type": "object",
        // kstatus counts a resource without a status as ready.
        "default": { "observedGeneration": -1 },
        "properties": properties.chain([("conditions", conditions)]).collect::<Value>(),
    })
}

/// Converts a JSON Schema without references. A union of types becomes "anything".
fn structural(schema: &Value) -> Value {
    let mut out: Map<String, Value> = SHARED_KEYWORDS
        .iter()
        .filter_map(|key| Some(((*key).to_owned(), schema.get(key)?.clone())))
        .collect();
    let is_null = |one: &Value| one == "null" || one.get("type").is_some_and(|of| of == "null");
    let list = |key: &str| schema.get(key).and_then(Value::as_array).cloned();
    let types = list("type").or_else(|| Some(vec![schema.get("type")?.clone()]));
    let all = list("anyOf")
        .or_else(|| list("oneOf"))
        .or(types)
        .unwrap_or_default();
    let choices: Vec<&Value> = all.iter().filter(|one| !is_null(one)).collect();
    let constants: Option<Vec<Vec<Value>>> = choices.iter().map(|one| constants(one)).collect();
    match (&choices[..], constants) {
        ([Value::String(of)], _) => typed(schema, of, &mut out),
        ([_, ..], Some(constants)) => {
            out.insert("type".to_owned(), "string".into());
            out.insert("enum".to_owned(), constants.concat().into());
        }
        ([only], _) => {
            let inner = structural(only).as_object().cloned().unwrap_or_default();
            out = inner.into_iter().chain(out).collect();
        }
        _ => {
            out.retain(|key, _| key == "description");
            out.insert(ANY.to_owned(), true.into());
        }
    }
    // Without it the API server would drop `allow:`, which a mesh folder reads as `allow: {}`.
    if choices.len() < all.len() && !out.contains_key("enum") {
        out.insert("nullable".to_owned(), true.into());
    }
    out.into()
}

/// The strings that a schema allows, if it lists them.
fn constants(schema: &Value) -> Option<Vec<Value>> {
    let listed = schema.get("enum").and_then(Value::as_array).cloned();
    let listed = listed.or_else(|| Some(vec![schema.get("const")?.clone()]))?;
    Some(listed.into_iter().filter(Value::is_string).collect())
}

fn typed(schema: &Value, of: &str, out: &mut Map<String, Value>) {
    let mut put = |key: &str, value: Value| drop(out.insert(key.to_owned(), value));
    put("type", of.into());
    if let Some(constants) = constants(schema) {
        put("enum", constants.into());
    }
    if schema
        .get("format")
        .is_some_and(|format| format == "kgents-label")
    {
        put("pattern", LABEL.into());
        put("maxLength", 63.into());
    }
    if of == "array" {
        put(
            "items",
            structural(schema.get("items").unwrap_or(&Value::Null)),
        );
    }
    if of != "object" {
        return;
    }
    match (schema.get("properties"), schema.get("additionalProperties")) {
        (Some(Value::Object(fields)), _) => {
            let fields = fields
                .iter()
                .map(|(name, field)| (name.clone(), structural(field)));
            put("properties", fields.collect());
        }
        (_, Some(values @ Value::Object(_))) => put("additionalProperties", structural(values)),
        (_, Some(Value::Bool(false))) => {}
        _ => put(ANY, true.into()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_chart_has_the_current_crds() {
        let chart = include_str!("../../../../spinkube/chart/files/crds.json");
        assert!(
            serde_json::from_str::<serde_json::Value>(chart).unwrap() == super::list(),
            "run `cargo xtask manifests`"
        );
    }
}
