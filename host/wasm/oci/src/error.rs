//! The errors of a push or pull.

use std::path::PathBuf;

use kgents_spin_app::{AppError, Digest, Problem};

/// A push or pull failed. Text quoted from a registry is truncated.
#[derive(Debug, thiserror::Error)]
pub enum OciError {
    /// An artefact reference is malformed.
    #[error(
        "invalid reference `{text}`: {problem}; use REGISTRY/NAME:TAG, for example \
         `registry.example/acme/shop:1.2`"
    )]
    Reference {
        /// The input.
        text: String,
        /// The syntax error.
        problem: ReferenceError,
    },
    /// Docker's configuration, or a credential helper named there, failed.
    #[error("no credentials for `{registry}`: {problem}")]
    Credentials {
        /// Host and port of the registry.
        registry: String,
        /// The cause. It never contains a secret.
        problem: CredentialsError,
    },
    /// The connection failed or broke.
    #[error("cannot reach `{registry}` for {what}")]
    Unreachable {
        /// Host and port of the server.
        registry: String,
        /// The requested object.
        what: String,
        /// The transport error.
        #[source]
        source: Box<dyn std::error::Error + Send + Sync>,
    },
    /// The idle timeout elapsed.
    #[error("timed out after {seconds} s waiting for {what} from `{registry}`")]
    Silent {
        /// Host and port of the server.
        registry: String,
        /// The requested object.
        what: String,
        /// The timeout.
        seconds: u64,
    },
    /// The timeout for the whole transfer elapsed.
    #[error(
        "the transfer of `{reference}` timed out after {seconds} s; the network or the registry \
         is too slow"
    )]
    Late {
        /// The artefact being transferred.
        reference: String,
        /// The timeout.
        seconds: u64,
    },
    /// The registry returned 401 or 403.
    #[error(
        "`{registry}` denied access to {what} {credentials}{message}; log in with `docker login \
         {registry}`, and check that the account can access the repository"
    )]
    Denied {
        /// Host and port of the registry.
        registry: String,
        /// The requested object.
        what: String,
        /// Says whether credentials were sent, for example `without credentials`.
        credentials: &'static str,
        /// The registry's error message, prefixed with `: `, or empty.
        message: String,
    },
    /// The registry returned 404.
    #[error("`{registry}` does not have {what}")]
    NotFound {
        /// Host and port of the registry.
        registry: String,
        /// The requested object.
        what: String,
    },
    /// The registry returned another unexpected status.
    #[error("`{registry}` returned status {status} for {what}{message}")]
    Refused {
        /// Host and port of the registry.
        registry: String,
        /// The requested object.
        what: String,
        /// The HTTP status.
        status: u16,
        /// The registry's error message, prefixed with `: `, or empty.
        message: String,
    },
    /// A response violates the OCI distribution protocol.
    #[error("invalid response from `{registry}` for {what}: {problem}")]
    Protocol {
        /// Host and port of the registry.
        registry: String,
        /// The requested object.
        what: String,
        /// The violation.
        problem: String,
    },
    /// The artefact, or a part of it, is not a Spin application.
    #[error("{what}: {problem}")]
    Artefact {
        /// The part, such as `layer 2 (application/x, sha256:…)`.
        what: String,
        /// The defect.
        problem: String,
    },
    /// A part exceeds its size limit.
    #[error("{what}: exceeds the limit of {bytes_max} bytes")]
    TooLarge {
        /// The part.
        what: String,
        /// The limit.
        bytes_max: u64,
    },
    /// A part does not match its digest.
    #[error(
        "{what}: digest mismatch (found {found}, expected {expected}); the content was modified \
         or corrupted in transit"
    )]
    Digest {
        /// The part.
        what: String,
        /// The declared digest.
        expected: Digest,
        /// The digest of the actual content.
        found: Digest,
    },
    /// The application in the artefact is invalid or unsupported.
    #[error("the application in `{reference}` cannot be used")]
    App {
        /// The artefact being transferred.
        reference: String,
        /// The validation error.
        #[source]
        source: AppError,
    },
    /// The cache folder cannot be used.
    #[error("cannot use the cache directory `{}`", path.display())]
    Cache {
        /// The folder, or a file in it.
        path: PathBuf,
        /// The I/O error.
        #[source]
        source: std::io::Error,
    },
    /// The TLS client cannot be set up.
    #[error("cannot read the system's root certificates")]
    Roots(#[source] std::io::Error),
}

