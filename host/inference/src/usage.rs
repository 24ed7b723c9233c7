//! Reads the usage that a provider reports.

use serde_json::Value;

/// Input and output tokens.
pub(crate) type Usage = (u64, u64);

/// The usage in a response or a chunk, of any of the APIs.
pub(crate) fn of(value: &Value) -> Option<Usage> {
    let usage = value
        .get("usage")
        .or_else(|| value.pointer("/response/usage"))?;
    let count = |names: [&str; 2]| names.iter().find_map(|name| usage.get(name)?.as_u64());
    let input = count(["prompt_tokens", "input_tokens"])?;
    // Some providers count reasoning in the total only.
    let rest = usage
        .get("total_tokens")
        .and_then(Value::as_u64)
        .map_or(0, |total| total.saturating_sub(input));
    Some((
        input,
        count(["completion_tokens", "output_tokens"])
            .unwrap_or(0)
            .max(rest),
    ))
}

/// Whether an event is the last of the Responses API.
pub(crate) fn ends_response(value: &Value) -> bool {
    matches!(
        value.get("type").and_then(Value::as_str),
        Some("response.completed" | "response.incomplete" | "response.failed")
    )
}

/// Whether a chat chunk holds nothing but the usage.
pub(crate) fn is_only_usage(value: &Value) -> bool {
    of(value).is_some()
        && value
            .get("choices")
            .and_then(Value::as_array)
            .is_some_and(Vec::is_empty)
}
