//! Why a value of a configuration file or resource is invalid.

use kgents_routing::examples::TEXT_BYTES_MAX;
use kgents_routing::route_cache::InvalidUrl;
use kgents_upstream::dial::InvalidRule;

/// A string that is not valid for its key. Each message is complete, since serde drops sources.
#[derive(Debug, thiserror::Error)]
pub enum ValueError {
    /// Not a duration.
    #[error("`{0}` is not a duration; write a duration like `10s` or `2m 30s`")]
    Duration(String),
    /// A duration of zero, or of more than a day.
    #[error("`{0}` must be greater than 0 and at most `1day`")]
    DurationOutOfRange(String),
    /// Not an age, or one with the ambiguous unit `m`.
    #[error("`{0}` is not an age; write it like `400d`, `6months` or `7years`")]
    Age(String),
    /// Not a socket address.
    #[error("`{0}` is not an address; write an IP address and a port like `127.0.0.1:8420`")]
    Address(String),
    /// Not a range of addresses.
    #[error(transparent)]
    Range(InvalidRule),
    /// Not a currency code.
    #[error("`{0}` is not a currency; write its code in three capitals, like `EUR`")]
    Currency(String),
    /// Not a SPIFFE trust domain.
    #[error("`{0}` is not a trust domain; use a-z, 0-9, `.`, `-` and `_` like `mesh.local`")]
    TrustDomain(String),
    /// Not an HTTP URL.
    #[error("`{0}` is not a URL; write one like `https://mesh.example.com`")]
    Url(String),
    /// A URL with credentials, which the message must not repeat.
    #[error("a URL must not contain a password; put it under `credentials`")]
    UrlWithPassword,
    /// Not a Redis URL.
    #[error(transparent)]
    Redis(InvalidUrl),
    /// Neither the URL nor the file of a card.
    #[error("`{0}` is neither an http(s) URL nor a .json or .yaml file inside the mesh folder")]
    CardSource(String),
    /// Neither the file nor the OCI reference of a decider.
    #[error(
        "expected a .wasm file inside the mesh folder, such as `deciders/health.wasm`, or an OCI \
         reference with a digest, `REGISTRY/NAME@sha256:HEX`"
    )]
    ComponentSource,
    /// Not an RFC 1123 label.
    #[error(
        "`{0}` is not a valid name; use 1 to 63 characters of a-z, 0-9 and `-`, with no `-` at \
         either end (RFC 1123)"
    )]
    Label(String),
    /// A routing example of this many bytes.
    #[error("is too long ({0} bytes, limit {limit})", limit = TEXT_BYTES_MAX)]
    ExampleTooLong(usize),
    /// A routing example without words.
    #[error("contains no words; write a request as a caller would")]
    ExampleEmpty,
}

/// A mistake in a Budget that its schema cannot find. The message omits [`Self::field`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BudgetError {
    /// `timeZone` is not an IANA time zone.
    #[error("`{0}` is not a time zone; write it like Europe/Berlin")]
    TimeZone(String),
    /// `parent` is the account itself.
    #[error("an account cannot be its own parent")]
    OwnParent,
    /// `separate` is set for `mesh`, or together with `parent`.
    #[error("it takes an account without a `parent` out of `mesh`; remove it here")]
    SeparateWithParent,
    /// `perUser` is set for an account other than `mesh`.
    #[error("users without a Budget pay from the account `mesh`; move `perUser` to its Budget")]
    PerUserOutsideMesh,
    /// `user` is set for the account `mesh`.
    #[error("`mesh` is the account of all callers; give the user another account")]
    UserOfMesh,
    /// No user can have the name in `user`.
    #[error("expected an email address, or a user's name as policies write it")]
    UserName,
}

impl BudgetError {
    /// The path of the invalid field.
    pub const fn field(&self) -> &'static str {
        match self {
            Self::TimeZone(_) => "spec.timeZone",
            Self::OwnParent => "spec.parent",
            Self::SeparateWithParent => "spec.separate",
            Self::PerUserOutsideMesh => "spec.perUser",
            Self::UserOfMesh | Self::UserName => "spec.user",
        }
    }
}

/// A mistake in a Pheromone that its schema cannot find.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PheromoneError {
    /// `emittedAt` is not an RFC 3339 time in UTC.
    #[error("spec.emittedAt: `{0}` is not a UTC time like `2026-01-01T00:00:00Z`")]
    EmittedAt(String),
}
