//! Compares a rule's reaction with an example's `expect`.

use kgents_engine::reflexes::{Level, Reaction, call};

use super::Example;
use super::action_view::{ActionView, ViewValue};
use super::given::status;
use crate::cel::scope::Scope;
use crate::diagnostic::Mistake;
use crate::formats;
use crate::rule::Reader;
use crate::rule::part::Part;
use crate::spec::{self, Expect, Expected, ExpectedRate, Fact};
use crate::time;

impl Example {
    /// Describes how `reaction` differs from `expect`; `None` if the example passes.
    pub fn unmet(&self, reaction: &Reaction) -> Option<String> {
        self.unmet_by(&reaction.clone().into())
    }

    /// Like [`Self::unmet`], for a reaction that may have changes.
    pub fn unmet_by(&self, reaction: &call::Reaction) -> Option<String> {
        let text = self.call.as_ref().map_or("", super::call::without_names);
        let mut actual = ActionView::all(reaction, text);
        // For example a `redact` that finds nothing.
        let is_idle = self.call.is_some() && actual.is_empty() && reaction.memory.is_none();
        if reaction.fired {
            // If the memory did not change, compare with the memory that the example started with.
            let memory = reaction.memory.as_ref().unwrap_or(&self.memory);
            actual.push(ActionView::memory(memory));
        }
        if self.wanted.is_empty() {
            return (reaction.fired && !is_idle)
                .then(|| format!("expected nothing, got {}", listed(&actual)));
        }
        if !reaction.fired {
            return Some("the rule did not fire: its condition is false".to_owned());
        }
        let mut unmatched: Vec<&ActionView> = actual.iter().collect();
        for wanted in &self.wanted {
            match unmatched.iter().position(|actual| wanted.is(actual)) {
                // Each actual action satisfies one expectation, except the memory.
                Some(place) if wanted.action != "remember" => drop(unmatched.swap_remove(place)),
                Some(_) => {}
                None => return Some(self.missing(wanted, &actual)),
            }
        }
        None
    }

    /// Describes an expected action that is missing or occurs too few times.
    fn missing(&self, wanted: &ActionView, actual: &[ActionView]) -> String {
        let count = |all: &[ActionView]| {
            all.iter()
                .filter(|view| view.action == wanted.action)
                .count()
        };
        let expected = count(&self.wanted);
        let actual_count = count(actual);
        let listed = listed(actual);
        if actual_count < expected && actual.iter().any(|actual| wanted.is(actual)) {
            let action = wanted.action;
            return format!("expected {expected} `{action}` actions, got {actual_count}: {listed}");
        }
        format!("expected {wanted}; got {listed}")
    }
}

fn listed(actual: &[ActionView]) -> String {
    let shown = actual
        .iter()
        .filter(|view| view.action != "remember" || !view.fields.is_empty());
    let shown: Vec<String> = shown.map(ToString::to_string).collect();
    if shown.is_empty() {
        return "no action".to_owned();
    }
    shown.join("; ")
}

impl Reader<'_> {
    /// Reads an example's `expect`; empty for `nothing`.
    pub(super) fn expected(
        &mut self,
        example: &Part<'_>,
        expect: Expect,
        scope: Scope<'_>,
    ) -> Vec<ActionView> {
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
                self.report(Mistake::at(part.node, part.path, message));
                continue;
            }
            if let Some(facts) = &expected.remember {
                let memory = self.facts(&part, "remember", facts, scope);
                wanted.push(ActionView::memory(&memory));
            }
            wanted.extend(view(expected));
        }
        wanted
    }
}

