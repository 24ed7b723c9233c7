//! Reads the time range of a question. Days are in UTC, and weeks begin on Monday.

use super::text::is_in;

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;
const WEEKDAYS: &str = "monday tuesday wednesday thursday friday saturday sunday";
const NUMBERS: &str = "zero one two three four five six seven eight nine ten";
/// The number that "the last few minutes" stands for.
const FEW: u64 = 5;
/// Outside a known form, these words make a time range that is not understood.
const OTHER_TIME: &str = "ago tomorrow next morning afternoon evening night tonight overnight noon \
    midnight weekend quarter year years before after between until till during since earlier \
    minutes hours days weeks months january february march april june july august september \
    october november december";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Unit {
    Minute,
    Hour,
    Day,
    Week,
    Month,
}

/// A time range as the question gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Range {
    /// "today", "this week"
    Current(Unit),
    /// "yesterday", "last month"
    Previous(Unit),
    /// "in the last 2 hours"
    Rolling(u64, Unit),
    /// The latest such day; Monday is 0.
    Weekday(u64),
    /// In days since the Unix epoch.
    Date(u64),
    Ever,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Period {
    pub range: Range,
    /// Whether it lasts until now, as in "since Monday".
    pub is_open: bool,
}

/// The time range of a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum When {
    Unsaid,
    Within(Period),
    /// It has an unknown form, or there are several.
    Unclear,
}

/// Reads the time range, and blanks its words.
pub(super) fn take(words: &mut [&str]) -> When {
    let mut when = When::Unsaid;
    let mut previous = "";
    for start in 0..words.len() {
        let (_, rest) = words.split_at_mut(start);
        let word = rest.first().copied().unwrap_or_default();
        if let Some((range, length)) = read(previous, rest) {
            let is_open = previous == "since";
            when = match when {
                When::Unsaid => When::Within(Period { range, is_open }),
                _ => When::Unclear,
            };
            rest.iter_mut().take(length).for_each(|word| *word = "");
        } else if word == "since" && rest.get(1..).and_then(|next| read(word, next)).is_some() {
            rest.iter_mut().take(1).for_each(|word| *word = "");
        } else if is_in(OTHER_TIME, word) && previous != "good" {
            return When::Unclear;
        }
        previous = word;
    }
    when
}

/// Reads a range at the start of `words`, with the number of its words.
fn read(previous: &str, words: &[&str]) -> Option<(Range, usize)> {
    let (first, rest) = words.split_first()?;
    let unit_at = |index: usize| rest.get(index).copied().and_then(unit);
    Some(match *first {
        "today" => (Range::Current(Unit::Day), 1),
        "yesterday" => (Range::Previous(Unit::Day), 1),
        "ever" => (Range::Ever, 1),
        "all" if rest.first() == Some(&"time") => (Range::Ever, 2),
        "this" | "current" => (Range::Current(unit_at(0)?), 2),
        "last" | "past" | "previous" => match unit_at(0) {
            Some(unit @ (Unit::Week | Unit::Month))
                if *first != "past" && !is_in("in over within", previous) =>
            {
                (Range::Previous(unit), 2)
            }
            Some(unit) => (Range::Rolling(1, unit), 2),
            None => (Range::Rolling(number(rest.first()?)?, unit_at(1)?), 3),
        },
        word => {
            let weekday = position(WEEKDAYS, word).map(Range::Weekday);
            (weekday.or_else(|| date(word).map(Range::Date))?, 1)
        }
    })
}

fn unit(word: &str) -> Option<Unit> {
    Some(match word.strip_suffix('s').unwrap_or(word) {
        "minute" | "min" => Unit::Minute,
        "hour" => Unit::Hour,
        "day" => Unit::Day,
        "week" => Unit::Week,
        "month" => Unit::Month,
        _ => return None,
    })
}

fn position(list: &str, word: &str) -> Option<u64> {
    let mut entries = (0..).zip(list.split(' '));
    entries.find_map(|(index, entry)| (entry == word).then_some(index))
}

pub(super) fn number(word: &str) -> Option<u64> {
    let few = (word == "few").then_some(FEW);
    few.or(position(NUMBERS, word)).or(word.parse().ok())
}

/// Converts a date such as `2026-03-01` to days since the Unix epoch.
fn date(word: &str) -> Option<u64> {
    let mut parts = word.splitn(3, '-').map(|part| part.parse::<u64>().ok());
    let year = parts.next()?.filter(|year| (1970..10_000).contains(year))?;
    let month = parts.next()?.filter(|month| (1..=12).contains(month))?;
    let day = parts.next()??.checked_sub(1)?;
    let months = (year - 1970) * 12 + month - 1;
    let days = month_start(months).checked_add(day)?;
    (days < month_start(months + 1)).then_some(days)
}

/// The first day of a month. Both count from the Unix epoch.
fn month_start(months: u64) -> u64 {
    // A year that begins in March has its leap day last.
    let since_march = months + 1969 * 12 + 10;
    let year = since_march / 12;
    let in_year = (153 * (since_march % 12) + 2) / 5;
    year * 365 + year / 4 - year / 100 + year / 400 + in_year - 719_468
}

