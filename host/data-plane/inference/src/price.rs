//! The prices of a model, and the cost of its tokens. Pure.

use std::collections::BTreeMap;

use crate::features::{Features, Lifetime};
use crate::usage::Usage;

/// OpenAI's price of a cache write for twelve hours, as a factor of the input price.
const CACHE_WRITE_12H_FACTOR: f64 = 2.5;

/// The price of a request feature.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Surcharge {
    /// Multiplies the prices of tokens.
    pub price_factor: f64,
    /// The fee per request or per use, in millionths.
    pub fee_micros: u64,
}

impl Default for Surcharge {
    fn default() -> Self {
        Self {
            price_factor: 1.0,
            fee_micros: 0,
        }
    }
}

/// Prices per million tokens, which equal millionths of the currency per token. Tokens whose price
/// is `None` are charged a guess, and reported as unpriced.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Rates {
    /// The price of input tokens.
    pub input: f64,
    /// The price of input that is read from the cache.
    pub cached_input: f64,
    /// The price of input that is written to the cache.
    pub cache_write: Option<f64>,
    /// The price of input that is written to the cache for an hour.
    pub cache_write_1h: f64,
    /// The price of input that is written to the cache for twelve hours.
    pub cache_write_12h: Option<f64>,
    /// The price of audio in the input.
    pub audio_input: Option<f64>,
    /// The price of output tokens.
    pub output: f64,
    /// The price of reasoning tokens.
    pub reasoning: f64,
    /// The price of audio in the output.
    pub audio_output: Option<f64>,
}

/// The prices of a model.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Price {
    /// The prices for a prompt that is not long.
    pub rates: Rates,
    /// The prices of the whole call if its prompt has more than so many tokens.
    pub long_prompts: BTreeMap<u64, Rates>,
    /// The factor of each service tier.
    pub service_tiers: BTreeMap<String, f64>,
}

/// The highest prices that any token of a request can have.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Ceiling {
    pub input: f64,
    pub output: f64,
    pub fee_micros: u64,
}

impl Ceiling {
    /// Covers both.
    pub fn max(self, other: Self) -> Self {
        Self {
            input: self.input.max(other.input),
            output: self.output.max(other.output),
            fee_micros: self.fee_micros.max(other.fee_micros),
        }
    }

    /// Multiplies the prices of tokens.
    pub fn times(self, factor: f64) -> Self {
        Self {
            input: self.input * factor,
            output: self.output * factor,
            ..self
        }
    }

    /// The cost in millionths, rounded up.
    pub fn micros(self, input: u64, output: u64) -> u64 {
        let tokens = (input as f64 * self.input + output as f64 * self.output).ceil() as u64;
        tokens.saturating_add(self.fee_micros)
    }
}

impl Price {
    /// The prices for a prompt of so many tokens, cached ones included.
    pub(crate) fn rates_for(&self, prompt_tokens: u64) -> &Rates {
        let longest = self.long_prompts.range(..prompt_tokens).next_back();
        longest.map_or(&self.rates, |(_, rates)| rates)
    }

    /// Covers any prompt of up to `prompt_tokens`, of which `cached_share` is taken to be read from
    /// the cache.
    pub(crate) fn ceiling(
        &self,
        features: &Features,
        prompt_tokens: u64,
        cached_share: f64,
    ) -> Ceiling {
        let long = self.long_prompts.range(..prompt_tokens);
        long.map(|(_, rates)| rates.ceiling(features, cached_share))
            .fold(self.rates.ceiling(features, cached_share), Ceiling::max)
    }
}

impl Rates {
    fn write_12h(&self) -> f64 {
        self.cache_write_12h
            .unwrap_or(self.input * CACHE_WRITE_12H_FACTOR)
    }

    fn ceiling(&self, features: &Features, cached_share: f64) -> Ceiling {
        let long_write = match features.cache_lifetime {
            Lifetime::Short => None,
            Lifetime::Hour => Some(self.cache_write_1h),
            Lifetime::TwelveHours => Some(self.write_12h()),
        };
        let audio_input = self.audio_input.filter(|_| features.has_audio_input());
        let audio_output = self.audio_output.filter(|_| features.has_audio_output());
        let others = [self.cache_write, long_write, audio_input].into_iter();
        let uncached = others
            .flatten()
            .fold(self.input.max(self.cached_input), f64::max);
        Ceiling {
            input: uncached * (1.0 - cached_share) + self.cached_input * cached_share,
            output: (self.output.max(self.reasoning)).max(audio_output.unwrap_or(0.0)),
            fee_micros: 0,
        }
    }

