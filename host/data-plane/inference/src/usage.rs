//! Reads the usage that a provider reports.

use serde_json::Value;

/// Input and output tokens.
pub(crate) type Usage = (u64, u64);

/// The usage in a response or a chunk, of any of the APIs.
pub(crate) fn of(value: &Value) -> Option<Usage> {
    let usage = value
        .get("usage")
        .filter(|usage| !usage.is_null())
        .or_else(|| value.pointer("/response/usage"))?;
    let number = |name: &str| {
        let number = usage.get(name)?;
        let rounded = number.as_f64().filter(|count| *count >= 0.0);
        number.as_u64().or(rounded.map(|count| count.ceil() as u64))
    };
    let count = |names: [&str; 2]| names.into_iter().find_map(number);
    let (output, total) = (
        count(["completion_tokens", "output_tokens"]).unwrap_or(0),
        number("total_tokens"),
    );
    let input = count(["prompt_tokens", "input_tokens"])
        .or(total.map(|total| total.saturating_sub(output)))?;
    // Some providers count reasoning in the total only.
    let rest = total.map_or(0, |total| total.saturating_sub(input));
    Some((input, output.max(rest)))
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn every_form_of_usage_is_read_in_full() {
        for (usage, expected) in [
            (json!({"prompt_tokens": 3, "total_tokens": 9}), Some((3, 6))),
            (
                json!({"input_tokens": 3.0, "output_tokens": 4.0}),
                Some((3, 4)),
            ),
            (json!({"total_tokens": 9}), Some((9, 0))),
            (json!({"completion_tokens": 4}), None),
        ] {
            assert_eq!(super::of(&json!({ "usage": usage })), expected, "{usage}");
        }
    }
}
