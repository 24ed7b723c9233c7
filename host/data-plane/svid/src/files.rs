//! Reads and writes certificates and keys on disk.

use std::io;
use std::path::Path;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rustls::ServerConfig;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::credentials::ALPN;
use crate::error::Error;
use crate::verify::provider;

/// Source: RFC 7468, section 2.
const PEM_COLUMNS: usize = 64;

/// Replaces a file atomically and durably. Only its owner can read it.
///
/// # Errors
/// What the operating system reports.
pub fn write_private(path: &Path, bytes: &[u8]) -> Result<(), Error> {
    kgents_atomic_file::write(path, bytes, kgents_atomic_file::PRIVATE).map_err(at(path))
}

/// Reads a JSON file; `None` if it does not exist.
///
/// # Errors
/// When it cannot be read or parsed.
pub fn read_json<T: serde::de::DeserializeOwned>(path: &Path) -> Result<Option<T>, Error> {
    match std::fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read
            .and_then(|bytes| Ok(serde_json::from_slice(&bytes)?))
            .map_err(at(path)),
    }
}

/// Writes JSON with [`write_private`].
///
/// # Errors
/// What the operating system reports.
pub fn write_json(path: &Path, value: &impl serde::Serialize) -> Result<(), Error> {
    let bytes = serde_json::to_vec_pretty(value).map_err(|error| at(path)(error.into()))?;
    write_private(path, &bytes)
}

/// Certificates in DER as one PEM text.
pub fn to_pem(certificates: &[Vec<u8>]) -> String {
    let mut text = String::new();
    for certificate in certificates {
        text.push_str("-----BEGIN CERTIFICATE-----\n");
        for line in certificate.chunks(PEM_COLUMNS / 4 * 3) {
            text.push_str(&STANDARD.encode(line));
            text.push('\n');
        }
        text.push_str("-----END CERTIFICATE-----\n");
    }
    text
}

/// The certificates of a PEM file, in DER; at least one.
///
/// # Errors
/// When the file cannot be read or has none.
pub fn certificates(path: &Path) -> Result<Vec<Vec<u8>>, Error> {
    let pem = read_pem(path)?;
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&pem).collect();
    let is_valid = |one: &CertificateDer<'_>| x509_parser::parse_x509_certificate(one).is_ok();
    let all = all
        .ok()
        .filter(|all| !all.is_empty() && all.iter().all(is_valid));
    let all = all.ok_or_else(|| at(path)(io::Error::other("expected certificates in PEM")))?;
    Ok(all.iter().map(|one| one.to_vec()).collect())
}

/// The validity of each certificate of a PEM file, in milliseconds since the epoch.
///
/// # Errors
/// As [`certificates`].
pub fn validities(path: &Path) -> Result<Vec<std::ops::Range<u64>>, Error> {
    let ms = |seconds: i64| u64::try_from(seconds).unwrap_or(0).saturating_mul(1000);
    let validity = |der: &Vec<u8>| {
        let (_, parsed) = x509_parser::parse_x509_certificate(der).ok()?;
        let validity = parsed.validity();
        Some(ms(validity.not_before.timestamp())..ms(validity.not_after.timestamp()))
    };
    Ok(certificates(path)?.iter().filter_map(validity).collect())
}

/// A server configuration for a certificate chain and key in PEM. It asks for no client
/// certificate.
///
/// # Errors
/// When a file cannot be read, or the key is not the certificate's.
pub fn server_config(certificate: &Path, key: &Path) -> Result<Arc<ServerConfig>, Error> {
    let chain = certificates(certificate)?
        .into_iter()
        .map(Into::into)
        .collect();
    let secret = PrivateKeyDer::from_pem_slice(&read_pem(key)?).map_err(|_| {
        at(key)(io::Error::other(
            "expected an unencrypted private key in PEM",
        ))
    })?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, secret)?;
    config.alpn_protocols = ALPN.map(Vec::from).into();
    Ok(Arc::new(config))
}

fn read_pem(path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = std::fs::read(path).map_err(at(path))?;
    let without_mark = bytes.strip_prefix("\u{feff}".as_bytes());
    Ok(without_mark.unwrap_or(&bytes).to_vec())
}

pub(crate) fn at(path: &Path) -> impl Fn(io::Error) -> Error {
    move |cause| Error::File {
        path: path.to_owned(),
        cause,
    }
}
