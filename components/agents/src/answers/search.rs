//! Turns the scope of a question into the filters of a search, and names them in the answer.

use super::period::{Period, When};
use super::scope::Scope;
use super::text::{Words, is_in, plain, plain_caller};
use crate::bindings::answering::Lookup;
use crate::bindings::searching::Search;
use crate::callers::is_address;

/// Whether a name that could be an agent's or a caller's is an agent's for this topic.
pub(super) fn is_about_target(topic: &str, words: &Words) -> bool {
    is_in("list-tools mesh-health slowest-agents", topic)
        || is_in("agent-callers list-access", topic) && words.has("who callers anyone anybody")
}

/// Returns the filters of the question that `lookup` does not have. `agents` is the evidence of
/// that name.
pub fn narrow(text: &str, lookup: &Lookup, agents: &[String], now_ms: u64) -> Search {
    let words = Words::of(text).with_names(agents);
    let mut scope = Scope::of(&words, agents);
    scope.settle_subject(is_about_target(&lookup.topic, &words));
    let period = match scope.when {
        When::Within(period) => period,
        _ => Period::DEFAULT,
    };
    let (since_ms, until_ms) = period.bounds(now_ms);
    // A name is in lower case, but "Bob" may be just as the user's name is written.
    let mut callers: Vec<String> = scope.caller.iter().map(|name| (*name).to_owned()).collect();
    let typed = scope.caller.filter(|name| !is_address(name));
    callers.extend(typed.map(|name| Words::as_typed(text, name).to_owned()));
    callers.dedup();
    Search {
        is_own: scope.is_own && callers.is_empty(),
        callers,
        tool: scope
            .tool
            .map(|name| Words::as_typed(text, name).to_owned()),
        since_ms,
        until_ms,
        period: period.label(),
        ignored: scope.strays.iter().map(|word| plain(word)).collect(),
    }
}

/// The search of a question that gives no filter.
pub(super) fn unfiltered() -> Search {
    Search {
        callers: Vec::new(),
        is_own: false,
        tool: None,
        since_ms: 0,
        until_ms: None,
        period: Period::DEFAULT.label(),
        ignored: Vec::new(),
    }
}

/// Names the filters, as in "by `bob` to `hotels` since yesterday".
pub(super) fn describe(target: Option<&str>, search: &Search, is_auditor: bool) -> String {
    let caller = search.callers.first();
    let parts = [
        caller.map(|name| format!("by `{}`", plain_caller(name))),
        search.is_own.then(|| "by you".to_owned()),
        target.map(|name| format!("to `{name}`")),
        search
            .tool
            .as_ref()
            .map(|tool| format!("of the tool `{}`", plain(tool))),
        Some(search.period.clone()),
    ];
    let text = parts.into_iter().flatten().collect::<Vec<_>>().join(" ");
    if is_auditor {
        text
    } else {
        text + ", among your own"
    }
}

/// Says which words had no effect on the answer.
pub(super) fn ignored(search: &Search) -> Option<String> {
    let words = search.ignored.join("`, `");
    (!words.is_empty()).then(|| format!("Not understood, and ignored: `{words}`."))
}
