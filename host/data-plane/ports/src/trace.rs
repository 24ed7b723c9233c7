//! W3C trace context: continues a caller's trace or starts one.
//! Source: W3C Trace Context, Level 1, section 3.2.

use crate::delegation::{Hop, Token};
use kgents_codecs::head::{PROPAGATED, PROPAGATED_BYTES_MAX, TRACEPARENT_BYTES_MAX};
use smol_str::SmolStr;
use std::sync::{Arc, OnceLock};

static PROPAGATORS: OnceLock<Propagators> = OnceLock::new();

/// The kinds of trace context that a process accepts from callers and propagates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Propagators {
    /// `traceparent` and `tracestate`.
    pub trace_context: bool,
    /// `baggage`.
    pub baggage: bool,
}

impl Propagators {
    /// The default.
    pub const ALL: Self = Self {
        trace_context: true,
        baggage: true,
    };

    /// Sets the process's propagators. Only the first call has an effect.
    pub fn install(self) {
        let _ = PROPAGATORS.set(self);
    }

    /// Whether the process propagates this header.
    pub fn carry(name: &str) -> bool {
        let installed = PROPAGATORS.get().unwrap_or(&Self::ALL);
        match name {
            "baggage" => installed.baggage,
            _ => installed.trace_context,
        }
    }
}

/// The context that one interaction propagates: its trace position, and its chain of callers.
#[derive(Clone, Debug)]
pub struct TraceContext {
    /// 32 lower-case hexadecimal digits, not all zero.
    pub trace_id: SmolStr,
    /// Our span: 16 lower-case hexadecimal digits, not all zero.
    pub span_id: SmolStr,
    /// The caller's span, when there is one.
    pub parent_id: Option<SmolStr>,
    /// The caller's sampling flag; true for a new trace.
    pub sampled: bool,
    /// The caller's `tracestate` and `baggage`, without a chain's token.
    pub propagated: Vec<(String, String)>,
    /// The token that the next process gets in `baggage`.
    pub token: Option<Token>,
    /// The call and its chain; `None` for the mesh's own calls.
    pub hop: Option<Arc<Hop>>,
    /// When the original caller logged in at the target, if that needs a login. The call was
    /// admitted for this login, and may use no later one, which can be another account.
    pub login_ms: Option<u64>,
    /// The caller's header, if it is passed on in place of our span.
    forwarded: Option<String>,
}

impl TraceContext {
    /// Rebuilds the context from its [`Self::traceparent`], in a process that only relays a call.
    pub fn resume(traceparent: &str, propagated: &[(String, String)]) -> Self {
        let mut trace = Self::new(Some(traceparent), [1; 24]).propagating(propagated);
        trace.token = Token::find(propagated).ok().flatten();
        trace.forward(traceparent);
        trace.span_id = trace.parent_id.take().unwrap_or(trace.span_id);
        trace
    }

    /// Continues `traceparent` when it is well formed, else starts a trace.
    /// `random` is 24 random bytes.
    pub fn new(traceparent: Option<&str>, random: [u8; 24]) -> Self {
        let (trace_random, span_random) = random.split_at(16);
        let span_id = hex_nonzero(span_random);
        match traceparent.and_then(parse) {
            Some((trace_id, parent, sampled)) => Self {
                trace_id: trace_id.into(),
                span_id,
                parent_id: Some(parent.into()),
                sampled,
                propagated: Vec::new(),
                token: None,
                hop: None,
                login_ms: None,
                forwarded: None,
            },
            None => Self {
                trace_id: hex_nonzero(trace_random),
                span_id,
                parent_id: None,
                sampled: true,
                propagated: Vec::new(),
                token: None,
                hop: None,
                login_ms: None,
                forwarded: None,
            },
        }
    }

    /// Adds the caller's `tracestate` and `baggage`. `tracestate` belongs to the caller's trace, so
    /// it is dropped if a new trace was started.
    #[must_use]
    pub fn propagating(mut self, headers: &[(String, String)]) -> Self {
        let is_passed = |(name, value): &&(String, String)| {
            let is_valid =
                PROPAGATED.contains(&name.as_str()) && value.len() <= PROPAGATED_BYTES_MAX;
            is_valid && (name != "tracestate" || self.parent_id.is_some())
        };
        self.propagated = headers.iter().filter(is_passed).cloned().collect();
        Token::remove(&mut self.propagated);
        self
    }

    /// Forwards the caller's `traceparent` unchanged. A process without an exporter must do this,
    /// because the children of a span that is never exported would be orphans.
    pub fn forward(&mut self, traceparent: &str) {
        self.forwarded = self
            .parent_id
            .as_ref()
            .map(|_| traceparent.trim().to_owned());
    }

