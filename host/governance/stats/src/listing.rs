//! Lists calls from the audit trail, newest first. The totals are its index: only the records of
//! buckets with a matching call are read.

use std::collections::{BTreeMap, BinaryHeap, HashSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use kgents_audit::calls::Calls;
use kgents_audit::{ActionType, AgentAuditEvent, Bookmark, DecisionOutcome, Position, Record};
use kgents_compliance::Row;
use kgents_types::admin::queries::CallQuery;

use crate::call::{Key, NONE};
use crate::counter::{Counter, DAY_MS};
use crate::day::{Day, MINUTE_MS};
use crate::error::Error;
use crate::model::{CallList, ListedCall};
use crate::page::{Found, Listed, Page};
use crate::range::TimeRange;
use crate::selection::{Selection, Viewer};
use crate::totals::Totals;

const LIMIT_MAX: u64 = 500;
/// The trail can only be read forwards, so it is read in chunks of this many records.
const CHUNK_RECORDS: u64 = 1024;
const SEARCH_TIME: Duration = Duration::from_secs(3);

struct Search<'a> {
    selection: Selection<'a>,
    range: TimeRange,
    outcome: Option<DecisionOutcome>,
    is_first_only: bool,
    /// The end and the start of each range of records that may have a match.
    candidates: BinaryHeap<(u64, u64)>,
    bookmarks: BTreeMap<u64, Bookmark>,
    /// The users with the wanted group, for events that have only a digest of their groups.
    members: HashSet<String>,
}

impl Counter {
    /// Answers `GET /v1/calls`.
    pub fn calls(
        &self,
        query: &CallQuery,
        viewer: &Viewer,
        now_ms: u64,
    ) -> Result<CallList, Error> {
        let mut search = Search::new(query, viewer, now_ms)?;
        let snapshot = self.snapshot(now_ms)?;
        let began = Instant::now();
        let numbers = search.range.since_ms / DAY_MS..search.range.until_ms.div_ceil(DAY_MS);
        let days = snapshot.days.range(numbers);
        let mut days: BinaryHeap<_> = days.map(|(number, (end, _))| (*end, *number)).collect();
        let limit = query.limit.unwrap_or(50).clamp(1, LIMIT_MAX) as usize;
        let mut before = query.before.unwrap_or(u64::MAX);
        let mut page = Page::new(limit);
        let unread = loop {
            let newest = search.newest(snapshot.first_kept..before);
            if let Some(&(end, number)) = days.peek()
                && newest
                    .as_ref()
                    .is_none_or(|records| records.end < end.min(before))
            {
                days.pop();
                if let Some(day) = snapshot.day(number)? {
                    search.add_day(number * DAY_MS, &day);
                }
                continue;
            }
            let Some(records) = newest else {
                break None;
            };
            if page.is_settled(records.end)
                || (began.elapsed() > SEARCH_TIME && Some(before) != query.before)
            {
                break Some(before);
            }
            before = records.start.max(records.end.saturating_sub(CHUNK_RECORDS));
            for (index, call) in self.read(&search, before..records.end)?.into_iter().rev() {
                page.add(index, call);
            }
        };
        let (calls, older) = page.finish(unread);
        Ok(CallList {
            calls,
            older,
            currency: viewer.currency.clone(),
            complete: snapshot.is_complete,
            own_only: viewer.own_only.is_some(),
        })
    }

    fn read(&self, search: &Search<'_>, records: Range<u64>) -> Result<Vec<(u64, Listed)>, Error> {
        let bookmark = search.bookmarks.range(..=records.start).next_back();
        let replay = self.log.replay(Position::at(records.start));
        let mut found = Vec::new();
        for item in replay.resuming(bookmark.map(|(_, bookmark)| *bookmark)) {
            let (position, record) = item?;
            if let (true, Record::Outcome(outcome)) = (position.index() < records.end, record) {
                let call = search.call_of(&outcome.event, &self.cluster);
                let call = call.map(|call| Listed::Call(Box::new(call)));
                let listed = call.or_else(|| relayed_wait(&outcome.event));
                found.extend(listed.map(|listed| (position.index(), listed)));
            }
            if position.index() + 1 >= records.end {
                break;
            }
        }
        Ok(found)
    }
}

fn relayed_wait(event: &AgentAuditEvent) -> Option<Listed> {
    let metadata = &event.metadata;
    let is_wait = event.spec.action.kind == ActionType::HoldCall && metadata.recorded_by.is_none();
    Some(Listed::Wait {
        at_sidecar: metadata.caller_event.as_ref().filter(|_| is_wait)?.clone(),
        caller_id: event.spec.agent.svid.to_string(),
    })
}

