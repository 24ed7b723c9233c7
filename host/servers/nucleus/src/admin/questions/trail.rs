//! Answers from the audit trail since the start of yesterday: callers, recent calls and denials.

use super::keywords::{FAILED, REFUSED};
use super::text::{LISTED_MAX, bullets, counted, plain};
use super::{Admin, Answer, Question};
use crate::admin::EventQuery;
use kgents_audit::{AgentAuditEvent, DecisionOutcome};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, PolicyRequest, Resource};
use kgents_types::{Failure, FailureKind};
use serde_json::json;
use std::collections::BTreeMap;

/// The events that a caller may read, oldest first.
pub(super) struct Events {
    pub all: Vec<AgentAuditEvent>,
    /// Whether the caller has `audit`. Otherwise the events are its own.
    is_auditor: bool,
}

impl Events {
    pub fn scope(&self) -> &'static str {
        match self.is_auditor {
            true => "since yesterday",
            false => "since yesterday, among your own",
        }
    }
}

impl Admin {
    /// Counts the latest calls by caller, for the named agent or else for each. A denied request
    /// reached no agent, and is counted apart.
    pub(super) async fn caller_list(&self, question: Question<'_>) -> Result<Answer, Failure> {
        let target = self.named_agent(question)?.map(|agent| agent.name.clone());
        let query = EventQuery {
            target: target.clone(),
            outcome: None,
            actions: &["INVOKE"],
        };
        let events = self.readable_events(question.principal, query).await?;
        let (denied, reached): (Vec<_>, Vec<_>) = events
            .all
            .iter()
            .partition(|event| event.spec.decision.outcome == DecisionOutcome::Denied);
        let mut counts = BTreeMap::<_, usize>::new();
        for event in &reached {
            let pair = (event.attributed_caller().0, &event.spec.action.target);
            *counts.entry(pair).or_default() += 1;
        }
        let mut counts: Vec<_> = counts.into_iter().collect();
        counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        let (mut items, mut callers) = (Vec::new(), Vec::new());
        for ((caller, agent), calls) in counts {
            let times = counted(calls, "time");
            items.push(format!("{} called {} {times}", plain(caller), plain(agent)));
            callers.push(json!({ "caller": caller, "agent": agent, "calls": calls }));
        }
        let about = match &target {
            Some(name) => format!("Latest calls to `{name}`"),
            None => "You named no agent that you can see. Latest calls to all".to_owned(),
        };
        let mut lines = vec![format!("{about} {}: {}.", events.scope(), reached.len())];
        lines.extend(bullets(&items));
        if !denied.is_empty() {
            lines.push(format!("Denied, and not counted: {}.", denied.len()));
        }
        let name = target.as_deref().unwrap_or("NAME");
        Ok(Answer {
            lines,
            command: format!("kgents audit search --target {name}"),
            data: json!({ "callers": callers, "denied": denied.len() }),
        })
    }

    /// Lists the latest calls and registrations, newest first, or only those that were denied or
    /// failed if the question says so.
    pub(super) async fn recent_activity(&self, question: Question<'_>) -> Result<Answer, Failure> {
        let words = question.words();
        let (outcome, kind, command) = match (words.has(REFUSED), words.has(FAILED)) {
            (true, false) => (
                Some(DecisionOutcome::Denied),
                "denied ",
                "search --outcome denied",
            ),
            (false, true) => (
                Some(DecisionOutcome::Failed),
                "failed ",
                "search --outcome failed",
            ),
            _ => (None, "", "tail"),
        };
        let query = EventQuery {
            target: self.named_agent(question)?.map(|agent| agent.name.clone()),
            outcome,
            actions: match outcome {
                Some(_) => &[],
                None => &["INVOKE", "INFER", "HOLD_CALL", "REGISTER", "REMOVE"],
            },
        };
        let events = self.readable_events(question.principal, query).await?;
        let latest: Vec<_> = events.all.iter().rev().take(LISTED_MAX).collect();
        let mut lines = vec![match latest.is_empty() {
            true => format!("There were no {kind}calls {}.", events.scope()),
            false => format!("The latest {kind}events {}:", events.scope()),
        }];
        lines.extend(latest.iter().map(|event| format!("- {}", summary(event))));
        if outcome.is_some() && events.all.len() > latest.len() {
            lines.push(format!(
                "- and at least {} more",
                events.all.len() - latest.len()
            ));
        }
        let names: Vec<&String> = latest.iter().map(|event| &event.metadata.name).collect();
        Ok(Answer {
            lines,
            command: format!("kgents audit {command}"),
            data: json!({ "events": names }),
        })
    }

    /// Explains the latest denial of the named caller, else the caller's own, else anyone's.
    pub(super) async fn last_denial(&self, question: Question<'_>) -> Result<Answer, Failure> {
        let (principal, words) = (question.principal, question.words());
        let target = self.named_agent(question)?.map(|agent| agent.name.clone());
        let query = |outcome| EventQuery {
            target: None,
            outcome: Some(outcome),
            actions: &[],
        };
        let denied = query(DecisionOutcome::Denied);
        let mut events = self.readable_events(principal, denied).await?;
        if words.has("fail fails failed failing") {
            let failed = query(DecisionOutcome::Failed);
            let failed = self.readable_events(principal, failed).await?;
            events.all.extend(failed.all);
        }
        let best = events.all.iter().max_by_key(|event| {
            let (name, svid) = event.attributed_caller();
            let is_named = words.iter().any(|word| word == name);
            let is_target = target.as_ref() == Some(&event.spec.action.target);
            let is_own = svid == principal.svid();
            (is_named, is_target, is_own, event.spec.timestamp.clone())
        });
        let Some(event) = best else {
            let lines = vec![
                format!("No request was denied {}.", events.scope()),
                "An agent that policies hide from you is reported as unknown.".to_owned(),
            ];
            return Ok(Answer {
                lines,
                command: EXPLAIN.to_owned(),
                data: json!({ "event": null }),
            });
        };
        let head = match event.attributed_caller().1 == principal.svid() {
            true => "Your latest such request",
            false => "The latest such request, by another caller",
        };
        let (cause, command) = delegation_cause(event).unwrap_or_else(|| {
            let (text, command) = cause(event);
            (text, command.to_owned())
        });
        Ok(Answer {
            lines: vec![format!("{head}: {}.", summary(event)), cause],
            command,
            data: json!({ "event": event.metadata.name, "reason": event.spec.decision.reason }),
        })
    }

