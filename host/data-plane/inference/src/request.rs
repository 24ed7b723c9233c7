//! Reads the fields of a request that authorization and the budget depend on. Pure.

use std::collections::BTreeSet;

use kgents_types::json::{clip, parse_value};
use kgents_types::validate::invalid;
use kgents_types::{Failure, InferenceApi, InferenceCall};
use serde_json::{Map, Value};

use crate::features::{Features, REFUSED, fold, is_known};
use crate::input::Input;
use crate::stored::{self, Reference};

/// The lowest output cap that the mesh sets. It is also the Responses API's minimum.
const OUTPUT_TOKENS_MIN: u64 = 16;
const MODEL_BYTES_MAX: usize = 128;
/// The most choices of one request, as at OpenAI.
const CHOICES_MAX: u64 = 128;
pub(crate) const CAP_FIELDS: [&str; 3] =
    ["max_completion_tokens", "max_tokens", "max_output_tokens"];

pub(crate) struct Request {
    pub call: InferenceCall,
    /// The model as the caller wrote it; empty for a stored response.
    pub model: String,
    /// Whether the caller asked for the usage chunk of a chat stream.
    pub wants_usage: bool,
    pub service_tier: Option<String>,
    pub features: Features,
    pub references: BTreeSet<Reference>,
    pub input: Input,
    /// The cap fields that are set. A value such as -1 is no cap, and is `None`.
    pub caps: Vec<(&'static str, Option<u64>)>,
    /// Whether a reflex added the cap, whose field must then suit the provider.
    pub is_cap_added: bool,
    /// The lowest cap with which the provider accepts the request. A compaction accepts none.
    pub cap_min: u64,
    pub choices: u64,
    /// The size of a prediction. Its rejected tokens are billed as output, beyond the cap.
    pub predicted: u64,
}

impl Request {
    pub fn parse(call: InferenceCall) -> Result<Self, Failure> {
        // The provider gets the same bytes, so they must not have a second meaning.
        let body = parse_value(call.body.as_bytes())
            .map_err(|error| invalid(format!("invalid JSON: {}", clip(&error.to_string(), 200))))?;
        let fields = match body {
            Value::String(id) if call.api.is_stored_response() => {
                Map::from_iter([("previous_response_id".to_owned(), id.into())])
            }
            Value::Object(fields) if !call.api.is_stored_response() => fields,
            _ => return Err(invalid("the body must be a JSON object")),
        };
        check(&call, &fields)?;
        let set = |name: &str| fields.get(name).filter(|value| !value.is_null());
        let below = |name: &str, member: &str| set(name).and_then(|value| value.get(member));
        let choices = set("n")
            .map_or(Some(1), count)
            .filter(|count| *count <= CHOICES_MAX);
        let thinking = below("thinking", "budget_tokens").and_then(count);
        let features = Features::of(&fields);
        let cap = |name| Some((name, count(set(name)?)));
        Ok(Self {
            model: set("model")
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned(),
            wants_usage: below("stream_options", "include_usage") == Some(&Value::Bool(true)),
            service_tier: set("service_tier")
                .and_then(Value::as_str)
                .map(str::to_owned),
            references: stored::references(&fields),
            input: Input::of(&fields, call.body.as_bytes().len() as u64, &features),
            features,
            caps: CAP_FIELDS.into_iter().filter_map(cap).collect(),
            is_cap_added: false,
            cap_min: match call.api {
                InferenceApi::Compact => u64::MAX,
                _ => thinking
                    .map_or(0, |tokens| tokens + 1)
                    .max(OUTPUT_TOKENS_MIN),
            },
            choices: choices.ok_or_else(|| {
                invalid(format!("`n` must be an integer from 1 to {CHOICES_MAX}"))
            })?,
            predicted: set("prediction").map_or(0, |value| value.to_string().len() as u64),
            call,
        })
    }

    /// Whether a model produces output for it.
    pub const fn generates(&self) -> bool {
        self.takes_cap() || matches!(self.call.api, InferenceApi::Compact)
    }

    /// Whether its output can be capped.
    pub const fn takes_cap(&self) -> bool {
        matches!(
            self.call.api,
            InferenceApi::Chat | InferenceApi::Responses | InferenceApi::Messages
        )
    }

    /// Whether it uses tokens.
    pub const fn is_charged(&self) -> bool {
        self.generates() || matches!(self.call.api, InferenceApi::Embeddings)
    }

