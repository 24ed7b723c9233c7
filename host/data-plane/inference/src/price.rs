//! The prices of a model, and the cost of a call. Pure.

use std::collections::BTreeMap;

use crate::usage::Usage;

/// The names under which providers report their standard tier.
const STANDARD_TIERS: [&str; 3] = ["default", "standard", "standard_only"];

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

/// Prices per million tokens, which equal millionths of the currency per token.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Price {
    /// The price of input tokens.
    pub input: f64,
    /// The price of input that is read from the cache.
    pub cached_input: f64,
    /// The price of input that is written to the cache, if it has one.
    pub cache_write: Option<f64>,
    /// The price of input that is written to the cache for an hour.
    pub cache_write_1h: f64,
    /// The price of output tokens.
    pub output: f64,
    /// The price of reasoning tokens.
    pub reasoning: f64,
    /// The factor of each service tier.
    pub service_tiers: BTreeMap<String, f64>,
    /// The sum of the surcharges for a request's features.
    pub surcharge: Surcharge,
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

    /// The cost in millionths, rounded up.
    pub fn micros(self, input: u64, output: u64) -> u64 {
        let tokens = (input as f64 * self.input + output as f64 * self.output).ceil() as u64;
        tokens.saturating_add(self.fee_micros)
    }
}

impl Price {
    pub(crate) fn add(&mut self, surcharge: Surcharge) {
        self.surcharge.price_factor *= surcharge.price_factor;
        self.surcharge.fee_micros = self
            .surcharge
            .fee_micros
            .saturating_add(surcharge.fee_micros);
    }

    /// Covers the dearest tier whatever the request asks for, since the provider's account may have
    /// another default. `cached_share` of the input is taken to be read from the cache.
    pub(crate) fn ceiling(&self, caches_for_an_hour: bool, cached_share: f64) -> Ceiling {
        let tier = self.service_tiers.values().copied().fold(1.0, f64::max);
        let factor = tier * self.surcharge.price_factor;
        let writes = self
            .cache_write
            .into_iter()
            .chain(caches_for_an_hour.then_some(self.cache_write_1h));
        let uncached = writes.fold(self.input.max(self.cached_input), f64::max);
        Ceiling {
            input: (uncached * (1.0 - cached_share) + self.cached_input * cached_share) * factor,
            output: self.output.max(self.reasoning) * factor,
            fee_micros: self.surcharge.fee_micros,
        }
    }

    /// The cost of the tokens in millionths, rounded up. `tiers` are the reported and the requested
    /// service tier; the first one that has a price counts.
    pub(crate) fn micros(&self, usage: &Usage, tiers: [Option<&str>; 2]) -> u64 {
        let factor = |tier: &str| {
            let listed = self.service_tiers.get(tier).copied();
            listed.or_else(|| STANDARD_TIERS.contains(&tier).then_some(1.0))
        };
        let tier = tiers.into_iter().flatten().find_map(factor).unwrap_or(1.0);
        let plain_input = usage
            .input
            .saturating_sub(usage.cached.saturating_add(usage.cache_write));
        let parts = [
            (plain_input, self.input),
            (usage.cached, self.cached_input),
            (
                usage.cache_write.saturating_sub(usage.cache_write_1h),
                self.cache_write.unwrap_or(self.input),
            ),
            (usage.cache_write_1h, self.cache_write_1h),
            (usage.output.saturating_sub(usage.reasoning), self.output),
            (usage.reasoning, self.reasoning),
        ];
        let sum: f64 = parts
            .iter()
            .map(|(tokens, price)| *tokens as f64 * price)
            .sum();
        (sum * tier * self.surcharge.price_factor).ceil() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_token_has_its_price_and_the_ceiling_covers_all() {
        let price = Price {
            input: 2.0,
            cached_input: 0.5,
            cache_write: Some(2.5),
            cache_write_1h: 4.0,
            output: 10.0,
            reasoning: 20.0,
            service_tiers: [("priority".into(), 2.0), ("flex".into(), 0.5)].into(),
            surcharge: Surcharge::default(),
        };
        let usage = Usage {
            input: 1000,
            cached: 400,
            cache_write: 300,
            cache_write_1h: 100,
            output: 50,
            reasoning: 20,
        };
        let standard = 600 + 200 + 500 + 400 + 300 + 400;
        for (tiers, expected) in [
            ([None, None], standard),
            ([Some("priority"), None], standard * 2),
            ([Some("default"), Some("priority")], standard),
            ([Some("on_demand"), Some("flex")], standard / 2),
        ] {
            assert_eq!(price.micros(&usage, tiers), expected, "{tiers:?}");
        }
        assert_eq!(price.ceiling(false, 0.0).micros(1, 1), 45);
        assert_eq!(price.ceiling(true, 0.0).micros(1, 1), 48);
        assert_eq!(price.ceiling(false, 0.75).micros(10, 0), 20);
    }
}
