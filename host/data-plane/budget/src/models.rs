//! An account's model calls in its current window, by caller, model and provider.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

/// The most rows with a successful call in one account. It bounds memory and checkpoints.
const ROWS_MAX: usize = 1000;
/// The most rows with only failed calls. They have a limit of their own, because any text can match
/// a provider's patterns.
const FAILED_ROWS_MAX: usize = 100;
/// The caller and model of calls beyond those limits.
const OTHERS: &str = "(others)";
/// The caller of the cost that an account counts for accounts with an allocation.
const ALLOCATED: &str = "(allocated)";

/// The sums over model calls with the same caller, model and provider.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ModelUsage {
    /// The consumer of the reservations.
    pub caller: String,
    /// The model, also if it was called by an alias.
    pub model: String,
    /// The provider that was called last.
    pub provider: String,
    /// All calls.
    pub calls: u64,
    /// The calls that failed or were cancelled.
    pub failed_calls: u64,
    /// Input tokens that were not read from the provider's cache.
    pub input_tokens: u64,
    /// Input tokens that were.
    pub cached_input_tokens: u64,
    /// Output tokens.
    pub output_tokens: u64,
    /// The part of all these tokens that the mesh estimated.
    pub estimated_tokens: u64,
    /// Money, in millionths.
    pub cost_micros: u64,
    /// The streams that had a first token.
    pub streams: u64,
    /// The sum of their times to the first token.
    pub first_token_ms_sum: u64,
}

impl ModelUsage {
    /// The input, cached input and output tokens together.
    pub const fn tokens(&self) -> u64 {
        self.input_tokens
            .saturating_add(self.cached_input_tokens)
            .saturating_add(self.output_tokens)
    }

    /// The same cost for the source of an allocation, which counts no tokens and no consumers.
    pub(super) fn cost_only(&self) -> Self {
        Self {
            caller: ALLOCATED.to_owned(),
            model: self.model.clone(),
            provider: self.provider.clone(),
            calls: self.calls,
            failed_calls: self.failed_calls,
            cost_micros: self.cost_micros,
            ..Self::default()
        }
    }

    fn key(&self) -> [&str; 3] {
        [&self.caller, &self.model, &self.provider]
    }

    const fn has_success(&self) -> bool {
        self.calls > self.failed_calls
    }

    fn add(&mut self, other: &Self) {
        for (sum, amount) in [
            (&mut self.calls, other.calls),
            (&mut self.failed_calls, other.failed_calls),
            (&mut self.input_tokens, other.input_tokens),
            (&mut self.cached_input_tokens, other.cached_input_tokens),
            (&mut self.output_tokens, other.output_tokens),
            (&mut self.estimated_tokens, other.estimated_tokens),
            (&mut self.cost_micros, other.cost_micros),
            (&mut self.streams, other.streams),
            (&mut self.first_token_ms_sum, other.first_token_ms_sum),
        ] {
            *sum = sum.saturating_add(amount);
        }
    }
}

/// The rows of one account. They are copied on write, so cloning an account does not copy them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct ModelRows(Arc<Vec<ModelUsage>>);

impl FromIterator<ModelUsage> for ModelRows {
    /// The rows must be sorted.
    fn from_iter<T: IntoIterator<Item = ModelUsage>>(rows: T) -> Self {
        Self(Arc::new(rows.into_iter().collect()))
    }
}

impl ModelRows {
    /// The rows, sorted by caller, model and provider.
    pub fn as_slice(&self) -> &[ModelUsage] {
        self.0.as_slice()
    }

    pub(super) fn of_caller<'a>(&'a self, caller: &'a str) -> impl Iterator<Item = &'a ModelUsage> {
        self.0.iter().filter(move |row| row.caller == caller)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds a call to its row, or to its provider's `(others)` if no further row is allowed.
    pub(super) fn count(&mut self, call: &ModelUsage) {
        if self.position(call).is_ok() || self.has_room_for(call) {
            self.add(call);
        } else {
            self.add(&ModelUsage {
                caller: OTHERS.to_owned(),
                model: OTHERS.to_owned(),
                ..call.clone()
            });
        }
    }

    fn has_room_for(&self, call: &ModelUsage) -> bool {
        let successful = self.0.iter().filter(|row| row.has_success()).count();
        successful < ROWS_MAX && (call.has_success() || self.0.len() - successful < FAILED_ROWS_MAX)
    }

    fn position(&self, call: &ModelUsage) -> Result<usize, usize> {
        self.0.binary_search_by(|row| row.key().cmp(&call.key()))
    }

    fn add(&mut self, call: &ModelUsage) {
        let position = self.position(call);
        let rows = Arc::make_mut(&mut self.0);
        match position {
            Ok(index) => {
                if let Some(row) = rows.get_mut(index) {
                    row.add(call);
                }
            }
            Err(index) => rows.insert(index, call.clone()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(model: &str, failed_calls: u64) -> ModelUsage {
        ModelUsage {
            caller: "ada".into(),
            model: model.into(),
            provider: "local".into(),
            calls: 1,
            failed_calls,
            output_tokens: 7,
            ..ModelUsage::default()
        }
    }

    #[test]
    fn model_rows_are_bounded_and_failed_calls_take_no_room_from_others() {
        let mut rows = ModelRows::default();
        for failed_calls in [1, 0] {
            for number in 0..2 * ROWS_MAX {
                rows.count(&call(&format!("m-{failed_calls}-{number}"), failed_calls));
            }
        }
        rows.count(&call("m-0-0", 1));
        let named = |prefix: &str| {
            let all = rows.as_slice().iter();
            all.filter(|row| row.model.starts_with(prefix)).count()
        };
        assert_eq!(
            [named("m-0-"), named("m-1-"), named(OTHERS)],
            [ROWS_MAX, FAILED_ROWS_MAX, 1]
        );
        let first = &rows.as_slice()[rows.position(&call("m-0-0", 0)).unwrap()];
        assert_eq!((first.calls, first.failed_calls), (2, 1));
        let tokens: u64 = rows.as_slice().iter().map(ModelUsage::tokens).sum();
        assert_eq!(tokens, 7 * (4 * ROWS_MAX as u64 + 1));
    }
}
