//! Reads a request, bounds what it can use, and writes it with a lower cap. Pure.

use std::collections::BTreeSet;

use kgents_budget::Available;
use kgents_types::validate::invalid;
use kgents_types::{Failure, InferenceApi, InferenceCall};
use serde_json::{Map, Value, json};

use crate::features::{Features, REFUSED, each};
use crate::provider::{Price, Provider};
use crate::stored::{self, Reference};

/// Tokens that a chat template may add, and more for the instructions that come with tools.
const TEMPLATE_TOKENS: u64 = 64;
const TOOL_TEMPLATE_TOKENS: u64 = 512;
/// A cap is not lowered below this, which is also the least that the Responses API takes.
const OUTPUT_TOKENS_MIN: u64 = 16;
const MODEL_BYTES_MAX: usize = 128;
const CAP_FIELDS: [&str; 3] = ["max_completion_tokens", "max_tokens", "max_output_tokens"];
/// Fields that bring in input which the request does not hold.
const HIDDEN_INPUT: [&str; 5] = [
    "context_management",
    "previous_response_id",
    "conversation",
    "prompt",
    "web_search_options",
];

pub(crate) struct Request {
    pub api: InferenceApi,
    pub model: String,
    pub stream: bool,
    /// Whether the caller asked for a chat stream's chunk with the usage.
    pub wants_usage: bool,
    pub features: Features,
    pub references: BTreeSet<Reference>,
    fields: Map<String, Value>,
    bytes: u64,
    cap: Option<u64>,
    choices: u64,
}

/// The most that a call may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bound {
    pub input: u64,
    /// For each choice.
    pub cap: u64,
    pub output: u64,
}

impl Request {
    pub fn parse(call: &InferenceCall) -> Result<Self, Failure> {
        let fields: Map<String, Value> = serde_json::from_slice(call.body.as_bytes())
            .map_err(|_| invalid("the body must be a JSON object"))?;
        let set = |name: &str| fields.get(name).filter(|value| !value.is_null());
        // Servers in Go match names in any case, and would take `Model` for the model.
        if fields
            .keys()
            .any(|name| !name.is_ascii() || name.contains(char::is_uppercase))
        {
            return Err(invalid("the body's field names must be in lower case"));
        }
        if let Some(name) = REFUSED
            .into_iter()
            .find(|name| set(name).is_some_and(|value| *value != false))
        {
            return Err(invalid(format!(
                "`{name}` is not supported, since its usage cannot be capped"
            )));
        }
        let is_name = |model: &&str| {
            (1..=MODEL_BYTES_MAX).contains(&model.len())
                && model.bytes().all(|byte| byte.is_ascii_graphic())
        };
        let model = set("model")
            .and_then(Value::as_str)
            .filter(is_name)
            .ok_or_else(|| {
                invalid("`model` must be a model's name").hint("GET /v1/models lists them")
            })?;
        let count = |name: &str| {
            set(name)
                .map(|value| {
                    value
                        .as_u64()
                        .filter(|count| *count > 0)
                        .ok_or_else(|| invalid(format!("`{name}` must be a positive integer")))
                })
                .transpose()
        };
        if set("stream").is_some_and(|value| value.as_bool() != Some(call.stream))
            || (call.stream && call.api == InferenceApi::Embeddings)
        {
            return Err(invalid(
                "`stream` must be true or false, and embeddings have no stream",
            ));
        }
        Ok(Self {
            api: call.api,
            model: model.to_owned(),
            stream: call.stream,
            wants_usage: set("stream_options").and_then(|options| options.get("include_usage"))
                == Some(&Value::Bool(true)),
            bytes: call.body.as_bytes().len() as u64,
            cap: CAP_FIELDS
                .into_iter()
                .map(count)
                .collect::<Result<Vec<_>, _>>()?
                .into_iter()
                .flatten()
                .min(),
            choices: count("n")?.unwrap_or(1),
            features: Features::of(&fields),
            references: stored::references(&fields),
            fields,
        })
    }

    /// The largest bound that fits what is available. If none does, the smallest, which the ledger
    /// then refuses with its reason.
    pub fn bound(&self, provider: &Provider, price: Price, available: Available) -> Bound {
        let has = |name: &str| self.fields.get(name).is_some_and(|value| !value.is_null());
        let is_hidden = HIDDEN_INPUT.into_iter().any(has)
            || ["messages", "input"]
                .iter()
                .filter_map(|name| self.fields.get(*name))
                .any(has_media)
            || self.has_hosted_tool()
            || self.has_stored_item();
        // A token is at least one byte.
        let input = self.bytes
            + TEMPLATE_TOKENS
            + if has("tools") {
                TOOL_TEMPLATE_TOKENS
            } else {
                0
            }
            + if is_hidden {
                provider.context_tokens
            } else {
                0
            };
        if self.api == InferenceApi::Embeddings {
            return Bound {
                input,
                cap: 0,
                output: 0,
            };
        }
        // Rejected tokens of a prediction are billed as output, beyond the cap.
        let predicted = self
            .fields
            .get("prediction")
            .filter(|value| !value.is_null());
        let predicted = predicted.map_or(0, |value| value.to_string().len() as u64);
        let by_cost = available
            .cost_micros
            .filter(|_| price.output > 0.0)
            .map(|free| {
                (free.saturating_sub(price.micros(input, 0) + 1) as f64 / price.output) as u64
            });
        let affordable = available
            .tokens
            .saturating_sub(input)
            .min(by_cost.unwrap_or(u64::MAX))
            / self.choices;
        let affordable = affordable.saturating_sub(predicted);
        let cap = self
            .cap
            .unwrap_or(provider.output_tokens_max)
            .min(affordable.max(OUTPUT_TOKENS_MIN))
            .min(u32::MAX.into());
        Bound {
            input,
            cap,
            output: (cap + predicted).saturating_mul(self.choices),
        }
    }

