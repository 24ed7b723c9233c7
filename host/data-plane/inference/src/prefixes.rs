//! Estimates a request's input from the usage that its provider reported for the same prefix.
//!
//! The records are per caller, provider and model, so no caller learns of another's prompts. They
//! are in memory: after a restart, the first call of a session has only the rough count.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::{Duration, Instant};

use quick_cache::Weighter;
use quick_cache::sync::Cache;

use crate::prompt::{Mark, Prompt};
use crate::usage::Usage;

/// The prompts kept for one scope: the parallel sessions of one caller.
const PROMPTS_MAX: usize = 64;
const SCOPES: usize = 1024;
const BYTES_MAX: u64 = 32 << 20;
/// How long providers usually keep an unused prefix in their cache.
const CACHED_FOR: Duration = Duration::from_secs(600);
/// Providers cache no shorter prefix.
const CACHED_TOKENS_MIN: u64 = 1024;
/// After a hit, so many misses in a row show that a provider has no cache. One is only an eviction.
const MISSES_AFTER_HIT: u8 = 2;
/// A report on a prompt this short corrects new text by half, since it is mostly the chat template.
const DAMPING_TOKENS: u64 = 2000;
/// No tokenizer differs more from the rough count.
const SCALE_MAX: f64 = 2.0;

/// A caller, a provider and a model.
pub(crate) type Scope = (String, String, String);

/// An earlier call.
struct Seen {
    prompt: Prompt,
    /// The rough count, and the provider's.
    counted: u64,
    reported: u64,
    /// The provider is expected to read this prompt from its cache, until it misses this often.
    misses_left: u8,
    at: Instant,
}

/// The input that a request refers to but does not contain.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stored {
    /// The recorded size of the response that it continues.
    pub continued: u64,
    /// A rough count of all else.
    pub other: u64,
}

/// The estimated input of a call.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Estimate {
    pub tokens: u64,
    /// The part of `tokens` that no provider has counted yet.
    pub fresh: u64,
    /// The part of `tokens` that the provider probably reads from its cache.
    pub cached: u64,
    counted: u64,
    /// Whether the provider has seen enough of it, lately, to have it in its cache.
    is_warm: bool,
    misses_left: u8,
    /// The estimate without a continued response, if it has one.
    own: Option<u64>,
}

/// The earlier call that is most like a request.
#[derive(Clone, Default)]
pub(crate) struct Precedent(Option<(Arc<Seen>, u64)>);

impl Precedent {
    pub fn estimate(&self, prompt: &Prompt, stored: Stored, now: Instant) -> Estimate {
        let counted = prompt.tokens.saturating_add(stored.other);
        let mut known = 0;
        let mut fresh = counted;
        let mut is_recent = false;
        let mut misses_left = 1;
        if let Some((seen, shared)) = &self.0 {
            let ratio = |above: u64, below: u64| above as f64 / below.max(1) as f64;
            // A follow-up's input is new to the model, even if an earlier request had the same.
            let shared = match stored.continued {
                0 => *shared,
                _ => prompt.preamble.min(*shared),
            };
            // Stored items are taken to lie evenly in the prompt.
            let shared = (shared as f64 * ratio(counted, prompt.tokens)).min(seen.counted as f64);
            let damped = |tokens: u64| tokens.saturating_add(DAMPING_TOKENS);
            let scale = ratio(damped(seen.reported), damped(seen.counted));
            known = (shared * ratio(seen.reported, seen.counted)) as u64;
            fresh = ((counted as f64 - shared) * scale.clamp(1.0 / SCALE_MAX, SCALE_MAX)) as u64;
            is_recent = now - seen.at < CACHED_FOR;
            misses_left = seen.misses_left;
        }
        // A continued response already has the instructions and tools that the request repeats.
        let earlier = known.max(stored.continued);
        let is_warm = (is_recent || stored.continued > 0) && earlier >= CACHED_TOKENS_MIN;
        let is_cached = is_warm && misses_left > 0;
        Estimate {
            tokens: earlier.saturating_add(fresh),
            fresh,
            cached: if is_cached { earlier } else { 0 },
            counted,
            is_warm,
            misses_left,
            own: (stored.continued > 0).then_some(known.saturating_add(fresh)),
        }
    }
}

#[derive(Clone)]
struct Bytes;

impl Weighter<Scope, Arc<VecDeque<Arc<Seen>>>> for Bytes {
    fn weight(&self, _: &Scope, prompts: &Arc<VecDeque<Arc<Seen>>>) -> u64 {
        let bytes =
            |seen: &Arc<Seen>| size_of::<Seen>() + seen.prompt.marks.len() * size_of::<Mark>();
        (size_of::<Scope>() + prompts.iter().map(bytes).sum::<usize>()) as u64
    }
}

/// The latest prompts of each scope, newest first.
pub(crate) struct Prefixes(Cache<Scope, Arc<VecDeque<Arc<Seen>>>, Bytes>);

