//! The calls of an explained request with their times, costs and rules, as the console draws them.

use kgents_compliance::tree::{CallOutcome, Tree};
use kgents_engine::deciders::agents::explaining::{Call, Ending, Request};
use kgents_types::audit::{ActionType, RoutingMethod};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The calls of a request that the asker may see, and their totals.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
pub struct Waterfall {
    /// Up to 2,000 calls, each followed by those below it.
    pub calls: Vec<WaterfallCall>,
    /// The tokens of the model calls.
    pub model_tokens: u64,
    /// The cost of the model calls.
    pub cost: f64,
    /// Whether a stop is in force in this cluster.
    pub stopped: bool,
}

/// One call. Its figures do not include those of the calls below it.
#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct WaterfallCall {
    /// Its event.
    pub event: String,
    /// 0 for a call without a known parent.
    pub depth: u32,
    /// The caller's name.
    pub caller: String,
    /// The agent, `model:NAME`, or `mesh`.
    pub target: String,
    /// The MCP tool, prompt or resource.
    pub tool: Option<String>,
    /// The target's cluster, unless it is this one.
    pub cluster: Option<String>,
    /// How it ended.
    pub outcome: CallOutcome,
    /// The code of a denial or failure.
    pub reason: Option<String>,
    /// Its start, in milliseconds since the Unix epoch.
    pub start_ms: u64,
    /// Null if its outcome is unknown.
    pub duration_ms: Option<u64>,
    /// The token usage: reported by an agent, or metered for a model.
    pub tokens: u64,
    /// The cost of a model call.
    pub cost: f64,
    /// The policy that allowed it, or the policy or rule that denied it.
    pub policy: Option<String>,
    /// The routing stage that chose its target, unless the caller named it.
    pub routed_by: Option<String>,
    /// The reflexes that fired.
    pub reflexes: Vec<FiredReflex>,
}

/// A reflex that fired on a call.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct FiredReflex {
    /// Its name.
    pub name: String,
    /// False in audit mode, where it changes nothing.
    pub enforced: bool,
    /// Its actions, and the categories of data that it found.
    pub actions: Vec<String>,
}

impl Waterfall {
    /// `costs` has the cost of each call of `request`, which is the visible part of `tree`.
    pub(super) fn new(tree: &Tree, request: &Request, costs: &[f64]) -> Self {
        // An operator's totals include the calls that a limit has left out.
        let (model_tokens, cost) = if request.is_operator {
            (tree.tokens, tree.cost)
        } else {
            let models = request
                .calls
                .iter()
                .filter(|call| call.kind == ActionType::Infer.as_str());
            let tokens = models.map(|call| call.tokens).fold(0, u64::saturating_add);
            let cost = costs.iter().fold(0.0, |sum, cost| sum + cost);
            (tokens, (cost * 1e6).round() / 1e6)
        };
        let calls = request.calls.iter().zip(costs);
        Self {
            calls: calls.map(|(call, cost)| convert(call, *cost)).collect(),
            model_tokens,
            cost,
            stopped: tree.stopped,
        }
    }
}

fn convert(call: &Call, cost: f64) -> WaterfallCall {
    let present = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    // A call that ended before its authorization has the policy `default-deny`.
    let has_decided = call.ending == Ending::Denied || call.policy != "default-deny";
    let policy = if call.policy.starts_with(super::calls::CONDITIONAL) {
        "default-deny"
    } else {
        &call.policy
    };
    let routing = call.routing.as_ref();
    let routing = routing
        .filter(|routing| routing.method != RoutingMethod::Exact.as_str() && call.target != "mesh");
    let reflexes = call.rules.iter().map(|rule| FiredReflex {
        name: rule.name.clone(),
        enforced: rule.is_enforced,
        actions: rule.actions.clone(),
    });
    WaterfallCall {
        event: call.event.clone(),
        depth: call.depth,
        caller: call.caller.clone(),
        target: call.target.clone(),
        tool: present(&call.item),
        cluster: present(&call.cluster),
        outcome: match call.ending {
            Ending::Ok => CallOutcome::Allowed,
            Ending::Denied => CallOutcome::Denied,
            Ending::Failed => CallOutcome::Failed,
            Ending::Held => CallOutcome::Held,
            Ending::Running => CallOutcome::Running,
            Ending::Unknown => CallOutcome::Unknown,
        },
        reason: present(&call.reason),
        start_ms: call.start_ms,
        duration_ms: call.duration_ms,
        tokens: call.tokens,
        cost,
        policy: present(policy).filter(|_| has_decided),
        routed_by: routing.map(|routing| match routing.rule.as_str() {
            "" => routing.method.clone(),
            rule => format!("{} {rule}", routing.method),
        }),
        reflexes: reflexes.collect(),
    }
}
