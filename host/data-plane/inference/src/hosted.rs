//! Estimates what a call's hosted tools will use, which its request does not show.
//!
//! The estimate starts high, and follows the usage of the caller's earlier calls with the same tools
//! and instructions. It is in memory, so a restart begins high again.
//!
//! INVARIANT: the estimate only makes a call wait for other calls. It never refuses a call that runs
//! alone, and never lowers an output cap.

use kgents_ports::{Available, Reservation};
use quick_cache::sync::Cache;

use crate::bill::Used;
use crate::candidates::Candidate;
use crate::features::TOOL;
use crate::prefixes::Scope;
use crate::prompt::UNKNOWN_TOKENS;
use crate::request::{Mode, Request};

const HISTORIES_MAX: usize = 16_384;
/// The uses of a tool in a call that researches a question.
const FIRST_USES: u64 = 10;
/// After a smaller call, an estimate falls by at most this fraction.
const DECAY_DIVISOR: u64 = 4;
/// A shorter prompt is a question, for which the tool is offered. A longer one may be an agent's turn.
const TURN_TOKENS_MIN: u64 = 1024;
/// A turn reserves at least this fraction of the estimate, however rarely the tools ran.
const IDLE_DIVISOR_MAX: u64 = 16;
/// Tools reserve at most this fraction of the remaining balance. Calls without tools then still
/// run, and a second call with tools waits.
const BALANCE_DIVISOR: u64 = 2;

/// What the tools of earlier calls have used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct History {
    /// The input tokens of a call in which a tool ran, beyond its prompt.
    tokens: u64,
    /// The uses in such a call.
    uses: u64,
    /// The calls since then in which no tool ran.
    idle_calls: u64,
}

impl History {
    fn after_use(self, tokens: u64, uses: u64) -> Self {
        let decayed = |estimate: u64| estimate - estimate.div_ceil(DECAY_DIVISOR);
        Self {
            tokens: tokens.max(decayed(self.tokens)),
            uses: uses.max(decayed(self.uses)),
            idle_calls: 0,
        }
    }

    /// What a call is expected to use beyond its reservation.
    fn expected(self, request: &Request, candidate: &Candidate) -> Extra {
        let divisor = if candidate.estimate.tokens >= TURN_TOKENS_MIN {
            self.idle_calls.saturating_add(1).min(IDLE_DIVISOR_MAX)
        } else {
            1
        };
        let tokens = (self.tokens / divisor).saturating_sub(reserved_results(request, candidate));
        let uses = match request.features.tool_uses_max {
            // Other APIs charge one fee for each request.
            _ if !request.shows_tool_uses() => 0,
            0 => self.uses,
            _ if request.mode == Mode::WorstCase => 0,
            uses_max => self.uses.min(uses_max),
        };
        let fees = candidate
            .fees
            .iter()
            .filter(|(name, _)| name.starts_with(TOOL));
        let fee_micros = fees.map(|(_, fee)| *fee).max().unwrap_or(0);
        // The reservation has the first use.
        let fees_micros = fee_micros.saturating_mul((uses / divisor).saturating_sub(1));
        Extra {
            tokens,
            cost_micros: input_micros(request, candidate, tokens).saturating_add(fees_micros),
        }
    }
}

/// The tokens that a candidate's input has for the results of tools.
fn reserved_results(request: &Request, candidate: &Candidate) -> u64 {
    match request.mode {
        Mode::WorstCase => candidate.target.provider.context_tokens,
        Mode::Estimate => 0,
    }
}

/// The price of further input, which no cache has.
fn input_micros(request: &Request, candidate: &Candidate, tokens: u64) -> u64 {
    let provider = &candidate.target.provider;
    provider.price(&candidate.target.model).map_or(0, |price| {
        let factor = request.service.factor_max(provider, price) * candidate.price_factor;
        let prompt_tokens = candidate.input.saturating_add(tokens);
        let ceiling = price.ceiling(&request.features, prompt_tokens, 0.0);
        ceiling.times(factor).micros(tokens, 0)
    })
}

/// An addition to a reservation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Extra {
    tokens: u64,
    cost_micros: u64,
}

