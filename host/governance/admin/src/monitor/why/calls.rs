//! Reduces a request's tree to the calls that the asker may see, as the decider takes them.
//!
//! An operator sees all. Any other caller sees her own calls with the errors that she was told, and
//! the codes of the calls below them to targets that she may use.

use kgents_approvals::{Approval, Status};
use kgents_compliance::tree::{CallOutcome, Facts, Node, Part, Source, Tree};
use kgents_engine::deciders::agents::explaining::{Call, Ending, Request, Routing, RuleMatch};
use kgents_exchange::Refusal;
use kgents_ports::ownership::caller;
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::audit::{Reason, RoutingMethod};
use kgents_types::caller::{display_name, display_path};
use kgents_types::json::escape_invisible;
use kgents_types::{Cause, Failure, FailureKind};
use kgents_upstream::masking::bare_url;

use super::Asker;

/// With the limits on texts, the calls take a few megabytes of the decider's memory.
const CALLS_MAX: usize = 2000;
/// From this many calls on, successful ones without calls of their own are left out.
const SUCCESSES_MAX: usize = 1000;
const NAME_BYTES_MAX: usize = 200;
const SENTENCE_BYTES_MAX: usize = 1000;
const GROUPS_MAX: usize = 10;
const PERMITS_MAX: usize = 8;
const DETAIL_LINES_MAX: usize = 20;
/// Precedes the permits with a condition in a call's `policy`, as `wit/agents` specifies.
pub(super) const CONDITIONAL: &str = "conditional:";
/// The denials that a caller is told about. Any other is reported as a thing that does not exist.
const OPEN_DENIALS: [Reason; 4] = [
    Reason::Failure(FailureKind::Denied),
    Reason::Failure(FailureKind::BudgetExhausted),
    Reason::Failure(FailureKind::RateLimited),
    Reason::Failure(FailureKind::LoopDetected),
];

/// Whether the asker made a call with this caller and original caller. An agent that is serving one
/// user must not tell her what it did for another.
pub(super) fn is_own(asker: &Principal, caller: &str, origin: Option<&str>) -> bool {
    let serving = asker.chain().map(|chain| chain.origin.svid());
    asker.is_identified() && caller == asker.svid() && (serving.is_none() || serving == origin)
}

