//! Propagates W3C trace context in `_meta` and in HTTP headers. Source: MCP SEP-414.

use http::{HeaderName, HeaderValue};
use kgents_codecs::baggage::{self, CHAIN};
use kgents_types::Call;

use crate::ask::META;
use crate::object::Object;

const NAMES: [&str; 3] = ["traceparent", "tracestate", "baggage"];

/// Copies the trace context from `meta` to a call.
pub(crate) fn extract(meta: &Object, call: &mut Call) {
    let [parent, state, list] = NAMES;
    let state_text = header(meta, state).and_then(|value| Some(value.to_str().ok()?.to_owned()));
    // A chain in anything but a string counts as damaged, and not as absent.
    let has_chain = meta.get(list).is_some_and(|raw| raw.get().contains(CHAIN));
    let members = meta.text(list).or(has_chain.then(|| CHAIN.to_owned()));
    let members = Some(baggage::join(members.as_deref())).filter(|joined| !joined.is_empty());
    call.traceparent = meta.text(parent);
    call.propagated = [(state, state_text), (list, members)]
        .into_iter()
        .filter_map(|(name, value)| Some((name.to_owned(), value?)))
        .collect();
}

/// Replaces the trace context in `meta`.
pub fn inject<'a>(mut meta: Object, context: impl Iterator<Item = (&'a str, String)>) -> Object {
    for name in NAMES {
        meta.remove(name);
    }
    for (name, value) in context {
        meta.set(name, &value);
    }
    meta
}

/// The trace context of a request as headers, for servers that only trace HTTP.
pub(crate) fn headers(params: &Object) -> impl Iterator<Item = (HeaderName, HeaderValue)> + use<> {
    let meta = params.object(META);
    NAMES
        .into_iter()
        .filter_map(move |name| Some((HeaderName::from_static(name), header(&meta, name)?)))
}

fn header(meta: &Object, name: &str) -> Option<HeaderValue> {
    HeaderValue::try_from(meta.text(name)?).ok()
}
