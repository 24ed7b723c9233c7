//! Runs request-triggered reflexes as the exchange's interceptor.
//!
//! Only reflexes whose filter matches see a request, and a request that matches none costs
//! almost nothing. A reflex that filters on an agent also sees requests that are routed to it.
//! One that reads `request.skill` runs after routing if the caller names no skill.
//!
//! The operator's reflexes run before a tenant's, and an `allow` skips only the rules of the same
//! side. A tenant's reflex sees only requests to that tenant's agents. It sees a message after
//! routing, when policies and all of the operator's reflexes have let it pass.

use super::Reflexes;
use super::deployed::{Activation, Deployed};
use super::history_record::{self, Words};
use super::rule::moment;
use kgents_engine::reflexes::{Cause, Deed, Request, Stimulus, Trigger};
use kgents_exchange::exchange::SUBJECT_LABEL;
use kgents_exchange::ports::{
    InterceptedCall, Interceptor, RouteOverride, RuleDenial, Throttled, Verdict,
};
use kgents_exchange::principal::Principal;
use kgents_mcp::Object;
use kgents_types::{Call, Operation, Payload, Target};
use std::collections::HashMap;
use std::sync::Arc;

/// Bytes of a caller's words that rules see: more than anybody writes by hand.
const TEXT_BYTES_MAX: usize = 16 * 1024;

/// The reflexes that see requests, by what they filter.
#[derive(Default)]
pub(super) struct RequestFilters {
    to: HashMap<String, Vec<Arc<Deployed>>>,
    from: HashMap<String, Vec<Arc<Deployed>>>,
    all: Vec<Arc<Deployed>>,
}

impl RequestFilters {
    /// Of all that are deployed, in the order of their names.
    pub fn of<'a>(deployed: impl Iterator<Item = &'a Arc<Deployed>>) -> Self {
        let mut request_filters = Self::default();
        for one in deployed {
            let version = one.version();
            let Trigger::Request { to, from } = &version.manifest().trigger else {
                continue;
            };
            // One that filters both is found by the agent, and the caller looked at.
            let place = match (to, from) {
                (Some(to), _) => request_filters.to.entry(to.clone()).or_default(),
                (None, Some(from)) => request_filters.from.entry(from.clone()).or_default(),
                (None, None) => &mut request_filters.all,
            };
            place.push(Arc::clone(one));
        }
        request_filters
    }

    /// All of them, in no order.
    pub fn each(&self) -> impl Iterator<Item = &Arc<Deployed>> {
        self.to
            .values()
            .chain(self.from.values())
            .flatten()
            .chain(&self.all)
    }

    /// Those whose filter fits: the operator's and then tenants', each in the order of their names.
    fn fitting(&self, to: Option<&str>, from: &str) -> Vec<&Arc<Deployed>> {
        let mut fitting = to.map_or_else(Vec::new, |to| self.guarding(to, from));
        fitting.extend(self.from.get(from).into_iter().flatten());
        fitting.extend(&self.all);
        if fitting.len() > 1 {
            fitting.sort_by(|a, b| (a.tenant(), &a.name).cmp(&(b.tenant(), &b.name)));
        }
        fitting
    }

    /// Those that see only what goes to this agent, in the order of their names.
    fn guarding(&self, agent: &str, from: &str) -> Vec<&Arc<Deployed>> {
        let is_from = |one: &&Arc<Deployed>| match &one.version().manifest().trigger {
            Trigger::Request { from: wanted, .. } => wanted.as_deref().is_none_or(|w| w == from),
            _ => false,
        };
        let guarding = self.to.get(agent).into_iter().flatten();
        guarding.filter(is_from).collect()
    }
}

impl Interceptor for Reflexes {
    /// Asks the reflexes about a request before it is routed: those whose filter fits,
    /// in order, until one refuses it.
    fn run_pre_route_rules(&self, seen: &InterceptedCall<'_>) -> Verdict {
        let request_filters = self.request_filters.load();
        let caller = seen.who.entity();
        let target = match &seen.call.target {
            Target::Agent(name) => Some(name.as_str()),
            Target::Mesh => None,
        };
        let mut fitting = request_filters.fitting(target, caller);
        fitting.retain(|one| !is_deferred(one, seen.call));
        if fitting.is_empty() && self.keeping.is_none() {
            return Verdict::default();
        }
        let request = without_words(seen.call, caller, target);
        if let Some(keeping) = &self.keeping {
            history_record::keep(keeping, seen.event, seen.who, &request, || words(seen.call));
        }
        self.consult(&fitting, seen, request)
    }

