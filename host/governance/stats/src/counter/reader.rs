//! Counts the records of the trail in order, each once.

use kgents_audit::calls::Calls;
use kgents_audit::event::read_timestamp;
use kgents_audit::groups::{LongLists, Recorded};
use kgents_audit::{AgentAuditEvent, Bookmark, Record};
use kgents_compliance::Row;
use kgents_types::audit::ActionType;

use super::DAY_MS;
use super::days::Days;
use crate::call::{Key, totals_of};
use crate::day::{DAY_MINUTES, MINUTE_MS};
use crate::error::Error;
use crate::totals::Totals;

/// Maximum calls of one party waiting for their second event; about 20 MB for all parties.
const UNPAIRED_MAX: usize = 1 << 15;
/// After a start so many counted records are read again, for calls with a second event to come and
/// for long lists of groups.
const REREAD_RECORDS: u64 = 1 << 16;
/// A list of calls starts to read at most so many records too early.
const BOOKMARK_EVERY: u64 = 1024;
/// How far the clock of a sidecar may be from the life of the trail. Each day is a document, so a
/// sidecar must not choose any.
const SKEW_MS: u64 = 2 * DAY_MS;
/// The groups of a caller whose long list has not been seen.
const UNKNOWN: &str = "(unknown)";

pub(super) struct Reader {
    pub days: Days,
    /// The index of the next record, and the place before it.
    pub next: u64,
    pub place: Option<Bookmark>,
    bookmark: Option<Bookmark>,
    calls: Calls,
    /// The long lists of groups that were seen on the day `lists_day`, and before it.
    lists: [LongLists; 2],
    lists_day: u64,
}

impl Reader {
    pub fn new(days: Days) -> Self {
        Self {
            next: days.index.counted.saturating_sub(REREAD_RECORDS),
            days,
            place: None,
            bookmark: None,
            calls: Calls::limited(UNPAIRED_MAX),
            lists: Default::default(),
            lists_day: 0,
        }
    }

    /// Whether the record can be counted without reading a day.
    pub fn has_day_of(&self, record: &Record) -> bool {
        let Record::Outcome(outcome) = record else {
            return true;
        };
        let spec = &outcome.event.spec;
        !matches!(spec.action.kind, ActionType::Invoke | ActionType::Infer)
            || read_timestamp(&spec.timestamp).is_none_or(|ms| self.days.is_open(ms / DAY_MS))
    }

    /// Counts the next record, which ends at `place`. After an error the reader must be replaced.
    pub fn add(
        &mut self,
        (index, record, place): (u64, &Record, Option<Bookmark>),
        cluster: &str,
        now_ms: u64,
    ) -> Result<(), Error> {
        if let Record::Outcome(outcome) = record {
            self.add_event(index, &outcome.event, cluster, now_ms)?;
        }
        self.next = index + 1;
        self.place = place;
        if self
            .bookmark
            .is_none_or(|last| last.index() + BOOKMARK_EVERY <= self.next)
        {
            self.bookmark = place;
        }
        Ok(())
    }

    fn add_event(
        &mut self,
        index: u64,
        event: &AgentAuditEvent,
        cluster: &str,
        now_ms: u64,
    ) -> Result<(), Error> {
        let Some(row) = Row::new(event, (cluster, index), &mut self.calls, |_| false) else {
            return Ok(());
        };
        let at_ms = u64::try_from(row.time.as_millisecond()).unwrap_or(0);
        let stored = &mut self.days.index;
        let (last_index, last_name) = stored.last_event.get_or_insert_default();
        if index >= *last_index {
            *last_index = index;
            last_name.replace_range(.., &event.metadata.name);
        }
        if event.metadata.recorded_by.is_none() {
            stored.first_ms = Some(stored.first_ms.map_or(at_ms, |first| first.min(at_ms)));
            if at_ms / DAY_MS > self.lists_day {
                self.lists_day = at_ms / DAY_MS;
                self.lists = [LongLists::default(), std::mem::take(&mut self.lists[0])];
            }
        }
        let earliest_ms = stored.first_ms.unwrap_or(now_ms).saturating_sub(SKEW_MS);
        let is_plausible = event.metadata.recorded_by.is_none()
            || (earliest_ms..now_ms + SKEW_MS).contains(&at_ms);
        let [own, of_origin] = self.lists[0].read(event);
        let key = Key::of(&row).filter(|_| is_plausible && index >= stored.counted);
        let totals = totals_of(&row);
        let Some(key) = key.filter(|_| totals != Totals::default()) else {
            return Ok(());
        };
        let groups = if event.metadata.caller_unverified {
            Recorded::Unknown
        } else if key.is_delegated {
            of_origin
        } else {
            own
        };
        let mut unknown = None;
        let groups = match self.lists.iter().find_map(|lists| lists.resolve(&groups)) {
            Some(groups) => groups,
            None => unknown.insert([UNKNOWN.to_owned()]).as_slice(),
        };
        let day = self.days.change(at_ms / DAY_MS, now_ms / DAY_MS)?;
        if index >= day.end {
            let key = day.keys.number(key, groups, event.reporter());
            day.add((index, at_ms / MINUTE_MS % DAY_MINUTES), key, &totals);
            self.bookmark
                .into_iter()
                .for_each(|bookmark| day.add_bookmark(bookmark));
        }
        Ok(())
    }
}
