//! Decides whether a call needs an output cap, or must wait for other calls' reservations. Pure.

use kgents_ports::{Available, Balance};

use crate::candidates::Candidate;
use crate::request::{Mode, Request};

/// A cap that the mesh adds is at least this, if the budget has it. Few answers are longer, and
/// most hosted models accept it.
const ADDED_CAP_MIN: u64 = 16_384;
/// Above that, it takes this fraction of what is free, so that other calls can run meanwhile.
const ADDED_CAP_DIVISOR: u64 = 4;
/// Under a request's cap, a call waits for its siblings rather than take a lower cap than this.
const SHARE_MIN: u64 = 1024;

/// The balance of a call whose own callers hold reservations in it. Those cannot end before it
/// does. So it waits for tokens only while most are reserved, and only if it `may_wait`.
pub(crate) fn below_callers(mut balance: Balance, may_wait: bool) -> Balance {
    if !may_wait || balance.free.tokens >= balance.unspent.tokens / 2 {
        balance.unspent.tokens = balance.free.tokens;
    }
    balance
}

/// What to reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Plan {
    /// The most output per choice that the budget allows, if the call could generate more.
    pub limit: Option<u64>,
    /// Whether only other calls' reservations keep it from running.
    pub must_wait: bool,
}

/// Plans a call. `has_waited` allows a cap for a call without one, although the budget alone would
/// not need it. If the call cannot run at all, the plan is its smallest form, which the ledger
/// refuses with the reason. `request_cap` is the part of `balance` that a request's cap sets.
pub(crate) fn plan(
    request: &Request,
    candidates: &[Candidate],
    balance: Balance,
    request_cap: Option<Balance>,
    has_waited: bool,
) -> Plan {
    let each = candidates.iter();
    let wanted = each
        .clone()
        .map(|it| longest(request, it))
        .max()
        .unwrap_or(0);
    let fits = |available| {
        each.clone()
            .map(|it| affordable(request, it, available))
            .min()
            .flatten()
    };
    let now = fits(balance.free);
    let later = fits(balance.unspent);
    let is_uncapped = request.cap().is_none()
        && each
            .clone()
            .any(|it| it.target.provider.default_cap.is_none());
    let needed = if now >= Some(wanted) || (later >= Some(wanted) && !has_waited) {
        wanted
    } else if is_uncapped {
        (now.unwrap_or(0) / ADDED_CAP_DIVISOR)
            .max(ADDED_CAP_MIN)
            .min(later.unwrap_or(0))
    } else {
        later.unwrap_or(0)
    };
    // A cap that the mesh chooses leaves half of the request's cap to the call's siblings. A call that
    // has waited for a sibling takes such a cap too, since it would otherwise be refused.
    let share = request_cap
        .filter(|cap| {
            is_uncapped || needed < wanted || (has_waited && fits(cap.free) < Some(wanted))
        })
        .map(|cap| {
            let half = |available| fits(available).unwrap_or(0) / 2;
            half(cap.free).max(half(cap.unspent).min(SHARE_MIN))
        });
    let needed = needed.min(share.unwrap_or(u64::MAX));
    let needed = needed.max(request.cap_min()).min(wanted);
    Plan {
        limit: (needed < wanted).then_some(needed),
        must_wait: now < Some(needed) && later >= Some(needed),
    }
}

/// The upper bound on a candidate's output tokens, under the budget's `limit` per choice.
pub(crate) fn output(request: &Request, candidate: &Candidate, limit: Option<u64>) -> u64 {
    let cap = longest(request, candidate).min(limit.unwrap_or(u64::MAX));
    (cap + request.predicted) * request.choices
}

/// The cap that the mesh must send to a candidate in place of the caller's, if any.
pub(crate) fn imposed(request: &Request, candidate: &Candidate, limit: Option<u64>) -> Option<u64> {
    let default = candidate.target.provider.default_cap;
    let lowered = limit.filter(|limit| *limit < longest(request, candidate));
    let cap = lowered.or(default.filter(|_| request.takes_cap() && request.cap().is_none()));
    cap.map(|cap| cap.min(request.lowest_cap))
}

/// The longest answer if the budget allows any.
fn longest(request: &Request, candidate: &Candidate) -> u64 {
    let provider = &candidate.target.provider;
    let cap = request
        .cap()
        .or(provider.default_cap.filter(|_| request.takes_cap()))
        .unwrap_or(match request.mode {
            // A compaction takes no cap, and writes a summary.
            Mode::Estimate if !request.takes_cap() => provider.output_tokens.min(ADDED_CAP_MIN),
            _ => provider.output_tokens,
        });
    if request.generates() { cap } else { 0 }
}