    pub(super) async fn readable_events(
        &self,
        principal: &Principal,
        query: EventQuery,
    ) -> Result<Events, Failure> {
        let audit = PolicyRequest::new(Action::Audit, Resource::Mesh);
        let is_auditor = self.is_permitted(principal, audit)?;
        let mut all = self.governance()?.recent_events(principal, query).await?;
        if !is_auditor {
            all.retain(reveals_nothing);
            if let Some(chain) = principal.chain() {
                // An agent's own events include what it has done for other callers.
                all.retain(|event| {
                    let of_event = event.metadata.chain.as_ref();
                    let origin = of_event.and_then(|it| it.on_behalf_of.as_ref());
                    origin.is_none_or(|origin| origin.svid == chain.origin.svid())
                });
            }
        }
        Ok(Events { all, is_auditor })
    }
}

const EXPLAIN: &str = "kgents policy explain --as USER invoke AGENT";

/// Whether the caller was told this outcome. The trail tells a hidden agent from one that
/// does not exist, so the events of both are left out.
fn reveals_nothing(event: &AgentAuditEvent) -> bool {
    let told = [
        FailureKind::Denied,
        FailureKind::BudgetExhausted,
        FailureKind::RateLimited,
        FailureKind::LoopDetected,
        FailureKind::NobodyFound,
        FailureKind::Unreachable,
        FailureKind::TimedOut,
        FailureKind::Agent,
    ];
    let reason = event.spec.decision.reason.as_deref();
    reason.is_none_or(|reason| told.iter().any(|kind| kind.code() == reason))
}

fn summary(event: &AgentAuditEvent) -> String {
    let (spec, action) = (&event.spec, &event.spec.action);
    let verb = match action.kind.as_str() {
        "INVOKE" | "INFER" => "called".to_owned(),
        "HOLD_CALL" => "waited for approval to call".to_owned(),
        _ => format!("sent {} to", plain(&action.method)),
    };
    let detail = action.tool.as_deref().or(action.operation.as_deref());
    let detail = detail.map(|detail| format!(" ({})", plain(detail)));
    format!(
        "{} {} {verb} {}{}: {}",
        plain(&spec.timestamp),
        plain(event.attributed_caller().0),
        plain(&action.target),
        detail.unwrap_or_default(),
        plain(spec.decision.reason.as_deref().unwrap_or("ok")),
    )
}

/// Like [`cause`], if a rule of delegation refused the call, or a policy refused a delegated one.
fn delegation_cause(event: &AgentAuditEvent) -> Option<(String, String)> {
    let chain = event.metadata.chain.as_deref();
    let rule = match event.spec.decision.policy.as_str() {
        "invalid-chain" => "its chain of callers was changed, had ended or was not its own",
        "request-stopped" => "its request had been stopped",
        "loop-limit" => "its request reached a loop limit of `delegation` in mesh.yaml",
        "request-cap" => "its request had used up its cap",
        _ => {
            let origin = plain(&chain?.on_behalf_of.as_ref()?.name);
            let (text, command) = cause(event);
            let text = format!(
                "{text} The call was on behalf of {origin}, who needs permission too where \
                 delegation is enforced."
            );
            let explain = "kgents policy explain --as AGENT --on-behalf-of USER invoke TARGET";
            return (command == EXPLAIN).then(|| (text, explain.to_owned()));
        }
    };
    let request = chain.map_or(&event.metadata.name, |chain| &chain.request);
    // A sidecar writes its own events.
    let request = Some(request.as_str()).filter(|name| kgents_types::is_label(name));
    Some((
        format!("No policy refused it: {rule}."),
        format!("kgents audit tree {}", request.unwrap_or("EVENT")),
    ))
}

/// Returns the cause of a denial or failure, and the command that shows more.
fn cause(event: &AgentAuditEvent) -> (String, &'static str) {
    let decision = &event.spec.decision;
    let is = |kind: FailureKind| decision.reason.as_deref() == Some(kind.code());
    let (text, command) = if is(FailureKind::BudgetExhausted) {
        ("The budget had too few tokens left.", "kgents budget list")
    } else if is(FailureKind::RateLimited) {
        ("It exceeded a rate limit.", "kgents reflex explain NAME")
    } else if is(FailureKind::Unauthenticated) {
        (
            "Its token or key was missing or invalid.",
            "kgents token --help",
        )
    } else if is(FailureKind::NobodyFound) {
        (
            "No agent fitted the question.",
            "kgents route QUESTION --explain",
        )
    } else if decision.outcome == DecisionOutcome::Failed {
        ("It was not denied, but failed.", "kgents status")
    } else if event.spec.action.approval.is_some() {
        ("Its approval was not granted.", "kgents approvals list")
    } else if decision.policy == "default-deny" {
        (
            "No policy permits it. Add a `permit` in policies/.",
            EXPLAIN,
        )
    } else {
        let policy = plain(&decision.policy);
        return (format!("The deciding policy was `{policy}`."), EXPLAIN);
    };
    (text.to_owned(), command)
}
