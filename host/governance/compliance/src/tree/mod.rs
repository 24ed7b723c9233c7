//! Builds the tree of a request's calls from the records that its processes wrote. Pure.

mod facts;
mod part;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::iter::successors;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use facts::Facts;
pub use part::{CallKind, CallOutcome, Part, Source};

/// Deeper calls begin at the top again. JSON parsers limit nesting, `serde_json` to 128 levels.
const DEPTH_MAX: usize = 48;
/// The most processes that record one call.
const PROCESSES_MAX: usize = 4;
/// A sidecar's record may have text of any length.
const TEXT_CHARS_MAX: usize = 300;

/// A request's calls, and their totals.
#[derive(Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase")]
#[schemars(rename = "RequestTree")]
pub struct Tree {
    /// The event of its first call.
    pub request: String,
    /// The first call, and any call whose parent is unknown.
    pub calls: Vec<Node>,
    /// The number of calls, including refused ones.
    pub call_count: u64,
    /// The number of refused calls.
    pub denied_count: u64,
    /// From the first call's start to the last known end.
    pub duration_ms: u64,
    /// The tokens of its model calls.
    pub tokens: u64,
    /// The tokens that agents and tools reported. They may include model calls.
    pub agent_tokens: u64,
    /// The cost of its model calls.
    pub cost: f64,
    /// Whether a stop is in force in this cluster.
    pub stopped: bool,
    /// Whether a limit of time or size has left calls out.
    pub truncated: bool,
    /// The clusters whose part could not be read.
    pub missing: Vec<MissingCluster>,
}

/// A cluster whose records could not be read.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct MissingCluster {
    /// Its name.
    pub cluster: String,
    /// The cause.
    pub error: String,
}

/// One call. Its figures do not include those of the calls below it.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
#[schemars(rename = "RequestTreeNode")]
pub struct Node {
    /// The event that its caller was told.
    pub event: String,
    /// The caller's name.
    pub caller: String,
    /// The agent, the server, or `model:NAME`.
    pub target: String,
    /// The MCP tool, prompt or resource.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tool: Option<String>,
    /// The kind of target.
    pub kind: CallKind,
    /// The outcome.
    pub outcome: CallOutcome,
    /// The code of a denial or failure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The policy or rule that denied it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub policy: Option<String>,
    /// `None` if its outcome is unknown.
    pub duration_ms: Option<u64>,
    /// The token usage: reported by an agent, or metered for a model.
    pub tokens: u64,
    /// The cost of a model call.
    pub cost: f64,
    /// The target's cluster, unless it is the one that built the tree.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster: Option<String>,
    /// The calls that its target made for it, by start.
    pub calls: Vec<Node>,
    /// Its records, best first.
    #[serde(skip)]
    pub parts: Vec<Part>,
}

/// Nodes with their start times, by the event of their parent.
type Children = BTreeMap<Option<String>, Vec<(u64, Node)>>;

impl Tree {
    /// Builds the tree that `event` is part of, as `cluster` shows it. `parts` are the distinct
    /// records of that request. `None` if none of them names the event.
    pub fn build(mut parts: Vec<Part>, event: &str, cluster: &str) -> Option<Self> {
        let leads = successors(Part::naming(&parts, event), |part| {
            Part::naming(&parts, &part.request)
        });
        let mut tree = Self {
            request: leads.take(PROCESSES_MAX).last()?.request.clone(),
            ..Self::default()
        };
        Part::retain_members(&mut parts, &tree.request);
        let parents: Vec<Part> = parts.iter().filter_map(Part::parent_part).collect();
        parts.extend(parents);
        parts.retain(|part| part.kind.is_some());
        let calls = group(&parts);
        let mut aliases = HashMap::<&str, &str>::new();
        for (&(name, _), parts) in &calls {
            aliases.extend(parts.iter().map(|part| (part.event.as_str(), name)));
        }
        let mut children = Children::new();
        let mut cost_micros = 0_u64;
        for ((name, _), parts) in &calls {
            let Some(node) = merge(name, parts, cluster) else {
                continue;
            };
            tree.count(&node);
            cost_micros = cost_micros.saturating_add(sum(parts, |part| part.cost_micros));
            let parent = parts.iter().find_map(|part| part.parent.as_deref());
            let parent = parent.map(|parent| aliases.get(parent).copied().unwrap_or(parent));
            let start_ms = parts.first().map_or(0, |part| part.start_ms);
            let siblings = children.entry(parent.map(str::to_owned)).or_default();
            siblings.push((start_ms, node));
        }
        while let Some((_, nodes)) = children.pop_first() {
            tree.calls.extend(attach(nodes, &mut children, 1));
        }
        let end_ms = |part: &Part| part.start_ms.saturating_add(part.duration_ms.unwrap_or(0));
        let start_ms = parts.iter().map(|part| part.start_ms).min().unwrap_or(0);
        tree.duration_ms = parts.iter().map(end_ms).max().unwrap_or(0) - start_ms;
        tree.cost = cost_micros as f64 / 1e6;
        Some(tree)
    }