    /// Asks those that guard an agent about a request that was led there; tells whether one
    /// refuses it. Where the caller named the agent they were asked before.
    /// Those that read the skill are asked now, with `skill`, the one that the request was routed to.
    fn run_post_route_rules(
        &self,
        seen: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Option<RuleDenial> {
        let is_named = matches!(&seen.call.target, Target::Agent(name) if name == agent);
        let request_filters = self.request_filters.load();
        let caller = seen.who.entity();
        let mut asked = request_filters.fitting(Some(agent), caller);
        asked.retain(|one| {
            let guards = || {
                matches!(
                    one.version().manifest().trigger,
                    Trigger::Request { to: Some(_), .. }
                )
            };
            is_deferred(one, seen.call) || (!is_named && guards())
        });
        if asked.is_empty() {
            return None;
        }
        let mut request = without_words(seen.call, caller, Some(agent));
        request.skill = request.skill.or(skill);
        self.consult(&asked, seen, request).refused
    }

    /// Whether a reflex needs the skill of `agent` that this request is routed to.
    fn needs_skill(&self, who: &Principal, call: &Call, agent: &str) -> bool {
        let request_filters = self.request_filters.load();
        let fitting = request_filters.fitting(Some(agent), who.entity());
        fitting.iter().any(|one| awaits_skill(one, call))
    }

    /// Lets a request through to an agent, or says for how long not.
    /// [`Throttled`] where a reflex put a limit in force that is used up.
    fn check_rate_limit(&self, agent: &str, caller: &Principal) -> Result<(), Throttled> {
        self.executor
            .limits
            .check_rate_limit(agent, caller.entity(), self.began.elapsed())
    }
}

impl Reflexes {
    /// Asks these, one after the other, until one refuses the request.
    fn consult(
        &self,
        fitting: &[&Arc<Deployed>],
        seen: &InterceptedCall<'_>,
        mut request: Request,
    ) -> Verdict {
        let mut verdict = Verdict::default();
        if fitting.is_empty() {
            return verdict;
        }
        let now = self.now();
        let reads = |one: &&Arc<Deployed>| one.version().manifest().reads_words;
        if fitting.iter().any(reads) {
            let words = words(seen.call);
            (request.text, request.headers) = (words.text, words.headers);
        }
        let target = request.target.clone();
        let labelled = request.target.as_deref().and_then(|name| {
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
            remembered: "",
            now,
            subject: seen.who.subject().or(labelled.as_deref()),
            seen: 0,
            lineage: &|_| seen.lineage.clone(),
        };
        self.executor.metrics.ran("request", fitting.len());
        let mut allowed_by = None;
        for &reflex in fitting {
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
                .leads
                .filter(|_| verdict.led.is_none() && tenant.is_none())
            {
                let reflex = reflex();
                verdict.led = Some(RouteOverride { reflex, agent });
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

    /// An agent's name can pass to another namespace before the tenant's reflex is withdrawn.
    fn may_see(&self, reflex: &Deployed, target: Option<&str>) -> bool {
        reflex.tenant().is_none()
            || target.is_some_and(|name| {
                let directory = (self.executor.directory)();
                let agent = directory.agent(name);
                agent.is_none_or(|agent| reflex.current().owner.governs(agent))
            })
    }
}

/// Whether a call has a message, and so passes both phases.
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

/// Whether a reflex waits for the skill that routing finds. One that routes cannot.
fn awaits_skill(reflex: &Deployed, call: &Call) -> bool {
    let version = reflex.version();
    let manifest = version.manifest();
    is_routed(call)
        && manifest.reads_skill
        && !manifest.may.contains(&Deed::Route)
        && named_skill(call).is_none()
}

/// The skill that the caller names, read as it is when an MCP tool is chosen.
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
        Operation::Mcp(asked) if asked.method == "tools/call" => text(&asked.params, "name"),
        _ => None,
    }
}

/// A request as far as the mesh itself knows it.
fn without_words(call: &Call, caller: &str, target: Option<&str>) -> Request {
    Request {
        method: call.operation.name().to_owned(),
        caller: caller.to_owned(),
        target: target.map(str::to_owned),
        skill: named_skill(call),
        text: String::new(),
        headers: Vec::new(),
    }
}

/// What the caller wrote.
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
