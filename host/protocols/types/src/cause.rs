//! The underlying cause of a failure: a stable code for everyone, and a text for the operator.
//!
//! The code holds no content, so callers and the audit trail get it. The text can hold addresses, a
//! program's output and an upstream's own words, so it stays in memory. The log gets no text about the
//! response to a call.

use crate::failure::Failure;
pub use crate::mask::{mask_credentials, mask_secrets};

/// The metadata key of a failure's [`Cause`].
pub const CAUSE: &str = "cause";
/// The metadata key of the account whose budget refused a call.
pub const ACCOUNT: &str = "account";
/// The metadata key of the Cedar action that the policies denied.
pub const ACTION: &str = "action";
/// Enough for the last lines of a stack trace.
const DETAIL_CHARS_MAX: usize = 2000;
/// Enough for an error message, or the title of an error page.
const EXCERPT_BYTES_MAX: usize = 600;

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
    /// The authorization server of the callee cannot be reached, or gave no token.
    AuthorizationServer = "AUTHORIZATION_SERVER_FAILED",
    /// A variable or file that holds a credential is missing or empty.
    SecretMissing = "SECRET_MISSING",
    /// The program does not exist, or cannot be run.
    ProgramNotStarted = "PROGRAM_NOT_STARTED",
    /// The program exited.
    ProgramExited = "PROGRAM_EXITED",
    /// An operator has paused the agent.
    Paused = "PAUSED",
    /// The agent's sidecar refused the call or its response. The error is not the agent's.
    SidecarRefused = "SIDECAR_REFUSED",
    /// The mesh's own code panicked.
    Panic = "PANIC",
}

/// The start of a response body, as one line. It is not masked.
#[must_use]
pub fn excerpt(body: &[u8]) -> String {
    let text = String::from_utf8_lossy(body.get(..EXCERPT_BYTES_MAX).unwrap_or(body));
    let is_cut = body.len() > EXCERPT_BYTES_MAX;
    // A secret that is cut in two could no longer be recognized.
    let whole = text.trim_end_matches(|char| is_cut && !" \n\"<>,".contains(char));
    let words: Vec<&str> = whole.split_whitespace().collect();
    words.join(" ") + if is_cut { "…" } else { "" }
}

/// A URL without its userinfo, query and fragment, which may hold secrets.
#[must_use]
pub fn bare_url(url: &str) -> String {
    mask_credentials(url.split(['?', '#']).next().unwrap_or_default()).replacen("***@", "", 1)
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

    /// The message with the text for the operator, which callers must not get.
    #[must_use]
    pub fn for_operator(&self) -> String {
        match &self.detail {
            Some(detail) => format!("{} ({detail})", self.message),
            None => self.message.clone(),
        }
    }

    /// Sets the text for the operator, masked and truncated.
    #[must_use]
    pub fn with_detail(mut self, detail: &str) -> Self {
        let start = |text: &str, chars_max| text.chars().take(chars_max).collect::<String>();
        // More is masked than is kept, so that a credential at the end is seen whole.
        let masked = mask_credentials(&start(detail, 4 * DETAIL_CHARS_MAX));
        self.detail = Some(start(&masked, DETAIL_CHARS_MAX).into());
        self
    }
}
