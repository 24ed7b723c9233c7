//! Validated strings of configuration files: durations, addresses, ranges and URLs.

use std::net::SocketAddr;
use std::str::FromStr;
use std::time::Duration;

use kgents_routing::route_cache::RedisUrl;
use kgents_upstream::dial::Rule;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::resources::written_as_text;
pub use crate::resources::{Example, Label, ValueError};

/// A duration like `10s` or `2m 30s`; greater than 0 and at most a day.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-duration", "examples" = ["10s", "2m 30s"]))]
pub struct Span(Duration);

/// The longest allowed duration. A longer one probably has the wrong unit.
const SPAN_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// An age like `400d` or `7years`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-age", "examples" = ["400d"]))]
pub struct Age(pub Duration);

/// A socket address like `127.0.0.1:8420`; port 0 picks a free port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-address", "examples" = ["127.0.0.1:8420", "[::1]:0"]))]
pub struct Address(SocketAddr);

/// A range of allowed addresses: `loopback`, `private`, or a CIDR.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-range", "examples" = ["loopback", "private", "10.1.0.0/16"]))]
pub struct Range {
    text: String,
    rule: Rule,
}

/// A SPIFFE trust domain: 1 to 255 characters of a–z, 0–9, `.`, `-` and `_`. Source: SPIFFE ID
/// specification, section 2.1.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-trust-domain", "examples" = ["mesh.local"]))]
pub struct TrustDomain(String);

/// An ISO 4217 code of three capital letters, such as `USD`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-currency", "examples" = ["USD", "EUR"]))]
pub struct Currency(String);

/// An `http://` or `https://` URL with a host and without credentials.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-url", "examples" = ["https://mesh.example.com"]))]
pub struct HttpUrl(String);

/// A Redis or Valkey server: `redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]`, or `rediss://`
/// for TLS. Messages omit the user and password; serialisation keeps them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-redis", "examples" = ["redis://127.0.0.1:6379/0"]))]
pub struct RedisAddress(RedisUrl);

/// Where an agent's card is: an `http(s)://` URL, or a file relative to the
/// mesh folder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-card-source", "examples" = ["https://agents.example.com/.well-known/agent-card.json", "cards/planner.json"]))]
pub enum CardSource {
    /// Fetched when the mesh starts.
    Url(HttpUrl),
    /// Read from the mesh folder; never outside it.
    File(String),
}

/// Where public keys are: an `http(s)://` URL of a JWKS, or a file relative to the mesh
/// folder with a JWK, a JWKS or a PEM.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "String", into = "String")]
#[schemars(with = "String", extend("format" = "kgents-key-source", "examples" = ["https://agents.example.com/.well-known/jwks.json", "keys/acme.pem"]))]
pub enum KeySource {
    /// Fetched while the mesh runs.
    Url(HttpUrl),
    /// Read when the mesh starts.
    File(String),
}

impl Span {
    /// The duration.
    pub const fn get(self) -> Duration {
        self.0
    }

    /// Wraps a built-in default without validating it.
    pub const fn of(duration: Duration) -> Self {
        Self(duration)
    }
}

impl FromStr for Span {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let duration =
            humantime::parse_duration(text).map_err(|_| ValueError::Duration(text.to_owned()))?;
        if duration.is_zero() || duration > SPAN_MAX {
            return Err(ValueError::DurationOutOfRange(text.to_owned()));
        }
        Ok(Self(duration))
    }
}

impl FromStr for Age {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        // Data is deleted at this age, and `6m` would be six minutes.
        let is_ambiguous = text
            .split(|letter: char| !letter.is_alphabetic())
            .any(|unit| unit == "m");
        humantime::parse_duration(text)
            .ok()
            .filter(|age| !age.is_zero() && !is_ambiguous)
            .map(Self)
            .ok_or_else(|| ValueError::Age(text.to_owned()))
    }
}

impl Address {
    /// The address.
    pub const fn get(self) -> SocketAddr {
        self.0
    }

    /// Wraps a built-in default.
    pub const fn of(address: SocketAddr) -> Self {
        Self(address)
    }
}

