//! Reads the fields of a request that authorization and the budget depend on. Pure.

use std::collections::BTreeSet;

use kgents_types::json::{clip, parse_value};
use kgents_types::validate::invalid;
use kgents_types::{Failure, InferenceApi, InferenceCall};
use serde_json::{Map, Value};

use crate::features::{Features, REFUSED, fold, is_known};
use crate::input::Input;
use crate::named::Named;
use crate::prompt::Prompt;
use crate::stored::{self, Reference};
use crate::tier::Service;

/// The lowest output cap that the mesh sets. It is also the Responses API's minimum.
const OUTPUT_TOKENS_MIN: u64 = 16;
const MODEL_BYTES_MAX: usize = 128;
/// The most choices of one request, as at OpenAI.
const CHOICES_MAX: u64 = 128;
pub(crate) const CAP_FIELDS: [&str; 3] =
    ["max_completion_tokens", "max_tokens", "max_output_tokens"];

/// Bounds the lookups for one request. A context of a million tokens has fewer ids.
const REFERENCES_MAX: usize = 16_384;
const NAMED_MODELS_MAX: u64 = 32;

/// What a call reserves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// The most that it can cost.
    WorstCase,
    /// An estimate of its input, and the most that its output can cost.
    Estimate,
}

pub(crate) struct Request {
    pub mode: Mode,
    pub call: InferenceCall,
    /// The model as the caller wrote it; empty for a stored response.
    pub model: String,
    /// Whether the caller asked for the usage chunk of a chat stream.
    pub wants_usage: bool,
    pub has_stream_options: bool,
    /// The service that it asks for.
    pub service: Service,
    /// Whether the provider is to store the message with its history, for a later request.
    pub has_thread: bool,
    pub features: Features,
    pub references: BTreeSet<Reference>,
    pub named: Named,
    pub input: Input,
    /// Empty in [`Mode::WorstCase`].
    pub prompt: Prompt,
    /// The cap fields that are set. A value such as -1 is no cap, and is `None`.
    pub caps: Vec<(&'static str, Option<u64>)>,
    /// The lowest cap in any of those, in whatever form. The mesh sends no higher one.
    pub lowest_cap: u64,
    /// Whether a reflex added the cap, whose field must then suit the provider.
    pub is_cap_added: bool,
    /// The lowest cap with which the provider accepts the request.
    cap_min: u64,
    /// How many answers may be generated: `n`, and in the worst case one for each named model.
    pub choices: u64,
    /// The output beyond the cap: a prediction's rejected tokens, and a named model's own cap.
    pub predicted: u64,
}

impl Request {
    pub fn parse(call: InferenceCall, mode: Mode) -> Result<Self, Failure> {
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
        let references = stored::references(&fields);
        let named = Named::of(&fields);
        check_names(&references, &named)?;
        // Some servers of chat completions take 0 as no cap.
        let is_zero_a_cap = call.api != InferenceApi::Chat || mode == Mode::Estimate;
        let zero = |value: &Value| (is_zero_a_cap && value.as_f64() == Some(0.0)).then_some(0);
        let cap = |name| set(name).map(|value| (name, count(value).or(zero(value))));
        let defined = CAP_FIELDS
            .into_iter()
            .filter(|name| defines(call.api, name));
        let (prompt, rounds, other_cap) = match mode {
            Mode::WorstCase => (
                Prompt::default(),
                1 + named.count,
                named.cap.min(u32::MAX.into()),
            ),
            Mode::Estimate => (Prompt::of(&fields), 1, 0),
        };
        let text = |name| set(name).and_then(Value::as_str).map(str::to_owned);
        let choices = choices
            .ok_or_else(|| invalid(format!("`n` must be an integer from 1 to {CHOICES_MAX}")))?;
        Ok(Self {
            mode,
            model: text("model").unwrap_or_default(),
            wants_usage: below("stream_options", "include_usage") == Some(&Value::Bool(true)),
            has_stream_options: fields.contains_key("stream_options"),
            service: Service::requested(text("service_tier"), &features),
            has_thread: set("thread").is_some(),
            input: Input::of(&fields, call.body.as_bytes().len() as u64, &features),
            features,
            references,
            named,
            prompt,
            caps: CAP_FIELDS.into_iter().filter_map(cap).collect(),
            lowest_cap: defined
                .filter_map(|name| number(set(name)?))
                .min()
                .unwrap_or(u64::MAX),
            is_cap_added: false,
            cap_min: thinking
                .map_or(0, |tokens| tokens + 1)
                .max(OUTPUT_TOKENS_MIN),
            choices: choices * rounds,
            predicted: other_cap + set("prediction").map_or(0, |it| it.to_string().len() as u64),
            call,
        })
    }

