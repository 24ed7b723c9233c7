//! Breaks an account's tokens and cost down by caller, model and provider.

use kgents_budget::{Account, ModelUsage};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The parts of an account's usage in its current window. They add up to its tokens and its cost.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct Breakdown {
    /// The model calls, by falling cost and then tokens.
    pub rows: Vec<BreakdownRow>,
    /// The tokens in no row, such as those of agents and of calls that a crash cut off.
    pub other_tokens: u64,
    /// The cost in no row.
    pub other_cost: f64,
}

/// The model calls with the same caller, model and provider. Grouping removes two of those names.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct BreakdownRow {
    /// The caller, named as in the top consumers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<String>,
    /// The model, also if it was called by an alias.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub model: Option<String>,
    /// The provider that was called last.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub provider: Option<String>,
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
    /// The cost, in the currency of the prices.
    pub cost: f64,
    /// The streams that had a first token.
    pub streams: u64,
    /// Their mean time to the first token; absent without streams.
    pub mean_first_token_ms: Option<f64>,
}

impl Breakdown {
    pub(crate) fn of(account: &Account) -> Self {
        let usage = account.models.as_slice();
        let tokens = usage.iter().map(ModelUsage::tokens);
        let micros = usage.iter().map(|row| row.cost_micros);
        Self {
            rows: sorted(usage.iter().map(BreakdownRow::of).collect()),
            other_tokens: tokens.fold(account.spent, u64::saturating_sub),
            other_cost: micros.fold(account.cost_spent, u64::saturating_sub) as f64 / 1e6,
        }
    }

    /// Keeps only the name that `field` selects, and merges the rows in which it is equal.
    pub fn group_by(&mut self, field: impl Fn(&mut BreakdownRow) -> &mut Option<String>) {
        let mut groups = std::collections::BTreeMap::new();
        for mut row in std::mem::take(&mut self.rows) {
            let name = field(&mut row).take();
            row.caller = None;
            row.model = None;
            row.provider = None;
            field(&mut row).clone_from(&name);
            groups
                .entry(name)
                .and_modify(|sum: &mut BreakdownRow| sum.add(&row))
                .or_insert(row);
        }
        self.rows = sorted(groups.into_values().collect());
    }
}

impl BreakdownRow {
    fn of(usage: &ModelUsage) -> Self {
        Self {
            caller: Some(usage.caller.clone()),
            model: Some(usage.model.clone()),
            provider: Some(usage.provider.clone()),
            calls: usage.calls,
            failed_calls: usage.failed_calls,
            input_tokens: usage.input_tokens,
            cached_input_tokens: usage.cached_input_tokens,
            output_tokens: usage.output_tokens,
            estimated_tokens: usage.estimated_tokens,
            cost: usage.cost_micros as f64 / 1e6,
            streams: usage.streams,
            mean_first_token_ms: mean(usage.first_token_ms_sum as f64, usage.streams),
        }
    }

    fn add(&mut self, other: &Self) {
        let total_ms = |row: &Self| row.mean_first_token_ms.unwrap_or(0.0) * row.streams as f64;
        let sum_ms = total_ms(self) + total_ms(other);
        for (sum, amount) in [
            (&mut self.calls, other.calls),
            (&mut self.failed_calls, other.failed_calls),
            (&mut self.input_tokens, other.input_tokens),
            (&mut self.cached_input_tokens, other.cached_input_tokens),
            (&mut self.output_tokens, other.output_tokens),
            (&mut self.estimated_tokens, other.estimated_tokens),
            (&mut self.streams, other.streams),
        ] {
            *sum = sum.saturating_add(amount);
        }
        // Costs are whole millionths, so rounding removes only the error of the addition.
        self.cost = ((self.cost + other.cost) * 1e6).round() / 1e6;
        self.mean_first_token_ms = mean(sum_ms, self.streams);
    }
}

fn mean(sum: f64, count: u64) -> Option<f64> {
    (count > 0).then_some(sum / count as f64)
}

fn sorted(mut rows: Vec<BreakdownRow>) -> Vec<BreakdownRow> {
    let tokens = |row: &BreakdownRow| {
        row.input_tokens
            .saturating_add(row.cached_input_tokens)
            .saturating_add(row.output_tokens)
    };
    rows.sort_by(|a, b| b.cost.total_cmp(&a.cost).then(tokens(b).cmp(&tokens(a))));
    rows
}