    /// The cost of the tokens in millionths, times `factor` and rounded up.
    pub(crate) fn micros(&self, usage: &Usage, factor: f64) -> u64 {
        let uncached = usage
            .input
            .saturating_sub(usage.cached.saturating_add(usage.cache_write));
        // No provider says how much of the audio was cached, so the cache is taken to hold text.
        let audio_input = usage.audio_input.min(uncached);
        let long_writes = usage.cache_write_1h.saturating_add(usage.cache_write_12h);
        let answer = usage.output.saturating_sub(usage.reasoning);
        let audio_output = usage.audio_output.min(answer);
        let parts = [
            (uncached - audio_input, self.input),
            (audio_input, self.audio_input.unwrap_or(self.input)),
            (usage.cached, self.cached_input),
            (
                usage.cache_write.saturating_sub(long_writes),
                self.cache_write.unwrap_or(self.input),
            ),
            (usage.cache_write_1h, self.cache_write_1h),
            (usage.cache_write_12h, self.write_12h()),
            (answer - audio_output, self.output),
            (audio_output, self.audio_output.unwrap_or(self.output)),
            (usage.reasoning, self.reasoning),
        ];
        let sum: f64 = parts
            .iter()
            .map(|(tokens, price)| *tokens as f64 * price)
            .sum();
        (sum * factor).ceil() as u64
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use serde_json::{Value, json};

    pub fn flat(input: f64, output: f64) -> Price {
        let rates = Rates {
            input,
            output,
            ..Rates::default()
        };
        Price {
            rates,
            ..Price::default()
        }
    }

    fn features(body: &Value) -> Features {
        Features::of(body.as_object().unwrap())
    }

    #[test]
    fn each_kind_of_token_has_its_price_and_the_ceiling_covers_all() {
        let rates = Rates {
            input: 2.0,
            cached_input: 0.5,
            cache_write: Some(2.5),
            cache_write_1h: 4.0,
            cache_write_12h: None,
            audio_input: Some(30.0),
            output: 10.0,
            reasoning: 20.0,
            audio_output: Some(60.0),
        };
        let usage = Usage {
            input: 1000,
            cached: 400,
            cache_write: 300,
            cache_write_1h: 100,
            cache_write_12h: 100,
            audio_input: 100,
            output: 50,
            reasoning: 20,
            audio_output: 10,
            ..Usage::default()
        };
        let expected = 400 + 3000 + 200 + 250 + 400 + 500 + 200 + 600 + 400;
        assert_eq!(rates.micros(&usage, 1.0), expected);
        assert_eq!(rates.micros(&usage, 2.0), expected * 2);
        let audio = json!({"messages": [{"content": [{"type": "input_audio"}]}]});
        for (body, cached_share, expected) in [
            (json!({}), 0.0, [2.5, 20.0]),
            (json!({}), 0.75, [1.0, 20.0]),
            (json!({"cache_control": {"ttl": "1h"}}), 0.0, [4.0, 20.0]),
            (
                json!({"prompt_cache_options": {"ttl": "30m"}}),
                0.0,
                [2.5, 20.0],
            ),
            (
                json!({"prompt_cache_options": {"ttl": "12h"}}),
                0.0,
                [5.0, 20.0],
            ),
            (audio, 0.0, [30.0, 20.0]),
            (json!({"modalities": ["audio"]}), 0.0, [2.5, 60.0]),
        ] {
            let ceiling = rates.ceiling(&features(&body), cached_share);
            assert_eq!([ceiling.input, ceiling.output], expected, "{body}");
        }
    }

    #[test]
    fn a_prompt_has_the_prices_of_the_highest_threshold_that_it_exceeds() {
        let price = Price {
            long_prompts: [(100, flat(3.0, 0.0).rates), (200, flat(2.0, 0.0).rates)].into(),
            ..flat(1.0, 0.0)
        };
        let lengths = [0, 100, 101, 200, 201];
        let charged = lengths.map(|tokens| price.rates_for(tokens).input);
        assert_eq!(charged, [1.0, 1.0, 3.0, 3.0, 2.0]);
        let reserved = lengths.map(|tokens| price.ceiling(&Features::default(), tokens, 0.0).input);
        assert_eq!(reserved, [1.0, 1.0, 3.0, 3.0, 3.0]);
    }
}