impl Asker<'_> {
    /// Returns the request with its focus on `event`, and the cost of each of its calls.
    pub(super) fn visible_request(
        &self,
        tree: &Tree,
        event: &str,
    ) -> Result<(Request, Vec<f64>), Failure> {
        let mut calls = Vec::new();
        let mut costs = Vec::new();
        let mut focus = 0;
        let mut is_cut = false;
        // A depth is `None` until a call is visible.
        let top = self.is_operator.then_some(0);
        let mut pending: Vec<_> = tree.calls.iter().rev().map(|node| (node, top)).collect();
        while let Some((node, depth)) = pending.pop() {
            let is_focus = node.event == event || node.parts.iter().any(|part| part.event == event);
            let is_plain = node.outcome == CallOutcome::Allowed && node.calls.is_empty();
            if !is_focus && calls.len() >= if is_plain { SUCCESSES_MAX } else { CALLS_MAX } {
                is_cut = true;
                continue;
            }
            let below = match self.visible_call(node, depth)? {
                Some(mut call) => {
                    self.add_decision(&mut call)?;
                    focus = if is_focus { calls.len() as u32 } else { focus };
                    let below = Some(call.depth + 1);
                    calls.push(call);
                    costs.push(node.cost);
                    below
                }
                None => None,
            };
            pending.extend(node.calls.iter().rev().map(|child| (child, below)));
        }
        let missing = tree.missing.iter();
        let missing = missing.map(|peer| (name(&peer.cluster), sentence(&peer.error)));
        let request = Request {
            calls,
            focus,
            now_ms: self.handles.context.now_ms(),
            is_operator: self.is_operator,
            is_truncated: self.is_operator && (tree.truncated || is_cut),
            missing: missing.collect(),
        };
        Ok((request, costs))
    }

    /// Adds the decision about a held call, which came after its event and is not in its tree.
    fn add_decision(&self, call: &mut Call) -> Result<(), Failure> {
        if call.approval.is_empty() || !call.decided_in.is_empty() {
            return Ok(());
        }
        if call.ending == Ending::Denied && call.message.is_empty() && !call.was_sent {
            return self.add_denial(call);
        }
        if call.ending != Ending::Held {
            return Ok(());
        }
        let now_ms = self.handles.context.now_ms();
        let approval = self.handles.approvals.get(&call.approval, now_ms);
        match approval.as_ref().map(|found| (found, found.status)) {
            Some((_, Status::Pending)) => {}
            Some((approval, Status::Denied | Status::Expired | Status::Cancelled)) => {
                call.ending = Ending::Denied;
                call.reason = FailureKind::Denied.code().to_owned();
                call.message = sentence(&self.decision_text(approval)?);
            }
            // Nobody is to be told to approve it, or to wait for it.
            _ => call.approval.clear(),
        }
        Ok(())
    }

    /// Adds the reviewer's denial to the event that it has caused, which has no text.
    fn add_denial(&self, call: &mut Call) -> Result<(), Failure> {
        let now_ms = self.handles.context.now_ms();
        let approval = self.handles.approvals.get(&call.approval, now_ms);
        if let Some(approval) = approval.filter(|found| found.status == Status::Denied) {
            call.message = sentence(&self.decision_text(&approval)?);
        }
        Ok(())
    }

    /// Has the reviewer and the comment only for an asker to whom `approvals show` has them too.
    fn decision_text(&self, approval: &Approval) -> Result<String, Failure> {
        let text = format!("it is {}", approval.status.name());
        let target = approval.target();
        let review = PolicyRequest::for_target(Action::Approve, &target);
        let may_read = self.principal.is_identified()
            && (approval.is_by_or_for(&caller(self.principal))
                || self.handles.context.may(self.principal, review)?);
        let Some(decider) = approval.decided_by.as_deref().filter(|_| may_read) else {
            return Ok(text);
        };
        let text = format!("{text} by `{}`", display_path(decider));
        Ok(match &approval.comment {
            Some(comment) => format!("{text}: {comment}"),
            None => text,
        })
    }

    /// Whether the call with `event` is among these, and is the asker's.
    pub(super) fn has_own_call(&self, nodes: &[Node], event: &str) -> bool {
        let is_named = |part: &Part| {
            let origin = part.earlier.first().map(String::as_str);
            part.event == event && is_own(self.principal, &part.svid, origin)
        };
        let has =
            |node: &Node| node.parts.iter().any(is_named) || self.has_own_call(&node.calls, event);
        nodes.iter().any(has)
    }

    fn visible_call(&self, node: &Node, depth: Option<u32>) -> Result<Option<Call>, Failure> {
        let cluster = self.handles.context.cluster();
        let Some((nearest, deciding)) = ends(node) else {
            return Ok(None);
        };
        if self.is_operator {
            let mut call = convert(node, nearest, deciding, cluster);
            call.depth = depth.unwrap_or(0);
            call.address = self.address(&node.target);
            call.caller = qualified_caller(deciding).unwrap_or(call.caller);
            return Ok(Some(call));
        }
        let origin = nearest.earlier.first().map(String::as_str);
        let is_own = is_own(self.principal, &nearest.svid, origin);
        if !is_own && depth.is_none() {
            return Ok(None);
        }
        let may_know = self.may_know(&node.target)?;
        // The tree has only this cluster's records. The nearest alone would not say who refused a call.
        let mut call = convert(node, nearest, deciding, cluster);
        call.depth = depth.unwrap_or(0);
        // A rule may have redacted the error on its way.
        let told = nearest
            .facts
            .as_ref()
            .and_then(|facts| facts.texts.as_ref());
        let (message, hint, _) = told.cloned().unwrap_or_default();
        call.message = sentence(&message);
        call.hint = sentence(&hint);
        call.detail.clear();
        // An event names a denied model only if it exists.
        let is_denied_model = call.denied_action == Action::Infer.name();
        let is_open = is_open_denial(&call.reason) && !is_denied_model
            || call.policy == Refusal::CONVERSATION_OWNER;
        let is_concealed = !call.was_sent && !call.reason.is_empty() && !is_open;
        if !is_own || is_concealed {
            call.routing = None;
            call.rules.clear();
            call.policy.clear();
            call.denied_action.clear();
        }
        if !is_own {
            call.message.clear();
            call.hint.clear();
            call.account.clear();
            call.item.clear();
            call.approval.clear();
            return Ok(may_know.then_some(call));
        }
        if is_concealed {
            if !is_denied_model {
                call.ending = Ending::Failed;
            }
            if !may_know {
                call.target = "mesh".into();
                call.item.clear();
                call.cluster.clear();
            }
        }
        Ok(Some(call))
    }

    /// Whether the asker may list this agent, or use this model.
    pub(super) fn may_know(&self, target: &str) -> Result<bool, Failure> {
        let directory = self.handles.registry.directory();
        let request = match (target.strip_prefix("model:"), directory.agent(target)) {
            (Some(model), _) => PolicyRequest::for_target(Action::Infer, model),
            (None, Some(agent)) => PolicyRequest::new(Action::List, Resource::Agent(agent)),
            (None, None) => return Ok(false),
        };
        self.handles.context.may(self.principal, request)
    }

    /// The first URL in the card of one of this cluster's agents, without its query.
    fn address(&self, target: &str) -> String {
        let directory = self.handles.registry.directory();
        let agent = directory.agent(target).filter(|agent| !agent.is_remote());
        let interface = agent.and_then(|agent| agent.card.interfaces.first());
        let interface = interface.filter(|interface| interface.url.contains("://"));
        interface.map_or_else(String::new, |interface| name(&bare_url(&interface.url)))
    }
}

