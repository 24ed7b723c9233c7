//! How full a budget is, and a linear forecast for the end of its window.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Account;

/// The share of a window that must pass before a forecast: 72 minutes of a day, or 36 hours of a
/// month. Before that, one call would be multiplied by more than 20.
const ELAPSED_SHARE_MIN: f64 = 0.05;

/// A budget's usage at the end of its window, if its mean rate so far continues.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "BudgetForecast")]
pub struct Forecast {
    /// The end of the window, in milliseconds since the epoch.
    pub at_ms: u64,
    /// The tokens by then. It can exceed the limit.
    pub tokens: u64,
    /// The cost by then.
    pub cost: f64,
    /// When the first limit is reached: now if it has been, and null if none is before `at_ms`.
    pub exhausted_at_ms: Option<u64>,
}

/// The larger of the used shares of tokens and of money. At 1.0 or more, a limit is used up.
pub fn used_share((tokens, cost): (u64, u64), (limit, cost_limit): (u64, Option<u64>)) -> f64 {
    let of_cost = match cost_limit {
        None => 0.0,
        Some(0) => 1.0,
        Some(limit) => cost as f64 / limit as f64,
    };
    of_cost.max(tokens as f64 / limit.max(1) as f64)
}

impl Account {
    /// The [`used_share`] of its limits.
    pub fn used_share(&self) -> f64 {
        let limits = (self.allocated(), self.terms.cost_micros);
        used_share((self.spent, self.cost_spent), limits)
    }

    /// When its window began; `None` if it never resets.
    pub fn window_start_ms(&self, now_ms: u64) -> Option<u64> {
        self.window
            .start_ms(self.terms.time_zone.as_deref(), now_ms)
    }

    /// The forecast; `None` if it never resets, and in the first 5 % of a window.
    pub fn forecast(&self, now_ms: u64) -> Option<Forecast> {
        let elapsed_ms = now_ms.checked_sub(self.window_start_ms(now_ms)?)? as f64;
        let remaining_ms = self.remaining_ms(now_ms)?;
        let elapsed = elapsed_ms / (elapsed_ms + remaining_ms as f64);
        let used = self.used_share();
        (elapsed >= ELAPSED_SHARE_MIN).then(|| Forecast {
            at_ms: now_ms.saturating_add(remaining_ms),
            tokens: (self.spent as f64 / elapsed).round() as u64,
            cost: (self.cost_spent as f64 / elapsed).round() / 1e6,
            exhausted_at_ms: (used > elapsed)
                .then(|| now_ms.saturating_add((elapsed_ms / used - elapsed_ms).round() as u64)),
        })
    }
}

#[cfg(test)]
mod tests {
    use crate::{Account, Window};

    const HOUR_MS: u64 = 3_600_000;

    /// The forecast's hour, tokens, cost and hour of exhaustion, with limits of 1,000 tokens and 10.
    fn check(window: Window, spent: (u64, u64), hour: u64) -> Option<(u64, u64, f64, Option<u64>)> {
        let mut account = Account::new(window);
        account.grant(Some(1000));
        account.terms.cost_micros = Some(10_000_000);
        account.spent = spent.0;
        account.cost_spent = spent.1 * 1_000_000;
        let it = account.forecast(hour * HOUR_MS)?;
        let exhausted = it.exhausted_at_ms.map(|ms| ms / HOUR_MS);
        Some((it.at_ms / HOUR_MS, it.tokens, it.cost, exhausted))
    }

    #[test]
    fn a_forecast_extends_the_mean_rate_to_the_end_of_the_window() {
        for (window, spent, hour, expected) in [
            (Window::Day, (0, 0), 6, Some((24, 0, 0.0, None))),
            (Window::Day, (100, 1), 6, Some((24, 400, 4.0, None))),
            (Window::Day, (250, 0), 6, Some((24, 1000, 0.0, None))),
            (Window::Day, (500, 1), 30, Some((48, 2000, 4.0, Some(36)))),
            (Window::Day, (100, 4), 6, Some((24, 400, 16.0, Some(15)))),
            (Window::Day, (3000, 0), 6, Some((24, 12000, 0.0, Some(6)))),
            (Window::Month, (20, 0), 48, Some((744, 310, 0.0, None))),
            (Window::Day, (500, 0), 0, None),
            (Window::Day, (500, 0), 1, None),
            (Window::Month, (500, 0), 24, None),
            (Window::Total, (500, 0), 6, None),
        ] {
            assert_eq!(check(window, spent, hour), expected, "{spent:?} at {hour}");
        }
    }
}