impl Prefixes {
    pub fn new() -> Self {
        Self(Cache::with_weighter(SCOPES, BYTES_MAX, Bytes))
    }

    /// Finds the call with the longest common prefix, or else the latest.
    pub fn find(&self, scope: &Scope, prompt: &Prompt) -> Precedent {
        let prompts = self.0.get(scope).unwrap_or_default();
        let shared = prompts
            .iter()
            .rev()
            .map(|seen| (seen, prompt.shared(&seen.prompt)));
        let best = shared.max_by_key(|(_, shared)| *shared);
        Precedent(best.map(|(seen, shared)| (Arc::clone(seen), shared)))
    }

    /// Records a call. `report` is its usage, unless that is missing or has more than the prompt.
    pub fn record(&self, scope: Scope, prompt: &Prompt, estimate: Estimate, report: Option<Usage>) {
        let reported = report.map_or(estimate.tokens, |usage| usage.input);
        let seen = Seen {
            prompt: prompt.clone(),
            counted: estimate.counted,
            reported: estimate.own.unwrap_or(reported),
            misses_left: match report {
                Some(usage) if usage.cached > 0 || usage.cache_write > 0 => MISSES_AFTER_HIT,
                Some(_) if estimate.is_warm => estimate.misses_left.saturating_sub(1),
                _ => estimate.misses_left,
            },
            at: Instant::now(),
        };
        let mut prompts = Arc::unwrap_or_clone(self.0.get(&scope).unwrap_or_default());
        // A turn replaces the one that it extends.
        let whole = |seen: &Seen| seen.prompt.marks.last().map_or(0, |mark| mark.tokens);
        prompts.retain(|earlier| earlier.prompt.shared(prompt) < whole(earlier));
        prompts.truncate(PROMPTS_MAX - 1);
        prompts.push_front(Arc::new(seen));
        self.0.insert(scope, Arc::new(prompts));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::prompt::tests::prompt;
    use serde_json::json;

    fn scope(caller: &str) -> Scope {
        (caller.into(), "p".into(), "m".into())
    }

    fn words(word: &str, thousands: usize) -> Prompt {
        prompt(&json!({"input": word.repeat(thousands * 1000)}))
    }

    /// The estimated and the cached tokens, in rounded thousands.
    fn check(
        prefixes: &Prefixes,
        caller: &str,
        prompt: &Prompt,
        stored: Stored,
        idle_s: u64,
    ) -> [u64; 2] {
        let now = Instant::now() + Duration::from_secs(idle_s);
        let found = prefixes
            .find(&scope(caller), prompt)
            .estimate(prompt, stored, now);
        [found.tokens, found.cached].map(|tokens| (tokens + 500) / 1000)
    }

    fn report(prefixes: &Prefixes, prompt: &Prompt, input: u64, cached: u64) {
        let precedent = prefixes.find(&scope("ada"), prompt);
        let estimate = precedent.estimate(prompt, Stored::default(), Instant::now());
        let usage = Usage {
            input,
            cached,
            ..Usage::default()
        };
        prefixes.record(scope("ada"), prompt, estimate, Some(usage));
    }

    #[test]
    fn a_known_prefix_has_its_reported_size_and_is_cached_for_a_while() {
        let prefixes = Prefixes::new();
        let none = Stored::default();
        let first = words("the ", 20);
        let next = words("the ", 22);
        report(&prefixes, &first, 30_000, 0);
        // Another session of the same caller does not displace it.
        report(&prefixes, &words("and ", 10), 15_000, 0);
        assert_eq!(check(&prefixes, "ada", &next, none, 0), [33, 30]);
        assert_eq!(check(&prefixes, "ada", &next, none, 601), [33, 0]);
        assert_eq!(check(&prefixes, "ada", &words("for ", 2), none, 0), [3, 0]);
        assert_eq!(check(&prefixes, "bob", &next, none, 0), [23, 0]);
        let continued = Stored {
            continued: 50_000,
            other: 0,
        };
        assert_eq!(check(&prefixes, "ada", &next, continued, 0), [82, 50]);
        let instructed = prompt(&json!({"instructions": "the ".repeat(22_000)}));
        assert_eq!(check(&prefixes, "ada", &instructed, continued, 0), [53, 50]);
    }

    #[test]
    fn a_provider_that_missed_a_known_prefix_is_taken_to_have_no_cache_until_it_hits() {
        let prefixes = Prefixes::new();
        let prompt = words("the ", 20);
        for (reported, expected) in [(0, 20), (0, 0), (19_000, 20), (0, 20), (0, 0)] {
            report(&prefixes, &prompt, 20_000, reported);
            assert_eq!(
                check(&prefixes, "ada", &prompt, Stored::default(), 0),
                [20, expected]
            );
        }
    }
}
