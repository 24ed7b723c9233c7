//! Adapts a rule that runs at both ends of a direct call, so that an honest call meets it once.
//!
//! The second run is the callee's on a request, and the caller's on a response. It does not act on
//! the placeholders that the first run has left. Only the caller's run logs, counts and routes.

use super::Rule;
use super::repetition::{caller, phase};
use arc_swap::ArcSwap;
use kgents_engine::reflexes::call::{self, Change};
use kgents_engine::reflexes::{
    Action, CallGroup, CallKind, Cause, Entry, Error, Fault, Input, Manifest, Phase, Reaction,
    ReflexAction, Stimulus,
};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Stands for a placeholder. It is no longer than the value was, and is part of no word.
const BLANK: char = '*';
/// A replacement with fewer letters, such as `0`, is common in ordinary text too.
const LETTERS_MIN: usize = 4;

/// The end of a direct call at which a set of reflexes runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Caller,
    Callee,
}

/// The shared state of one set's rules that run at both ends of a call.
pub(super) struct Repetition {
    end: End,
    /// The redacting rules.
    redactors: ArcSwap<Vec<Redactor>>,
}

struct Redactor {
    name: String,
    phase: Phase,
    caller: Option<String>,
    /// Whether it can run on a message after rules with later names.
    may_await_routing: bool,
    placeholders: Vec<String>,
}

/// The texts that a rule puts in place of values, except masks, which never cross between sidecars.
pub(super) fn replacements(manifest: &Manifest) -> Vec<String> {
    let redacts = manifest.mode.is_enforce() && manifest.may.contains(&ReflexAction::Redact);
    let Some(calls) = manifest.calls.as_ref().filter(|_| redacts) else {
        return Vec::new();
    };
    if calls.placeholders.is_empty() {
        let default = |category| format!("[REDACTED:{category}]");
        return calls.categories.iter().map(default).collect();
    }
    let placeholders = calls.placeholders.iter();
    placeholders.filter_map(|own| own.text.clone()).collect()
}

/// Whether a second run can leave this replacement out of the text.
pub(super) fn is_hidden(replacement: &str) -> bool {
    let letters = replacement.chars().filter(|letter| letter.is_alphabetic());
    letters.count() >= LETTERS_MIN
}

impl Redactor {
    fn of(manifest: &Manifest) -> Option<Self> {
        let calls = manifest.calls.as_ref()?;
        let mut placeholders = replacements(manifest);
        placeholders.retain(|text| !text.is_empty());
        let awaits_tool = calls.kinds.contains(&CallKind::Tools)
            && (!calls.kinds.contains(&CallKind::Messages) || calls.reads(Input::Tool));
        let awaits_target = calls.group_by == Some(CallGroup::Target);
        (!placeholders.is_empty()).then(|| Self {
            name: manifest.name.clone(),
            phase: calls.phase,
            caller: caller(manifest).map(str::to_owned),
            may_await_routing: calls.phase == Phase::Request
                && (manifest.reads_skill || awaits_tool || awaits_target),
            placeholders,
        })
    }
}

impl Repetition {
    pub fn at(end: End) -> Arc<Self> {
        Arc::new(Self {
            end,
            redactors: ArcSwap::default(),
        })
    }

    /// Notes the placeholders of the set's rules.
    pub fn set_rules(&self, rules: impl Iterator<Item = Arc<dyn Rule>>) {
        let redactors = rules.filter_map(|rule| Redactor::of(rule.manifest()));
        self.redactors.store(Arc::new(redactors.collect()));
    }

    pub fn adapt(self: &Arc<Self>, rule: Arc<dyn Rule>) -> Arc<dyn Rule> {
        Arc::new(Repeated {
            rule,
            repetition: Arc::clone(self),
        })
    }
}

struct Repeated {
    rule: Arc<dyn Rule>,
    repetition: Arc<Repetition>,
}

/// The facts about a call that say which rules have changed it.
#[derive(Clone, Copy)]
struct Seen<'a> {
    caller: &'a str,
    method: &'a str,
}

