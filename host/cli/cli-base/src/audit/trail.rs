//! Reads the latest entries of the audit trail and formats them for `kgents audit tail`.

use std::collections::{BTreeMap, VecDeque};

use kgents_audit::calls::{Calls, Pairing};
use kgents_audit::event::GENERATED;
use kgents_audit::{
    Action, ActionType, AgentAuditEvent, Cursor, DecisionOutcome, Error, Record, Trail, timestamp,
};
use kgents_types::audit::Reason;
use kgents_types::caller::{display, display_name, display_path};
use serde::Serialize;

use crate::output::{Style, ago, parse_rfc3339, percent, safe};

/// A finished event, or a request that started and has no recorded outcome.
#[derive(Clone, Debug, Serialize)]
#[serde(untagged)]
pub enum Entry {
    /// A finished event, as stored.
    Ended(Box<AgentAuditEvent>),
    /// A request without an outcome: still running, or interrupted by a crash.
    Unknown(Unknown),
}

impl Entry {
    /// The event's name.
    pub fn event(&self) -> &str {
        match self {
            Self::Ended(event) => &event.metadata.name,
            Self::Unknown(unknown) => &unknown.event,
        }
    }

    /// Summarises the decision: outcome, policy, policies checked, latency and event name.
    pub fn verdict(&self) -> String {
        let Self::Ended(event) = self else {
            return format!("unknown · {}", self.event());
        };
        let decision = &event.spec.decision;
        let outcome = match decision.outcome {
            DecisionOutcome::Allowed => "allowed",
            DecisionOutcome::Denied => "denied",
            DecisionOutcome::Failed => "failed",
        };
        let checked = match decision.policies_checked.len() {
            1 => "1 policy".to_owned(),
            count => format!("{count} policies"),
        };
        let policy = &decision.policy;
        let latency_ms = decision.latency_ms;
        let name = self.event();
        format!("{outcome} by {policy} · {checked} checked · {latency_ms} ms · {name}")
    }
}

/// An intent without an outcome.
#[derive(Clone, Debug, Serialize)]
pub struct Unknown {
    /// Always `unknown`.
    outcome: &'static str,
    /// The name its event would have.
    event: String,
    /// When it began, RFC 3339.
    timestamp: String,
    /// The caller's SPIFFE id.
    svid: String,
    /// The operation.
    action: ActionType,
    /// The operation's target.
    target: String,
}

/// Reads the trail incrementally and keeps its latest entries.
pub struct Latest {
    count: usize,
    cursor: Cursor,
    ended: VecDeque<(u64, Entry)>,
    open: BTreeMap<String, (u64, Unknown)>,
    calls: Calls,
    follows: bool,
}

impl Latest {
    /// Keeps at most `count` entries.
    pub fn new(count: usize) -> Self {
        Self {
            count,
            cursor: Cursor::default(),
            ended: VecDeque::new(),
            open: BTreeMap::new(),
            calls: Calls::default(),
            follows: false,
        }
    }

    /// Switches to follow mode: keeps every finished event, and holds back running requests until
    /// they have an outcome.
    pub fn follow(&mut self) {
        self.follows = true;
    }

    /// Reads the records appended since the last call.
    ///
    /// # Errors
    /// When the trail cannot be read, or is damaged.
    pub fn read(&mut self, trail: impl Into<Trail>) -> Result<(), Error> {
        let mut cursor = std::mem::take(&mut self.cursor);
        let polled = cursor.poll(&trail.into(), |position, record| {
            self.add(position.index(), record)
        });
        self.cursor = cursor;
        polled
    }

    fn add(&mut self, index: u64, record: Record) {
        match record {
            Record::Intent(intent) => {
                let key = intent.key();
                let unknown = Unknown {
                    outcome: "unknown",
                    event: intent.event.to_string(),
                    timestamp: timestamp(intent.timestamp_ms),
                    svid: intent.svid.into(),
                    action: intent.action,
                    target: intent.target.into(),
                };
                self.open.insert(key, (index, unknown));
            }
            Record::Outcome(outcome) => {
                self.open.remove(&*outcome.event.intent_key());
                match self.calls.pair(&outcome.event) {
                    Pairing::First => {}
                    Pairing::Repeats if names_change(&outcome.event) => {}
                    Pairing::Repeats => return,
                    Pairing::Replaces(name) => {
                        let mut shown = self.ended.iter_mut().rev();
                        match shown.find(|(_, entry)| entry.event() == name) {
                            Some((_, Entry::Ended(first))) if names_change(first) => {}
                            Some((_, entry)) => {
                                *entry = Entry::Ended(outcome.event);
                                return;
                            }
                            None if names_change(&outcome.event) => {}
                            None => return,
                        }
                    }
                }
                self.ended.push_back((index, Entry::Ended(outcome.event)));
                if !self.follows && self.ended.len() > self.count {
                    self.ended.pop_front();
                }
            }
        }
    }

