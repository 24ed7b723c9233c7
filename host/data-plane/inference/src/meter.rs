//! Follows a provider's response, and decides what the call is charged. Pure.

use std::time::Duration;

use serde_json::Value;

use crate::features::each;
use crate::input::BYTES_PER_TOKEN;
use crate::lookup::at;
use crate::prefixes::Estimate;
use crate::prompt::UNKNOWN_TOKENS;
use crate::tier::Service;
use crate::usage::Usage;
use crate::uses::Uses;

/// The tokens that a provider generates before it notices that the mesh has closed a stream.
const IN_FLIGHT_TOKENS: u64 = 32;
/// The same for a call without a stream, which some providers always finish.
const UNSEEN_ANSWER_TOKENS: u64 = 4096;
/// The speed at which a model is assumed to generate while it sends nothing.
const UNSEEN_TOKENS_PER_SECOND: u64 = 250;
/// The usual values of those three, for a mesh that reserves estimates, and of the bytes of a token.
const USUAL_IN_FLIGHT_TOKENS: u64 = 8;
const USUAL_ANSWER_TOKENS: u64 = 512;
const USUAL_TOKENS_PER_SECOND: u64 = 75;
const USUAL_BYTES_PER_TOKEN: u64 = 4;
/// A shorter time between two pieces of text is the time that the second one took.
const TEXT_GAP_MAX: Duration = Duration::from_millis(100);
/// Members of an answer whose text the model did not generate.
#[rustfmt::skip]
const NOT_OUTPUT: [&str; 9] =
    ["call_id", "data", "encrypted_content", "id", "result", "role", "signature", "status", "type"];

/// What an event, or a whole response, is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Event {
    /// Anything but the cases below.
    Other,
    /// A chat chunk that holds nothing but the usage.
    OnlyUsage,
    /// The last event of a successful stream.
    Last,
    /// The provider's report of a failure.
    Error,
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ending {
    Complete,
    /// The provider failed.
    Failed,
    /// The mesh closed the connection, since the caller left or may not go on.
    Cancelled,
}

/// The upper bounds of a call.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Bound {
    pub input: u64,
    /// A generous estimate of the input.
    pub input_estimate: u64,
    pub output: u64,
    pub is_stream: bool,
    /// The estimated input, if the call is charged what it probably used and not the most.
    pub estimate: Option<Estimate>,
}

/// What one provider has sent for a call.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    reported: Usage,
    /// How the provider said that it serves the call.
    pub service: Service,
    /// The tokens of the image tool.
    pub images: Usage,
    /// The model that the provider last said was answering.
    pub model: Option<String>,
    /// The reported rounds, each with its model.
    pub rounds: Vec<(Option<String>, Usage)>,
    pub uses: Uses,
    text_bytes: u64,
    text_events: u64,
    /// The time without text, before and since the last text.
    earlier_silence: Duration,
    silence: Duration,
    /// Whether the model has begun to answer, so that the call is not free and is not repeated.
    pub has_output: bool,
    /// Whether the model has ended its answer.
    pub is_finished: bool,
    /// Whether the last event may have ended the answer's text, so that the usage is near.
    pub expects_usage: bool,
    /// Whether usage was reported with or after the last text.
    is_usage_final: bool,
}

impl Meter {
    /// Notes a time without events.
    pub fn waited(&mut self, silence: Duration) {
        self.silence += silence;
    }

    /// Notes an event or a whole response.
    pub fn observe(&mut self, value: &Value) -> Event {
        let kind = value
            .get("type")
            .and_then(Value::as_str)
            .unwrap_or_default();
        let choices = || value.get("choices").into_iter().flat_map(each);
        let has = |value: &Value, pointer| at(value, pointer).is_some_and(|it| !it.is_null());
        let of_choices = choices().flat_map(|choice| [choice.get("delta"), choice.get("message")]);
        let whole = ["/output", "/content", "/response/output"]
            .map(|pointer| (self.text_bytes == 0).then(|| at(value, pointer))?);
        let delta = value.get("delta").filter(|_| kind != "message_delta");
        let bytes: u64 = of_choices
            .chain(whole)
            .chain([delta])
            .flatten()
            .map(text_bytes)
            .sum();
        if bytes > 0 {
            self.add_text(bytes);
        }

        // Anthropic announces the input's size before it knows whether it will answer.
        let usage = Usage::of(value).filter(|usage| usage.total() > 0);
        let is_billed = usage.is_some() && kind != "message_start";
        self.reported = self.reported.merged(usage.unwrap_or_default());
        self.is_usage_final |= is_billed;
        self.observe_prices(value, usage.is_some());

        let is_error = matches!(kind, "error" | "response.failed")
            || has(value, "/error")
            || value.get("object").is_some_and(|object| object == "error");
        let is_last = matches!(
            kind,
            "response.completed" | "response.incomplete" | "message_stop"
        );
        let stops = |choice: &Value| {
            choice
                .get("finish_reason")
                .and_then(Value::as_str)
                .is_some_and(|reason| !reason.is_empty())
        };
        let finishes = is_last || choices().any(stops) || has(value, "/delta/stop_reason");
        self.is_finished |= !is_error && finishes;
        let ends_part = kind.rsplit('.').next() == Some("done") || kind == "content_block_stop";
        self.expects_usage = finishes || (ends_part && self.text_bytes > 0);
        // An item such as reasoning is billed from its start, although its text may stay hidden.
        self.has_output |=
            bytes > 0 || is_billed || self.is_finished || kind == "response.output_item.added";
        match () {
            () if is_error => Event::Error,
            () if is_last => Event::Last,
            () if has(value, "/usage") && has(value, "/choices") && choices().next().is_none() => {
                Event::OnlyUsage
            }
            () => Event::Other,
        }
    }

