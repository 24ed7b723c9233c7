//! Reads the usage that a provider reports. Pure.

use serde_json::Value;

use crate::features::Lifetime;
use crate::lookup::at;

/// Where the APIs and compatible servers put the usage in a response or an event.
#[rustfmt::skip]
const PLACES: [&str; 5] =
    ["/usage", "/response/usage", "/message/usage", "/x_groq/usage", "/choices/0/usage"];

/// The tokens of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Usage {
    /// All input, including `cached`, `cache_write` and `audio_input`.
    pub input: u64,
    pub cached: u64,
    /// Includes the next three, which are 0 if the provider does not report lifetimes.
    pub cache_write: u64,
    pub cache_write_short: u64,
    pub cache_write_1h: u64,
    pub cache_write_12h: u64,
    pub audio_input: u64,
    /// All output, including `reasoning` and `audio_output`.
    pub output: u64,
    pub reasoning: u64,
    pub audio_output: u64,
}

impl Usage {
    /// The usage in a response or an event, of any of the APIs.
    pub fn of(value: &Value) -> Option<Self> {
        let totals = Self::read(place(value)?);
        // Anthropic leaves the rounds of compactions and advisors out of the totals.
        let rounds = Self::rounds(value).into_iter();
        let sum = rounds.fold(Self::default(), |sum, (_, round)| sum.plus(round));
        Some(totals.merged(sum))
    }

    /// The rounds in that usage, each with its model if it names one.
    pub fn rounds(value: &Value) -> Vec<(Option<String>, Self)> {
        let rounds = place(value).and_then(|usage| usage.get("iterations")?.as_array());
        let model = |round: &Value| Some(round.get("model")?.as_str()?.to_owned());
        rounds
            .into_iter()
            .flatten()
            .map(|it| (model(it), Self::read(it)))
            .collect()
    }

    /// The tokens of a response's image tool, which its usage leaves out.
    pub fn of_images(response: &Value) -> Option<Self> {
        at(response, "/tool_usage/image_gen").map(Self::read)
    }

    /// Gives the cache writes this lifetime, unless the provider has reported theirs.
    pub fn written_for(mut self, lifetime: Lifetime) -> Self {
        let reported = [
            self.cache_write_short,
            self.cache_write_1h,
            self.cache_write_12h,
        ];
        match lifetime {
            _ if reported != [0; 3] => {}
            Lifetime::Short => {}
            Lifetime::Hour => self.cache_write_1h = self.cache_write,
            Lifetime::TwelveHours => self.cache_write_12h = self.cache_write,
        }
        self
    }

    fn read(usage: &Value) -> Self {
        let number = |pointer: &&str| {
            let number = at(usage, pointer)?;
            let rounded = number.as_f64().filter(|count| *count >= 0.0);
            number.as_u64().or(rounded.map(|count| count.ceil() as u64))
        };
        let count = |pointers: &[&str]| pointers.iter().filter_map(number).max().unwrap_or(0);
        let read = count(&["/cache_read_input_tokens"]);
        let written = count(&["/cache_creation_input_tokens"]);
        let output = count(&["/completion_tokens", "/output_tokens"]);
        let total = count(&["/total_tokens"]);
        // Anthropic counts cached input apart from `input_tokens`; OpenAI includes it.
        let input = number(&"/prompt_tokens")
            .or_else(|| {
                number(&"/input_tokens")
                    .map(|input| input.saturating_add(read).saturating_add(written))
            })
            .unwrap_or(total.saturating_sub(output));
        // Some providers count reasoning in the total only.
        let unlisted = total.saturating_sub(input).saturating_sub(output);
        let reasoning = count(&[
            "/completion_tokens_details/reasoning_tokens",
            "/output_tokens_details/reasoning_tokens",
            "/output_tokens_details/thinking_tokens",
        ]);
        let cached = count(&[
            "/prompt_tokens_details/cached_tokens",
            "/input_tokens_details/cached_tokens",
            "/prompt_cache_hit_tokens",
        ]);
        let cache_write = count(&[
            "/prompt_tokens_details/cache_write_tokens",
            "/input_tokens_details/cache_write_tokens",
            "/prompt_tokens_details/cache_creation_input_tokens",
        ])
        .max(written);
        let written_for = |pointers: &[&str]| count(pointers).min(cache_write);
        Self {
            input,
            cached: cached.max(read).min(input),
            cache_write: cache_write.min(input),
            cache_write_short: written_for(&[
                "/cache_creation/ephemeral_5m_input_tokens",
                "/input_tokens_details/cache_write_tokens_details/ttl_30m_tokens",
            ]),
            cache_write_1h: written_for(&["/cache_creation/ephemeral_1h_input_tokens"]),
            cache_write_12h: written_for(&[
                "/input_tokens_details/cache_write_tokens_details/ttl_12h_tokens",
                "/prompt_tokens_details/cache_write_tokens_details/ttl_12h_tokens",
            ]),
            audio_input: count(&[
                "/prompt_tokens_details/audio_tokens",
                "/input_tokens_details/audio_tokens",
            ]),
            audio_output: count(&[
                "/completion_tokens_details/audio_tokens",
                "/output_tokens_details/audio_tokens",
            ]),
            output: output + unlisted,
            reasoning: reasoning.max(unlisted).min(output + unlisted),
        }
    }