impl Repeated {
    /// Finds the placeholders that the rule's first run cannot have met: its own, and those of later
    /// rules. The ranges are sorted, and do not touch.
    fn placeholders_in(
        &self,
        text: &str,
        seen: Seen<'_>,
        is_sought: fn(&str) -> bool,
    ) -> Vec<Range<usize>> {
        let manifest = self.manifest();
        let is_request = phase(manifest) == Phase::Request;
        if is_request != (self.repetition.end == End::Callee) {
            return Vec::new();
        }
        // The methods of MCP have a slash, and its requests are not routed.
        let is_message = !seen.method.contains('/');
        let redactors = self.repetition.redactors.load();
        let later = redactors.iter().filter(|other| {
            other.phase == phase(manifest)
                && other.caller.as_ref().is_none_or(|name| name == seen.caller)
                && (other.name >= manifest.name || (other.may_await_routing && is_message))
        });
        let found = later
            .flat_map(|other| &other.placeholders)
            .filter(|placeholder| is_sought(placeholder))
            .flat_map(|placeholder| text.match_indices(placeholder.as_str()));
        merged(found.map(|(start, found)| start..start + found.len()))
    }

    /// The call with a blank for each placeholder, if it has any.
    fn blanked(&self, call: &call::Call, seen: Seen<'_>) -> Option<call::Call> {
        let ranges = self.placeholders_in(&call.text, seen, is_hidden);
        let in_value = |value: &str| self.placeholders_in(value, seen, is_hidden);
        let mut values = call.arguments.iter().map(|(_, value)| value);
        if ranges.is_empty() && values.all(|value| in_value(value).is_empty()) {
            return None;
        }
        let mut blanked = call.clone();
        let offsets = Offsets::of(&ranges);
        blanked.text = blank(&call.text, &ranges);
        for part in &mut blanked.parts {
            for offset in [&mut part.start, &mut part.scan_from, &mut part.end] {
                *offset = offsets.moved(*offset as usize) as u32;
            }
        }
        for (_, value) in &mut blanked.arguments {
            *value = blank(value, &in_value(value));
        }
        Some(blanked)
    }

    fn without_effects(&self, actions: &mut Vec<Action>) {
        if self.repetition.end == End::Callee {
            actions.retain(|action| {
                matches!(action, Action::Allow | Action::Deny(_) | Action::Limit(_))
            });
        }
    }
}

impl Rule for Repeated {
    fn manifest(&self) -> &Manifest {
        self.rule.manifest()
    }

