//! Reads resources in the forms that Kubernetes tools write: several in a file, wrapped in a
//! `List`, and with the fields that the API server adds.

use crate::node::{Mistake, Node, Value};
use crate::stream::documents;

/// Fields of `metadata` that the API server and controllers set.
const SERVER_FIELDS: [&str; 11] = [
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "finalizers",
    "generateName",
    "generation",
    "managedFields",
    "ownerReferences",
    "resourceVersion",
    "selfLink",
    "uid",
];

/// Parses the resources of a file, with one result for each.
pub fn resources(text: &str) -> Vec<Result<Node, Mistake>> {
    let documents = match documents(text) {
        Ok(documents) => documents,
        Err(mistake) => return vec![Err(mistake)],
    };
    let mut resources = Vec::new();
    for document in documents {
        match document.parse() {
            Ok(node) => resources.extend(items(node).into_iter().map(Ok)),
            Err(mistake) => resources.push(Err(mistake)),
        }
    }
    resources.iter_mut().flatten().for_each(strip_server_fields);
    resources
}

/// The items of a `List`, or the node itself.
fn items(node: Node) -> Vec<Node> {
    let kind = node.get("kind").and_then(Node::text);
    match (kind, node.get("items").map(|items| &items.value)) {
        (Some(kind), Some(Value::List(items))) if kind.ends_with("List") => items.clone(),
        _ if node.value == Value::Null => Vec::new(),
        _ => vec![node],
    }
}

/// Removes `status`, the server's fields of `metadata`, and the empty `labels:` or
/// `annotations:` that templates leave. Documents that are not resources are unchanged.
pub fn strip_server_fields(node: &mut Node) {
    let is_resource = node.get("apiVersion").is_some();
    let (true, Value::Map(entries)) = (is_resource, &mut node.value) else {
        return;
    };
    entries.retain(|(key, _)| key.name != "status");
    for (_, metadata) in entries.iter_mut().filter(|(key, _)| key.name == "metadata") {
        if let Value::Map(fields) = &mut metadata.value {
            fields.retain(|(key, field)| match key.name.as_str() {
                "labels" | "annotations" => field.value != Value::Null,
                name => !SERVER_FIELDS.contains(&name),
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_of_kubectl_get_reads_like_the_manifests() {
        let text = "apiVersion: v1\nkind: List\nitems:\n- apiVersion: x/v1\n  metadata:\n    \
                    name: a\n    uid: '1'\n    labels:\n  status: {}\n---\nstatus: kept\n";
        let json = |node: Result<Node, _>| node.unwrap().to_json();
        let found: Vec<String> = resources(text).into_iter().map(json).collect();
        let resource = r#"{"apiVersion":"x/v1","metadata":{"name":"a"}}"#;
        assert_eq!(found, [resource, r#"{"status":"kept"}"#]);
    }
}
