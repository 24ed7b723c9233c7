//! The reflexes that a sidecar cannot run. The caller relays the calls that they see, and the callee
//! refuses such a call if it comes directly.
//!
//! The two ends learn of a change at different times. So the callee begins to refuse a little after
//! it has learned of a reflex, and the caller relays a little beyond the reflex's removal.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Ten times the interval at which the nucleus publishes changes.
pub(super) const SYNC_SKEW: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct NucleusRules(BTreeMap<String, NucleusRule>);

pub(super) struct NucleusRule {
    pub to: Option<String>,
    pub from: Option<String>,
    /// From when direct calls are refused; `None` if the callee need not run the reflex.
    pub refuses_from: Option<Instant>,
    /// Whether it refuses only because its code does not load here, which callers cannot know.
    pub is_unloadable: bool,
    pub removed_at: Option<Instant>,
}

impl NucleusRules {
    /// Adds a reflex. A new version refuses no later than the one that it replaces.
    pub fn insert(&mut self, name: &str, mut rule: NucleusRule) {
        let before = self.0.get(name).filter(|known| known.removed_at.is_none());
        let since = before.and_then(|before| before.refuses_from);
        if let Some((from, since)) = rule.refuses_from.as_mut().zip(since) {
            *from = since.min(*from);
        }
        self.0.insert(name.to_owned(), rule);
    }

    pub fn remove(&mut self, name: &str, now: Instant) {
        if let Some(rule) = self.0.get_mut(name) {
            rule.removed_at.get_or_insert(now);
        }
    }

    /// Forgets the reflexes whose removal both ends know.
    pub fn expire(&mut self, now: Instant) {
        self.0.retain(|_, rule| rule.is_relayed(now));
    }

    pub fn has_unloadable(&self) -> bool {
        let mut rules = self.0.values();
        rules.any(|rule| rule.is_unloadable && rule.removed_at.is_none())
    }

    /// Finds a reflex with this `to` for which the caller's sidecar must relay.
    pub fn relaying(&self, to: Option<&str>, caller: &str, now: fn() -> Instant) -> Option<&str> {
        let mut seeing = self.seeing(to, caller);
        seeing.find_map(|(name, rule)| rule.is_relayed(now()).then_some(name))
    }

    /// Finds a reflex with this `to` for which the callee's sidecar must refuse.
    pub fn refusing(&self, to: Option<&str>, caller: &str, now: fn() -> Instant) -> Option<&str> {
        self.seeing(to, caller).find_map(|(name, rule)| {
            let is_due = rule.refuses_from.is_some_and(|from| from <= now());
            (is_due && rule.removed_at.is_none()).then_some(name)
        })
    }

    fn seeing(&self, to: Option<&str>, caller: &str) -> impl Iterator<Item = (&str, &NucleusRule)> {
        let seeing = self.0.iter().filter(move |(_, rule)| {
            rule.to.as_deref() == to && rule.from.as_ref().is_none_or(|from| from == caller)
        });
        seeing.map(|(name, rule)| (name.as_str(), rule))
    }
}

impl NucleusRule {
    fn is_relayed(&self, now: Instant) -> bool {
        self.removed_at.is_none_or(|at| now < at + SYNC_SKEW)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_caller_relays_for_longer_than_the_callee_refuses() {
        let mut rules = NucleusRules::default();
        let rule = |refuses_from| NucleusRule {
            to: None,
            from: Some("planner".to_owned()),
            refuses_from: Some(refuses_from),
            is_unloadable: false,
            removed_at: None,
        };
        let ends = |rules: &NucleusRules, caller: &str| {
            let relaying = rules.relaying(None, caller, Instant::now);
            let refusing = rules.refusing(None, caller, Instant::now);
            [relaying.is_some(), refusing.is_some()]
        };
        let now = Instant::now();
        let later = now + Duration::from_secs(3600);
        rules.insert("emits", rule(later));
        assert_eq!(ends(&rules, "planner"), [true, false]);
        rules.insert("emits", rule(now));
        rules.insert("emits", rule(later));
        assert_eq!(ends(&rules, "planner"), [true, true]);
        assert_eq!(ends(&rules, "other"), [false, false]);
        rules.remove("emits", later);
        assert_eq!(ends(&rules, "planner"), [true, false]);
        rules.expire(later + SYNC_SKEW);
        assert_eq!(ends(&rules, "planner"), [false, false]);
    }
}