    /// Notes what decides the call's prices and fees.
    fn observe_prices(&mut self, value: &Value, has_usage: bool) {
        let inner = ["response", "message"]
            .iter()
            .find_map(|name| value.get(name));
        let response = inner.unwrap_or(value);
        let text = |value: Option<&Value>, name: &str| Some(value?.get(name)?.as_str()?.to_owned());
        self.service.observe(response);
        self.images = Usage::of_images(response).unwrap_or(self.images);
        let fallback = value.get("content_block").and_then(|block| block.get("to"));
        self.model = text(fallback.or(Some(response)), "model").or(self.model.take());
        let rounds = has_usage.then(|| Usage::rounds(value));
        if let Some(rounds) = rounds.filter(|rounds| !rounds.is_empty()) {
            self.rounds = rounds;
        }
        self.uses.observe(value);
    }

    pub const fn has_reported_input(&self) -> bool {
        self.reported.input > 0
    }

    /// The reported usage, if its input is the request's prompt and nothing else.
    pub fn prompt_usage(&self) -> Option<Usage> {
        let is_plain = self.rounds.len() <= 1 && self.uses.total() == 0;
        Some(self.reported).filter(|usage| is_plain && usage.input > 0)
    }

    fn add_text(&mut self, bytes: u64) {
        let silence = std::mem::take(&mut self.silence);
        if self.text_events == 0 || silence > TEXT_GAP_MAX {
            self.earlier_silence += silence;
        }
        self.text_bytes += bytes;
        self.text_events += 1;
        self.is_usage_final = false;
    }

    /// Returns the usage to charge, and whether it is an estimate.
    pub fn charge(&self, ending: Ending, bound: Bound) -> (Usage, bool) {
        if ending == Ending::Failed && !self.has_output {
            return (Usage::default(), false);
        }
        let is_whole = ending == Ending::Complete || self.is_finished;
        let is_reported = self.is_usage_final && (is_whole || ending == Ending::Failed);
        let guess = match bound.estimate {
            Some(estimate) => self.likely(ending, is_whole, bound.is_stream, estimate),
            None => self.at_most(ending, is_whole, bound),
        };
        let mut usage = self.reported;
        if usage.input == 0 {
            usage.input = guess.input;
            usage.cached = guess.cached;
        }
        // A stream's first usage cannot have the results of its tools.
        if bound.estimate.is_some() && !is_reported {
            let results = self.uses.total().saturating_mul(UNKNOWN_TOKENS);
            usage.input = usage.input.saturating_add(results);
        }
        if !is_reported || (usage.output == 0 && self.text_bytes > 0) {
            usage.output = usage.output.max(guess.output.min(bound.output));
        }
        (usage, !is_reported || usage != self.reported)
    }

    /// The tokens that a model generates at this speed while it sends no text.
    fn unseen(&self, tokens_per_second: u64) -> u64 {
        (self.earlier_silence + self.silence).as_millis() as u64 * tokens_per_second / 1000
    }

    fn at_most(&self, ending: Ending, is_whole: bool, bound: Bound) -> Usage {
        let unseen = self.unseen(UNSEEN_TOKENS_PER_SECOND);
        let seen = self
            .text_bytes
            .div_ceil(BYTES_PER_TOKEN)
            .max(self.text_events);
        let (input, output) = match ending {
            Ending::Cancelled if is_whole => (bound.input_estimate, seen + unseen),
            _ if is_whole => (bound.input_estimate, seen),
            Ending::Cancelled if bound.is_stream => {
                (bound.input, self.text_bytes + unseen + IN_FLIGHT_TOKENS)
            }
            Ending::Cancelled => (bound.input, unseen + UNSEEN_ANSWER_TOKENS),
            Ending::Complete | Ending::Failed => (bound.input, self.text_bytes + unseen),
        };
        Usage {
            input,
            output,
            ..Usage::default()
        }
    }

