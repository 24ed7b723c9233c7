//! Why a text does not identify a caller.

/// A SPIFFE ID or a name that the mesh cannot use. Source: SPIFFE-ID, section 2.
#[derive(Clone, Debug, thiserror::Error, PartialEq, Eq)]
pub enum Error {
    /// The ID does not start with `spiffe://`.
    #[error("`{0}` is not a SPIFFE ID: it does not start with spiffe://")]
    Scheme(String),
    /// The path is not `/users|agents|gateways|reflexes/<name>`.
    #[error(
        "`{0}` is not a known kind of identity: the path must be /users/, /agents/, /gateways/ \
         or /reflexes/ followed by a name"
    )]
    Path(String),
    /// A name with characters outside `[a-zA-Z0-9._-]`, empty, or over 128.
    #[error(
        "`{0}` has an invalid name: it is empty, too long, or has characters other than \
         letters, digits, `.`, `_` and `-`"
    )]
    Name(String),
    /// The user `anonymous`, which is reserved for unauthenticated callers.
    #[error("`{0}` is reserved: `anonymous` is the name of unauthenticated callers")]
    Reserved(String),
    /// A typed name that is empty, too long, or has a control character.
    #[error(
        "no caller can have this name; give a name, an email address or a SPIFFE ID, without \
         control characters"
    )]
    Unusable,
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Scheme(_) => "spiffe-scheme",
            Self::Path(_) => "spiffe-path",
            Self::Name(_) => "spiffe-name",
            Self::Reserved(_) => "spiffe-reserved",
            Self::Unusable => "caller-name",
        }
    }
}
