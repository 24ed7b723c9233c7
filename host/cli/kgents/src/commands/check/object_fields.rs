//! Reads the fields of untyped Kubernetes objects.

use kube::api::DynamicObject;
use serde_json::Value;

/// The string at a JSON pointer, or an empty one.
pub(super) fn text<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value
        .pointer(pointer)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

/// The status condition of this type, or null.
pub(super) fn condition<'a>(object: &'a DynamicObject, kind: &str) -> &'a Value {
    let all = object
        .data
        .pointer("/status/conditions")
        .and_then(Value::as_array);
    let found = all
        .into_iter()
        .flatten()
        .find(|one| text(one, "/type") == kind);
    found.unwrap_or(&Value::Null)
}