/// The caller's name for an operator, where the plain one would not say whom to look for.
fn qualified_caller(part: &Part) -> Option<String> {
    if let Some(reported) = &part.facts.as_ref()?.unverified_caller {
        return Some(format!("{} (unverified)", name(&display_name(reported))));
    }
    let is_removed = part.policy.as_deref() == Some(Refusal::REMOVED_USER);
    let home = part.clusters.first().filter(|_| is_removed)?;
    Some(name(&format!("{}@{home}", display_name(&part.caller))))
}

/// The record nearest to the caller, and the farthest one with the same outcome, where that
/// outcome began.
fn ends(node: &Node) -> Option<(&Part, &Part)> {
    let distance = |part: &&Part| match part.source {
        Source::CallerSidecar => 0,
        Source::Nucleus => 1,
        Source::OtherCluster => 2,
        Source::CalleeSidecar => 3,
        Source::OpenCall | Source::Intent | Source::Child => 4,
    };
    let nearest = node.parts.iter().min_by_key(distance)?;
    let has_same_end = |part: &&Part| part.reason.is_some() && part.reason == nearest.reason;
    let farthest = node.parts.iter().filter(has_same_end).max_by_key(distance);
    Some((nearest, farthest.unwrap_or(nearest)))
}

fn convert(node: &Node, nearest: &Part, deciding: &Part, cluster: &str) -> Call {
    let none = Facts::default();
    let first = nearest.facts.as_deref();
    let facts = deciding.facts.as_deref();
    let first = first.unwrap_or(&none);
    let facts = facts.unwrap_or(&none);
    let optional = |text: &Option<String>| name(text.as_deref().unwrap_or_default());
    let texts = facts.texts.as_ref().or(first.texts.as_ref());
    let (message, hint, detail) = texts.cloned().unwrap_or_default();
    let origin = deciding
        .earlier
        .first()
        .filter(|_| facts.cause.denies_origin);
    let all = node.parts.iter().filter_map(|part| part.facts.as_deref());
    let rules = all
        .clone()
        .flat_map(|facts| &facts.reflexes)
        .map(|found| RuleMatch {
            name: name(&found.name),
            is_enforced: found.mode != "audit",
            actions: found
                .actions
                .iter()
                .chain(&found.categories)
                .map(|action| name(action))
                .collect(),
        });
    // The nucleus routes a message that a sidecar relays.
    let routings = all.filter_map(|facts| facts.routing.as_ref());
    let routing = routings.min_by_key(|(method, ..)| method == RoutingMethod::Exact.as_str());
    Call {
        event: name(&node.event),
        depth: 0,
        caller: name(&node.caller),
        principal: name(origin.unwrap_or(&deciding.svid)),
        groups: facts.groups.as_ref().map(|all| {
            all.iter()
                .take(GROUPS_MAX)
                .map(|group| name(group))
                .collect()
        }),
        target: name(&node.target),
        item: optional(&node.tool),
        is_tool: facts.is_tool,
        kind: name(&facts.action),
        method: name(&facts.method),
        decided_in: name(if facts.cluster == cluster {
            ""
        } else {
            &facts.cluster
        }),
        cluster: optional(&node.cluster),
        address: String::new(),
        ending: match deciding.outcome {
            CallOutcome::Allowed => Ending::Ok,
            CallOutcome::Denied => Ending::Denied,
            CallOutcome::Failed => Ending::Failed,
            CallOutcome::Held => Ending::Held,
            CallOutcome::Running => Ending::Running,
            CallOutcome::Unknown => Ending::Unknown,
        },
        start_ms: nearest.start_ms,
        duration_ms: node.duration_ms,
        tokens: node.tokens,
        was_sent: facts.sent,
        reason: optional(&deciding.reason),
        cause: name(cause_of(deciding, facts, first).unwrap_or_default()),
        status: facts.cause.status,
        policy: policy_of(deciding, facts),
        denied_action: optional(&facts.cause.action),
        account: optional(&facts.cause.account),
        approval: optional(&facts.approval),
        routing: routing.map(|(method, percent, rule)| Routing {
            method: name(method),
            percent: *percent,
            rule: optional(rule),
        }),
        rules: rules.collect(),
        message: sentence(&message),
        hint: sentence(&hint),
        detail: last_lines(&detail),
    }
}

