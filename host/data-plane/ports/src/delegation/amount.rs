//! Calls, tokens and money, and the header that caps them.

use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};
use serde::{Deserialize, Serialize};

/// The request header in which a caller caps its request, such as `tokens=5000,cost=0.5,calls=20`.
pub const CAP_HEADER: &str = "x-kgents-cap";
/// Any cap from here on means none. Sums and halves of [`Amount::UNLIMITED`] stay above it.
pub(super) const LIMIT_MAX: u64 = 1 << 53;

/// Calls, tokens and money.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Amount {
    /// Calls of agents, tools and models.
    pub calls: u64,
    /// Tokens.
    pub tokens: u64,
    /// Money, in millionths of the currency.
    pub cost_micros: u64,
}

impl Amount {
    /// No cap.
    pub const UNLIMITED: Self = Self {
        calls: u64::MAX,
        tokens: u64::MAX,
        cost_micros: u64::MAX,
    };

    /// Parses the value of [`CAP_HEADER`].
    ///
    /// # Errors
    /// `InvalidParams`, naming the part that is wrong.
    pub fn parse(text: &str) -> Result<Self, Failure> {
        text.split(',').try_fold(Self::UNLIMITED, |cap, part| {
            let one = Self::parse_part(part).ok_or_else(|| {
                let message = format!("`{CAP_HEADER}` has the invalid part `{}`", clip(part, 64));
                Failure::new(FailureKind::InvalidParams, message)
                    .hint("write one or more of `calls=20,tokens=5000,cost=0.5`")
            })?;
            Ok(cap.zip(one, u64::min))
        })
    }

    fn parse_part(part: &str) -> Option<Self> {
        let (name, value) = part.split_once('=')?;
        let mut cap = Self::UNLIMITED;
        let value = value.trim();
        match name.trim() {
            "calls" => cap.calls = value.parse().ok()?,
            "tokens" => cap.tokens = value.parse().ok()?,
            "cost" => {
                let cost = value.parse().ok();
                let cost: f64 = cost.filter(|cost: &f64| cost.is_finite() && *cost >= 0.0)?;
                cap.cost_micros = (cost * 1e6).round() as u64;
            }
            _ => return None,
        }
        Some(cap)
    }

    /// Its money, unless that is unlimited.
    pub fn cost_limit(self) -> Option<u64> {
        (self.cost_micros < LIMIT_MAX).then_some(self.cost_micros)
    }

    /// Combines two amounts part by part.
    #[must_use]
    pub fn zip(self, other: Self, combine: impl Fn(u64, u64) -> u64) -> Self {
        Self {
            calls: combine(self.calls, other.calls),
            tokens: combine(self.tokens, other.tokens),
            cost_micros: combine(self.cost_micros, other.cost_micros),
        }
    }

    /// Whether no part of it is lower than that of `other`.
    pub fn covers(self, other: Self) -> bool {
        self.zip(other, u64::min) == other
    }
}
