//! Reads the request headers that the codecs need: version, content type, extensions and trace
//! context.

use std::borrow::Cow;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, Method};
use kgents_types::json::clip;
use kgents_types::{A2A_VERSION, A2A_VERSION_OLD, Failure, FailureKind};

use crate::{baggage, query};

/// The header, and query parameter, that names the version. Source: A2A 1.0.1 §3.6.
pub const VERSION_HEADER: &str = "a2a-version";
/// The header that lists the requested extensions. Source: A2A 1.0.1 §3.2.6.
pub const EXTENSIONS_HEADER: &str = "a2a-extensions";
/// The same header in A2A 0.3.
pub const EXTENSIONS_HEADER_OLD: &str = "x-a2a-extensions";

/// Headers that are passed on to the agent beside `traceparent`.
pub const PROPAGATED: [&str; 2] = ["tracestate", "baggage"];

// A lookup by text would parse the name each time.
static VERSION: HeaderName = HeaderName::from_static(VERSION_HEADER);
static TRACEPARENT: HeaderName = HeaderName::from_static("traceparent");
static PROPAGATED_NAMES: [HeaderName; 2] = [
    HeaderName::from_static(PROPAGATED[0]),
    HeaderName::from_static(PROPAGATED[1]),
];
static EXTENSIONS: HeaderName = HeaderName::from_static(EXTENSIONS_HEADER);
static EXTENSIONS_OLD: HeaderName = HeaderName::from_static(EXTENSIONS_HEADER_OLD);

/// The size limit of each propagated header. A longer `tracestate` is dropped, and `baggage` loses
/// members.
pub const PROPAGATED_BYTES_MAX: usize = baggage::BYTES_MAX;
/// The size limit of `traceparent`; version 00 has 55 bytes.
pub const TRACEPARENT_BYTES_MAX: usize = 128;
/// The size limit of `A2A-Extensions`: about twenty URIs.
const EXTENSIONS_BYTES_MAX: usize = 2048;

/// The total size limit of the headers exposed to reflexes. It equals the limit of a whole HTTP/2
/// head, which leaves room for headers that proxies add.
const KEPT_BYTES_MAX: usize = 16 * 1024;
/// The overhead counted per header. Source: RFC 9113 §6.5.2.
const HEADER_BYTES: usize = 32;
/// Substrings that mark a header as a possible secret, or as a proxy's proof of identity:
/// `x-goog-iap-jwt-assertion`, `x-amzn-oidc-data`, `x-forwarded-client-cert`.
const SENSITIVE_PARTS: [&str; 16] = [
    "-otp",
    "assertion",
    "auth",
    "bearer",
    "cert",
    "cookie",
    "credential",
    "hmac",
    "jwt",
    "key",
    "oidc-data",
    "pass",
    "secret",
    "session",
    "signature",
    "token",
];
/// The suffix of a header that may hold a session id: `x-sid`, `x-connect-sid`. It counts only at
/// the end, so `x-sidecar` is not affected.
const SESSION_ID: &str = "-sid";

/// A supported version of A2A.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Version {
    /// 0.3.
    Old,
    /// 1.0.
    Current,
}

impl Version {
    /// As `Major.Minor`.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Old => A2A_VERSION_OLD,
            Self::Current => A2A_VERSION,
        }
    }

    /// Parses a version. A patch number is ignored, as A2A requires.
    #[must_use]
    pub fn of_name(name: &str) -> Option<Self> {
        let matches_name = |version: &Self| {
            name.strip_prefix(version.name()).is_some_and(|rest| {
                let patch = rest.strip_prefix('.');
                let is_number = |patch: &str| {
                    !patch.is_empty() && patch.bytes().all(|byte| byte.is_ascii_digit())
                };
                rest.is_empty() || patch.is_some_and(is_number)
            })
        };
        [Self::Current, Self::Old].into_iter().find(matches_name)
    }
}

/// The head of an HTTP request, borrowed from the listener.
#[derive(Clone, Copy, Debug)]
pub struct RequestHead<'a> {
    /// The method.
    pub method: &'a Method,
    /// The path as received, still percent-encoded, beginning with `/`.
    pub path: &'a str,
    /// The query without `?`, still percent-encoded.
    pub query: Option<&'a str>,
    /// The headers.
    pub headers: &'a HeaderMap,
}

