//! The settings of a provider, and its prices.

use std::path::PathBuf;
use std::time::Duration;

/// A server with an OpenAI-compatible API.
#[derive(Clone, Debug)]
pub struct Provider {
    /// Its name in mesh.yaml.
    pub name: String,
    /// Its base URL.
    pub url: String,
    /// Patterns of the models that it serves.
    pub models: Vec<String>,
    /// The file with its key.
    pub key_file: Option<PathBuf>,
    /// Prices by pattern.
    pub prices: Vec<(String, Price)>,
    /// The output cap of a request that sets none.
    pub output_tokens_max: u64,
    /// The field that caps a chat completion.
    pub cap_field: &'static str,
    /// The bound of input that is not in the request.
    pub context_tokens: u64,
    /// The time limit of a whole call.
    pub timeout: Duration,
    /// The request features that it admits beyond the allowlist, by pattern.
    pub features: Vec<(String, Surcharge)>,
    /// Patterns of the ids of stored state that every caller may use.
    pub shared_ids: Vec<String>,
}

/// The price of a request feature.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Surcharge {
    /// Multiplies the prices of tokens.
    pub price_factor: f64,
    /// For each request, in millionths.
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

/// Per million tokens, and so in millionths per token.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Price {
    /// For input.
    pub input: f64,
    /// For output.
    pub output: f64,
    /// For each request, in millionths.
    pub fee_micros: u64,
}

impl Price {
    /// The cost in millionths, rounded up.
    pub(crate) fn micros(self, input: u64, output: u64) -> u64 {
        let tokens = (input as f64 * self.input + output as f64 * self.output).ceil() as u64;
        tokens.saturating_add(self.fee_micros)
    }

    pub(crate) fn with(self, surcharge: Surcharge) -> Self {
        Self {
            input: self.input * surcharge.price_factor,
            output: self.output * surcharge.price_factor,
            fee_micros: self.fee_micros.saturating_add(surcharge.fee_micros),
        }
    }

    /// The higher of each part.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            input: self.input.max(other.input),
            output: self.output.max(other.output),
            fee_micros: self.fee_micros.max(other.fee_micros),
        }
    }
}

impl Provider {
    /// Reads its key, if it has one.
    pub(crate) fn key(&self) -> std::io::Result<Option<String>> {
        let text = self
            .key_file
            .as_ref()
            .map(std::fs::read_to_string)
            .transpose()?;
        Ok(text.map(|text| text.trim_start_matches('\u{feff}').trim().to_owned()))
    }

    pub(crate) fn serves(&self, model: &str) -> bool {
        self.models.iter().any(|pattern| matches(pattern, model))
    }

    pub(crate) fn price(&self, model: &str) -> Option<Price> {
        longest_match(&self.prices, model)
    }

    pub(crate) fn feature(&self, name: &str) -> Option<Surcharge> {
        longest_match(&self.features, name)
    }

    /// Whether it allows a feature by exact name, not by a wildcard.
    pub(crate) fn lists_feature(&self, name: &str) -> bool {
        self.features.iter().any(|(pattern, _)| pattern == name)
    }

    pub(crate) fn shares(&self, id: &str) -> bool {
        self.shared_ids.iter().any(|pattern| matches(pattern, id))
    }
}

fn longest_match<T: Copy>(by_pattern: &[(String, T)], text: &str) -> Option<T> {
    by_pattern
        .iter()
        .filter(|(pattern, _)| matches(pattern, text))
        .max_by_key(|(pattern, _)| pattern.len())
        .map(|(_, value)| *value)
}

/// Whether `text` fits a pattern in which `*` stands for any text.
fn matches(pattern: &str, text: &str) -> bool {
    let Some((head, last)) = pattern.rsplit_once('*') else {
        return pattern == text;
    };
    let mut parts = head.split('*');
    let rest = parts.next().and_then(|first| text.strip_prefix(first));
    parts
        .fold(rest, |rest, part| Some(rest?.split_once(part)?.1))
        .is_some_and(|rest| rest.ends_with(last))
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{Price, Provider};

    pub fn provider(name: &str) -> Provider {
        let price = Price {
            input: 1.0,
            output: 4.0,
            fee_micros: 0,
        };
        Provider {
            name: name.into(),
            url: String::new(),
            models: Vec::new(),
            key_file: None,
            prices: vec![("*".into(), price)],
            output_tokens_max: 4096,
            cap_field: "max_tokens",
            context_tokens: 9000,
            timeout: Default::default(),
            features: Vec::new(),
            shared_ids: Vec::new(),
        }
    }

    #[test]
    fn a_star_matches_any_text() {
        for (pattern, text, expected) in [
            ("gpt-*", "gpt-4o", true),
            ("gpt-*", "x-gpt-4", false),
            ("*", "", true),
            ("a*a", "a", false),
            ("a*b*c", "acbc", true),
            ("a", "ab", false),
        ] {
            assert_eq!(super::matches(pattern, text), expected, "{pattern} {text}");
        }
    }
}
