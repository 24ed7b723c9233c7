//! Reads the certificates and keys that mesh.yaml names.

use std::sync::Arc;

use kgents_svid::{Error, files};
use rustls::ServerConfig;

use crate::settings::Settings;

/// The contents of `tls.certificate`, `tls.key` and `sidecars.trust`.
#[derive(Clone)]
pub struct PemFiles {
    /// The listener's certificate and key, if it has any.
    pub(crate) listener: Option<Arc<ServerConfig>>,
    /// Further CAs of the trust domain, in DER.
    pub(crate) foreign: Vec<Vec<u8>>,
}

/// A file is unusable.
#[derive(Debug, thiserror::Error)]
#[error("{setting}")]
pub struct PemError {
    setting: &'static str,
    source: Error,
}

impl PemFiles {
    /// Reads the files. Blocks.
    ///
    /// # Errors
    /// If a file cannot be read, is not PEM, or the key is not the certificate's.
    pub fn read(settings: &Settings) -> Result<Self, PemError> {
        let listener = read_listener(settings).map_err(|source| {
            let setting = match (&source, &settings.certificate) {
                (Error::File { path, .. }, Some((certificate, _))) if path == certificate => {
                    "`tls.certificate`"
                }
                (Error::File { .. }, _) => "`tls.key`",
                _ => "`tls.certificate` and `tls.key`",
            };
            PemError { setting, source }
        })?;
        let foreign = read_foreign(settings).map_err(|source| PemError {
            setting: "`sidecars.trust`",
            source,
        })?;
        Ok(Self { listener, foreign })
    }
}

pub(crate) fn read_listener(settings: &Settings) -> Result<Option<Arc<ServerConfig>>, Error> {
    let paths = settings.certificate.as_ref();
    paths
        .map(|(certificate, key)| files::server_config(certificate, key))
        .transpose()
}

pub(crate) fn read_foreign(settings: &Settings) -> Result<Vec<Vec<u8>>, Error> {
    let all: Result<Vec<_>, _> = settings
        .trust
        .iter()
        .map(|file| files::certificates(file))
        .collect();
    Ok(all?.concat())
}
