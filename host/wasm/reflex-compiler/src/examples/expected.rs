//! Compares a rule's reaction with an example's `expect`.

use kgents_engine::reflexes::{Level, Reaction};

use super::Example;
use super::action_view::{Seen, Shown};
use super::given::status;
use crate::cel::scope::Scope;
use crate::diagnostic::Mistake;
use crate::formats;
use crate::rule::Reader;
use crate::rule::part::Part;
use crate::spec::{self, Expect, Expected, ExpectedRate, Fact};
use crate::time;

impl Example {
    /// What is missing of what must come of this example, in a few words; none if
    /// nothing is.
    pub fn unmet(&self, reaction: &Reaction) -> Option<String> {
        let mut done: Vec<Seen> = reaction.actions.iter().map(Seen::from).collect();
        if reaction.fired {
            // What did not change is still remembered.
            let memory = reaction.memory.as_ref().unwrap_or(&self.memory);
            done.push(Seen::memory(memory));
        }
        if self.wanted.is_empty() {
            return reaction
                .fired
                .then(|| format!("expected nothing, got {}", listed(&done)));
        }
        if !reaction.fired {
            return Some("the rule did not fire: its condition is false".to_owned());
        }
        let mut left: Vec<&Seen> = done.iter().collect();
        for wanted in &self.wanted {
            match left.iter().position(|done| wanted.is(done)) {
                // Two that are wanted are two that are done; memory is one for all.
                Some(place) if wanted.action != "remember" => drop(left.swap_remove(place)),
                Some(_) => {}
                None => return Some(self.missing(wanted, &done)),
            }
        }
        None
    }

    /// That this is wanted, and not there or not often enough.
    fn missing(&self, wanted: &Seen, done: &[Seen]) -> String {
        let count = |all: &[Seen]| all.iter().filter(|one| one.action == wanted.action).count();
        let (expected, came) = (count(&self.wanted), count(done));
        let listed = listed(done);
        if came < expected && done.iter().any(|done| wanted.is(done)) {
            let action = wanted.action;
            return format!("expected {expected} `{action}` actions, got {came}: {listed}");
        }
        format!("expected {wanted}; got {listed}")
    }
}

fn listed(done: &[Seen]) -> String {
    let shown = done
        .iter()
        .filter(|seen| seen.action != "remember" || !seen.fields.is_empty());
    let shown: Vec<String> = shown.map(ToString::to_string).collect();
    if shown.is_empty() {
        return "no action".to_owned();
    }
    shown.join("; ")
}

impl Reader<'_> {
    /// What an example expects; empty for `nothing`.
    pub(super) fn expected(
        &mut self,
        example: &Part<'_>,
        expect: Expect,
        scope: Scope<'_>,
    ) -> Vec<Seen> {
        let Expect::Actions(actions) = expect else {
            return Vec::new();
        };
        let parts = example
            .get("expect")
            .map_or_else(Vec::new, |part| part.items());
        let mut wanted = Vec::new();
        for (part, expected) in parts.into_iter().zip(actions) {
            if part.entries().len() != 1 {
                let message =
                    "expected one action per list item; start each action with its own `-`";
                self.say(Mistake::at(part.node, part.path, message));
                continue;
            }
            if let Some(facts) = &expected.remember {
                let memory = self.facts(&part, "remember", facts, scope);
                wanted.push(Seen::memory(&memory));
            }
            wanted.extend(seen(expected));
        }
        wanted
    }
}

/// What matters of an action that must occur; what is remembered is seen to above.
fn seen(expected: Expected) -> Option<Seen> {
    let text = |text: &Option<String>| text.as_deref().map(Shown::from);
    if let Some(emit) = expected.emit {
        let seen = Seen::of("emit")
            .with("type", text(&emit.kind))
            .with("target", text(&emit.target))
            .with("intensity", emit.intensity)
            .with("half_life", span(emit.half_life.as_deref()))
            .with("ttl", span(emit.ttl.as_deref()));
        return Some(emit.payload.into_iter().fold(seen, |seen, (name, fact)| {
            seen.with(format!("payload.{name}"), Some(fact))
        }));
    }
    if let Some(call) = expected.call {
        let seen = Seen::of("call").with("agent", text(&call.agent));
        return Some(seen.with("text", text(&call.text)));
    }
    if let Some(route) = expected.route {
        return Some(Seen::of("route").with("agent", text(&route.agent)));
    }
    if expected.allow.is_some() {
        return Some(Seen::of("allow"));
    }
    if let Some(deny) = expected.deny {
        return Some(Seen::of("deny").with("reason", text(&deny.reason)));
    }
    if let Some(limit) = expected.limit {
        let seen = Seen::of("limit")
            .with("agent", text(&limit.agent))
            .with("caller", text(&limit.caller))
            .with("factor", limit.factor)
            .with("for", span(limit.lasts.as_deref()));
        return Some(match limit.rate {
            Some(rate) => with_rate(seen, rate),
            None => seen,
        });
    }
    if let Some(mark) = expected.mark {
        return Some(
            Seen::of("mark")
                .with("agent", text(&mark.agent))
                .with("status", mark.status.map(status))
                .with("for", span(mark.lasts.as_deref()))
                .with("reason", text(&mark.reason)),
        );
    }
    if let Some(log) = expected.log {
        let level = log.level.map(level);
        let seen = Seen::of("log").with("text", text(&log.text));
        return Some(seen.with("level", level));
    }
    for (action, fields) in [
        ("event", expected.event),
        ("annotate", expected.annotate),
        ("scale", expected.scale),
        ("propose", expected.propose),
    ] {
        if let Some(fields) = fields {
            let with = |seen: Seen, (name, fact): (String, Fact)| seen.with(name, Some(fact));
            return Some(fields.into_iter().fold(Seen::of(action), with));
        }
    }
    let count = expected.count?;
    let seen = Seen::of("count").with("name", text(&count.name));
    Some(seen.with("by", count.by.map(|by| Shown::Whole(by.into()))))
}

/// A length of time that is expected, if one is.
fn span(text: Option<&str>) -> Option<Shown> {
    // The schema has looked at it.
    time::nanos(text?).ok().map(Shown::Span)
}

/// The same with what matters of a rate.
fn with_rate(seen: Seen, rate: ExpectedRate) -> Seen {
    let whole = |number: u64| Shown::Whole(number.into());
    match rate {
        ExpectedRate::Short(text) => {
            // The schema has looked at it.
            let rate = formats::rate(&text).ok();
            seen.with("requests", rate.map(|(requests, _)| whole(requests.into())))
                .with("per", rate.map(|(_, per)| Shown::Span(time::nanos_of(per))))
        }
        ExpectedRate::Parts(rate) => seen
            .with("requests", rate.requests.map(whole))
            .with("per", span(rate.per.as_deref()))
            .with("burst", rate.burst.map(whole)),
    }
}

impl From<Fact> for Shown {
    fn from(fact: Fact) -> Self {
        match fact {
            Fact::Truth(truth) => Self::Truth(truth),
            Fact::Whole(number) => Self::Whole(number.into()),
            Fact::Natural(number) => Self::Whole(number.into()),
            Fact::Real(number) => Self::Number(number),
            Fact::Text(text) => Self::Text(text),
        }
    }
}

/// How loud an expected line of the log is.
const fn level(level: spec::Level) -> Level {
    match level {
        spec::Level::Debug => Level::Debug,
        spec::Level::Info => Level::Info,
        spec::Level::Warn => Level::Warn,
        spec::Level::Error => Level::Error,
    }
}