    fn count(&mut self, node: &Node) {
        self.call_count += u64::from(node.outcome != CallOutcome::Held);
        self.denied_count += u64::from(node.outcome == CallOutcome::Denied);
        let tokens = match node.kind {
            CallKind::Model => &mut self.tokens,
            CallKind::Agent | CallKind::Tool => &mut self.agent_tokens,
        };
        *tokens = tokens.saturating_add(node.tokens);
    }
}

/// Groups the parts of each call under its first event and its caller, best part first. Only one
/// caller's parts merge, so a sidecar cannot hide another caller's call.
fn group(parts: &[Part]) -> BTreeMap<(&str, &str), Vec<&Part>> {
    let mut senders = HashMap::<(&str, &str), &str>::new();
    for part in parts {
        let key = (part.event.as_str(), part.svid.as_str());
        senders.extend(part.caller_event.as_deref().map(|sender| (key, sender)));
    }
    let mut calls = BTreeMap::<_, Vec<&Part>>::new();
    for part in parts {
        let event = part.event.as_str();
        let svid = part.svid.as_str();
        let names = successors(Some(event), |name| senders.get(&(*name, svid)).copied());
        let first = names.take(PROCESSES_MAX).last().unwrap_or(event);
        calls.entry((first, svid)).or_default().push(part);
    }
    for parts in calls.values_mut() {
        // After a failover, the last attempt stands for the call.
        parts.sort_by_key(|part| (part.source, Reverse(part.start_ms)));
    }
    calls
}

fn merge(event: &str, parts: &[&Part], cluster: &str) -> Option<Node> {
    let best = *parts.first()?;
    // The callee's side may have refused a call that the caller's side saw fail.
    let mut all = parts.iter().copied();
    let deciding = all.find(|part| part.outcome == CallOutcome::Denied);
    let deciding = deciding.unwrap_or(best);
    let tool = parts.iter().find_map(|part| part.tool.clone());
    let kind = tool.as_ref().map_or(best.kind?, |_| CallKind::Tool);
    // The record of a call from another cluster names only its callers' clusters.
    let target_cluster = match (best.source, &best.facts) {
        (Source::OtherCluster, Some(facts)) if !best.crosses_clusters => Some(&facts.cluster),
        _ => best.clusters.last(),
    };
    Some(Node {
        event: event.to_owned(),
        caller: best.caller.clone(),
        target: best.target.clone(),
        tool,
        kind,
        outcome: deciding.outcome,
        reason: deciding.reason.clone(),
        policy: deciding.policy.clone(),
        duration_ms: parts.iter().filter_map(|part| part.duration_ms).max(),
        // Each process records an agent's report, but only one counts a model's tokens.
        tokens: match kind {
            CallKind::Model => sum(parts, |part| part.tokens),
            _ => parts.iter().map(|part| part.tokens).max().unwrap_or(0),
        },
        cost: sum(parts, |part| part.cost_micros) as f64 / 1e6,
        cluster: target_cluster.filter(|name| *name != cluster).cloned(),
        calls: Vec::new(),
        parts: parts.iter().copied().cloned().collect(),
    })
}

fn short(text: &str) -> String {
    kgents_types::json::clip(text, TEXT_CHARS_MAX)
}

fn sum(parts: &[&Part], figure: fn(&Part) -> u64) -> u64 {
    let figures = parts.iter().copied().map(figure);
    figures.fold(0, u64::saturating_add)
}

/// Moves the descendants of `nodes` out of `children`. So even a cycle lists each call once.
fn attach(mut nodes: Vec<(u64, Node)>, children: &mut Children, depth: usize) -> Vec<Node> {
    nodes.sort_by_key(|(start_ms, _)| *start_ms);
    let mut nodes: Vec<Node> = nodes.into_iter().map(|(_, node)| node).collect();
    for node in nodes.iter_mut().filter(|_| depth < DEPTH_MAX) {
        let own = children.remove(&Some(node.event.clone()));
        node.calls = attach(own.unwrap_or_default(), children, depth + 1);
    }
    nodes
}
