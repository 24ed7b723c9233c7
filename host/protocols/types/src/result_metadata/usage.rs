//! Reads token usage from an agent's metadata, and adds it up over one call.
//! Metadata is free-form, so an unexpected value is ignored.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;

use super::ResultMetadata;

/// Google ADK's metadata key for the usage of one model call.
const ADK_USAGE: &str = "adk_usage_metadata";
/// Limits on the ids that one call remembers. Reports beyond them are still counted.
const IDS_MAX: usize = 256;
const ID_BYTES_MAX: usize = 128;

/// The usage of one of an agent's model calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelCall {
    /// Identifies the model call in a stream. A task has none: it repeats its last event's usage.
    pub id: Option<String>,
    /// Its input and output tokens.
    pub tokens: u64,
}

/// Adds up the usage reports of one call, and counts a repeated report once.
#[derive(Debug, Default)]
pub struct UsageMeter {
    total: Option<u64>,
    by_id: BTreeMap<String, u64>,
    sum: Option<u64>,
    without_id: Option<u64>,
}

impl UsageMeter {
    /// Takes a response or stream event, and returns the call's tokens so far, if any are reported.
    /// The last total counts. Without a total, the model calls are summed.
    pub fn add(&mut self, metadata: &ResultMetadata) -> Option<u64> {
        self.total = metadata.tokens.or(self.total);
        match &metadata.model_call {
            Some(ModelCall {
                id: Some(id),
                tokens,
            }) => {
                let earlier = self.by_id.remove(id).unwrap_or(0);
                if self.by_id.len() < IDS_MAX && id.len() <= ID_BYTES_MAX {
                    self.by_id.insert(id.clone(), *tokens);
                }
                let others = self.sum.unwrap_or(0).saturating_sub(earlier);
                self.sum = Some(others.saturating_add(*tokens));
            }
            Some(ModelCall { id: None, tokens }) => self.without_id = Some(*tokens),
            None => {}
        }
        self.total.or(self.sum).or(self.without_id)
    }
}

/// Reads a total from a `metadata` object.
pub(super) fn total(metadata: &RawValue) -> Option<u64> {
    #[derive(Deserialize)]
    struct Metadata<'a> {
        #[serde(borrow, rename = "https://kgents.io/ext/usage/v1")]
        ours: Option<&'a RawValue>,
        #[serde(borrow)]
        usage: Option<&'a RawValue>,
    }
    #[derive(Deserialize)]
    struct Usage {
        #[serde(alias = "totalTokens")]
        total_tokens: f64,
    }
    let metadata: Metadata<'_> = serde_json::from_str(metadata.get()).ok()?;
    [metadata.ours, metadata.usage]
        .into_iter()
        .flatten()
        .find_map(|raw| count(serde_json::from_str::<Usage>(raw.get()).ok()?.total_tokens))
}

/// Reads ADK's report from a whole response. ADK's two executors put it in different places.
pub(super) fn adk_model_call(response: &str) -> Option<ModelCall> {
    // Other agents' responses are not parsed a second time.
    if !response.contains(ADK_USAGE) {
        return None;
    }
    let response: Value = serde_json::from_str(response).ok()?;
    let update = ["statusUpdate", "artifactUpdate", "message"]
        .into_iter()
        .find_map(|name| response.get(name));
    let result = update.or(response.get("task")).unwrap_or(&response);
    let artifacts = result.get("artifacts").and_then(Value::as_array);
    let places = [
        Some(result),
        result.pointer("/status/message"),
        result.get("artifact"),
        artifacts.and_then(|all| all.last()),
    ];
    places.into_iter().flatten().find_map(|place| {
        let metadata = place.get("metadata")?;
        let tokens = count(metadata.get(ADK_USAGE)?.get("totalTokenCount")?.as_f64()?)?;
        let id = update.and(metadata.get("adk_event_id"));
        let id = id.and_then(Value::as_str).map(str::to_owned);
        Some(ModelCall { id, tokens })
    })
}

/// A protobuf Value turns 42 into 42.0. A double is exact only below 2^53.
fn count(number: f64) -> Option<u64> {
    (number.fract() == 0.0 && (0.0..9_007_199_254_740_992.0).contains(&number))
        .then_some(number as u64)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::payload::Payload;

    fn adk(id: &str, tokens: f64) -> Value {
        json!({"adk_event_id": id, "adk_usage_metadata": {"totalTokenCount": tokens}})
    }

    fn update(metadata: &Value) -> Value {
        json!({"statusUpdate": {"taskId": "t", "status": {}, "metadata": metadata}})
    }

    #[test]
    fn each_model_call_of_an_adk_agent_is_counted_once() {
        let first = adk("a", 500.0);
        let second = adk("b", 70.0);
        let task = json!({"task": {"id": "t", "metadata": first}});
        let artifact = json!({"artifactUpdate": {"taskId": "t", "artifact": {"metadata": first}}});
        let message = json!({"statusUpdate": {"status": {"message": {"metadata": second}}}});
        let artifacts = json!({"task": {"artifacts": [{"metadata": first}, {"metadata": second}]}});
        let history = json!({"task": {"id": "t", "history": [{"metadata": first}]}});
        let total = update(&json!({"usage": {"totalTokens": 9}}));
        let many = (0..300).map(|id| update(&adk(&id.to_string(), 1.0)));
        let cases = [
            (vec![task.clone()], Some(500)),
            (vec![artifacts], Some(70)),
            (vec![update(&first), update(&second)], Some(570)),
            (vec![artifact, message], Some(570)),
            // A later report of the same model call replaces the earlier one.
            (
                vec![update(&adk("a", 20.0)), update(&second), update(&first)],
                Some(570),
            ),
            // A continued task first shows the usage of its previous turn.
            (vec![task.clone(), update(&second)], Some(70)),
            (vec![update(&first), update(&second), task], Some(570)),
            (vec![total, update(&first)], Some(9)),
            (many.collect(), Some(300)),
            (vec![history], None),
            (vec![update(&adk("a", -1.0)), update(&adk("b", 0.5))], None),
        ];
        for (events, expected) in cases {
            let mut meter = UsageMeter::default();
            let mut tokens = None;
            for event in &events {
                tokens = meter.add(&ResultMetadata::of(&Payload::of(event)));
            }
            assert_eq!(tokens, expected, "{events:?}");
        }
    }
}