    /// The `traceparent` of an outgoing request.
    pub fn traceparent(&self) -> String {
        self.forwarded.clone().unwrap_or_else(|| {
            let flags = if self.sampled { "-01" } else { "-00" };
            ["00-", &self.trace_id, "-", &self.span_id, flags].concat()
        })
    }

    /// The headers of a request that leaves the mesh. The token goes whatever the propagators are.
    pub fn headers(&self) -> impl Iterator<Item = (&'static str, String)> {
        let traceparent = Propagators::carry("traceparent").then(|| self.traceparent());
        let traceparent = traceparent.map(|value| ("traceparent", value));
        traceparent
            .into_iter()
            .chain(self.with_token(Propagators::carry))
    }

    /// The `tracestate` and `baggage` for the next process of the mesh.
    pub fn for_peer(&self) -> Vec<(String, String)> {
        let headers = self.with_token(|_| true);
        headers.map(|(name, value)| (name.into(), value)).collect()
    }

    fn with_token(&self, carry: fn(&str) -> bool) -> impl Iterator<Item = (&'static str, String)> {
        let carried = move |name: &'static str| {
            let header = self.propagated.iter().find(|(known, _)| known == name);
            header.filter(|_| carry(name)).map(|(_, it)| it.as_str())
        };
        let baggage = match self.token {
            Some(token) => Some(token.baggage(carried("baggage"))),
            None => carried("baggage").map(str::to_owned),
        };
        let state = carried("tracestate").map(|value| ("tracestate", value.to_owned()));
        state
            .into_iter()
            .chain(baggage.map(|value| ("baggage", value)))
    }
}

/// Whether a trace can continue from this `traceparent`.
pub fn is_traceparent(header: &str) -> bool {
    parse(header).is_some()
}

/// Up to 16 bytes in hexadecimal digits. An id of only zeros is invalid, so it becomes 1.
fn hex_nonzero(bytes: &[u8]) -> SmolStr {
    let mut digits = [0; 32];
    let digits = digits.get_mut(..2 * bytes.len()).unwrap_or_default();
    // It cannot fail, since the lengths match.
    let _ = const_hex::encode_to_slice(bytes, digits);
    if let Some(last) = digits.last_mut().filter(|_| bytes.iter().all(|b| *b == 0)) {
        *last = b'1';
    }
    str::from_utf8(digits).unwrap_or_default().into()
}

/// Returns the trace id, parent id and sampled flag. Higher versions are parsed like version 00, as
/// the specification requires; version `ff` is invalid.
fn parse(header: &str) -> Option<(&str, &str, bool)> {
    let header = header.trim();
    if header.len() > TRACEPARENT_BYTES_MAX || !header.bytes().all(|b| b.is_ascii_graphic()) {
        return None;
    }
    let mut parts = header.split('-');
    let version = parts.next().filter(|v| is_hex(v, 2) && *v != "ff")?;
    let trace_id = parts
        .next()
        .filter(|id| is_hex(id, 32) && id.bytes().any(|b| b != b'0'))?;
    let parent = parts
        .next()
        .filter(|id| is_hex(id, 16) && id.bytes().any(|b| b != b'0'))?;
    let flags = parts.next().filter(|flags| is_hex(flags, 2))?;
    if version == "00" && parts.next().is_some() {
        return None;
    }
    let flags = u8::from_str_radix(flags, 16).ok()?;
    Some((trace_id, parent, flags & 1 == 1))
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    const HEADER: &str = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01";

    #[test]
    fn a_well_formed_trace_is_continued_under_a_new_span() {
        let trace = TraceContext::new(Some(HEADER), [7; 24]);
        assert_eq!(trace.trace_id, "4bf92f3577b34da6a3ce929d0e0e4736");
        assert_eq!(trace.parent_id.as_deref(), Some("00f067aa0ba902b7"));
        assert_eq!(
            trace.traceparent(),
            "00-4bf92f3577b34da6a3ce929d0e0e4736-0707070707070707-01"
        );
    }

    #[test]
    fn a_broken_header_starts_a_new_trace() {
        for header in [
            "",
            "00-0-0-0",
            "ff-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01",
            "00-00000000000000000000000000000000-00f067aa0ba902b7-01",
            "00-4BF92F3577B34DA6A3CE929D0E0E4736-00f067aa0ba902b7-01",
            "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01-extra",
        ] {
            let trace = TraceContext::new(Some(header), [0; 24]);
            assert_eq!(trace.parent_id, None, "{header}");
            assert_eq!(trace.trace_id, format!("{:0>32}", 1));
        }
    }

    proptest! {
        #[test]
        fn any_header_gives_a_header_that_is_well_formed(header in ".{0,80}", seed: u8) {
            let trace = TraceContext::new(Some(&header), [seed; 24]);
            prop_assert!(parse(&trace.traceparent()).is_some());
        }
    }
}