/// Converts an expected action, other than `remember`, to its comparable form.
fn view(expected: Expected) -> Option<ActionView> {
    let text = |text: &Option<String>| text.as_deref().map(ViewValue::from);
    if let Some(change) = change_view(&expected) {
        return Some(change);
    }
    if let Some(emit) = expected.emit {
        let view = ActionView::of("emit")
            .with("type", text(&emit.kind))
            .with("target", text(&emit.target))
            .with("intensity", emit.intensity)
            .with("half_life", span(emit.half_life.as_deref()))
            .with("ttl", span(emit.ttl.as_deref()));
        return Some(emit.payload.into_iter().fold(view, |view, (name, fact)| {
            view.with(format!("payload.{name}"), Some(fact))
        }));
    }
    if let Some(call) = expected.call {
        let view = ActionView::of("call").with("agent", text(&call.agent));
        return Some(view.with("text", text(&call.text)));
    }
    if expected.allow.is_some() {
        return Some(ActionView::of("allow"));
    }
    if let Some(deny) = expected.deny {
        return Some(ActionView::of("deny").with("reason", text(&deny.reason)));
    }
    if let Some(limit) = expected.limit {
        let view = ActionView::of("limit")
            .with("agent", text(&limit.agent))
            .with("tool", text(&limit.tool))
            .with("model", text(&limit.model))
            .with("caller", text(&limit.caller))
            .with("factor", limit.factor)
            .with("for", span(limit.lasts.as_deref()));
        return Some(match limit.rate {
            Some(rate) => with_rate(view, rate),
            None => view,
        });
    }
    if let Some(mark) = expected.mark {
        return Some(
            ActionView::of("mark")
                .with("agent", text(&mark.agent))
                .with("status", mark.status.map(status))
                .with("for", span(mark.lasts.as_deref()))
                .with("reason", text(&mark.reason)),
        );
    }
    if let Some(log) = expected.log {
        let level = log.level.map(level);
        let view = ActionView::of("log").with("text", text(&log.text));
        return Some(view.with("level", level));
    }
    for (action, fields) in [
        ("event", expected.event),
        ("annotate", expected.annotate),
        ("scale", expected.scale),
        ("propose", expected.propose),
    ] {
        if let Some(fields) = fields {
            let with = |view: ActionView, (name, fact): (String, Fact)| view.with(name, Some(fact));
            return Some(fields.into_iter().fold(ActionView::of(action), with));
        }
    }
    let count = expected.count?;
    let view = ActionView::of("count").with("name", text(&count.name));
    Some(view.with("by", count.by.map(|by| ViewValue::Whole(by.into()))))
}

/// Converts an expected `route`, `redact` or `set`.
fn change_view(expected: &Expected) -> Option<ActionView> {
    if let Some(route) = &expected.route {
        let view = ActionView::of("route").with("agent", route.agent.as_deref());
        return Some(
            view.with("model", route.model.as_deref())
                .with("share", route.share),
        );
    }
    if let Some(redact) = &expected.redact {
        return Some(ActionView::of("redact").with("text", redact.text.as_deref()));
    }
    let set = expected.set.as_ref()?;
    let view = ActionView::of("set")
        .with("argument", set.argument.as_deref())
        .with("value", set.value.clone())
        .with("default", set.default.clone())
        .with("max_output_tokens", set.max_output_tokens.map(f64::from))
        .with(
            "default_output_tokens",
            set.default_output_tokens.map(f64::from),
        );
    Some(view)
}

/// Parses an optional expected duration.
fn span(text: Option<&str>) -> Option<ViewValue> {
    // Already validated by the schema.
    time::nanos(text?).ok().map(ViewValue::Span)
}

/// Adds the expected fields of a rate.
fn with_rate(view: ActionView, rate: ExpectedRate) -> ActionView {
    let whole = |number: u64| ViewValue::Whole(number.into());
    match rate {
        ExpectedRate::Short(text) => {
            // Already validated by the schema.
            let rate = formats::rate(&text).ok();
            view.with("requests", rate.map(|(requests, _)| whole(requests.into())))
                .with(
                    "per",
                    rate.map(|(_, per)| ViewValue::Span(time::nanos_of(per))),
                )
        }
        ExpectedRate::Parts(rate) => view
            .with("requests", rate.requests.map(whole))
            .with("per", span(rate.per.as_deref()))
            .with("burst", rate.burst.map(whole)),
    }
}

impl From<Fact> for ViewValue {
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

/// Converts a log level to the engine's type.
const fn level(level: spec::Level) -> Level {
    match level {
        spec::Level::Debug => Level::Debug,
        spec::Level::Info => Level::Info,
        spec::Level::Warn => Level::Warn,
        spec::Level::Error => Level::Error,
    }
}