    fn likely(&self, ending: Ending, is_whole: bool, is_stream: bool, input: Estimate) -> Usage {
        let unseen = self.unseen(USUAL_TOKENS_PER_SECOND);
        let seen = self
            .text_bytes
            .div_ceil(USUAL_BYTES_PER_TOKEN)
            .max(self.text_events);
        let more = match ending {
            Ending::Cancelled if is_whole => unseen,
            Ending::Cancelled if is_stream => unseen + USUAL_IN_FLIGHT_TOKENS,
            Ending::Cancelled => unseen + USUAL_ANSWER_TOKENS,
            // A provider that hangs or breaks off is probably not generating.
            Ending::Complete | Ending::Failed => 0,
        };
        Usage {
            input: input.tokens,
            cached: input.cached,
            output: seen + more,
            ..Usage::default()
        }
    }
}

/// The size of the text in a part of an answer.
fn text_bytes(value: &Value) -> u64 {
    match value {
        Value::String(text) => text.len() as u64,
        Value::Array(items) => items.iter().map(text_bytes).sum(),
        Value::Object(members) => {
            let generated = members
                .iter()
                .filter(|(name, _)| !NOT_OUTPUT.contains(&name.as_str()));
            generated.map(|(_, value)| text_bytes(value)).sum()
        }
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::Ending::{Cancelled, Complete, Failed};
    use super::*;
    use serde_json::json;

    #[test]
    fn a_call_is_charged_what_was_reported_or_can_have_been_generated() {
        let role = json!({"choices": [{"delta": {"role": "assistant", "content": ""}}]});
        let text = json!({"choices": [{"delta": {"content": "twelve bytes"}}]});
        let stop = json!({"choices": [{"delta": {}, "finish_reason": "stop"}]});
        let usage = json!({"choices": [], "usage": {"prompt_tokens": 7, "completion_tokens": 3}});
        let zeros = json!({"choices": [], "usage": {"prompt_tokens": 0, "completion_tokens": 0}});
        let start = json!({"type": "message_start", "message": {"usage": {"input_tokens": 7, "output_tokens": 1}}});
        let block = json!({"type": "content_block_delta", "delta": {"type": "text_delta", "text": "twelve bytes"}});
        let end = json!({"type": "message_delta", "delta": {"stop_reason": "end_turn"}, "usage": {"output_tokens": 3}});
        let failed = json!({"type": "response.failed", "response": {"usage": null, "output": []}});
        #[rustfmt::skip]
        let cases = [
            (vec![&role, &text, &stop, &usage], Complete, (7, 3, false)),
            (vec![&text, &stop, &usage], Cancelled, (7, 3, false)),
            (vec![&text, &stop], Complete, (30, 4, true)),
            (vec![&text, &stop, &zeros], Complete, (30, 4, true)),
            (vec![&text], Failed, (100, 12, true)),
            (vec![&text], Cancelled, (100, 40, true)),
            (vec![&role], Failed, (0, 0, false)),
            (vec![&failed], Failed, (0, 0, false)),
            (vec![&start], Failed, (0, 0, false)),
            (vec![&start, &block], Failed, (7, 12, true)),
            (vec![&start, &block, &end], Complete, (7, 3, false)),
        ];
        let bound = Bound {
            input: 100,
            input_estimate: 30,
            output: 40,
            is_stream: true,
            estimate: None,
        };
        for (events, ending, expected) in cases {
            let mut meter = Meter::default();
            for event in &events {
                meter.observe(event);
            }
            let (usage, is_estimate) = meter.charge(ending, bound);
            assert_eq!(
                (usage.input, usage.output, is_estimate),
                expected,
                "{events:?} {ending:?}"
            );
        }
    }

    #[test]
    fn all_time_without_text_is_charged_to_a_caller_that_leaves() {
        let item = json!({"type": "response.output_item.added", "item": {"type": "reasoning"}});
        let text = json!({"type": "response.output_text.delta", "delta": "abc"});
        let done = json!({"type": "response.output_text.done"});
        let stop = json!({"choices": [{"delta": {"content": "abc"}, "finish_reason": "stop"}]});
        // Events that are so many milliseconds apart; the output, and whether the usage is near.
        let cases = [
            (vec![&item; 10], 900, (2250 + 32, false)),
            (vec![&text; 10], 20, (5 + 30 + 32, false)),
            (vec![&item, &text, &done], 400, (300 + 3 + 32, true)),
            (vec![&text, &done, &item], 400, (300 + 3 + 32, false)),
            (vec![&stop], 900, (225 + 1, true)),
        ];
        let bound = Bound {
            input: 100,
            input_estimate: 30,
            output: 9000,
            is_stream: true,
            estimate: None,
        };
        for (events, gap_ms, expected) in cases {
            let mut meter = Meter::default();
            for event in &events {
                meter.waited(Duration::from_millis(gap_ms));
                meter.observe(event);
            }
            let output = meter.charge(Cancelled, bound).0.output;
            assert_eq!((output, meter.expects_usage), expected, "{events:?}");
        }
    }
}
