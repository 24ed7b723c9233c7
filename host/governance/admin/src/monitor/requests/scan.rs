//! Finds this cluster's records of a request. An event's name has its time, so only the segments
//! from then on are read.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::unavailable;
use jiff::Timestamp;
use kgents_audit::event::read_timestamp;
use kgents_audit::retention::Segment;
use kgents_audit::{AgentAuditEvent, Chain, Log, Position, Record};
use kgents_compliance::Tracker;
use kgents_compliance::tree::{CallKind, CallOutcome, Part, Source};
use kgents_ports::blocking;
use kgents_ports::delegation::OpenCall;
use kgents_ports::principal::Principal;
use kgents_types::Failure;
use kgents_types::caller::is_segment;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::monitor::Handles;

/// The most records of one scan; about 2 MB as JSON.
const PARTS_MAX: usize = 3000;
/// Further room for the events that were asked for. A runaway's first call ends last.
const NAMED_MAX: usize = 500;
/// The most records of one scan that get the words of their failure, besides the named ones.
const TEXTS_MAX: usize = 100;
const SCAN_TIME: Duration = Duration::from_secs(5);
/// How far the clock that named an event may be ahead.
const SKEW_MS: u64 = 10 * 60 * 1000;
/// A chain lasts a day at most, and a sidecar may ship its records late.
const RECORDED_WITHIN_MS: u64 = 2 * 24 * 60 * 60 * 1000;

/// The names of events.
pub(super) type Names = BTreeSet<String>;

/// The records that one cluster has found.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "CallRecords")]
pub struct Found {
    /// The records.
    pub parts: Vec<Part>,
    /// Whether a limit ended the scan, or left records out.
    pub truncated: bool,
}

/// The start of an event by its name, to the second; `None` if it is no event's name.
pub(crate) fn start_ms(name: &str) -> Option<u64> {
    let rest = name.strip_prefix("evt-").filter(|_| is_segment(name))?;
    let date = rest.get(..10)?;
    let hour = rest.get(11..13)?;
    let minute = rest.get(13..15)?;
    let second = rest.get(15..17)?;
    read_timestamp(&format!("{date}T{hour}:{minute}:{second}Z"))
}

/// Finds the records that have one of these names, or name one as their sender, parent or request.
pub(super) async fn find(
    handles: &Arc<Handles>,
    asker: &Principal,
    names: Names,
) -> Result<Found, Failure> {
    let turn = handles.searches.enter(asker).await?;
    let handles = Arc::clone(handles);
    blocking(move || {
        let _turn = turn;
        // Open calls come first, so that a call that ends meanwhile is not missed.
        let mut found = Found::default();
        for call in handles.context.exchange.delegation.calls.all() {
            let is_named = names.contains(call.hop.event.as_str());
            if (is_named || names.contains(call.hop.request.as_str())) && !call.has_returned() {
                found.add(running(&handles, &call), is_named);
            }
        }
        read_trail(&handles, &names, &mut found).map_err(unavailable)?;
        Ok(found)
    })
    .await
}

impl Found {
    fn add(&mut self, part: Option<Part>, is_named: bool) {
        if self.parts.len() < PARTS_MAX + usize::from(is_named) * NAMED_MAX {
            self.parts.extend(part);
        } else {
            self.truncated |= part.is_some();
        }
    }
}

fn read_trail(
    handles: &Handles,
    names: &Names,
    found: &mut Found,
) -> Result<(), kgents_audit::Error> {
    let log = &handles.log;
    let began = Instant::now();
    let Some(records) = records_of(log, names) else {
        return Ok(());
    };
    let mut texts = 0;
    let mut unfinished = Tracker::default();
    let count = records.end.saturating_sub(records.start) as usize;
    for item in log.replay(Position::at(records.start)).take(count) {
        let (position, record) = item?;
        match record {
            Record::Intent(intent) if names.contains(intent.event.as_str()) => {
                found.add(Part::of_intent(&intent, handles.context.cluster()), true);
            }
            Record::Intent(intent) => {
                let chain = intent
                    .details
                    .as_ref()
                    .and_then(|details| details.chain.as_deref());
                if follows(chain, names) {
                    unfinished.intent(intent);
                }
            }
            Record::Outcome(outcome) => {
                let event = &outcome.event;
                // The time matters only to reports.
                unfinished.outcome(position.index(), event, Timestamp::UNIX_EPOCH);
                let is_named = names.contains(event.metadata.name.as_str())
                    || Part::caller_event_of(event).is_some_and(|name| names.contains(name));
                if is_named || follows(event.metadata.chain.as_deref(), names) {
                    let mut part = Part::of_event(event, handles.context.cluster());
                    if let Some(part) = part.as_mut().filter(|_| is_named || texts < TEXTS_MAX) {
                        texts += usize::from(add_texts(handles, event, part));
                    }
                    found.add(
                        part.filter(|part| is_named || part.kind.is_some()),
                        is_named,
                    );
                }
            }
        }
        if began.elapsed() > SCAN_TIME {
            found.truncated = true;
            break;
        }
    }
    for (_, intent) in unfinished.cut_off() {
        found.add(Part::of_intent(intent, handles.context.cluster()), false);
    }
    Ok(())
}