    /// Combines two reports of one call. Each is a running total, and may leave out some counts.
    pub fn merged(self, other: Self) -> Self {
        self.combine(other, u64::max)
    }

    /// What remains without a part of it. The part may lack the details that the whole has, and
    /// those must not outlast their tokens, or they would be charged again.
    pub fn without(self, part: Self) -> Self {
        let mut rest = self.combine(part, u64::saturating_sub);
        rest.cache_write_1h = rest.cache_write_1h.min(rest.cache_write);
        rest.cache_write_12h = rest.cache_write_12h.min(rest.cache_write);
        rest.reasoning = rest.reasoning.min(rest.output);
        rest
    }

    /// The sum of two parts of a call.
    pub fn plus(self, other: Self) -> Self {
        self.combine(other, u64::saturating_add)
    }

    fn combine(self, other: Self, with: fn(u64, u64) -> u64) -> Self {
        Self {
            input: with(self.input, other.input),
            cached: with(self.cached, other.cached),
            cache_write: with(self.cache_write, other.cache_write),
            cache_write_1h: with(self.cache_write_1h, other.cache_write_1h),
            cache_write_short: with(self.cache_write_short, other.cache_write_short),
            cache_write_12h: with(self.cache_write_12h, other.cache_write_12h),
            audio_input: with(self.audio_input, other.audio_input),
            audio_output: with(self.audio_output, other.audio_output),
            output: with(self.output, other.output),
            reasoning: with(self.reasoning, other.reasoning),
        }
    }

    pub const fn total(&self) -> u64 {
        self.input.saturating_add(self.output)
    }
}

fn place(value: &Value) -> Option<&Value> {
    let mut places = PLACES.iter().filter_map(|place| at(value, place));
    places.find(|usage| usage.is_object())
}

#[cfg(test)]
mod tests {
    use super::Usage;
    use serde_json::json;

    #[test]
    fn every_form_of_usage_is_read_in_full() {
        let round = json!({"input_tokens": 5, "output_tokens": 1});
        // Input, cached, written, output and reasoning tokens.
        #[rustfmt::skip]
        let cases = [
            (json!({"prompt_tokens": 3, "total_tokens": 9}), [3, 0, 0, 6, 6]),
            (json!({"input_tokens": 3.0, "output_tokens": 4.0}), [3, 0, 0, 4, 0]),
            (json!({"total_tokens": 9}), [9, 0, 0, 0, 0]),
            (json!({"prompt_tokens": 9, "prompt_tokens_details": {"cached_tokens": 7}}), [9, 7, 0, 0, 0]),
            (json!({"prompt_tokens": 9, "cache_read_input_tokens": 7}), [9, 7, 0, 0, 0]),
            (json!({"output_tokens": 9, "output_tokens_details": {"reasoning_tokens": 7}}), [0, 0, 0, 9, 7]),
            (json!({"input_tokens": 1, "cache_read_input_tokens": 7, "cache_creation_input_tokens": 2}), [10, 7, 2, 0, 0]),
            (json!({"input_tokens": 5, "output_tokens": 1, "iterations": [round, round]}), [10, 0, 0, 2, 0]),
        ];
        for (usage, expected) in cases {
            let it = Usage::of(&json!({ "usage": usage })).unwrap();
            assert_eq!(
                [it.input, it.cached, it.cache_write, it.output, it.reasoning],
                expected,
                "{usage}"
            );
        }
    }
}
