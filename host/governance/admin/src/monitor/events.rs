//! Serves the audit trail: its latest events, its files, and reports.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::context::unavailable;
use base64::Engine as _;
use kgents_audit::calls::Calls;
use kgents_audit::segment::{Part, parse_name};
use kgents_audit::{AgentAuditEvent, Position, Record, Trail};
use kgents_codecs::card::declarations::{SUBJECT_RULE, is_subject};
use kgents_compliance::{Cache, Error, Filter, Period, Report, Row, Settings};
use kgents_ports::blocking;
use kgents_ports::principal::Principal;
use kgents_types::admin::queries::{EventQuery, ReportQuery};
use kgents_types::validate::invalid;
use kgents_types::{Failure, FailureKind};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::monitor::Handles;
use crate::monitor::follower::{Follower, time};

const LIMIT_MAX: u64 = 1000;
/// Search timeout. A search that reaches it returns partial results.
const SEARCH_TIME: Duration = Duration::from_secs(10);
const CHUNK_BYTES: u64 = 2 << 20;

/// The latest matching events, oldest first.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "EventList")]
pub struct Found {
    /// The matching events.
    pub events: Vec<AgentAuditEvent>,
    /// False if the search timed out before it reached the older events.
    pub complete: bool,
    /// A cursor: pass it as `after` to get only newer events.
    pub next: u64,
}

/// The files of the audit trail.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TrailFileList {
    /// Head files come first.
    pub files: Vec<TrailFile>,
}

/// A file of the audit trail.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TrailFile {
    /// Its name.
    pub name: String,
    /// Its length.
    pub bytes: u64,
}

/// A part of a file of the audit trail.
#[derive(Serialize, Deserialize, JsonSchema)]
pub struct TrailChunk {
    /// Up to 2 MiB of the file, from `offset`.
    pub base64: String,
}

pub(crate) async fn search(
    handles: &Arc<Handles>,
    follower: &Arc<Follower>,
    asker: &Principal,
    query: EventQuery,
) -> Result<Found, Failure> {
    let time_zone = query.tz.as_deref().unwrap_or("UTC");
    let period = Period::parse(query.start.as_deref(), query.end.as_deref(), time_zone);
    let period = period.map_err(failure)?;
    let outcome = query.outcome.map(|name| {
        serde_json::from_value(name.to_uppercase().into())
            .map_err(|_| invalid("`outcome` must be allowed, denied or failed"))
    });
    if query
        .subject
        .as_ref()
        .is_some_and(|subject| !is_subject(subject.trim()))
    {
        return Err(invalid(format!("`subject` {SUBJECT_RULE}")));
    }
    let key = query
        .subject
        .map(|subject| handles.subjects.get(subject.trim()))
        .transpose()
        .map_err(unavailable)?;
    let filter = Filter {
        caller: query.caller.map(|name| handles.caller_filter(&name)),
        key: query.key,
        target: query.target.map(|name| handles.caller_filter(&name)),
        tool: query.tool,
        outcome: outcome.transpose()?,
        task: query.task,
        trace: query.trace,
        subject: key.map(|key| key.map(|key| key.pseudonym()).unwrap_or_default()),
        actions: query
            .action
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect(),
        ..Filter::of(period)
    };
    let limit = query.limit.unwrap_or(100).clamp(1, LIMIT_MAX) as usize;
    let after = query.after.unwrap_or(0);
    find(handles, follower, asker, filter, |_| true, after, limit).await
}

/// Searches the records from `after` on, newest first, for events that match `filter` and `is_wanted`.
/// A call that was cut off has the place of the record that reports the crash.
pub(crate) async fn find(
    handles: &Arc<Handles>,
    follower: &Arc<Follower>,
    asker: &Principal,
    filter: Filter,
    is_wanted: impl Fn(&AgentAuditEvent) -> bool + Send + 'static,
    after: u64,
    limit: usize,
) -> Result<Found, Failure> {
    let turn = handles.searches.enter(asker).await?;
    let handles = Arc::clone(handles);
    let follower = Arc::clone(follower);
    blocking(move || {
        let _turn = turn;
        let log = &handles.log;
        let began = Instant::now();
        let after = after.max(log.segments().first().map_or(0, |segment| segment.first));
        let is_match = |event: &AgentAuditEvent| {
            is_wanted(event) && row(event).is_some_and(|row| filter.matches(&row))
        };
        let mut found = Found {
            next: log.records(),
            complete: true,
            events: Vec::new(),
        };
        // Newest first, each with its index.
        let mut matches: Vec<(u64, AgentAuditEvent)> = Vec::new();
        let mut end = log.records();
        if !follower.read_batch().unwrap_or(true) {
            let state = follower.state.lock();
            let recent = state
                .recent
                .iter()
                .rev()
                .take_while(|(index, _)| *index >= after);
            let recent = recent.filter(|(_, event)| is_match(event)).take(limit);
            matches.extend(recent.map(|(index, event)| (*index, (**event).clone())));
            found.next = state.next;
            end = state.recent.front().map_or(state.next, |(index, _)| *index);
        }
        for segment in log
            .segments()
            .iter()
            .rev()
            .filter(|segment| segment.first < end)
        {
            let first = segment.first.max(after);
            let last = segment.end.unwrap_or(end).min(end);
            found.complete = began.elapsed() < SEARCH_TIME;
            if matches.len() >= limit || first >= last || !found.complete {
                break;
            }
            let mut latest = VecDeque::new();
            let mut is_before = None;
            for item in log
                .replay(Position::at(first))
                .take((last - first) as usize)
            {
                if let (position, Record::Outcome(outcome)) = item.map_err(unavailable)? {
                    is_before = Some(
                        is_before != Some(false)
                            && row(&outcome.event)
                                .is_some_and(|row| filter.period.starts_after(row.time)),
                    );
                    let event = Some(*outcome.event).filter(is_match);
                    latest.extend(event.map(|event| (position.index(), event)));
                    latest.drain(..latest.len().saturating_sub(limit - matches.len()));
                }
            }
            matches.extend(latest.into_iter().rev());
            // A segment may hold nothing but old events that a sidecar shipped late.
            let is_signed_before = || {
                let signed = log.signed_ms(segment.number).ok().flatten();
                signed.is_some_and(|at| filter.period.starts_after(time(at)))
            };
            if is_before == Some(true) && is_signed_before() {
                break;
            }
        }
        // Only the follower knows the calls that were cut off, and it first reads the older records.
        if matches.len() < limit && after <= follower.old_records {
            found.complete &= follower.state.lock().next >= follower.old_records;
        }
        let cut_off = cut_off_calls(&handles, &follower, after..found.next);
        matches.extend(cut_off.into_iter().filter(|(_, event)| is_match(event)));
        matches.sort_by(|(index, event), (other_index, other)| {
            (index, &event.spec.timestamp).cmp(&(other_index, &other.spec.timestamp))
        });
        let older = matches.len().saturating_sub(limit);
        found
            .events
            .extend(matches.into_iter().skip(older).map(|(_, event)| event));
        Ok(found)
    })
    .await
}