/// Adds the words of a failure to its part. Returns whether the mesh still has them.
pub(crate) fn add_texts(handles: &Handles, event: &AgentAuditEvent, part: &mut Part) -> bool {
    let Some(facts) = part.facts.as_mut().filter(|_| part.reason.is_some()) else {
        return false;
    };
    let text = handles.journal.failure_texts.of(event);
    facts.texts = text.map(|text| (text.message, text.hint, text.detail));
    facts.texts.is_some()
}

fn follows(chain: Option<&Chain>, names: &Names) -> bool {
    chain.is_some_and(|chain| {
        names.contains(&chain.request)
            || chain
                .parent
                .as_ref()
                .is_some_and(|parent| names.contains(parent))
    })
}

/// The indices of the records that can belong to the requests of these events. Blocks.
fn records_of(log: &Log, names: &Names) -> Option<Range<u64>> {
    let starts = || names.iter().filter_map(|name| start_ms(name));
    let from_ms = starts().min()?.saturating_sub(SKEW_MS);
    let until_ms = starts().max()?.saturating_add(RECORDED_WITHIN_MS);
    let sealed_ms = |segment: &Segment| {
        let signed = || log.signed_ms(segment.number).ok().flatten();
        segment.end.and_then(|_| signed())
    };
    let segments = log.segments();
    let first =
        segments.partition_point(|segment| sealed_ms(segment).is_some_and(|at| at < from_ms));
    let last =
        segments.partition_point(|segment| sealed_ms(segment).is_none_or(|at| at <= until_ms));
    let end = segments.get(last).and_then(|segment| segment.end);
    Some(segments.get(first)?.first..end.unwrap_or_else(|| log.records()))
}

fn running(handles: &Handles, call: &OpenCall) -> Option<Part> {
    let hop = &call.hop;
    let directory = handles.registry.directory();
    let (caller, earlier) = hop.callers.split_last()?;
    let agent = directory.agent(&call.callee.name);
    let homes = hop
        .callers
        .iter()
        .filter_map(|caller| caller.home_cluster());
    let mut clusters: Vec<String> = homes.map(|home| home.name.clone()).collect();
    clusters.push(match agent.filter(|agent| agent.is_remote()) {
        Some(agent) => agent.cluster.to_string(),
        None => handles.context.cluster().to_owned(),
    });
    Some(Part {
        event: hop.event.to_string(),
        request: hop.request.to_string(),
        parent: hop.parent.clone(),
        earlier: earlier
            .iter()
            .map(|caller| caller.svid().to_owned())
            .collect(),
        caller: caller.name().to_owned(),
        svid: caller.svid().to_owned(),
        target: call.callee.name.clone(),
        kind: Some(if agent.is_some_and(|agent| agent.card.is_server()) {
            CallKind::Tool
        } else {
            CallKind::Agent
        }),
        source: Source::OpenCall,
        outcome: if call.is_held() {
            CallOutcome::Held
        } else {
            CallOutcome::Running
        },
        start_ms: call.opened_ms,
        duration_ms: Some(handles.context.now_ms().saturating_sub(call.opened_ms)),
        clusters,
        crosses_clusters: call.callee.is_remote || caller.home_cluster().is_some(),
        ..Part::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_an_event_has_a_start() {
        let name = kgents_audit::event_name(1_765_463_452_123, [1; 5]);
        assert_eq!(start_ms(&name), Some(1_765_463_452_000));
        for other in ["", "evt-1", "evt-2025-13-11-143052-a", &format!("{name},b")] {
            assert_eq!(start_ms(other), None, "{other}");
        }
    }

    #[test]
    fn a_full_result_says_so_and_still_takes_the_named_events() {
        let mut found = Found::default();
        (0..PARTS_MAX).for_each(|_| found.add(Some(Part::default()), false));
        assert!(!found.truncated);
        found.add(Some(Part::default()), false);
        found.add(Some(Part::default()), true);
        assert_eq!((found.parts.len(), found.truncated), (PARTS_MAX + 1, true));
    }
}