impl FromStr for Address {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        text.parse()
            .map(Self)
            .map_err(|_| ValueError::Address(text.to_owned()))
    }
}

impl Range {
    /// Returns the loopback range.
    pub fn loopback() -> Self {
        Self {
            text: "loopback".to_owned(),
            rule: Rule::Loopback,
        }
    }

    /// Returns the range as an egress rule.
    pub const fn rule(&self) -> Rule {
        self.rule
    }
}

impl FromStr for Range {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        Ok(Self {
            text: text.to_owned(),
            rule: text.parse().map_err(ValueError::Range)?,
        })
    }
}

impl TrustDomain {
    /// Wraps a built-in default without validating it; a test does that.
    pub fn of(text: &'static str) -> Self {
        Self(text.to_owned())
    }

    /// The trust domain.
    pub fn get(&self) -> &str {
        &self.0
    }
}

impl Default for Currency {
    /// Most providers publish their prices in US dollars.
    fn default() -> Self {
        Self("USD".to_owned())
    }
}

impl FromStr for Currency {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.len() == 3 && text.bytes().all(|byte| byte.is_ascii_uppercase()) {
            return Ok(Self(text.to_owned()));
        }
        Err(ValueError::Currency(text.to_owned()))
    }
}

impl FromStr for TrustDomain {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let allowed =
            |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || matches!(c, '.' | '-' | '_');
        if (1..=255).contains(&text.len()) && text.chars().all(allowed) {
            return Ok(Self(text.to_owned()));
        }
        Err(ValueError::TrustDomain(text.to_owned()))
    }
}

impl HttpUrl {
    /// The URL as written.
    pub fn get(&self) -> &str {
        &self.0
    }
}

impl FromStr for HttpUrl {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        let invalid = || ValueError::Url(text.to_owned());
        let uri: http::Uri = text.parse().map_err(|_| invalid())?;
        if !matches!(uri.scheme_str(), Some("http" | "https")) {
            return Err(invalid());
        }
        let authority = uri.authority().ok_or_else(invalid)?;
        if authority.as_str().contains('@') {
            return Err(ValueError::UrlWithPassword);
        }
        Ok(Self(text.to_owned()))
    }
}

impl RedisAddress {
    /// The address, with its password.
    pub fn get(&self) -> &RedisUrl {
        &self.0
    }
}

impl FromStr for RedisAddress {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        text.parse().map(Self).map_err(ValueError::Redis)
    }
}

impl TryFrom<String> for RedisAddress {
    type Error = ValueError;

    fn try_from(text: String) -> Result<Self, ValueError> {
        text.parse()
    }
}

// `written_as_text` is not used here, because its `Display` would print the password.
impl From<RedisAddress> for String {
    fn from(value: RedisAddress) -> Self {
        value.0.secret().to_owned()
    }
}

impl FromStr for CardSource {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.starts_with("http://") || text.starts_with("https://") {
            return text.parse().map(Self::Url);
        }
        let path = std::path::Path::new(text);
        let inside = path.components().all(|part| {
            matches!(
                part,
                std::path::Component::Normal(_) | std::path::Component::CurDir
            )
        });
        let known = path
            .extension()
            .is_some_and(|ending| ["json", "yaml", "yml"].iter().any(|known| ending == *known));
        if inside && known && !text.contains("://") {
            return Ok(Self::File(text.to_owned()));
        }
        Err(ValueError::CardSource(text.to_owned()))
    }
}

impl FromStr for KeySource {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, ValueError> {
        if text.contains("://") {
            return text.parse().map(Self::Url);
        }
        Ok(Self::File(text.to_owned()))
    }
}

written_as_text! {
    Span => |span| humantime::format_duration(span.0).to_string();
    Age => |age| format!("{}s", age.0.as_secs().max(1));
    Address => |address| address.0.to_string();
    Range => |range| range.text.clone();
    TrustDomain => |domain| domain.0.clone();
    Currency => |currency| currency.0.clone();
    HttpUrl => |url| url.0.clone();
    KeySource => |source| match source {
        KeySource::Url(url) => url.0.clone(),
        KeySource::File(file) => file.clone(),
    };
    CardSource => |source| match source {
        CardSource::Url(url) => url.0.clone(),
        CardSource::File(file) => file.clone(),
    };
}

