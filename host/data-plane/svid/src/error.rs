//! The errors of this crate.

use std::io;
use std::path::PathBuf;

/// A certificate, key or file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file cannot be read or written, or has the wrong contents.
    #[error("cannot use `{}`: {cause}", path.display())]
    File {
        /// The file.
        path: PathBuf,
        /// The cause.
        cause: io::Error,
    },
    /// A certificate or signing request cannot be made or read.
    #[error("cannot issue a certificate: {0}")]
    Issue(#[from] rcgen::Error),
    /// The certificate is not an X.509-SVID.
    #[error("invalid X.509-SVID: {0}")]
    Svid(String),
    /// rustls rejected a certificate or key.
    #[error("invalid TLS certificate or key: {0}")]
    Tls(#[from] rustls::Error),
}