    /// Whether a model produces output for it.
    pub const fn generates(&self) -> bool {
        use InferenceApi::{Chat, Compact, Messages, Responses};
        matches!(self.call.api, Chat | Responses | Messages | Compact)
    }

    /// Whether the mesh can cap its output. Any cap would raise one of 0.
    pub fn takes_cap(&self) -> bool {
        self.generates() && self.call.api != InferenceApi::Compact && self.lowest_cap > 0
    }

    /// The lowest cap that the mesh may set.
    pub fn cap_min(&self) -> u64 {
        if self.takes_cap() {
            self.cap_min
        } else {
            u64::MAX
        }
    }

    /// Whether its response has an item for each use of a hosted tool.
    pub const fn shows_tool_uses(&self) -> bool {
        matches!(
            self.call.api,
            InferenceApi::Responses | InferenceApi::Messages
        )
    }

    /// Whether it uses tokens.
    pub const fn is_charged(&self) -> bool {
        self.generates() || matches!(self.call.api, InferenceApi::Embeddings)
    }

    /// Whether the request's API defines this cap field.
    pub fn defines(&self, cap_field: &str) -> bool {
        defines(self.call.api, cap_field)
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

fn defines(api: InferenceApi, cap_field: &str) -> bool {
    match api {
        InferenceApi::Responses => cap_field == "max_output_tokens",
        InferenceApi::Messages => cap_field == "max_tokens",
        InferenceApi::Compact => false,
        _ => cap_field != "max_output_tokens",
    }
}

fn is_model_name(model: &str) -> bool {
    (1..=MODEL_BYTES_MAX).contains(&model.len())
        && model.bytes().all(|byte| byte.is_ascii_graphic())
}

/// Refuses a request whose ids or further models cannot all be checked.
fn check_names(references: &BTreeSet<Reference>, named: &Named) -> Result<(), Failure> {
    if references.len() > REFERENCES_MAX || named.count > NAMED_MODELS_MAX {
        return Err(invalid(format!(
            "a request may have {REFERENCES_MAX} ids and name {NAMED_MODELS_MAX} further models"
        )));
    }
    Ok(())
}

/// Refuses a request that could reach another model, or escape its cap.
fn check(call: &InferenceCall, fields: &Map<String, Value>) -> Result<(), Failure> {
    let set = |name: &str| fields.get(name).filter(|value| !value.is_null());
    // Go servers ignore the case of field names, and would read `Model` as `model`.
    let is_disguised = |name: &&String| {
        let folded = fold(name);
        !name.bytes().all(|byte| byte.is_ascii_graphic())
            || (folded != name.as_str() && is_known(&folded))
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
    if !call.api.is_stored_response()
        && !set("model")
            .and_then(Value::as_str)
            .is_some_and(is_model_name)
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

/// A cap as a lenient server reads it, such as `"100"` or `99.5`.
fn number(value: &Value) -> Option<u64> {
    let number = value.as_f64().or_else(|| value.as_str()?.parse().ok())?;
    (number >= 0.0).then_some(number.ceil() as u64)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use kgents_types::Payload;
    use serde_json::json;

    pub fn request(api: InferenceApi, body: Value) -> Request {
        request_in(Mode::WorstCase, api, body)
    }

    pub fn request_in(mode: Mode, api: InferenceApi, mut body: Value) -> Request {
        body["model"] = "m".into();
        Request::parse(InferenceCall::new(api, Payload::of(&body)), mode).unwrap()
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
                Request::parse(
                    InferenceCall::new(InferenceApi::Chat, body),
                    Mode::WorstCase
                )
                .is_err(),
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
