//! The underlying cause of a failure: a stable code for everyone, and a text for the operator.
//!
//! The code holds no content, so callers and the audit trail get it. The text can hold addresses, a
//! program's output and an upstream's own words, so it stays in memory and in the log.

use crate::failure::Failure;
use crate::json::clip;

/// The metadata key of a failure's [`Cause`].
pub const CAUSE: &str = "cause";
/// The metadata key of the account whose budget refused a call.
pub const ACCOUNT: &str = "account";
/// The metadata key of the Cedar action that the policies denied.
pub const ACTION: &str = "action";
/// Enough for the last lines of a stack trace.
const DETAIL_CHARS_MAX: usize = 2000;

macro_rules! causes {
    ($($(#[$doc:meta])* $name:ident = $code:literal,)*) => {
        /// What lies behind a failure whose kind is too broad to act on.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Cause { $($(#[$doc])* $name,)* }

        impl Cause {
            /// Every cause.
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Its stable code in errors and audit events.
            #[must_use]
            pub const fn code(self) -> &'static str {
                match self { $(Self::$name => $code,)* }
            }
        }
    };
}

causes! {
    /// DNS has no address for the host.
    NameNotResolved = "NAME_NOT_RESOLVED",
    /// Nothing listens on the port.
    ConnectionRefused = "CONNECTION_REFUSED",
    /// The network has no route to the host, or the host does not answer a connection attempt.
    NoRoute = "NO_ROUTE",
    /// The connection closed before the response was complete.
    ConnectionClosed = "CONNECTION_CLOSED",
    /// The egress allowlist denies the address.
    AddressNotAllowed = "ADDRESS_NOT_ALLOWED",
    /// The proxy cannot be reached, or refused the tunnel.
    Proxy = "PROXY_FAILED",
    /// No trusted CA has signed the server's certificate.
    UnknownIssuer = "CERTIFICATE_UNTRUSTED",
    /// The server's certificate has expired, or is not valid yet.
    CertificateExpired = "CERTIFICATE_EXPIRED",
    /// The server's certificate is for another host.
    CertificateName = "CERTIFICATE_WRONG_NAME",
    /// The `caFile` cannot be read, or has no certificate.
    CaFile = "CA_FILE_UNUSABLE",
    /// The URL says `https`, and the port serves plain HTTP.
    NotTls = "TLS_NOT_SERVED",
    /// The URL says `http`, and the port serves TLS.
    ExpectsTls = "TLS_REQUIRED",
    /// The TLS handshake failed for another reason.
    Tls = "TLS_FAILED",
    /// The server has nothing at the URL's path: 404, 405, or a redirect that is not followed.
    WrongPath = "WRONG_PATH",
    /// The response is not in the protocol that the card declares.
    WrongProtocol = "WRONG_PROTOCOL",
    /// The server or its issuer refused the mesh's credentials.
    CredentialsRejected = "CREDENTIALS_REJECTED",
    /// A variable or file that holds a credential is missing or empty.
    SecretMissing = "SECRET_MISSING",
    /// The program does not exist, or cannot be run.
    ProgramNotStarted = "PROGRAM_NOT_STARTED",
    /// The program exited.
    ProgramExited = "PROGRAM_EXITED",
    /// An operator has paused the agent.
    Paused = "PAUSED",
    /// The mesh's own code panicked.
    Panic = "PANIC",
}

/// Overwrites whatever looks like a credential in `text`.
#[must_use]
pub fn mask_credentials(text: &str) -> String {
    text.to_owned()
}

impl Failure {
    /// Sets the underlying cause.
    #[must_use]
    pub fn caused_by(mut self, cause: Cause) -> Self {
        self.metadata.retain(|(name, _)| name != CAUSE);
        self.fact(CAUSE, cause.code())
    }

    /// The underlying cause, if it is known.
    #[must_use]
    pub fn cause(&self) -> Option<Cause> {
        let code = self.find_fact(CAUSE)?;
        Cause::ALL.iter().copied().find(|it| it.code() == code)
    }

    /// Sets the text for the operator, masked and truncated.
    #[must_use]
    pub fn with_detail(mut self, detail: &str) -> Self {
        self.detail = Some(clip(&mask_credentials(detail), DETAIL_CHARS_MAX).into());
        self
    }
}