    /// Removes and returns the latest entries, oldest first.
    pub fn take(&mut self) -> Vec<Entry> {
        let mut entries: Vec<(u64, Entry)> = self.ended.drain(..).collect();
        if self.follows {
            return entries.into_iter().map(|(_, entry)| entry).collect();
        }
        let open = self.open.values();
        entries.extend(open.map(|(index, unknown)| (*index, Entry::Unknown(unknown.clone()))));
        entries.sort_by_key(|(index, _)| *index);
        let skipped = entries.len().saturating_sub(self.count);
        entries
            .into_iter()
            .skip(skipped)
            .map(|(_, entry)| entry)
            .collect()
    }
}

/// Formats an entry on one line: time, outcome, action, caller, target, routing and policy. The
/// time is relative to `now_ms`, or else the time of day. A tool's diff follows, indented.
pub fn line(entry: &Entry, now_ms: Option<u64>, style: &Style) -> String {
    let text = match entry {
        Entry::Ended(event) => ended(event, now_ms, style),
        Entry::Unknown(unknown) => {
            let time = style.dim(&format!("{:>12}", format_time(&unknown.timestamp, now_ms)));
            let summary = format!(
                "{} {} → {}",
                unknown.action,
                display(&unknown.svid),
                display_path(&unknown.target)
            );
            format!("{time}  {}  {}", style.yellow("unknown"), safe(&summary))
        }
    };
    let mut text = text.replace('\n', " ");
    if let Entry::Ended(event) = entry
        && let Some(diff) = &event.spec.action.diff
    {
        // The margin keeps a server's text from passing for an event.
        for changed in safe(diff).lines() {
            text.push_str("\n              | ");
            text.push_str(changed);
        }
    }
    text
}

/// Whether an event names a rule that changed or denied its call. The other event of that call does
/// not, because each rule acts at one end, so this one must not be left out.
fn names_change(event: &AgentAuditEvent) -> bool {
    let rules = event.spec.processing.reflexes.iter();
    let mut actions = rules.flat_map(|rule| &rule.actions);
    actions.any(|action| matches!(action.as_str(), "redact" | "set" | "deny"))
}

fn ended(event: &AgentAuditEvent, now_ms: Option<u64>, style: &Style) -> String {
    let spec = &event.spec;
    let time = style.dim(&format!("{:>12}", format_time(&spec.timestamp, now_ms)));
    let is_cut_off = spec.decision.reason == Some(Reason::Interrupted);
    let outcome = match spec.decision.outcome {
        _ if is_cut_off => style.yellow("unknown"),
        // Only the wait was allowed. The call has its own event if it is approved.
        DecisionOutcome::Allowed if spec.action.kind == ActionType::HoldCall => {
            style.yellow("held   ")
        }
        DecisionOutcome::Allowed => style.green("allowed"),
        DecisionOutcome::Denied => style.red("denied "),
        DecisionOutcome::Failed => style.red("failed "),
    };
    let mut caller = display_name(&spec.agent.name);
    if spec.processing.to_cluster.is_some() {
        caller = format!("{caller}@{}", spec.agent.cluster).into();
    }
    // The target of an administrator's action can be a user or her account.
    let target = display_path(&spec.action.target);
    let mut summary = format!("{} {caller} → {target}", spec.action.shown_type());
    if let Some(operation) = decided_item(&spec.action) {
        summary = format!("{summary}, {operation}");
    }
    for (field, value) in spec.action.details() {
        summary = format!("{summary}, {field} {value}");
    }
    let chain = event.metadata.chain.as_ref();
    let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
    if let Some(origin) = origin.filter(|_| !event.metadata.caller_unverified) {
        summary = format!("{summary} for {}", display_name(&origin.name));
        if origin.cluster != spec.agent.cluster || spec.processing.to_cluster.is_some() {
            summary = format!("{summary}@{}", origin.cluster);
        }
    }
    let mut facts = Vec::new();
    facts.extend(spec.decision.reason.as_ref().map(ToString::to_string));
    if spec.action.input_hash == GENERATED {
        facts.push("generated by the demo".to_owned());
    }
    if event.metadata.caller_unverified {
        facts.push("unverified caller".to_owned());
    }
    if let Some(origin) = event.unverified_origin() {
        let name = kgents_types::caller::recorded_name(origin);
        facts.push(format!(
            "unverified claim to act for {}",
            display_name(name)
        ));
    }
    if let Some(routing) = &spec.routing {
        facts.push(if routing.fallback {
            "fallback".to_owned()
        } else {
            format!("{} {}", routing.method, percent(routing.confidence))
        });
    }
    for rule in &spec.processing.reflexes {
        let changes = |action: &String| matches!(&**action, "redact" | "set" | "route");
        if rule.actions.iter().any(changes) {
            let verb = if rule.mode == "audit" {
                "would be changed"
            } else {
                "changed"
            };
            let what = if rule.categories.is_empty() {
                &rule.actions
            } else {
                &rule.categories
            };
            facts.push(format!("{verb} by {} ({})", rule.name, what.join(", ")));
        }
    }
    if !is_cut_off {
        facts.push(format!("by {}", spec.decision.policy));
        facts.push(format!("{} ms", spec.decision.latency_ms));
    }
    facts.push(event.metadata.name.to_string());
    format!(
        "{time}  {outcome}  {}  {}",
        safe(&summary),
        style.dim(&safe(&facts.join(" · ")))
    )
}