impl RequestHead<'_> {
    /// Returns the A2A version requested by header or query parameter; 0.3 by default.
    /// Source: A2A 1.0.1 §3.6.
    ///
    /// # Errors
    /// `VersionNotSupported` for an unknown version, or for two different ones.
    pub(crate) fn version(&self) -> Result<Version, Failure> {
        let mut requested = None;
        for value in self.headers.get_all(&VERSION) {
            if requested.is_none() && value == A2A_VERSION {
                requested = Some(Version::Current);
                continue;
            }
            // A proxy may have joined two headers. Source: RFC 9110 §5.2.
            for text in String::from_utf8_lossy(value.as_bytes()).split(',') {
                merge_version(&mut requested, text)?;
            }
        }
        for (name, value) in query::pairs(self.query.unwrap_or_default()).flatten() {
            if name.eq_ignore_ascii_case(VERSION_HEADER) {
                merge_version(&mut requested, &value)?;
            }
        }
        Ok(requested.unwrap_or(Version::Old))
    }

    /// Checks that the request uses A2A 1.0. `method` names the 1.0 method or path in the error.
    pub(crate) fn check_version(&self, method: &str) -> Result<(), Failure> {
        if self.version()? == Version::Current {
            return Ok(());
        }
        let method = clip(method, 64);
        let message = format!(
            "`{method}` belongs to A2A 1.0, but the request uses 0.3 (the default without a \
                 version)"
        );
        Err(unsupported_version(
            message,
            "send the header A2A-Version: 1.0",
        ))
    }

    /// Checks that the content type is JSON. This also prevents CSRF against a local mesh: browsers
    /// send JSON cross-origin only after a CORS preflight, which the mesh does not grant.
    pub(crate) fn check_content_type(&self) -> Result<(), Failure> {
        let content_type = self.headers.get(CONTENT_TYPE);
        if content_type.is_some_and(|value| value == "application/json") {
            return Ok(());
        }
        let content_type = content_type.map(|value| value.to_str().unwrap_or("?"));
        let essence = content_type
            .unwrap_or_default()
            .split(';')
            .next()
            .unwrap_or_default()
            .trim();
        let (kind, sub) = essence.split_once('/').unwrap_or_default();
        let json = sub.eq_ignore_ascii_case("json")
            || sub
                .rsplit_once('+')
                .is_some_and(|(_, suffix)| suffix.eq_ignore_ascii_case("json"));
        if kind.eq_ignore_ascii_case("application") && json {
            return Ok(());
        }
        let message = match content_type {
            None => "the Content-Type header is missing".to_owned(),
            Some(content_type) => format!("content type `{}` is not JSON", clip(content_type, 64)),
        };
        Err(Failure::new(FailureKind::MediaType, message)
            .hint("send the header Content-Type: application/json"))
    }

    /// The `traceparent` header, unverified.
    #[must_use]
    pub fn traceparent(&self) -> Option<String> {
        let text = self.headers.get(&TRACEPARENT)?.to_str().ok()?;
        (text.len() <= TRACEPARENT_BYTES_MAX).then(|| text.to_owned())
    }

    /// The [`PROPAGATED`] headers; repeated ones are joined by commas.
    #[must_use]
    pub fn propagated(&self) -> Vec<(String, String)> {
        let header = |name: &HeaderName| {
            let values = self.headers.get_all(name).iter();
            let values = values.map(|value| String::from_utf8_lossy(value.as_bytes()));
            let mut values: Vec<Cow<'_, str>> = values.collect();
            let value = if name == "baggage" {
                baggage::join(values.iter().map(AsRef::as_ref))
            } else {
                values.retain(|value| value.is_ascii());
                values.join(",")
            };
            (1..=PROPAGATED_BYTES_MAX)
                .contains(&value.len())
                .then(|| (name.as_str().to_owned(), value))
        };
        let present = PROPAGATED_NAMES
            .iter()
            .filter(|name| contains(self.headers, name));
        present.filter_map(header).collect()
    }

    pub(crate) fn extensions(&self) -> Option<String> {
        extensions(self.headers)
    }

    /// Returns the headers that reflexes can match on, sorted by name: `user-agent` and `x-*`, except
    /// possible credentials. Repeated headers are joined (RFC 9110 §5.2). Invalid UTF-8 is replaced,
    /// because dropping the header would let a stray byte evade the rules that match it.
    ///
    /// # Errors
    /// `TooLarge` above the size limit. Dropping headers instead would let a caller hide those that a
    /// proxy added.
    pub fn kept(&self) -> Result<Vec<(String, String)>, Failure> {
        let mut kept: Vec<(&str, Cow<'_, str>)> = self
            .headers
            .iter()
            .map(|(name, value)| (name.as_str(), value))
            .filter(|(name, _)| is_visible_to_reflexes(name))
            .map(|(name, value)| (name, String::from_utf8_lossy(value.as_bytes())))
            .collect();
        let bytes = |(name, value): &(&str, Cow<'_, str>)| name.len() + value.len() + HEADER_BYTES;
        if kept.iter().map(bytes).sum::<usize>() > KEPT_BYTES_MAX {
            let message = format!("`x-` headers exceed {KEPT_BYTES_MAX} bytes");
            return Err(
                Failure::new(FailureKind::TooLarge, message).hint("send fewer or shorter headers")
            );
        }
        // Stable, so that values keep their order.
        kept.sort_by_key(|(name, _)| *name);
        let mut joined: Vec<(String, String)> = Vec::with_capacity(kept.len());
        for (name, value) in kept {
            if let Some((last, values)) = joined.last_mut()
                && last == name
            {
                values.push_str(", ");
                values.push_str(&value);
            } else {
                joined.push((name.to_owned(), value.into_owned()));
            }
        }
        Ok(joined)
    }
}

/// Returns the extensions that a request asks for or a response activated, as comma-separated
/// URIs. Repeated headers are joined (RFC 9110 §5.2).
#[must_use]
pub fn extensions(headers: &HeaderMap) -> Option<String> {
    let names = [&EXTENSIONS, &EXTENSIONS_OLD];
    let name = names.into_iter().find(|name| contains(headers, name))?;
    let mut values = headers.get_all(name).iter().filter_map(|value| {
        value
            .to_str()
            .ok()
            .map(str::trim)
            .filter(|text| !text.is_empty())
    });
    let mut joined = values.next()?.to_owned();
    for value in values {
        joined.push(',');
        joined.push_str(value);
    }
    (joined.len() <= EXTENSIONS_BYTES_MAX).then_some(joined)
}

/// Whether reflexes may see the header with this lower-case name: `user-agent` and `x-*`, except
/// those that may hold a secret.
#[must_use]
pub fn is_visible_to_reflexes(name: &str) -> bool {
    name == "user-agent" || (name.starts_with("x-") && !is_sensitive(name))
}

/// Whether a rare header is present. Comparing a few names costs less than hashing one.
#[must_use]
pub fn contains(headers: &HeaderMap, name: &HeaderName) -> bool {
    headers.keys().any(|present| present == name)
}

fn is_sensitive(name: &str) -> bool {
    name.ends_with(SESSION_ID) || SENSITIVE_PARTS.iter().any(|secret| name.contains(secret))
}

/// Records one requested version, and fails if it conflicts with an earlier one.
fn merge_version(requested: &mut Option<Version>, text: &str) -> Result<(), Failure> {
    let text = text.trim();
    if text.is_empty() {
        return Ok(());
    }
    let hint = "send the header A2A-Version: 1.0";
    let Some(version) = Version::of_name(text) else {
        let message = format!("unsupported A2A version `{}`", clip(text, 16));
        return Err(unsupported_version(message, hint));
    };
    match requested.replace(version) {
        Some(other) if other != version => {
            let message = "the request specifies two different A2A versions".to_owned();
            Err(unsupported_version(
                message,
                "specify one version, in the A2A-Version header",
            ))
        }
        _ => Ok(()),
    }
}

fn unsupported_version(message: String, hint: &str) -> Failure {
    let supported = format!("{A2A_VERSION}, {A2A_VERSION_OLD}");
    Failure::new(FailureKind::VersionNotSupported, message)
        .hint(hint)
        .fact("supportedVersions", supported)
}
