//! Sums up the calls of a range: in total, step by step, and in rows.

use std::cmp::Reverse;
use std::hash::Hash;

use foldhash::fast::RandomState;
use indexmap::IndexMap;
use kgents_types::admin::queries::StatsQuery;

use crate::call::Key;
use crate::counter::{Counter, DAY_MS, Snapshot};
use crate::day::{DAY_MINUTES, Day, MINUTE_MS, QUARTER_HOUR};
use crate::error::Error;
use crate::model::{Labels, Row, Stats};
use crate::range::TimeRange;
use crate::selection::{Selection, Viewer};
use crate::totals::{Totals, series};

const ROWS_MAX: u64 = 5000;
/// Limits rows times steps, and so a response to a few megabytes.
const POINTS_MAX: usize = 200_000;
const DIMENSIONS: [&str; 6] = ["caller", "user", "group", "agent", "tool", "model"];

struct Question<'a> {
    selection: Selection<'a>,
    range: TimeRange,
    steps_ms: Vec<u64>,
    /// Whether each of `DIMENSIONS` makes rows.
    by: [bool; 6],
}

impl Counter {
    /// Answers `GET /v1/stats`.
    pub fn stats(&self, query: &StatsQuery, viewer: &Viewer, now_ms: u64) -> Result<Stats, Error> {
        let by = parse_by(query.by.as_deref())?;
        let rank = parse_sort(query)?;
        let times = [&query.since, &query.until, &query.tz].map(Option::as_deref);
        let mut range = TimeRange::parse(times, now_ms)?;
        let snapshot = self.snapshot(now_ms)?;
        let resolution = align(&mut range, &snapshot, now_ms)?;
        let StatsQuery {
            caller,
            user,
            group,
            agent,
            tool,
            model,
            ..
        } = query;
        let question = Question {
            selection: Selection::new(viewer, [caller, user, group, agent, tool, model]),
            steps_ms: range.steps(query.step.as_deref(), resolution)?,
            range,
            by,
        };
        let (steps, mut rows, generated_calls) = question.sum(&snapshot)?;
        rows.sort_by_cached_key(|labels, totals| (Reverse(rank(totals)), labels.clone()));
        let count = rows.len();
        let limit = query.limit.unwrap_or(100).min(ROWS_MAX);
        rows.truncate(limit as usize);
        let row_steps = match query.series {
            Some(true) => question.sum_steps(&snapshot, &rows)?,
            _ => Vec::new(),
        };
        let mut total = Totals::default();
        steps.iter().for_each(|step| total.add(step));
        let row = |(number, (labels, totals)): (usize, (Labels, Totals))| Row {
            labels,
            figures: totals.figures(),
            series: row_steps.get(number).map(|steps| series(steps)),
        };
        Ok(Stats {
            since_ms: question.range.since_ms,
            until_ms: question.range.until_ms,
            currency: viewer.currency.clone(),
            complete: snapshot.is_complete,
            own_only: viewer.own_only.is_some(),
            generated_calls,
            total: total.figures(),
            steps_ms: question.steps_ms,
            series: series(&steps),
            unlisted_rows: (count - rows.len()) as u64,
            rows: rows.into_iter().enumerate().map(row).collect(),
        })
    }
}

type Rows = IndexMap<Labels, Totals, RandomState>;

