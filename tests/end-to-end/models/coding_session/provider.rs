//! The provider's token counts, prefix cache and bill.

use serde_json::{Value, json};

use super::Api;
use super::script::{Encrypted, Tokenizer, Turn};

/// The price of one hosted search.
pub const SEARCH_FEE: f64 = 0.01;
/// The tokens that the chat template adds to each part of a prompt.
const PART_TOKENS: u64 = 4;
/// The cache holds whole blocks of this many tokens.
const CACHE_BLOCK_TOKENS: u64 = 128;

/// Prices per million tokens.
pub struct Prices {
    pub input: f64,
    pub cached_input: f64,
    /// For the part of a prompt that was not in the cache.
    pub cache_write: f64,
    pub output: f64,
}

impl Prices {
    /// The prices as mesh.yaml has them.
    pub fn settings(&self) -> Value {
        json!({
            "input": self.input, "cached_input": self.cached_input,
            "cache_write": self.cache_write, "output": self.output,
        })
    }
}

/// The tokens of one call.
#[derive(Debug)]
pub struct Usage {
    pub cached: u64,
    /// The rest of the prompt.
    pub written: u64,
    /// The results of this call's searches, which count as input.
    pub found: u64,
    pub searches: u64,
    pub output: u64,
}

impl Usage {
    pub fn context(&self) -> u64 {
        self.cached + self.written
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Bill {
    pub calls: usize,
    pub tokens: u64,
    pub cost: f64,
}

#[derive(Default)]
pub struct Provider {
    pub bill: Bill,
    /// The parts of the last prompt, and the tokens of each.
    cache: Vec<(Value, u64)>,
}

impl Provider {
    /// Counts and bills a call. An interrupted one pays for its input and the output so far.
    pub fn serve<A: Api>(&mut self, turn: &Turn, request: Value) -> Usage {
        let cap = request[A::CAP_FIELD].as_u64().unwrap_or(u64::MAX);
        let prompt = A::prompt(request);
        let pairs = self.cache.iter().zip(&prompt);
        let hits = pairs.take_while(|((old, _), new)| old == *new).count();
        self.cache
            .truncate(if turn.has_cold_cache { 0 } else { hits });
        let cached = self.cached_tokens() / CACHE_BLOCK_TOKENS * CACHE_BLOCK_TOKENS;
        for part in prompt.into_iter().skip(self.cache.len()) {
            let tokens = PART_TOKENS + count(A::TOKENIZER, &part);
            self.cache.push((part, tokens));
        }
        let usage = Usage {
            cached,
            written: self.cached_tokens() - cached,
            found: turn.search.as_ref().map_or(0, |results| results.tokens),
            searches: turn.search.is_some().into(),
            output: turn.output_tokens(A::TOKENIZER).min(cap),
        };
        let micros = usage.cached as f64 * A::PRICES.cached_input
            + usage.written as f64 * A::PRICES.cache_write
            + usage.found as f64 * A::PRICES.input
            + usage.output as f64 * A::PRICES.output;
        self.bill.calls += 1;
        self.bill.tokens += usage.context() + usage.found + usage.output;
        self.bill.cost += micros / 1e6 + usage.searches as f64 * SEARCH_FEE;
        usage
    }

    fn cached_tokens(&self) -> u64 {
        self.cache.iter().map(|(_, tokens)| tokens).sum()
    }
}

/// Counts what a model reads of a part: its text after decryption, without ids and JSON syntax.
fn count(tokenizer: Tokenizer, part: &Value) -> u64 {
    let field = |(name, value): (&String, &Value)| match name.as_str() {
        "encrypted_content" | "signature" => Encrypted::tokens_in(value.as_str().unwrap()),
        "id" | "call_id" | "tool_use_id" | "type" | "status" => 0,
        _ => count(tokenizer, value),
    };
    match part {
        Value::String(text) => tokenizer.count(text),
        Value::Array(parts) => parts.iter().map(|part| count(tokenizer, part)).sum(),
        Value::Object(fields) => fields.iter().map(field).sum(),
        _ => 1,
    }
}
