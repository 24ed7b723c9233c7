//! Finds the request and response reflexes whose `to` and `from` match a call.

use super::deployed::Deployed;
use kgents_engine::reflexes::{Phase, Trigger};
use kgents_types::{Call, Target};
use std::collections::HashMap;
use std::sync::Arc;

/// Request-triggered reflexes, indexed by their filter.
#[derive(Default)]
pub(super) struct RequestFilters {
    pub requests: Index,
    pub responses: Index,
}

/// The reflexes of one phase.
#[derive(Default)]
pub(super) struct Index {
    to: HashMap<String, Vec<Arc<Deployed>>>,
    from: HashMap<String, Vec<Arc<Deployed>>>,
    all: Vec<Arc<Deployed>>,
}

impl RequestFilters {
    /// Indexes `deployed`, which must be sorted by name.
    pub fn of<'a>(deployed: impl Iterator<Item = &'a Arc<Deployed>>) -> Self {
        let mut request_filters = Self::default();
        for reflex in deployed {
            let version = reflex.version();
            let Trigger::Request { to, from } = &version.manifest().trigger else {
                continue;
            };
            let index = match &version.manifest().calls {
                Some(calls) if calls.phase == Phase::Response => &mut request_filters.responses,
                _ => &mut request_filters.requests,
            };
            // A reflex with both filters is indexed by agent, and its caller is checked on lookup.
            let bucket = match (to, from) {
                (Some(to), _) => index.to.entry(to.clone()).or_default(),
                (None, Some(from)) => index.from.entry(from.clone()).or_default(),
                (None, None) => &mut index.all,
            };
            bucket.push(Arc::clone(reflex));
        }
        request_filters
    }

    /// Iterates over all request and response reflexes, in no particular order.
    pub fn each(&self) -> impl Iterator<Item = &Arc<Deployed>> {
        self.requests.each().chain(self.responses.each())
    }
}

impl Index {
    fn each(&self) -> impl Iterator<Item = &Arc<Deployed>> {
        self.to
            .values()
            .chain(self.from.values())
            .flatten()
            .chain(&self.all)
    }

    /// Returns the reflexes whose filter matches: the operator's and then tenants', each by name.
    pub fn matching(&self, to: Option<&str>, from: &str) -> Vec<&Arc<Deployed>> {
        let mut matching = to.map_or_else(Vec::new, |to| self.matching_agent(to, from));
        matching.extend(self.from.get(from).into_iter().flatten());
        matching.extend(&self.all);
        sort(&mut matching);
        matching
    }

    /// Like [`Self::matching`], for a call that `agent` serves. If the caller named another agent, as
    /// with a canary, that agent's rules with `calls` are included.
    pub fn matching_served(&self, call: &Call, agent: &str, from: &str) -> Vec<&Arc<Deployed>> {
        let mut matching = self.matching(Some(agent), from);
        if let Target::Agent(named) = &call.target
            && named != agent
        {
            let guards = self.matching_agent(named, from).into_iter();
            matching.extend(guards.filter(|reflex| reflex.current().manifest().calls.is_some()));
            sort(&mut matching);
        }
        matching
    }

    /// Returns the matching reflexes that filter on `agent`, sorted by name.
    fn matching_agent(&self, agent: &str, from: &str) -> Vec<&Arc<Deployed>> {
        let is_from = |reflex: &&Arc<Deployed>| match &reflex.version().manifest().trigger {
            Trigger::Request { from: filter, .. } => filter.as_deref().is_none_or(|w| w == from),
            _ => false,
        };
        let matching_agent = self.to.get(agent).into_iter().flatten();
        matching_agent.filter(is_from).collect()
    }
}

fn sort(reflexes: &mut [&Arc<Deployed>]) {
    reflexes.sort_by(|a, b| (a.tenant(), &a.name).cmp(&(b.tenant(), &b.name)));
}