    fn react(
        &self,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Result<Reaction, Fault>, Error> {
        let mut blanked = None;
        if let Cause::Request(request) = &stimulus.cause {
            let seen = Seen {
                caller: &request.caller,
                method: &request.method,
            };
            let ranges = self.placeholders_in(&request.text, seen, is_hidden);
            blanked = (!ranges.is_empty()).then(|| {
                let mut request = request.clone();
                request.text = blank(&request.text, &ranges);
                Stimulus {
                    now: stimulus.now,
                    group: stimulus.group.clone(),
                    cause: Cause::Request(request),
                }
            });
        }
        let mut result = self
            .rule
            .react(blanked.as_ref().unwrap_or(stimulus), memory)?;
        if let Ok(reaction) = &mut result {
            self.without_effects(&mut reaction.actions);
        }
        Ok(result)
    }

    /// The offsets of changes must be those of the real text. So the rule runs on that first, and
    /// if it acts, runs again without the placeholders to see whether they were the cause.
    fn inspect(
        &self,
        call: &call::Call,
        memory: &[Entry],
    ) -> Result<Result<call::Reaction, Fault>, Error> {
        let mut reaction = match self.rule.inspect(call, memory)? {
            Ok(reaction) => reaction,
            fault => return Ok(fault),
        };
        let seen = Seen {
            caller: &call.caller,
            method: &call.method,
        };
        let redacts = |changes: &[Change]| changes.iter().any(|change| category(change).is_some());
        if redacts(&reaction.changes) {
            let ranges = self.placeholders_in(&call.text, seen, |_| true);
            reaction.changes.retain(|change| match change {
                Change::Redact(found) => {
                    !is_within(&ranges, found.start as usize..found.end as usize)
                }
                _ => true,
            });
        }
        let acts = !reaction.actions.is_empty() || redacts(&reaction.changes);
        if acts
            && let Some(blanked) = self.blanked(call, seen)
            && let Ok(without) = self.rule.inspect(&blanked, memory)?
        {
            let found: BTreeSet<_> = without.changes.iter().filter_map(category).collect();
            reaction
                .changes
                .retain(|change| category(change).is_none_or(|own| found.contains(own)));
            reaction.actions = without.actions;
        }
        self.without_effects(&mut reaction.actions);
        Ok(Ok(reaction))
    }
}

/// The category of a redaction.
fn category(change: &Change) -> Option<&str> {
    match change {
        Change::Redact(redaction) => Some(&redaction.category),
        _ => None,
    }
}

/// Sorts ranges, and joins those that touch.
fn merged(ranges: impl Iterator<Item = Range<usize>>) -> Vec<Range<usize>> {
    let mut ranges: Vec<_> = ranges.collect();
    ranges.sort_unstable_by_key(|range| range.start);
    ranges.dedup_by(|next, last| {
        let touches = next.start <= last.end;
        if touches {
            last.end = last.end.max(next.end);
        }
        touches
    });
    ranges
}

fn is_within(ranges: &[Range<usize>], inner: Range<usize>) -> bool {
    let index = ranges.partition_point(|range| range.end < inner.end);
    ranges
        .get(index)
        .is_some_and(|range| range.start <= inner.start)
}

fn blank(text: &str, ranges: &[Range<usize>]) -> String {
    let mut blanked = String::with_capacity(text.len());
    let mut from = 0;
    for range in ranges {
        blanked.extend(text.get(from..range.start));
        blanked.push(BLANK);
        from = range.end;
    }
    blanked.extend(text.get(from..));
    blanked
}

/// Converts offsets in a text to those in its [`blank`]ed copy. Has each range, with the offset
/// after its blank.
struct Offsets<'a>(Vec<(&'a Range<usize>, usize)>);

impl<'a> Offsets<'a> {
    fn of(ranges: &'a [Range<usize>]) -> Self {
        let mut removed = 0;
        let ends = ranges.iter().map(|range| {
            removed += range.len() - BLANK.len_utf8();
            (range, range.end - removed)
        });
        Self(ends.collect())
    }

    /// An offset inside a range moves behind its blank.
    fn moved(&self, offset: usize) -> usize {
        let before = self.0.partition_point(|(range, _)| range.start < offset);
        let last = before.checked_sub(1).and_then(|index| self.0.get(index));
        last.map_or(offset, |(range, end)| {
            end + offset.saturating_sub(range.end)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn offsets_follow_the_text_when_its_placeholders_are_blanked() {
        let text = "a[one][one]b[two]c";
        let ranges = merged([12..17, 6..11, 1..6].into_iter());
        assert_eq!(ranges, [1..11, 12..17]);
        assert_eq!(blank(text, &ranges), "a*b*c");
        let offsets = Offsets::of(&ranges);
        let moved = [0, 1, 3, 11, 12, 17, 18].map(|offset| offsets.moved(offset));
        assert_eq!(moved, [0, 1, 2, 2, 3, 4, 5]);
    }

    #[test]
    fn a_match_that_reaches_beyond_a_placeholder_is_not_within_it() {
        let ranges = [1..11, 12..17];
        for (inner, expected) in [
            (1..11, true),
            (13..15, true),
            (0..3, false),
            (9..13, false),
            (12..18, false),
        ] {
            assert_eq!(is_within(&ranges, inner.clone()), expected, "{inner:?}");
        }
    }
}