/// The events of the calls that these records report as cut off, each with its record's index.
fn cut_off_calls(
    handles: &Handles,
    follower: &Follower,
    records: Range<u64>,
) -> Vec<(u64, AgentAuditEvent)> {
    let state = follower.state.lock();
    state
        .unfinished
        .cut_off()
        .filter(|(index, _)| records.contains(index))
        .map(|(index, intent)| (index, intent.interrupted_event(handles.context.cluster())))
        .collect()
}

fn row(event: &AgentAuditEvent) -> Option<Row<'_>> {
    Row::new(event, ("", 0), &mut Calls::default(), |_| false)
}

fn is_trail_file(name: &str) -> bool {
    let rotation = name.strip_prefix(kgents_audit::keyring::ROTATION_PREFIX);
    rotation.is_some_and(|number| number.parse::<u32>().is_ok())
        || parse_name(name).is_some()
        || ["vkey", kgents_audit::retention::FILE].contains(&name)
}

fn unreadable(name: &str, error: &std::io::Error) -> Failure {
    unavailable(format!("cannot read `{name}`: {error}"))
}

/// Lists the trail's files with their lengths. Head files are measured first, so a copy truncated
/// to these lengths has every record that its heads cover. Segments are served decompressed, so a
/// copy is unaffected by a compression, and every release can read it.
pub(crate) fn files(handles: &Handles) -> Result<TrailFileList, Failure> {
    let trail = handles.log.trail();
    let mut names = trail.disk().list().map_err(unavailable)?;
    names.retain(|name| is_trail_file(name));
    names.sort_by_key(|name| parse_name(name).map(|(_, part)| part != Part::Heads));
    let file = |name: String| {
        let bytes = trail.open_file(&name).and_then(|file| file.length());
        let bytes = bytes.map_err(|error| unreadable(&name, &error))?;
        Ok(TrailFile { name, bytes })
    };
    let files: Result<_, Failure> = names.into_iter().map(file).collect();
    Ok(TrailFileList { files: files? })
}

pub(crate) fn read_file(handles: &Handles, name: &str, offset: u64) -> Result<TrailChunk, Failure> {
    if !is_trail_file(name) {
        return Err(invalid("the trail has no such file"));
    }
    let bytes = Trail::from(handles.context.state.trail())
        .read_file(name, offset..offset.saturating_add(CHUNK_BYTES))
        .map_err(|error| unreadable(name, &error))?;
    let base64 = base64::engine::general_purpose::STANDARD.encode(bytes);
    Ok(TrailChunk { base64 })
}

pub(crate) fn report(handles: &Handles, query: ReportQuery) -> Result<Report, Failure> {
    for (name, date) in [("start", &query.start), ("end", &query.end)] {
        if date.is_empty() {
            return Err(invalid(format!("`{name}` is required, such as 2025-12-01")));
        }
    }
    let settings = Settings {
        start: query.start,
        end: query.end,
        time_zone: query.tz.unwrap_or_else(|| "UTC".to_owned()),
        residency: query.residency.unwrap_or_else(|| "eu".to_owned()),
    };
    settings.period().map_err(failure)?;
    let state = &handles.context.state;
    kgents_compliance::check_anchor(state.documents(), &*state.trail()).map_err(failure)?;
    let keys = state.documents().folder("identity");
    let cache = Cache {
        data_dir: state.data_dir(),
        keys: &keys,
        verifies_all: query.verify_all.unwrap_or(false),
    };
    let report = cache.report(&[Trail::from(state.trail())], &settings, &handles.decider);
    let mut report = report.map_err(failure)?;
    report.sign(&keys).map_err(failure)?;
    Ok(report)
}

fn failure(error: Error) -> Failure {
    match error {
        Error::Usage(message) => invalid(message),
        Error::Audit(error) if error.is_unreachable() => {
            unavailable("cannot reach the database with the audit trail").hint("try again")
        }
        Error::Decider(error) => {
            tracing::error!(%error, "cannot check a report for anomalies");
            unavailable(error.for_caller("cannot check the report for anomalies"))
                .hint("see the mesh's log")
        }
        other => Failure::new(FailureKind::Refused, other.to_string())
            .hint("run `kgents audit verify` on the mesh"),
    }
}
