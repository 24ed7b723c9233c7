//! The port through which reflexes see, change, redirect, deny and rate-limit calls and their
//! responses.

use super::{Audit, Budget};
use crate::lineage::Lineage;
use crate::principal::Principal;
use futures_util::future::BoxFuture;
use kgents_audit::ReflexMatch;
pub use kgents_content::Masks;
use kgents_types::{Call, Failure, Payload};
use std::sync::Arc;
use std::time::Duration;

/// A request that reflexes may see.
pub struct InterceptedCall<'a> {
    /// The caller.
    pub who: &'a Principal,
    /// The decoded request.
    pub call: &'a Call,
    /// The reflexes that led to it.
    pub lineage: &'a Lineage,
    /// Name of its audit event.
    pub event: &'a str,
    /// The model that the request names, as policies know it.
    pub model: Option<&'a str>,
    /// The tool that started the MCP task which the request reads.
    pub task_tool: Option<&'a str>,
    /// Whether the caller named no skill, although the request may name one by now.
    pub is_skill_routed: bool,
    /// Knows how much of the caller's budget is left.
    pub budget: &'a dyn Budget,
    /// Has the key from which the placeholders of masked values are derived.
    pub audit: &'a dyn Audit,
    /// The pseudonym of the data subject that the request declares.
    pub subject_pseudonym: Option<&'a str>,
    /// For response rules: the values that request rules have masked.
    pub masks: Option<&'a Arc<Masks>>,
}

/// The combined result of the reflexes that ran on a request.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Verdict {
    /// The first route override.
    pub route_override: Option<RouteOverride>,
    /// The first canary of the agent that the request names.
    pub canary: Option<Canary>,
    /// The denial, if a reflex refused the request.
    pub refused: Option<RuleDenial>,
    /// The request to go on with, if a reflex changed it.
    pub changed: Option<Box<Call>>,
    /// The values that reflexes have masked in `changed`.
    pub masks: Option<Arc<Masks>>,
    /// The entries for the audit event.
    pub matches: Vec<ReflexMatch>,
    /// The `log` and `count` actions, which have not run yet.
    pub reports: crate::Reports,
    /// Whether a sidecar relays the call to the nucleus, which runs all its reflexes again.
    pub is_relayed: bool,
}

impl From<RuleDenial> for Verdict {
    fn from(denial: RuleDenial) -> Self {
        Self {
            refused: Some(denial),
            ..Self::default()
        }
    }
}

/// An agent that gets a share of another agent's new conversations.
#[derive(Clone, Debug, PartialEq)]
pub struct Canary {
    /// The agent.
    pub agent: String,
    /// 0.0 to 1.0.
    pub share: f64,
}

/// A reflex's choice of agent for a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RouteOverride {
    /// The reflex.
    pub reflex: Arc<str>,
    /// The agent.
    pub agent: String,
}

/// A reflex's denial of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleDenial {
    /// The reflex.
    pub reflex: Arc<str>,
    /// The message for the caller.
    pub reason: String,
}

/// A request exceeded a reflex's rate limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Throttled {
    /// The reflex whose limit it is.
    pub reflex: Arc<str>,
    /// How long to wait.
    pub wait: Duration,
}

/// The target of a call, as rate limits see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LimitedCall<'a> {
    /// A message to this agent.
    Message(&'a str),
    /// A call of a tool.
    Tool {
        /// The MCP server.
        agent: &'a str,
        /// The tool.
        tool: &'a str,
    },
    /// A call of this model or alias.
    Model(&'a str),
}

/// How a call ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseOutcome {
    /// The target answered.
    Ok,
    /// The call, its tool or its task failed.
    Error,
    /// The target did not answer in time.
    Timeout,
}

/// The end of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ending {
    /// How it ended.
    pub outcome: ResponseOutcome,
    /// The time since the request arrived.
    pub latency: Duration,
}

/// The response rules of one call. After a denial the response must end.
pub trait ResponseRules: Send + Sync {
    /// Takes an event of a stream, and returns the events to send now.
    ///
    /// # Errors
    /// The rule that withholds the rest of the response.
    fn push(&mut self, event: Payload) -> Result<Vec<Payload>, RuleDenial>;

    /// Takes a whole response or the last event, if the stream has one. Returns the events that were
    /// held back, followed by `last` as the rules have changed it.
    ///
    /// # Errors
    /// As [`Self::push`].
    fn end(&mut self, last: Option<Payload>, ending: Ending) -> Result<Vec<Payload>, RuleDenial>;

    /// Takes the failure that ends the call, and returns it as the rules have changed it.
    ///
    /// # Errors
    /// As [`Self::push`].
    fn fail(&mut self, failure: Failure, ending: Ending) -> Result<Failure, RuleDenial>;

    /// Applies only `redact` and `deny` to a task or event that is not the response to a call of its
    /// own: an entry of a task list, or a push notification.
    ///
    /// # Errors
    /// The rule that withholds it.
    fn filter(&mut self, document: Payload) -> Result<Payload, RuleDenial>;

    /// Whether a rule can change or withhold the response.
    fn is_guarded(&self) -> bool;

    /// Returns the entries for the audit event.
    fn into_matches(self: Box<Self>) -> Vec<ReflexMatch>;
}

/// Runs request and response rules.
pub trait Interceptor: Send + Sync {
    /// Returns a future to await before any rule runs, if a guard of this call is being loaded.
    fn wait_for_rules<'a>(
        &'a self,
        _principal: &'a Principal,
        _call: &'a Call,
    ) -> Option<BoxFuture<'a, ()>> {
        None
    }

    /// Like [`Self::wait_for_rules`], for the guards that hold a call only once it is routed to `agent`.
    fn wait_for_agent_rules<'a>(
        &'a self,
        _principal: &'a Principal,
        _call: &'a Call,
        _agent: &'a str,
    ) -> Option<BoxFuture<'a, ()>> {
        None
    }

    /// Runs the rules that see a request before it is routed.
    fn run_pre_route_rules(&self, call: &InterceptedCall<'_>) -> Verdict;

    /// Runs the post-route rules: those that guard `agent`, and those that need the skill or tool.
    fn run_post_route_rules(
        &self,
        call: &InterceptedCall<'_>,
        agent: &str,
        skill: Option<String>,
    ) -> Verdict;

    /// Whether a rule needs to know which skill of `agent` the request is for.
    fn needs_skill(&self, principal: &Principal, call: &Call, agent: &str) -> bool;

    /// Whether a rule needs a message to the MCP server `agent` to name its tool and arguments.
    fn needs_tool(&self, principal: &Principal, call: &Call, agent: &str) -> bool;

    /// Returns the rules for the response of `agent`, or of a model; `None` if there are none.
    fn response_rules(
        &self,
        call: &InterceptedCall<'_>,
        agent: Option<&str>,
    ) -> Option<Box<dyn ResponseRules>>;

    /// Returns a future to await before a call with masked values is forwarded, unless their hashes are
    /// already durable. Only the leader runs the rules that mask.
    fn store_masked_values(&self) -> Option<BoxFuture<'_, Result<(), Failure>>> {
        None
    }

    /// Counts a request against the rate limits that rules have set.
    ///
    /// # Errors
    /// The rule whose limit is exceeded, and how long to wait.
    fn check_rate_limit(&self, call: LimitedCall<'_>, caller: &Principal) -> Result<(), Throttled>;

    /// Requests more permits after a request was throttled, if permits are leased. Resolves to
    /// whether a retry may succeed.
    fn replenish(&self, _throttled: &Throttled) -> Option<BoxFuture<'_, bool>> {
        None
    }
}