impl Extra {
    /// Adds as much of it as the balance allows. Returns whether only other calls' reservations
    /// keep the result from fitting.
    pub fn add_to(
        self,
        reservation: &mut Reservation,
        free: Available,
        unspent: Available,
    ) -> bool {
        if self == Self::default() || !fits(reservation, unspent) {
            return false;
        }
        let part = |balance: u64, reserved: u64| (balance - reserved) / BALANCE_DIVISOR;
        let cost_limit = unspent.cost_micros.unwrap_or(u64::MAX);
        reservation.tokens += self.tokens.min(part(unspent.tokens, reservation.tokens));
        reservation.cost_micros += self
            .cost_micros
            .min(part(cost_limit, reservation.cost_micros));
        !fits(reservation, free)
    }
}

fn fits(reservation: &Reservation, available: Available) -> bool {
    reservation.tokens <= available.tokens
        && available
            .cost_micros
            .is_none_or(|micros| reservation.cost_micros <= micros)
}

/// The histories, by caller, model and the hash of the tools and instructions.
pub(crate) struct HostedTools(Cache<(Scope, u64), History>);

impl HostedTools {
    pub fn new() -> Self {
        Self(Cache::new(HISTORIES_MAX))
    }

    /// What the tools of a call are expected to use beyond its reservation, whichever candidate answers.
    pub fn expected(&self, request: &Request, candidates: &[Candidate]) -> Extra {
        if !request.input.has_hosted_tool {
            return Extra::default();
        }
        let each = candidates.iter().map(|candidate| {
            self.history(request, candidate)
                .expected(request, candidate)
        });
        each.fold(Extra::default(), |most, extra| Extra {
            tokens: most.tokens.max(extra.tokens),
            cost_micros: most.cost_micros.max(extra.cost_micros),
        })
    }

    /// Learns from a call whose provider has reported its usage.
    pub fn record(&self, used: &Used<'_>) {
        let Used {
            request,
            candidate,
            meter,
            ..
        } = used;
        if !request.input.has_hosted_tool || used.is_estimate || used.usage.input == 0 {
            return;
        }
        let prompt = candidate
            .input
            .saturating_sub(reserved_results(request, candidate));
        let tokens = used.usage.plus(meter.images).input.saturating_sub(prompt);
        let uses = meter.uses.total();
        let history = self.history(request, candidate);
        // A chat completion shows a search only by more input than an estimate can miss.
        let history = if uses > 0 || tokens > (prompt / 2).max(UNKNOWN_TOKENS) {
            history.after_use(tokens, uses)
        } else {
            History {
                idle_calls: history.idle_calls.saturating_add(1),
                ..history
            }
        };
        self.0.insert(key(request, candidate), history);
    }

    fn history(&self, request: &Request, candidate: &Candidate) -> History {
        self.0.get(&key(request, candidate)).unwrap_or(History {
            tokens: candidate.target.provider.context_tokens,
            uses: FIRST_USES,
            idle_calls: 0,
        })
    }
}

fn key(request: &Request, candidate: &Candidate) -> (Scope, u64) {
    (candidate.scope.clone(), request.prompt.preamble_hash)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::candidates::tests::limit;

    #[test]
    fn an_estimate_rises_at_once_and_falls_slowly() {
        let history = History {
            tokens: 100_000,
            uses: 8,
            idle_calls: 3,
        };
        let after = |tokens, uses| {
            let history = history.after_use(tokens, uses);
            (history.tokens, history.uses, history.idle_calls)
        };
        assert_eq!(after(400_000, 30), (400_000, 30, 0));
        assert_eq!(after(2000, 1), (75_000, 6, 0));
    }

    #[test]
    fn tools_take_at_most_half_of_the_rest_and_wait_only_for_other_calls() {
        let extra = Extra {
            tokens: 1000,
            cost_micros: 1000,
        };
        // The free and the unspent amounts; the reservation, and whether the call waits.
        for (free, unspent, expected) in [
            (limit(9000, None), limit(9000, None), (1100, 1010, false)),
            (limit(500, Some(30)), limit(500, Some(30)), (300, 20, false)),
            (limit(100, Some(10)), limit(100, Some(10)), (100, 10, false)),
            (limit(200, None), limit(500, None), (300, 1010, true)),
            (
                limit(9000, Some(10)),
                limit(9000, Some(30)),
                (1100, 20, true),
            ),
            (limit(0, None), limit(99, None), (100, 10, false)),
        ] {
            let mut reservation = Reservation {
                tokens: 100,
                cost_micros: 10,
                ..Reservation::default()
            };
            let must_wait = extra.add_to(&mut reservation, free, unspent);
            let found = (reservation.tokens, reservation.cost_micros, must_wait);
            assert_eq!(found, expected, "{free:?} of {unspent:?}");
        }
    }
}