/// The proposal with its new phase, the expired approval or the withdrawn pheromone of an event.
fn decided_item(action: &Action) -> Option<&str> {
    let names_item = match action.kind {
        ActionType::Approve => action.approval.is_none(),
        ActionType::Proposal | ActionType::ExpireApproval | ActionType::Withdraw => true,
        _ => false,
    };
    action.operation.as_deref().filter(|_| names_item)
}

fn format_time(timestamp: &str, now_ms: Option<u64>) -> String {
    match (parse_rfc3339(timestamp), now_ms) {
        (Some(then_ms), Some(now_ms)) => ago(then_ms, now_ms),
        // `2025-12-11T14:30:52.123Z`: the time of day.
        _ => timestamp
            .get(11..19)
            .map_or_else(|| safe(timestamp), |time| format!("{}Z", safe(time))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn outcome(name: &str, how: &str) -> Record {
        let event = json!({"apiVersion": "audit.kgents.io/v1", "kind": "AgentAuditEvent",
            "metadata": {"name": name}, "spec": {"timestamp": "1970-01-01T00:01:00.000Z",
            "agent": {"name": "ada", "svid": "spiffe://m/users/ada", "cluster": "local"},
            "action": {"type": "INVOKE", "target": "b-gent", "method": "SendMessage", "input_hash": "h"},
            "decision": {"outcome": how, "policy": "operator", "policies_checked": [], "latency_ms": 12},
            "routing": {"method": "search", "confidence": 0.93, "fallback": false},
            "trace": {"trace_id": "0", "span_id": "1"}}});
        Record::decode(json!({"outcome": {"event": event}}).to_string().as_bytes()).unwrap()
    }

    fn intent(name: &str) -> Record {
        let intent = json!({"intent": {"event": name, "timestamp_ms": 60_000,
            "svid": "spiffe://m/users/ada", "action": "INVOKE", "target": "b-gent"}});
        Record::decode(intent.to_string().as_bytes()).unwrap()
    }

    fn names(entries: &[Entry]) -> Vec<String> {
        entries
            .iter()
            .map(|entry| match entry {
                Entry::Ended(event) => event.metadata.name.to_string(),
                Entry::Unknown(unknown) => format!("{}?", unknown.event),
            })
            .collect()
    }

    fn latest(count: usize, records: Vec<Record>) -> Latest {
        let mut latest = Latest::new(count);
        for (index, record) in (0..).zip(records) {
            latest.add(index, record);
        }
        latest
    }

    #[test]
    fn a_sidecar_does_not_complete_the_intent_of_another_process() {
        let mut forged = outcome("a", "ALLOWED");
        if let Record::Outcome(outcome) = &mut forged {
            outcome.event.metadata.recorded_by = Some("liar".to_owned());
        }
        let entries = latest(9, vec![intent("a"), forged]).take();
        assert!(matches!(entries[..], [Entry::Unknown(_), Entry::Ended(_)]));
    }

    #[test]
    fn the_latest_entries_include_intents_without_an_outcome() {
        let records = || {
            vec![
                intent("a"),
                outcome("a", "ALLOWED"),
                intent("lost"),
                intent("b"),
                outcome("b", "DENIED"),
            ]
        };
        assert_eq!(names(&latest(9, records()).take()), ["a", "lost?", "b"]);
        assert_eq!(names(&latest(2, records()).take()), ["lost?", "b"]);
        assert_eq!(names(&latest(0, records()).take()), [""; 0]);
    }

    #[test]
    fn follow_mode_returns_each_finished_event_once() {
        let mut latest = latest(1, vec![intent("a"), outcome("a", "ALLOWED"), intent("b")]);
        assert_eq!(names(&latest.take()), ["b?"]);
        latest.follow();
        latest.add(3, outcome("b", "FAILED"));
        latest.add(4, intent("c"));
        latest.add(5, outcome("d", "ALLOWED"));
        assert_eq!(names(&latest.take()), ["b", "d"]);
        assert_eq!(names(&latest.take()), [""; 0]);
    }

    #[test]
    fn an_entry_names_its_tool_and_shows_its_diff_as_plain_text() {
        let mut entries = latest(1, vec![outcome("evt-1", "ALLOWED")]).take();
        if let Entry::Ended(event) = &mut entries[0] {
            event.spec.action.tool = Some("re\nfund\u{202e}".to_owned());
            event.spec.action.diff = Some("-old\n+\u{1b}new\n".to_owned());
        }
        let text = line(&entries[0], None, &Style::plain());
        let lines: Vec<&str> = text.lines().map(str::trim_start).collect();
        assert!(lines[0].contains("→ b-gent, tool re fund  "), "{text}");
        assert_eq!(lines[1..], ["| -old", "| +new"]);
    }

    #[test]
    fn a_stored_decision_reads_as_what_was_decided() {
        for (stored, expected) in [
            ("APPROVE GrantApproval", "allowed  APPROVE ada → b-gent  "),
            (
                "APPROVE DenyApproval",
                "allowed  DENY_APPROVAL ada → b-gent  ",
            ),
            (
                "APPROVE DenyApproval cancelled",
                "allowed  CANCEL_APPROVAL ada",
            ),
            (
                "APPROVE RejectProposal p-1",
                "allowed  REJECT_PROPOSAL ada → b-gent, p-1  ",
            ),
            (
                "PROPOSAL Proposal p-1 Rejected",
                "PROPOSAL ada → b-gent, p-1 Rejected  ",
            ),
            (
                "EXPIRE_APPROVAL ExpireApproval apr-1",
                "EXPIRE_APPROVAL ada → b-gent, apr-1  ",
            ),
            ("HOLD_CALL SendMessage", "held     HOLD_CALL ada"),
        ] {
            let mut entries = latest(1, vec![outcome("evt-1", "ALLOWED")]).take();
            if let Entry::Ended(event) = &mut entries[0] {
                let mut words = stored.splitn(3, ' ');
                event.spec.action.kind = words.next().unwrap().into();
                event.spec.action.method = words.next().unwrap().into();
                event.spec.action.operation = words.next().map(str::to_owned);
            }
            let text = line(&entries[0], None, &Style::plain());
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn an_entry_shows_email_addresses() {
        let mut entries = latest(1, vec![outcome("evt-1", "ALLOWED")]).take();
        if let Entry::Ended(event) = &mut entries[0] {
            event.spec.agent.name = "ada_40example.com".into();
            event.spec.action.target = "users/bob_40example.com".into();
        }
        let text = line(&entries[0], None, &Style::plain());
        assert!(
            text.contains("ada@example.com → users/bob@example.com"),
            "{text}"
        );
    }

    #[test]
    fn a_delegated_call_names_its_original_caller() {
        for (cluster, expected) in [
            ("local", "→ b-gent for eve@example.com  "),
            ("eu", "→ b-gent for eve@example.com@eu  "),
        ] {
            let mut entries = latest(1, vec![outcome("evt-1", "ALLOWED")]).take();
            if let Entry::Ended(event) = &mut entries[0] {
                let origin = json!({ "name": "eve_40example.com", "svid": "", "cluster": cluster });
                let chain = json!({ "request": "evt-0", "onBehalfOf": origin, "via": ["ada"] });
                event.metadata.chain = serde_json::from_value(chain).unwrap();
            }
            let text = line(&entries[0], None, &Style::plain());
            assert!(text.contains(expected), "{text}");
        }
    }

    #[test]
    fn an_entry_is_formatted_on_one_line() {
        let check = |record: Record, now_ms: Option<u64>, expected: &str| {
            let entries = latest(1, vec![record]).take();
            assert_eq!(line(&entries[0], now_ms, &Style::plain()), expected);
        };
        check(
            outcome("evt-1", "ALLOWED"),
            Some(180_000),
            "   2 min ago  allowed  INVOKE ada → b-gent  search 93 % · by operator · 12 ms · evt-1",
        );
        check(
            outcome("evt-1", "DENIED"),
            None,
            "   00:01:00Z  denied   INVOKE ada → b-gent  search 93 % · by operator · 12 ms · evt-1",
        );
        check(
            intent("evt-2"),
            Some(61_000),
            "     1 s ago  unknown  INVOKE ada → b-gent",
        );
    }
}