/// The deciding policy, or in place of `default-deny` the permits that have a condition.
fn policy_of(deciding: &Part, facts: &Facts) -> String {
    let policy = deciding.policy.as_ref().unwrap_or(&facts.policy);
    let permits = &facts.cause.conditional_permits;
    if permits.is_empty() || policy != "default-deny" {
        return name(policy);
    }
    let permits = permits.iter().take(PERMITS_MAX).map(|permit| name(permit));
    format!("{CONDITIONAL}{}", permits.collect::<Vec<_>>().join("\n"))
}

/// The code of the cause. A sidecar's own record of a refusal has none: the process before it adds that.
fn cause_of<'a>(deciding: &Part, facts: &'a Facts, first: &Facts) -> Option<&'a str> {
    let refused = Cause::SidecarRefused.code();
    let is_refusal = first.cause.code.as_deref() == Some(refused)
        || deciding.source == Source::CalleeSidecar
            && !facts.sent
            && deciding.reason.as_deref().is_some_and(is_open_denial);
    let recorded = facts.cause.code.as_deref();
    recorded.or(is_refusal.then_some(refused))
}

fn is_open_denial(reason: &str) -> bool {
    OPEN_DENIALS.contains(&Reason::from(reason))
}

/// The first line, which names the source, and the last ones, where a program says why it ends.
pub(super) fn last_lines(detail: &str) -> Vec<String> {
    let lines = detail.lines().filter(|line| !line.trim().is_empty());
    let left_out = 1..=lines.clone().count().saturating_sub(DETAIL_LINES_MAX);
    let kept = lines
        .enumerate()
        .filter(|(index, _)| !left_out.contains(index));
    kept.map(|(_, line)| sentence(&line.replace('\t', "    ")))
        .collect()
}

/// Another cluster or a sidecar may have written any text.
fn printable(text: &str, bytes_max: usize) -> String {
    let head = |text: &str| {
        text.split_at(text.floor_char_boundary(bytes_max))
            .0
            .to_owned()
    };
    head(&escape_invisible(&head(text)))
}

pub(super) fn name(text: &str) -> String {
    printable(text, NAME_BYTES_MAX)
}

fn sentence(text: &str) -> String {
    printable(&text.replace('\n', " "), SENTENCE_BYTES_MAX)
}