impl Question<'_> {
    /// Returns the totals of each step and each row, and the number of generated calls.
    fn sum(&self, snapshot: &Snapshot<'_>) -> Result<(Vec<Totals>, Rows, u64), Error> {
        let mut steps = vec![Totals::default(); self.steps_ms.len()];
        let mut rows = Rows::default();
        // Keys that count in the same rows share a sum, so a user's groups cost nothing for each entry.
        let mut sums = IndexMap::<(Vec<usize>, bool), Totals, RandomState>::default();
        self.each_day(snapshot, |start_ms, day| {
            let sum_of = |number| {
                let (key, groups) = self.select(day, number)?;
                let labels = self.rows_of(key, groups).into_iter();
                let numbers = labels.map(|labels| number_of(&mut rows, labels)).collect();
                Some(number_of(&mut sums, (numbers, key.is_generated)))
            };
            let sum_of_key: Vec<_> = (0..day.keys.len()).map(sum_of).collect();
            self.each_entry((start_ms, day), snapshot, |step, key, totals| {
                if let Some(&Some(number)) = sum_of_key.get(key)
                    && let Some(((_, sum), step)) =
                        sums.get_index_mut(number).zip(steps.get_mut(step))
                {
                    sum.add(totals);
                    step.add(totals);
                }
            });
        })?;
        let mut generated = 0;
        for ((numbers, is_generated), sum) in sums {
            generated += u64::from(is_generated) * sum.calls;
            for number in numbers {
                if let Some((_, row)) = rows.get_index_mut(number) {
                    row.add(&sum);
                }
            }
        }
        rows.retain(|_, totals| *totals != Totals::default());
        Ok((steps, rows, generated))
    }

    /// Returns the totals of each step for each of these rows.
    fn sum_steps(&self, snapshot: &Snapshot<'_>, rows: &Rows) -> Result<Vec<Vec<Totals>>, Error> {
        if rows.len() * self.steps_ms.len() > POINTS_MAX {
            return Err(Error::Usage(format!(
                "the rows have over {POINTS_MAX} steps in all; lower `limit`, or use a longer `step`"
            )));
        }
        let mut all = vec![vec![Totals::default(); self.steps_ms.len()]; rows.len()];
        self.each_day(snapshot, |start_ms, day| {
            let numbers = |key| {
                let selected = self.select(day, key);
                let labels =
                    selected.map_or_else(Vec::new, |(key, groups)| self.rows_of(key, groups));
                Vec::from_iter(labels.iter().filter_map(|it| rows.get_index_of(it)))
            };
            let rows_of_key: Vec<_> = (0..day.keys.len()).map(numbers).collect();
            self.each_entry((start_ms, day), snapshot, |step, key, totals| {
                for row in rows_of_key.get(key).into_iter().flatten() {
                    if let Some(sum) = all.get_mut(*row).and_then(|steps| steps.get_mut(step)) {
                        sum.add(totals);
                    }
                }
            });
        })?;
        Ok(all)
    }

    /// Visits the days of the range with their start. Only one stored day is in memory at a time.
    fn each_day(&self, from: &Snapshot<'_>, mut visit: impl FnMut(u64, &Day)) -> Result<(), Error> {
        for number in self.range.since_ms / DAY_MS..self.range.until_ms.div_ceil(DAY_MS) {
            if let Some(day) = from.day(number)? {
                visit(number * DAY_MS, &day);
            }
        }
        Ok(())
    }

    /// Visits a day's entries in the range, with the numbers of their step and their key.
    fn each_entry(
        &self,
        (day_ms, day): (u64, &Day),
        snapshot: &Snapshot<'_>,
        mut visit: impl FnMut(usize, usize, &Totals),
    ) {
        for (minute, bucket) in day.buckets() {
            let at_ms = day_ms + minute * MINUTE_MS;
            if (self.range.since_ms..self.range.until_ms).contains(&at_ms)
                && bucket.records.end > snapshot.first_kept
            {
                let step = self.steps_ms.partition_point(|start| *start <= at_ms) - 1;
                bucket
                    .entries()
                    .for_each(|(key, totals)| visit(step, key, &totals));
            }
        }
    }

    /// A key with only the names of `by`, and its groups, if its calls count.
    fn select<'d>(&self, day: &'d Day, number: usize) -> Option<(Key<&'d str>, Vec<&'d str>)> {
        let [by_caller, by_user, by_group, by_agent, by_tool, by_model] = self.by;
        let (key, groups) = day.keys.get(number)?;
        let key = self.selection.select(key)?;
        let groups = self.selection.groups(groups);
        let key = Key {
            caller: if by_caller { key.caller } else { "" },
            user: if by_user { key.user } else { "" },
            agent: key.agent.filter(|_| by_agent),
            tool: key.tool.filter(|_| by_tool),
            model: key.model.filter(|_| by_model),
            ..key
        };
        let has_row =
            by_caller || by_user || by_group || key.agent.or(key.tool).or(key.model).is_some();
        (!groups.is_empty() && (has_row || self.by == [false; 6])).then_some((key, groups))
    }

    /// The rows that a key's calls count in.
    fn rows_of(&self, key: Key<&str>, groups: Vec<&str>) -> Vec<Labels> {
        let [_, _, by_group, ..] = self.by;
        let labels = |group: Option<&str>| Labels {
            group: group.map(str::to_owned),
            ..self.selection.labels(key)
        };
        if by_group {
            groups.into_iter().map(Some).map(labels).collect()
        } else if self.by == [false; 6] {
            Vec::new()
        } else {
            vec![labels(None)]
        }
    }
}

/// The number of a key, which is added if it is new.
fn number_of<K: Hash + Eq>(sums: &mut IndexMap<K, Totals, RandomState>, key: K) -> usize {
    let entry = sums.entry(key);
    let number = entry.index();
    entry.or_default();
    number
}

/// Rounds both ends down to the start of a bucket, so that adjacent ranges share no call. Returns
/// the width in minutes that steps must be a multiple of.
fn align(range: &mut TimeRange, snapshot: &Snapshot<'_>, now_ms: u64) -> Result<u64, Error> {
    let by_age = |at_ms: u64| {
        if at_ms / DAY_MS + 1 < now_ms / DAY_MS {
            QUARTER_HOUR
        } else {
            1
        }
    };
    for at_ms in [&mut range.since_ms, &mut range.until_ms] {
        // No later call can be in the bucket that is still filling.
        if *at_ms <= now_ms {
            let day = snapshot.day(*at_ms / DAY_MS)?;
            let minute = *at_ms / MINUTE_MS;
            let width = day.map_or(1, |day| day.width_at(minute % DAY_MINUTES));
            *at_ms -= *at_ms % (width.max(by_age(*at_ms)) * MINUTE_MS);
        }
    }
    Ok(by_age(range.since_ms))
}

fn parse_by(text: Option<&str>) -> Result<[bool; 6], Error> {
    let names: Vec<_> = text
        .iter()
        .flat_map(|it| it.split(','))
        .map(str::trim)
        .collect();
    if names.iter().all(|name| DIMENSIONS.contains(name)) {
        Ok(DIMENSIONS.map(|name| names.contains(&name)))
    } else {
        Err(Error::Usage(format!(
            "`by` must be one or more of {}, with commas",
            DIMENSIONS.join(", ")
        )))
    }
}

/// Later numbers break ties.
type Rank = fn(&Totals) -> [u64; 3];

fn parse_sort(query: &StatsQuery) -> Result<Rank, Error> {
    Ok(match query.sort.as_deref().unwrap_or("calls") {
        "calls" => |it| [it.calls, 0, 0],
        "failures" => |it| [it.failures, it.denials, it.calls],
        "tokens" => |it| [it.model_tokens.max(it.agent_tokens), it.calls, 0],
        "cost" => |it| [it.cost_micros, it.model_tokens, it.agent_tokens],
        _ => {
            let message = "`sort` must be calls, failures, tokens or cost";
            return Err(Error::Usage(message.to_owned()));
        }
    })
}