impl<'a> Search<'a> {
    fn new(query: &'a CallQuery, viewer: &'a Viewer, now_ms: u64) -> Result<Self, Error> {
        let outcome = match query.outcome.as_deref().map(str::to_lowercase).as_deref() {
            None => None,
            Some("allowed") => Some(DecisionOutcome::Allowed),
            Some("denied") => Some(DecisionOutcome::Denied),
            Some("failed") => Some(DecisionOutcome::Failed),
            Some(_) => {
                let message = "`outcome` must be allowed, denied or failed";
                return Err(Error::Usage(message.to_owned()));
            }
        };
        let times = [&query.since, &query.until, &query.tz].map(Option::as_deref);
        let CallQuery {
            caller,
            user,
            group,
            agent,
            tool,
            model,
            ..
        } = query;
        Ok(Self {
            selection: Selection::new(viewer, [caller, user, group, agent, tool, model]),
            range: TimeRange::parse(times, now_ms)?,
            outcome,
            is_first_only: query.first_only == Some(true) || viewer.own_only.is_some(),
            candidates: BinaryHeap::new(),
            bookmarks: BTreeMap::new(),
            members: HashSet::new(),
        })
    }

    /// The newest candidate records within `unread`, whose end must not grow.
    fn newest(&mut self, unread: Range<u64>) -> Option<Range<u64>> {
        loop {
            let &(end, start) = self.candidates.peek()?;
            let records = start.max(unread.start)..end.min(unread.end);
            if !records.is_empty() {
                return Some(records);
            }
            self.candidates.pop();
        }
    }

    fn add_day(&mut self, day_ms: u64, day: &Day) {
        let may_match = |number| {
            let (key, groups) = day.keys.get(number)?;
            let is_member = !self.selection.groups(groups).is_empty();
            if is_member && self.selection.group.is_some() {
                self.members.insert(key.user.to_owned());
            }
            let is_match = is_member && self.selection.select(key).is_some();
            Some((is_match || key.is_merged()) && !(self.is_first_only && key.is_delegated))
        };
        let may_match: Vec<_> = (0..day.keys.len()).map(may_match).collect();
        let is_candidate = |(key, totals): (usize, Totals)| {
            let has_outcome = match self.outcome {
                Some(DecisionOutcome::Failed) => totals.failures > 0,
                Some(DecisionOutcome::Denied) => totals.denials > 0,
                _ => true,
            };
            has_outcome && may_match.get(key) == Some(&Some(true))
        };
        for (minute, bucket) in day.buckets() {
            let start_ms = day_ms + minute * MINUTE_MS;
            let end_ms = start_ms + day.width_at(minute) * MINUTE_MS;
            let overlaps = start_ms < self.range.until_ms && end_ms > self.range.since_ms;
            if overlaps && bucket.entries().any(is_candidate) {
                self.candidates
                    .push((bucket.records.end, bucket.records.start));
            }
        }
        self.bookmarks.extend(
            day.bookmarks()
                .iter()
                .map(|bookmark| (bookmark.index(), *bookmark)),
        );
    }

    fn call_of(&self, event: &AgentAuditEvent, cluster: &str) -> Option<Found> {
        let metadata = &event.metadata;
        let spec = &event.spec;
        let row = Row::new(event, (cluster, 0), &mut Calls::default(), |_| false)?;
        let key = self.selection.select(Key::of(&row)?)?;
        let start_ms = u64::try_from(row.time.as_millisecond()).ok()?;
        // The caller's side has a record of these calls too.
        let is_repeated = metadata.recorded_by.is_some()
            && !metadata.caller_unverified
            && (metadata.caller_event.is_some() || key.model.is_some());
        let is_match = (self.range.since_ms..self.range.until_ms).contains(&start_ms)
            && self
                .outcome
                .is_none_or(|outcome| outcome == spec.decision.outcome)
            && !(self.is_first_only && key.is_delegated)
            && self
                .selection
                .group
                .is_none_or(|group| self.is_member(&row, group));
        let call = (is_match && !is_repeated).then(|| ListedCall {
            event: metadata.name.to_string(),
            request: row.request().to_owned(),
            start_ms,
            labels: self.selection.labels(key),
            outcome: spec.decision.outcome,
            reason: row.reason_code().map(str::to_owned),
            latency_ms: spec.decision.latency_ms,
            tokens: spec.processing.tokens.unwrap_or(0),
            cost: row
                .spending()
                .last()
                .map_or(0.0, |micros| *micros as f64 / 1e6),
            generated: key.is_generated,
        })?;
        let at_sidecar = match (&metadata.caller_event, &metadata.recorded_by) {
            _ if metadata.caller_unverified => None,
            (Some(name), _) => Some(name.clone()),
            (None, recorded_by) => recorded_by.as_ref().map(|_| call.event.clone()),
        };
        Some(Found { call, at_sidecar })
    }

    fn is_member(&self, row: &Row<'_>, group: &str) -> bool {
        let metadata = &row.event.metadata;
        let (groups, digest) = match row.chain().filter(|chain| chain.on_behalf_of.is_some()) {
            Some(chain) => (&chain.origin_groups, &chain.origin_groups_digest),
            None => (&metadata.groups, &metadata.groups_digest),
        };
        if digest.is_some() || metadata.group_count.is_none() || metadata.caller_unverified {
            self.members.contains(row.origin())
        } else {
            groups.iter().any(|own| own == group) || (groups.is_empty() && group == NONE)
        }
    }
}
