//! The part of a cap and of a user's limit that another cluster holds for one call.

use kgents_ports::Available;
use kgents_ports::delegation::{Amount, Reserved};
use kgents_ports::principal::Principal;

/// What another cluster may spend for one call.
pub(crate) struct Share {
    pub of_cap: Option<Reserved>,
    /// The user who has a limit, and the part of it that the call got.
    pub of_limit: Option<(Principal, Amount)>,
    pub sent_ms: u64,
}

/// The part of a user's limit for one more call, while other calls hold the parts `held`. The first
/// gets half, the second a sixth, the third a twelfth, so that many parallel calls get a usable part.
pub(crate) fn part_of_limit(limit: Available, held: &[Amount]) -> Amount {
    let divisor = held.len() as u64 + 2;
    let part = |left: u64, of: fn(&Amount) -> u64| {
        held.iter().map(of).fold(left, u64::saturating_sub) / divisor
    };
    Amount {
        tokens: match limit.tokens {
            u64::MAX => u64::MAX,
            left => part(left, |held| held.tokens),
        },
        cost_micros: limit
            .cost_micros
            .map_or(u64::MAX, |left| part(left, |held| held.cost_micros)),
        ..Amount::UNLIMITED
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parallel_calls_get_usable_parts_that_stay_within_the_limit() {
        let limit = Available {
            tokens: 1_200_000,
            cost_micros: None,
        };
        let mut held = Vec::new();
        for _ in 0..20 {
            held.push(part_of_limit(limit, &held));
        }
        let tokens: Vec<u64> = held.iter().map(|part| part.tokens).collect();
        assert_eq!(tokens[..3], [600_000, 200_000, 100_000]);
        assert!(tokens[19] > 2500, "{tokens:?}");
        assert!(tokens.iter().sum::<u64>() <= limit.tokens);
        assert!(held.iter().all(|part| part.cost_micros == u64::MAX));
    }
}
