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
}

/// Per million tokens, and so in millionths per token.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Price {
    /// For input.
    pub input: f64,
    /// For output.
    pub output: f64,
}

impl Price {
    /// The cost in millionths, rounded up.
    pub(crate) fn micros(self, input: u64, output: u64) -> u64 {
        (input as f64 * self.input + output as f64 * self.output).ceil() as u64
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
        let fitting = self
            .prices
            .iter()
            .filter(|(pattern, _)| matches(pattern, model));
        fitting
            .max_by_key(|(pattern, _)| pattern.len())
            .map(|(_, price)| *price)
    }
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
mod tests {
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
