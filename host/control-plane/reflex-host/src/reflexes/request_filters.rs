//! Finds the request and response reflexes whose `to` and `from` match a call.

use super::Reflexes;
use super::deployed::Deployed;
use super::guarded::{self, Guarded};
use foldhash::HashMap;
use kgents_engine::reflexes::{Phase, Trigger};
use kgents_types::{Call, Target};
use smallvec::SmallVec;
use std::sync::Arc;

/// The reflexes that see one call.
pub(super) type Matching<'a> = SmallVec<&'a Arc<Deployed>, 8>;

/// Request-triggered reflexes, indexed by their filter.
#[derive(Default)]
pub(super) struct RequestFilters {
    pub requests: Index,
    pub responses: Index,
    /// For each canary, the agents that it stands in for, with the rule that says so.
    pub canary_sources: HashMap<String, Vec<(String, Arc<Deployed>)>>,
    /// The placeholders that the reflexes can produce.
    pub placeholders: Vec<Guarded>,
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
            let calls = &version.manifest().calls;
            let is_placeholder = version.rule.is_placeholder();
            let is_on_responses = calls
                .as_ref()
                .is_some_and(|calls| calls.phase == Phase::Response);
            if !is_on_responses {
                request_filters
                    .requests
                    .add(reflex, to.as_ref(), from.as_ref());
            }
            // A placeholder may stand for a response rule, which also guards push notifications.
            if is_on_responses || (is_placeholder && calls.is_some()) {
                request_filters
                    .responses
                    .add(reflex, to.as_ref(), from.as_ref());
            }
            for placeholder in guarded::declared(version.manifest()) {
                request_filters.placeholders.push(Guarded {
                    reflex: Arc::clone(reflex),
                    placeholder: Arc::new(placeholder),
                });
            }
            let canaries = calls.iter().flat_map(|calls| &calls.canaries);
            for (canary, to) in canaries.zip(to.iter().cycle()) {
                let sources = request_filters.canary_sources.entry(canary.clone());
                sources.or_default().push((to.clone(), Arc::clone(reflex)));
            }
        }
        request_filters
    }

    /// Iterates over all request and response reflexes, in no particular order.
    pub fn each(&self) -> impl Iterator<Item = &Arc<Deployed>> {
        let responses = self.responses.each();
        self.requests
            .each()
            .chain(responses.filter(|reflex| !reflex.current().rule.is_placeholder()))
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
    pub fn matching(&self, to: Option<&str>, from: &str) -> Matching<'_> {
        self.matching_any(to, from)
    }

    /// Like [`Self::matching`], for a call that `agent` serves. If the caller named another agent, as
    /// with a canary, that agent's rules are included.
    pub fn matching_served(&self, call: &Call, agent: &str, from: &str) -> Matching<'_> {
        let named = match &call.target {
            Target::Agent(named) if named != agent => Some(named.as_str()),
            _ => None,
        };
        self.matching_any(named.into_iter().chain([agent]), from)
    }

    /// Like [`Self::matching`], for any of several distinct `agents`.
    pub fn matching_any<'a>(
        &self,
        agents: impl IntoIterator<Item = &'a str>,
        from: &str,
    ) -> Matching<'_> {
        let mut matching = Matching::new();
        for to in agents {
            matching.extend(self.matching_agent(to, from));
        }
        let of_caller = self.from.get(from).map_or(&[][..], Vec::as_slice);
        for reflex in of_caller.iter().chain(&self.all) {
            matching.push(reflex);
        }
        matching.sort_by(|a, b| (a.tenant(), &a.name).cmp(&(b.tenant(), &b.name)));
        matching
    }

    pub fn is_empty(&self) -> bool {
        self.to.is_empty() && self.from.is_empty() && self.all.is_empty()
    }

    fn add(&mut self, reflex: &Arc<Deployed>, to: Option<&String>, from: Option<&String>) {
        // A reflex with both filters is indexed by agent, and its caller is checked on lookup.
        let bucket = match (to, from) {
            (Some(to), _) => self.to.entry(to.clone()).or_default(),
            (None, Some(from)) => self.from.entry(from.clone()).or_default(),
            (None, None) => &mut self.all,
        };
        bucket.push(Arc::clone(reflex));
    }

    /// Returns the matching reflexes that filter on `agent`, sorted by name.
    fn matching_agent<'a>(
        &'a self,
        agent: &str,
        from: &str,
    ) -> impl Iterator<Item = &'a Arc<Deployed>> {
        let is_from = move |reflex: &&Arc<Deployed>| match &reflex.version().manifest().trigger {
            Trigger::Request { from: filter, .. } => {
                filter.as_deref().is_none_or(|caller| caller == from)
            }
            _ => false,
        };
        let matching_agent = self.to.get(agent).into_iter().flatten();
        matching_agent.filter(is_from)
    }
}

impl Reflexes {
    /// The names whose response rules apply to `agent`: its own, the one that the caller used, those of
    /// which it is a canary, and its name in its own cluster. So they apply however its task is read.
    pub(super) fn guarded_names(
        &self,
        filters: &RequestFilters,
        call: &Call,
        agent: &str,
    ) -> Vec<String> {
        let mut names = vec![agent.to_owned()];
        if let Target::Agent(named) = &call.target {
            names.push(named.clone());
        }
        let sources = filters.canary_sources.get(agent).into_iter().flatten();
        let sources = sources.filter(|(_, reflex)| self.may_see(reflex, Some(agent)));
        names.extend(sources.map(|(name, _)| name.clone()));
        let directory = (self.executor.directory)();
        names.extend(
            directory
                .agent(agent)
                .map(|agent| agent.home_name().to_owned()),
        );
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Whether the reflex may see requests to `target`. This is checked per request, because an agent's
    /// name can move to another namespace before the tenant's reflex is withdrawn.
    pub(super) fn may_see(&self, reflex: &Deployed, target: Option<&str>) -> bool {
        reflex.tenant().is_none()
            || target.is_some_and(|name| {
                let directory = (self.executor.directory)();
                let agent = directory.agent(name);
                agent.is_none_or(|agent| reflex.current().owner.governs(agent))
            })
    }
}