/// The highest cap that fits; `None` if the input alone does not.
fn affordable(request: &Request, candidate: &Candidate, available: Available) -> Option<u64> {
    let input = candidate.input.saturating_add(candidate.allowance);
    let mut output = available.tokens.checked_sub(input)?;
    if let Some(free) = available.cost_micros {
        let left = free.checked_sub(candidate.ceiling.micros(input, 0))?;
        if candidate.ceiling.output > 0.0 {
            // One millionth less, for the rounding.
            output = output.min((left.saturating_sub(1) as f64 / candidate.ceiling.output) as u64);
        }
    }
    (output / request.choices).checked_sub(request.predicted)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::candidates::tests::{limit, only};
    use crate::provider::tests::provider;
    use crate::request::tests::request;
    use kgents_types::InferenceApi;
    use serde_json::json;

    #[test]
    fn a_cap_changes_only_for_the_budget_and_never_for_other_reservations() {
        let capped = json!({"max_tokens": 500});
        let uncapped = json!({});
        let thinking = json!({"max_tokens": 5000, "thinking": {"budget_tokens": 2000}});
        // The body, the free and unspent tokens beyond the input, whether it has waited; the plan.
        #[rustfmt::skip]
        let cases = [
            (&capped, 500, 500, false, None, false),
            (&capped, 100, 900, true, None, true),
            (&capped, 100, 300, false, Some(300), true),
            (&capped, 300, 300, false, Some(300), false),
            (&capped, 3, 3, false, Some(16), false),
            (&thinking, 1000, 1000, false, Some(2001), false),
            (&json!({"max_tokens": 500, "n": 2}), 300, 300, false, Some(150), false),
            (&uncapped, 128_000, 128_000, false, None, false),
            (&uncapped, 100_000, 900_000, false, None, true),
            (&uncapped, 100_000, 900_000, true, Some(25_000), false),
            (&uncapped, 9000, 900_000, true, Some(16_384), true),
            (&uncapped, 40_000, 40_000, false, Some(16_384), false),
            (&uncapped, 9000, 9000, false, Some(9000), false),
        ];
        for (body, free, unspent, has_waited, expected, must_wait) in cases {
            let request = request(InferenceApi::Chat, body.clone());
            let candidates = [only(&request, provider("p"))];
            let beyond_input = |tokens: u64| limit(tokens + candidates[0].input, None);
            let balance = Balance {
                free: beyond_input(free),
                unspent: beyond_input(unspent),
            };
            let found = plan(&request, &candidates, balance, None, has_waited);
            assert_eq!(
                found,
                Plan {
                    limit: expected,
                    must_wait
                },
                "{body} {free} {unspent}"
            );
        }
    }

    #[test]
    fn under_a_requests_cap_a_call_leaves_half_unless_its_own_cap_fits() {
        // The body, the free and unspent tokens of the request's cap; the plan.
        #[rustfmt::skip]
        let cases = [
            (json!({}), 15_000, 15_000, Some(7500), false),
            (json!({}), 7000, 15_000, Some(3500), false),
            (json!({}), 900, 15_000, Some(1024), true),
            (json!({}), 130_000, 130_000, Some(65_000), false),
            (json!({}), 900_000, 900_000, None, false),
            (json!({"max_tokens": 32_000}), 15_000, 15_000, Some(7500), false),
            (json!({"max_tokens": 12_000}), 15_000, 15_000, None, false),
        ];
        for (body, free, unspent, expected, must_wait) in cases {
            let request = request(InferenceApi::Chat, body.clone());
            let candidates = [only(&request, provider("p"))];
            let [free, unspent] =
                [free, unspent].map(|it: u64| limit(it + candidates[0].input, None));
            let cap = Balance { free, unspent };
            let found = plan(&request, &candidates, cap, Some(cap), false);
            assert_eq!(
                (found.limit, found.must_wait),
                (expected, must_wait),
                "{body} {free:?}"
            );
        }
    }

    #[test]
    fn a_call_whose_sibling_keeps_most_of_the_requests_cap_waits_and_then_takes_a_share() {
        let request = request(InferenceApi::Chat, json!({"max_tokens": 32_000}));
        let candidates = [only(&request, provider("p"))];
        let [free, unspent] = [8000, 40_000].map(|it: u64| limit(it + candidates[0].input, None));
        let cap = Balance { free, unspent };
        let plans = [false, true].map(|waited| plan(&request, &candidates, cap, Some(cap), waited));
        assert_eq!(
            plans.map(|it| (it.limit, it.must_wait)),
            [(None, true), (Some(4000), false)]
        );
    }

    #[test]
    fn a_compaction_gets_no_cap_and_reserves_the_longest_answer() {
        let request = request(InferenceApi::Compact, json!({"max_tokens": 5}));
        let mut capping = provider("p");
        capping.default_cap = Some(7);
        let candidates = [only(&request, capping)];
        let free = limit(9000, None);
        let balance = Balance {
            free,
            unspent: free,
        };
        assert_eq!(plan(&request, &candidates, balance, None, true).limit, None);
        assert_eq!(imposed(&request, &candidates[0], None), None);
        assert_eq!(output(&request, &candidates[0], None), 128_000);
    }

    #[test]
    fn a_cost_limit_lowers_the_cap_too() {
        let request = request(InferenceApi::Chat, json!({}));
        let candidates = [only(&request, provider("p"))];
        let free = limit(u64::MAX, Some(candidates[0].input + 401));
        let balance = Balance {
            free,
            unspent: free,
        };
        assert_eq!(
            plan(&request, &candidates, balance, None, false).limit,
            Some(100)
        );
    }
}
