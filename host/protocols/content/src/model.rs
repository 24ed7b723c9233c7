//! Reads and sets the model and the output cap of a model call.

use kgents_types::{Call, InferenceApi, Operation};

use crate::json::{self, Document, Node};
use crate::request;
use crate::splice::{self, Splice};

/// A server may obey any of these.
const CAP_FIELDS: [&str; 3] = ["max_completion_tokens", "max_tokens", "max_output_tokens"];
/// The Responses API refuses a lower cap.
const RESPONSES_CAP_MIN: u32 = 16;
/// Anthropic refuses a lower thinking budget, and a cap that does not exceed the budget.
const THINKING_TOKENS_MIN: u32 = 1024;

/// Returns the model or alias that a model call names.
#[must_use]
pub fn model(call: &Call) -> Option<String> {
    let (_, document) = body(call)?;
    Some(document.root().get("model")?.string()?.into_owned())
}

/// Names another model. Returns `None` if the call is unchanged or names no model.
#[must_use]
pub fn set_model(call: &Call, model: &str) -> Option<Call> {
    let (_, document) = body(call)?;
    let old = document.root().get("model");
    let old = old.filter(|old| old.string().is_some_and(|old| old != model))?;
    request::changed(call, vec![Splice::new(old.span(), json::quote(model))]).ok()
}

/// Caps the output at `tokens`; a default applies only if the caller gave no cap. The cap is at
/// least 16 for the Responses API, and 1,025 with a thinking budget, which is lowered to fit.
/// Returns `None` if the call is unchanged or takes no cap.
#[must_use]
pub fn cap_output(call: &Call, tokens: u32, is_default: bool) -> Option<Call> {
    let (api, document) = body(call)?;
    let root = Some(document.root()).filter(|root| root.is_object())?;
    let thinking = root.at(&["thinking", "budget_tokens"]);
    let (defined, cap_min): (&[&str], _) = match api {
        // The first is added. Some servers silently ignore the second.
        InferenceApi::Chat => (&["max_tokens", "max_completion_tokens"], 1),
        InferenceApi::Responses => (&["max_output_tokens"], RESPONSES_CAP_MIN),
        InferenceApi::Messages => (&["max_tokens"], 1),
        _ => return None,
    };
    let cap = tokens.max(thinking.map_or(cap_min, |_| THINKING_TOKENS_MIN + 1));
    // Only servers of chat completions take 0 as no cap.
    let is_zero = |value: &Node<'_>| api != InferenceApi::Chat && value.raw() == "0";
    let set = || CAP_FIELDS.into_iter().filter_map(|name| root.get(name));
    let own = || set().filter(|value| !is_zero(value));
    let has_field = defined.iter().any(|name| root.get(name).is_some());
    if is_default && has_field && own().all(|value| count(value).is_some()) {
        return None;
    }
    let too_high = own().filter(|value| count(*value).is_none_or(|own| own > f64::from(cap)));
    let lower = |value: Node<'_>| Splice::new(value.span(), cap.to_string());
    let mut splices: Vec<_> = too_high.map(lower).collect();
    if !has_field {
        splices.extend(splice::set_member(root, defined.first()?, &cap.to_string()));
    }
    if splices.is_empty() {
        return None;
    }
    if let Some(budget) = thinking.filter(|node| count(*node) >= Some(f64::from(cap))) {
        // The other half is left for the answer.
        let tokens = (cap / 2).max(THINKING_TOKENS_MIN);
        splices.push(Splice::new(budget.span(), tokens.to_string()));
    }
    request::changed(call, splices).ok()
}

fn body(call: &Call) -> Option<(InferenceApi, Document<'_>)> {
    match &call.operation {
        Operation::Infer(infer) => Some((infer.api, Document::of(&infer.body).ok()?)),
        _ => None,
    }
}

/// A positive integer, also if it is written as `100.0`. Servers take -1 and 0 as no cap.
fn count(value: Node<'_>) -> Option<f64> {
    let number = value.raw().parse::<f64>().ok();
    number.filter(|number| (1.0..=f64::from(u32::MAX)).contains(number) && number.fract() == 0.0)
}