impl Unit {
    pub const fn name(self) -> &'static str {
        match self {
            Self::Minute => "minute",
            Self::Hour => "hour",
            Self::Day => "day",
            Self::Week => "week",
            Self::Month => "month",
        }
    }

    const fn length_ms(self) -> u64 {
        match self {
            Self::Minute => MINUTE_MS,
            Self::Hour => HOUR_MS,
            Self::Day => DAY_MS,
            Self::Week => 7 * DAY_MS,
            Self::Month => 31 * DAY_MS,
        }
    }

    /// The start of the unit that contains `time_ms`.
    fn start(self, time_ms: u64) -> u64 {
        let today = time_ms / DAY_MS;
        match self {
            Self::Week => today.saturating_sub(weekday(today)) * DAY_MS,
            Self::Month => {
                let starts = (today / 31..).map(month_start);
                starts.take_while(|day| *day <= today).last().unwrap_or(0) * DAY_MS
            }
            _ => time_ms - time_ms % self.length_ms(),
        }
    }
}

/// The Unix epoch was a Thursday.
const fn weekday(day: u64) -> u64 {
    (day + 3) % 7
}

impl Period {
    /// The period of a question that gives none.
    pub const DEFAULT: Self = Self {
        range: Range::Previous(Unit::Day),
        is_open: true,
    };

    /// Its start, and its end unless it lasts until now. An end is a midnight.
    pub fn bounds(self, now_ms: u64) -> (u64, Option<u64>) {
        let whole_day = |day: u64| (day * DAY_MS, Some((day + 1) * DAY_MS));
        let today = now_ms / DAY_MS;
        let (start, end) = match self.range {
            Range::Current(unit) => (unit.start(now_ms), None),
            Range::Previous(unit) => {
                let end = unit.start(now_ms);
                (unit.start(end.saturating_sub(1)), Some(end))
            }
            Range::Rolling(count, unit) => {
                let length = count.saturating_mul(unit.length_ms());
                (now_ms.saturating_sub(length), None)
            }
            Range::Weekday(day) => whole_day(today.saturating_sub((weekday(today) + 7 - day) % 7)),
            Range::Date(day) => whole_day(day),
            Range::Ever => (0, None),
        };
        (start, end.filter(|_| !self.is_open))
    }

    /// Names it for an answer, as in "calls since yesterday".
    pub fn label(self) -> String {
        let (preposition, name) = match self.range {
            Range::Current(Unit::Day) => ("", "today".to_owned()),
            Range::Current(unit) => ("", format!("this {}", unit.name())),
            Range::Previous(Unit::Day) => ("", "yesterday".to_owned()),
            Range::Previous(unit) => ("", format!("last {}", unit.name())),
            Range::Rolling(1, unit) => return format!("in the last {}", unit.name()),
            Range::Rolling(count, unit) => return format!("in the last {count} {}s", unit.name()),
            Range::Weekday(day) => {
                let name = WEEKDAYS.split(' ').nth(day as usize).unwrap_or_default();
                let (initial, rest) = name.split_at(name.len().min(1));
                ("on ", initial.to_ascii_uppercase() + rest)
            }
            Range::Date(_) => ("on ", "that day".to_owned()),
            Range::Ever => return "in the whole audit log".to_owned(),
        };
        if self.is_open {
            format!("since {name}")
        } else {
            format!("{preposition}{name} (UTC)")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn when(text: &str) -> When {
        take(&mut text.split(' ').collect::<Vec<_>>())
    }

    #[test]
    fn a_time_range_has_its_bounds() {
        let day = |text| date(text).unwrap() * DAY_MS;
        assert_eq!(day("2024-03-01"), 1_709_251_200_000);
        // A Wednesday.
        let now = day("2024-03-06") + 10 * HOUR_MS;
        for (text, start, end) in [
            ("today", day("2024-03-06"), None),
            ("yesterday", day("2024-03-05"), Some("2024-03-06")),
            ("since yesterday", day("2024-03-05"), None),
            ("this week", day("2024-03-04"), None),
            ("last week", day("2024-02-26"), Some("2024-03-04")),
            ("in last week", now - 7 * DAY_MS, None),
            ("last month", day("2024-02-01"), Some("2024-03-01")),
            ("past two hours", now - 2 * HOUR_MS, None),
            ("on friday", day("2024-03-01"), Some("2024-03-02")),
            ("on 2024-02-29", day("2024-02-29"), Some("2024-03-01")),
            ("last 99999999999999999 days", 0, None),
        ] {
            let When::Within(period) = when(text) else {
                panic!("{text}");
            };
            assert_eq!(period.bounds(now), (start, end.map(day)), "{text}");
        }
    }

    #[test]
    fn an_unknown_time_range_is_not_replaced_by_another() {
        for text in [
            "two days ago",
            "before today",
            "today or yesterday",
            "last night",
        ] {
            assert_eq!(when(text), When::Unclear, "{text}");
        }
        for text in ["my last call", "good morning", "last 5 calls"] {
            assert_eq!(when(text), When::Unsaid, "{text}");
        }
        assert_eq!(date("2023-02-29"), None);
    }
}