    /// Whether the request's API defines this cap field.
    pub fn defines(&self, cap_field: &str) -> bool {
        match self.call.api {
            InferenceApi::Responses => cap_field == "max_output_tokens",
            InferenceApi::Messages => cap_field == "max_tokens",
            InferenceApi::Compact => false,
            _ => cap_field != "max_output_tokens",
        }
    }

    /// The caller's output cap. A server may obey any of several fields, so the highest counts.
    pub fn cap(&self) -> Option<u64> {
        let highest = self
            .caps
            .iter()
            .try_fold(0, |highest, (_, cap)| Some((*cap)?.max(highest)));
        highest.filter(|_| self.caps.iter().any(|(field, _)| self.defines(field)))
    }
}

/// Refuses a request that could reach another model, or escape its cap.
fn check(call: &InferenceCall, fields: &Map<String, Value>) -> Result<(), Failure> {
    let set = |name: &str| fields.get(name).filter(|value| !value.is_null());
    // Go servers ignore the case of field names, and would read `Model` as `model`.
    let is_disguised = |name: &&String| {
        let folded = fold(name);
        !name.bytes().all(|byte| byte.is_ascii_graphic()) || (folded != **name && is_known(&folded))
    };
    if let Some(name) = fields.keys().find(is_disguised) {
        return Err(invalid(format!(
            "the field name `{}` must be in lower-case ASCII",
            clip(name, 64)
        )));
    }
    if let Some(name) = REFUSED
        .into_iter()
        .find(|name| set(name).is_some_and(|value| *value != false))
    {
        return Err(invalid(format!(
            "`{name}` is not supported, since its usage cannot be capped"
        )));
    }
    let is_name = |model: &str| {
        (1..=MODEL_BYTES_MAX).contains(&model.len())
            && model.bytes().all(|byte| byte.is_ascii_graphic())
    };
    if !call.api.is_stored_response() && !set("model").and_then(Value::as_str).is_some_and(is_name)
    {
        return Err(invalid("`model` must be a model's name").hint("GET /v1/models lists them"));
    }
    let can_stream = matches!(
        call.api,
        InferenceApi::Chat | InferenceApi::Responses | InferenceApi::Messages
    );
    if set("stream").map_or(Some(false), Value::as_bool) != Some(call.stream)
        || (call.stream && !can_stream)
    {
        return Err(invalid(
            "`stream` must be true or false, and only generated answers have a stream",
        ));
    }
    Ok(())
}

/// A positive integer of at most 32 bits, also if it is written as `100.0`.
fn count(value: &Value) -> Option<u64> {
    let is_count =
        |number: &f64| (1.0..=f64::from(u32::MAX)).contains(number) && number.fract() == 0.0;
    value.as_f64().filter(is_count).map(|number| number as u64)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use kgents_types::Payload;
    use serde_json::json;

    pub fn request(api: InferenceApi, mut body: Value) -> Request {
        body["model"] = "m".into();
        Request::parse(InferenceCall::new(api, Payload::of(&body))).unwrap()
    }

    #[test]
    fn a_way_around_the_model_or_the_cap_is_refused() {
        for more in [
            r#""Model": "big""#,
            r#""model": "big""#,
            r#""max_tokens": 1, "max_tokens": 9999"#,
            r#""messages": [{"content": "a", "content": "b"}]"#,
            r#""n_predict": 9999"#,
            r#""n": 0"#,
            r#""stream": 1"#,
            r#""background": true"#,
        ] {
            let body = Payload::trusted(format!(r#"{{"model": "m", {more}}}"#).into());
            assert!(
                Request::parse(InferenceCall::new(InferenceApi::Chat, body)).is_err(),
                "{more}"
            );
        }
    }

    #[test]
    fn only_a_cap_that_every_server_obeys_counts() {
        for (body, expected) in [
            (
                json!({"max_tokens": 100.0, "safetySettings": []}),
                Some(100),
            ),
            (
                json!({"max_tokens": 5, "max_completion_tokens": 9}),
                Some(9),
            ),
            (json!({"max_tokens": -1, "max_completion_tokens": 9}), None),
            (json!({"max_output_tokens": 5}), None),
            (json!({"max_tokens": null}), None),
        ] {
            assert_eq!(
                request(InferenceApi::Chat, body.clone()).cap(),
                expected,
                "{body}"
            );
        }
    }
}