impl OciError {
    /// Returns the variant's stable code, for metrics and tests.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Reference { .. } => "invalid-reference",
            Self::Credentials { .. } => "credentials",
            Self::Unreachable { .. } => "unreachable",
            Self::Silent { .. } => "silent",
            Self::Late { .. } => "late",
            Self::Denied { .. } => "denied",
            Self::NotFound { .. } => "absent",
            Self::Refused { .. } => "refused",
            Self::Protocol { .. } => "protocol",
            Self::Artefact { .. } => "invalid-artefact",
            Self::TooLarge { .. } => "too-large",
            Self::Digest { .. } => "digest-mismatch",
            Self::App { .. } => "invalid-application",
            Self::Cache { .. } => "cache",
            Self::Roots(_) => "no-roots",
        }
    }

    pub(crate) fn artefact(what: impl Into<String>, problem: impl Into<String>) -> Self {
        Self::Artefact {
            what: what.into(),
            problem: problem.into(),
        }
    }
}

/// A fault in the syntax of a reference.
#[derive(Debug, thiserror::Error)]
pub enum ReferenceError {
    /// The reference is a URL.
    #[error("remove the scheme")]
    Scheme,
    /// The text after `@` is not a digest.
    #[error(transparent)]
    Digest(#[from] Problem),
    /// The reference is only a host.
    #[error("it names a registry but no repository")]
    NoRepository,
    /// This registry's host is neither a DNS name nor an IP address.
    #[error("`{0}` is not a valid host")]
    Host(String),
    /// This registry's port is not a 16-bit number.
    #[error("`{0}` has an invalid port (expected 0 to 65535)")]
    Port(String),
    /// The repository's name is too long.
    #[error("the name is longer than {bytes_max} bytes")]
    NameTooLong {
        /// The limit.
        bytes_max: usize,
    },
    /// This segment of the repository's name is invalid.
    #[error(
        "`{0}` is not a valid name segment (lowercase letters and digits, separated by `.`, `_` \
         or `-`)"
    )]
    NameSegment(String),
    /// The tag is invalid.
    #[error(
        "`{tag}` is not a valid tag (up to {bytes_max} letters, digits, `_`, `.` and `-`, not \
         starting with `.` or `-`)"
    )]
    Tag {
        /// The tag.
        tag: String,
        /// The limit on its length.
        bytes_max: usize,
    },
}

/// Why a registry's credentials cannot be looked up. A path is that of Docker's configuration.
#[derive(Debug, thiserror::Error)]
pub enum CredentialsError {
    /// The configuration exists, but cannot be read.
    #[error("cannot read `{}`: {error}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The I/O error.
        error: std::io::Error,
    },
    /// The configuration cannot be parsed.
    #[error("`{}` is not a valid Docker configuration", .0.display())]
    Malformed(PathBuf),
    /// The `auth` field cannot be decoded.
    #[error("`auth` in `{}` is not NAME:PASSWORD in base64; log in again", .0.display())]
    AuthEncoding(PathBuf),
    /// The `auth` field contradicts the fields beside it.
    #[error("`auth` in `{}` does not match `username` and `password`; log in again", .0.display())]
    AuthMismatch(PathBuf),
    /// The credential helper cannot be started.
    #[error("cannot run the credential helper named in `{}`; is it on the PATH?", .0.display())]
    HelperAbsent(PathBuf),
    /// The credential helper reported a failure.
    #[error("`{helper}` failed: {output}")]
    HelperFailed {
        /// The program.
        helper: String,
        /// The start of its standard output.
        output: String,
    },
    /// The credential helper's output cannot be parsed.
    #[error("the credential helper named in `{}` returned an invalid response", .0.display())]
    HelperResponse(PathBuf),
    /// The credential helper did not finish in time.
    #[error("the credential helper timed out after {seconds} s")]
    HelperTimeout {
        /// The timeout.
        seconds: u64,
    },
    /// The thread that reads the configuration panicked.
    #[error("the lookup was aborted")]
    Aborted,
    /// The registry asks for basic authentication, which cannot use an identity token.
    #[error("the Docker configuration has an identity token, but the registry requires a password")]
    PasswordRequired,
}

/// Truncates untrusted text to `chars` characters and replaces control characters with spaces.
pub(crate) fn quoted(text: &str, chars: usize) -> String {
    let clean = |c: char| if c.is_control() { ' ' } else { c };
    let mut short: String = text.trim().chars().take(chars).map(clean).collect();
    if text.trim().chars().nth(chars).is_some() {
        short.push('…');
    }
    short
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quoted_text_is_truncated_and_on_one_line() {
        assert_eq!(quoted("  a\nb\u{1b}[2J ", 10), "a b [2J");
        assert_eq!(quoted("abcdef", 3), "abc…");
    }
}