    /// Whether an input item is only an id, or a message only the id of its audio.
    fn has_stored_item(&self) -> bool {
        let items = self.fields.get("input").into_iter().flat_map(each);
        let mut untyped = items.filter(|item| item.get("type").is_none_or(Value::is_null));
        untyped.any(|item| item.is_object() && item.get("content").is_none())
            || self
                .references
                .iter()
                .any(|reference| reference.path == "messages.audio.id")
    }

    fn has_hosted_tool(&self) -> bool {
        let items = self.fields.get("input").into_iter().flat_map(each);
        let added = items.filter_map(|item| item.get("tools"));
        let mut tools = added
            .chain(self.fields.get("tools"))
            .filter_map(Value::as_array)
            .flatten();
        tools.any(|tool| {
            !matches!(
                tool.get("type").and_then(Value::as_str),
                Some("function" | "custom")
            )
        })
    }

    /// The body for a provider, without the ids that are not the caller's.
    pub fn body(
        &self,
        provider: &Provider,
        foreign_ids: &BTreeSet<String>,
        bound: Bound,
    ) -> Vec<u8> {
        let mut fields = self.fields.clone();
        stored::remove_ids(&mut fields, foreign_ids);
        fields.retain(|name, _| !CAP_FIELDS.contains(&name.as_str()));
        match self.api {
            InferenceApi::Chat => {
                drop(fields.insert(provider.cap_field.to_owned(), bound.cap.into()))
            }
            InferenceApi::Responses => {
                drop(fields.insert("max_output_tokens".to_owned(), bound.cap.into()))
            }
            InferenceApi::Embeddings | InferenceApi::Models | InferenceApi::Model => {}
        }
        if self.stream && self.api == InferenceApi::Chat {
            fields.insert(
                "stream_options".to_owned(),
                json!({ "include_usage": true }),
            );
        }
        serde_json::to_vec(&fields).unwrap_or_default()
    }
}

/// Whether a part is an image, a file, audio or a reference, whose tokens its bytes do not bound.
fn has_media(value: &Value) -> bool {
    let is_media = |kind: &str| {
        ["image", "file", "audio", "video", "reference"]
            .iter()
            .any(|word| kind.contains(word))
    };
    match value {
        Value::Array(items) => items.iter().any(has_media),
        Value::Object(fields) => {
            fields
                .get("type")
                .and_then(Value::as_str)
                .is_some_and(is_media)
                || fields.values().any(has_media)
        }
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_types::Payload;

    fn parse(body: Value) -> Result<Request, Failure> {
        Request::parse(&InferenceCall {
            api: InferenceApi::Chat,
            body: Payload::of(&body),
            stream: false,
        })
    }

    #[test]
    fn the_cap_is_what_tokens_and_money_cover() {
        let provider = crate::provider::tests::provider("p");
        let price = provider.price("m").unwrap();
        let bound = |body, tokens, cost_micros| {
            parse(body).unwrap().bound(
                &provider,
                price,
                Available {
                    tokens,
                    cost_micros,
                },
            )
        };
        assert_eq!(
            bound(json!({"model": "m"}), 1 << 30, None),
            Bound {
                input: 77,
                cap: 4096,
                output: 4096
            }
        );
        assert_eq!(
            bound(json!({"model": "m", "n": 2}), 283, None),
            Bound {
                input: 83,
                cap: 100,
                output: 200
            }
        );
        assert_eq!(bound(json!({"model": "m"}), 1000, Some(478)).cap, 100);
        assert_eq!(
            bound(json!({"model": "m", "max_tokens": 5}), 0, None).cap,
            5
        );
        assert_eq!(
            bound(
                json!({"model": "m", "max_tokens": 5, "prediction": "abc"}),
                1000,
                None
            )
            .output,
            10
        );
        let stored = json!({"model": "m", "input": [{"id": "x"}]});
        assert!(bound(stored, 0, None).input > 9000);
        assert!(
            bound(
                json!({"model": "m", "messages": [{"content": [{"type": "image_url"}]}]}),
                0,
                None
            )
            .input
                > 9000
        );
    }

    #[test]
    fn a_way_around_the_model_or_the_cap_is_refused() {
        for more in [
            json!({"Model": "big"}),
            json!({"n_predict": 9999}),
            json!({"max_tokens": -1}),
            json!({"n": 0}),
            json!({"stream": 1}),
            json!({"background": true}),
        ] {
            let mut body = json!({"model": "m"});
            body.as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            assert!(parse(body).is_err(), "{more}");
        }
    }
}