/// Validates a string against a `kgents-*` schema format. Unknown formats are accepted.
pub fn check_format(format: &str, text: &str) -> Result<(), ValueError> {
    match format {
        "kgents-duration" => text.parse::<Span>().map(drop),
        "kgents-age" => text.parse::<Age>().map(drop),
        "kgents-address" => text.parse::<Address>().map(drop),
        "kgents-range" => text.parse::<Range>().map(drop),
        "kgents-label" => text.parse::<Label>().map(drop),
        "kgents-trust-domain" => text.parse::<TrustDomain>().map(drop),
        "kgents-currency" => text.parse::<Currency>().map(drop),
        "kgents-url" => text.parse::<HttpUrl>().map(drop),
        "kgents-card-source" => text.parse::<CardSource>().map(drop),
        "kgents-key-source" => text.parse::<KeySource>().map(drop),
        "kgents-redis" => text.parse::<RedisAddress>().map(drop),
        "kgents-example" => text.parse::<Example>().map(drop),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn each_format_accepts_valid_and_rejects_invalid_strings() {
        let cases = [
            ("kgents-duration", "10s", true),
            ("kgents-duration", "0s", false),
            ("kgents-age", "400d", true),
            ("kgents-age", "6m", false),
            ("kgents-duration", "2days", false),
            ("kgents-duration", "ten", false),
            ("kgents-address", "127.0.0.1:0", true),
            ("kgents-address", "localhost:80", false),
            ("kgents-range", "loopback", true),
            ("kgents-range", "10.1.0.0/16", true),
            ("kgents-range", "10.0.0.0/33", false),
            ("kgents-range", "fd00::/8", true),
            ("kgents-range", "everything", false),
            ("kgents-currency", "EUR", true),
            ("kgents-currency", "€", false),
            ("kgents-label", "b-gent", true),
            ("kgents-label", "B-gent", false),
            ("kgents-label", "-a", false),
            ("kgents-trust-domain", "mesh.local", true),
            ("kgents-trust-domain", "spiffe://x", false),
            ("kgents-url", "https://a.example/x", true),
            ("kgents-url", "ftp://a.example", false),
            ("kgents-url", "http://u:p@a.example", false),
            ("kgents-example", "who can translate?", true),
            ("kgents-example", " ?! ", false),
            ("kgents-card-source", "cards/a.json", true),
            ("kgents-card-source", "../a.json", false),
            ("kgents-card-source", "/etc/passwd", false),
            ("kgents-card-source", "file:///a.json", false),
            ("kgents-key-source", "keys/a.pem", true),
            ("kgents-key-source", "https://a.example/jwks.json", true),
            ("kgents-key-source", "ftp://a.example/jwks.json", false),
            ("kgents-redis", "redis://:p@a.example:6379/1", true),
            ("kgents-redis", "rediss://a.example", true),
            ("kgents-redis", "http://a.example", false),
            ("kgents-redis", "redis://a.example/first", false),
        ];
        for (format, text, is_valid) in cases {
            assert_eq!(
                check_format(format, text).is_ok(),
                is_valid,
                "{format} {text}"
            );
        }
    }

    proptest! {
        #[test]
        fn no_text_makes_a_format_panic(text in "\\PC{0,60}") {
            for format in ["duration", "address", "range", "label", "trust-domain", "url", "card-source", "key-source", "example"] {
                let _ = check_format(&format!("kgents-{format}"), &text);
            }
        }

        #[test]
        fn a_range_reads_back_as_written(address: u32, bits in 0u8..=32) {
            let text = format!("{}/{bits}", std::net::Ipv4Addr::from(address));
            prop_assert_eq!(text.parse::<Range>().unwrap().to_string(), text);
        }
    }
}
