//! Runs request-triggered reflexes as the exchange's interceptor.
//!
//! Only reflexes whose filter matches see a request, and a request that matches none costs
//! almost nothing. A reflex that filters on an agent also sees requests that are routed to it.
//! One that reads `request.skill` runs after routing if the caller names no skill.
//!
//! The operator's reflexes run before tenants' reflexes. An `allow` skips only the remaining
//! reflexes of the same tenant, or of the operator. A tenant's reflex sees only requests to that
//! tenant's agents. It sees a message after routing, once policies and all of the operator's
//! reflexes have allowed it.

use super::Reflexes;
use super::deployed::{Activation, Deployed};
use super::history_record::{self, Words};
use super::rule::moment;
use kgents_a2a::card::declarations::SUBJECT_LABEL;
use kgents_engine::reflexes::{Cause, ReflexAction, Request, Stimulus, Trigger};
use kgents_mcp::Object;
use kgents_ports::principal::Principal;
use kgents_ports::{InterceptedCall, Interceptor, RouteOverride, RuleDenial, Throttled, Verdict};
use kgents_types::{Call, Operation, Payload, Target};
use std::collections::HashMap;
use std::sync::Arc;

/// Rules see at most this much of a request's text, which is more than a person would type.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// Request-triggered reflexes, indexed by their filter.
#[derive(Default)]
pub(super) struct RequestFilters {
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
            // A reflex with both filters is indexed by agent, and its caller is checked on lookup.
            let bucket = match (to, from) {
                (Some(to), _) => request_filters.to.entry(to.clone()).or_default(),
                (None, Some(from)) => request_filters.from.entry(from.clone()).or_default(),
                (None, None) => &mut request_filters.all,
            };
            bucket.push(Arc::clone(reflex));
        }
        request_filters
    }

    /// Iterates over all request reflexes, in no particular order.
    pub fn each(&self) -> impl Iterator<Item = &Arc<Deployed>> {
        self.to
            .values()
            .chain(self.from.values())
            .flatten()
            .chain(&self.all)
    }

    /// Returns the reflexes whose filter matches: the operator's and then tenants', each by name.
    fn matching(&self, to: Option<&str>, from: &str) -> Vec<&Arc<Deployed>> {
        let mut matching = to.map_or_else(Vec::new, |to| self.matching_agent(to, from));
        matching.extend(self.from.get(from).into_iter().flatten());
        matching.extend(&self.all);
        if matching.len() > 1 {
            matching.sort_by(|a, b| (a.tenant(), &a.name).cmp(&(b.tenant(), &b.name)));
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

impl Interceptor for Reflexes {
    /// Runs the matching reflexes in order before routing, until one denies the request.
    fn run_pre_route_rules(&self, intercepted: &InterceptedCall<'_>) -> Verdict {
        let request_filters = self.request_filters.load();
        let caller = intercepted.who.entity();
        let target = match &intercepted.call.target {
            Target::Agent(name) => Some(name.as_str()),
            Target::Mesh => None,
        };
        let mut matching = request_filters.matching(target, caller);
        matching.retain(|reflex| !is_deferred(reflex, intercepted.call));
        if matching.is_empty() && self.history_config.is_none() {
            return Verdict::default();
        }
        let request = request_metadata(intercepted.call, caller, target);
        if let Some(history_config) = &self.history_config {
            history_record::record_request(
                history_config,
                intercepted.event,
                intercepted.who,
                &request,
                || words(intercepted.call),
            );
        }
        self.run_request_rules(&matching, intercepted, request)
    }

    /// Runs the deferred reflexes, and those that filter on `agent` unless they already ran because
    /// the caller named it. `skill` is the skill that routing chose. Returns the denial, if any.
    fn run_post_route_rules(
        &self,
        intercepted: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Option<RuleDenial> {
        let is_named = matches!(&intercepted.call.target, Target::Agent(name) if name == agent);
        let request_filters = self.request_filters.load();
        let caller = intercepted.who.entity();
        let mut rules = request_filters.matching(Some(agent), caller);
        rules.retain(|reflex| {
            let filters_on_agent = || {
                matches!(
                    reflex.version().manifest().trigger,
                    Trigger::Request { to: Some(_), .. }
                )
            };
            is_deferred(reflex, intercepted.call) || (!is_named && filters_on_agent())
        });
        if rules.is_empty() {
            return None;
        }
        let mut request = request_metadata(intercepted.call, caller, Some(agent));
        request.skill = request.skill.or(skill);
        self.run_request_rules(&rules, intercepted, request).refused
    }

    /// Whether a reflex needs the skill of `agent` that this request is routed to.
    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        let request_filters = self.request_filters.load();
        let matching = request_filters.matching(Some(agent), who.entity());
        matching.iter().any(|reflex| awaits_skill(reflex, call))
    }

    /// Fails with [`Throttled`] and a retry delay if a rate limit set by a reflex is exhausted.
    fn check_rate_limit(&self, agent: &str, caller: &Principal) -> Result<(), Throttled> {
        self.executor
            .limits
            .check_rate_limit(agent, caller.entity(), self.started.elapsed())
    }
}

impl Reflexes {
    /// Runs `matching` in order, until one denies the request.
    fn run_request_rules(
        &self,
        matching: &[&Arc<Deployed>],
        intercepted: &InterceptedCall<'_>,
        mut request: Request,
    ) -> Verdict {
        let mut verdict = Verdict::default();
        if matching.is_empty() {
            return verdict;
        }
        let now = self.now();
        let reads = |reflex: &&Arc<Deployed>| reflex.version().manifest().reads_words;
        if matching.iter().any(reads) {
            let words = words(intercepted.call);
            (request.text, request.headers) = (words.text, words.headers);
        }
        let target = request.target.clone();
        let labelled_subject = request.target.as_deref().and_then(|name| {
            let directory = (self.executor.directory)();
            directory
                .agent(name)?
                .card
                .labels
                .get(SUBJECT_LABEL)
                .cloned()
        });
        let stimulus = Stimulus {
            now: moment(now.wall_ms),
            group: None,
            cause: Cause::Request(request),
        };
        let activation = Activation {
            stimulus: &stimulus,
            memory_key: "",
            now,
            subject: intercepted.who.subject().or(labelled_subject.as_deref()),
            seen: 0,
            lineage: &|_| intercepted.lineage.clone(),
        };
        self.executor.metrics.record_runs("request", matching.len());
        let mut allowed_by = None;
        for &reflex in matching {
            let tenant = reflex.tenant();
            if allowed_by == Some(tenant) || !self.may_see(reflex, target.as_deref()) {
                continue;
            }
            let act = |manifest: &_, reaction: &_| {
                self.executor.act(reflex, manifest, &activation, reaction)
            };
            let Some(decision) = reflex.run(&activation, act) else {
                continue;
            };
            let reflex = || Arc::clone(&reflex.name);
            if let Some(agent) = decision
                .route
                .filter(|_| verdict.route_override.is_none() && tenant.is_none())
            {
                let reflex = reflex();
                verdict.route_override = Some(RouteOverride { reflex, agent });
            }
            if let Some(reason) = decision.denies {
                let reflex = reflex();
                verdict.refused = Some(RuleDenial { reflex, reason });
                break;
            }
            if decision.allows {
                allowed_by = Some(tenant);
            }
        }
        verdict
    }

    /// Whether the reflex may see requests to `target`. This is checked per request, because an agent's
    /// name can move to another namespace before the tenant's reflex is withdrawn.
    fn may_see(&self, reflex: &Deployed, target: Option<&str>) -> bool {
        reflex.tenant().is_none()
            || target.is_some_and(|name| {
                let directory = (self.executor.directory)();
                let agent = directory.agent(name);
                agent.is_none_or(|agent| reflex.current().owner.governs(agent))
            })
    }
}

/// Whether a call carries a message, and so is intercepted both before and after routing.
const fn is_routed(call: &Call) -> bool {
    matches!(
        call.operation,
        Operation::SendMessage(_) | Operation::StreamMessage(_) | Operation::Route(_)
    )
}

/// Whether a reflex runs after routing for this call, even if the caller names the agent.
fn is_deferred(reflex: &Deployed, call: &Call) -> bool {
    (reflex.tenant().is_some() && is_routed(call)) || awaits_skill(reflex, call)
}

/// Whether a reflex must wait for routing to choose the skill. A reflex that may route cannot wait.
fn awaits_skill(reflex: &Deployed, call: &Call) -> bool {
    let version = reflex.version();
    let manifest = version.manifest();
    is_routed(call)
        && manifest.reads_skill
        && !manifest.may.contains(&ReflexAction::Route)
        && named_skill(call).is_none()
}

/// Returns the skill that the caller names, found the same way as when an MCP tool is selected.
fn named_skill(call: &Call) -> Option<String> {
    let text = |json: &Payload, name| {
        serde_json::from_slice::<Object>(json.as_bytes())
            .ok()?
            .text(name)
    };
    match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => {
            let tool = message.data.as_ref().and_then(|data| text(data, "tool"));
            tool.or_else(|| message.skill.clone())
        }
        Operation::Mcp(mcp) if mcp.method == "tools/call" => text(&mcp.params, "name"),
        _ => None,
    }
}

/// Builds the request that rules see, without text and headers.
fn request_metadata(call: &Call, caller: &str, target: Option<&str>) -> Request {
    Request {
        method: call.operation.name().to_owned(),
        caller: caller.to_owned(),
        target: target.map(str::to_owned),
        skill: named_skill(call),
        text: String::new(),
        headers: Vec::new(),
    }
}

/// Extracts the text and headers of a call.
fn words(call: &Call) -> Words {
    let text = match &call.operation {
        Operation::SendMessage(message) | Operation::StreamMessage(message) => &*message.text,
        Operation::Route(route) => &*route.text,
        _ => "",
    };
    let text = text.get(..text.floor_char_boundary(TEXT_BYTES_MAX));
    Words {
        text: text.unwrap_or_default().to_owned(),
        headers: call.headers.clone(),
    }
}
