//! Reads the password file, certificates and CRLs. Each login reads them again, so they can rotate.

use std::fmt::Display;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use rustls::ClientConfig;
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, CertificateRevocationListDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::version::{TLS12, TLS13};

use super::CertificateFiles;
use super::conninfo::{find_password, invalid};
use super::settings::{Mode, Server, Servers};
use super::verifier::{Verifier, public_key};
use crate::Error;

static SYSTEM_ROOTS: LazyLock<Vec<CertificateDer<'static>>> =
    LazyLock::new(|| rustls_native_certs::load_native_certs().certs);
/// Where builds of libpq look for a socket. A password file calls these `localhost`.
const SOCKET_FOLDERS: [&str; 3] = ["/var/run/postgresql", "/run/postgresql", "/tmp"];

impl Servers {
    /// Fails if TLS is mandatory and its files are unusable, and warns of surprising settings.
    pub fn check(&self) -> Result<(), Error> {
        for server in &self.list {
            let tls = self.tls(server.mode).err();
            match tls {
                Some(error) if server.mode >= Mode::Require => return Err(error),
                _ => tls
                    .into_iter()
                    .chain(self.password(server).err())
                    .for_each(|error| tracing::warn!("{error}")),
            }
            let is_unverified = matches!(server.mode, Mode::Allow | Mode::Prefer)
                || (server.mode == Mode::Require && self.root_file().is_none());
            if is_unverified && !server.is_local() {
                tracing::warn!(
                    host = server.host,
                    "this `sslmode` does not verify the database; use `verify-full`"
                );
            }
        }
        let mode = self
            .conninfo
            .get("sslmode")
            .filter(|mode| !["verify-full", "disable"].contains(mode));
        let is_system = self.conninfo.get("sslrootcert").is_some() || mode == Some("verify-ca");
        if let Some(mode) = mode.filter(|_| is_system && self.root_file().is_none()) {
            tracing::warn!("with the system's CAs, `sslmode={mode}` acts as `verify-full`");
        }
        Ok(())
    }

    /// The file that a parameter names, or else libpq's default in the home folder if that exists.
    pub fn file(&self, parameter: &str, default: &str) -> Option<PathBuf> {
        let named = self.conninfo.get(parameter).map(PathBuf::from);
        named.or_else(|| Some(std::env::home_dir()?.join(default)).filter(|path| path.exists()))
    }

    fn root_file(&self) -> Option<PathBuf> {
        self.file("sslrootcert", ".postgresql/root.crt")
            .filter(|path| path != Path::new("system"))
    }

    pub fn certificate_files(&self) -> CertificateFiles {
        let has_tls = self.list.iter().any(|server| server.mode != Mode::Disable);
        let has_client = has_tls && self.conninfo.get("sslcertmode") != Some("disable");
        CertificateFiles {
            client: self
                .file("sslcert", ".postgresql/postgresql.crt")
                .filter(|_| has_client),
            roots: self.root_file().filter(|_| has_tls),
        }
    }

    pub fn password(&self, server: &Server) -> Result<Option<Vec<u8>>, Error> {
        let given = self.conninfo.password();
        let Some(path) = self.file("passfile", ".pgpass").filter(|_| given.is_none()) else {
            return Ok(given);
        };
        let file = read_secret(&path)?;
        let port = server.port.to_string();
        let find = |host| {
            find_password(
                &file,
                [
                    host,
                    &port,
                    self.config.get_dbname()?,
                    self.config.get_user()?,
                ],
            )
        };
        let alias = SOCKET_FOLDERS
            .contains(&&*server.host)
            .then_some("localhost");
        Ok(alias.and_then(find).or_else(|| find(&server.host)))
    }

    /// Reads no file for [`Mode::Disable`].
    pub fn tls(&self, mode: Mode) -> Result<ClientConfig, Error> {
        let has = |name, value| self.conninfo.get(name) == Some(value);
        let versions = [
            (!has("ssl_min_protocol_version", "TLSv1.3")).then_some(&TLS12),
            (!has("ssl_max_protocol_version", "TLSv1.2")).then_some(&TLS13),
        ];
        let (verifier, identity) = match mode {
            Mode::Disable => (Verifier::default(), None),
            _ if has("sslcertmode", "disable") => (self.verifier(mode)?, None),
            _ => (self.verifier(mode)?, self.identity()?),
        };
        let builder = ClientConfig::builder_with_provider(Arc::new(super::verifier::provider()))
            .with_protocol_versions(&Vec::from_iter(versions.into_iter().flatten()))
            .map_err(|_| invalid("`ssl_min_protocol_version` exceeds `ssl_max_protocol_version`"))?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        let mut config = match identity {
            Some(identity) => builder.with_client_cert_resolver(Arc::new(identity)),
            None => builder.with_no_client_auth(),
        };
        config.enable_sni = !has("sslsni", "0");
        if has("sslnegotiation", "direct") {
            config.alpn_protocols = vec![b"postgresql".to_vec()];
        }
        Ok(config)
    }

    fn verifier(&self, mode: Mode) -> Result<Verifier, Error> {
        let (roots, checks_name) = match self.root_file() {
            Some(path) => (read_pem(&path, "certificate")?, mode == Mode::VerifyFull),
            None if mode >= Mode::VerifyCa => (SYSTEM_ROOTS.clone(), true),
            None if self
                .conninfo
                .get("sslcrl")
                .or(self.conninfo.get("sslcrldir"))
                .is_some() =>
            {
                return Err(invalid("`sslcrl` and `sslcrldir` need `sslrootcert`"));
            }
            None => return Ok(Verifier::default()),
        };
        Ok(Verifier {
            roots: Some(roots),
            crls: self.crls()?,
            checks_name,
        })
    }

    fn crls(&self) -> Result<Vec<CertificateRevocationListDer<'static>>, Error> {
        let mut paths = Vec::new();
        if let Some(folder) = self.conninfo.get("sslcrldir").map(Path::new) {
            for entry in fs::read_dir(folder).map_err(|error| unusable(folder, error))? {
                paths.push(entry?.path());
            }
            // `openssl rehash` names each CRL `HASH.rN`.
            paths.retain(|path| {
                let extension = path.extension().unwrap_or_default();
                matches!(extension.as_encoded_bytes(), [b'r', b'0'..=b'9', ..])
            });
            if paths.is_empty() {
                return Err(unusable(folder, "no CRL found; run `openssl rehash` on it"));
            }
            paths.extend(self.conninfo.get("sslcrl").map(PathBuf::from));
        } else {
            paths.extend(self.file("sslcrl", ".postgresql/root.crl"));
        }
        let lists = paths.iter().map(|path| read_pem(path, "CRL"));
        Ok(lists.collect::<Result<Vec<_>, _>>()?.concat())
    }

    fn identity(&self) -> Result<Option<SingleCertAndKey>, Error> {
        let certificate = self.file("sslcert", ".postgresql/postgresql.crt");
        let (chain, path) = match (
            certificate,
            self.file("sslkey", ".postgresql/postgresql.key"),
        ) {
            (Some(certificate), Some(key)) => (read_pem(&certificate, "certificate")?, key),
            (None, _) if !self.conninfo.is_in_url("sslkey") => return Ok(None),
            _ => {
                return Err(invalid(
                    "a client certificate needs both `sslcert` and `sslkey`",
                ));
            }
        };
        let bytes = read_secret(&path)?;
        let key = PrivateKeyDer::from_pem_slice(&bytes)
            .or_else(|_| PrivateKeyDer::try_from(bytes))
            .map_err(|_| unusable(&path, "no unencrypted private key found"))?;
        let key = any_supported_type(&key).map_err(|error| unusable(&path, error))?;
        // rustls's own comparison refuses X.509 version 1.
        if chain.first().and_then(|leaf| public_key(leaf).ok()) != key.public_key() {
            return Err(unusable(&path, "it is not the key of `sslcert`"));
        }
        Ok(Some(CertifiedKey::new(chain, key).into()))
    }
}

fn unusable(path: &Path, why: impl Display) -> Error {
    Error::File {
        path: path.to_owned(),
        why: why.to_string(),
    }
}

fn read(path: &Path) -> Result<Vec<u8>, Error> {
    let bytes = fs::read(path).map_err(|error| unusable(path, error))?;
    Ok(bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(&bytes).into())
}

/// Applies libpq's rule for keys: a group may read only root's file, as in a Kubernetes Secret.
fn read_secret(path: &Path) -> Result<Vec<u8>, Error> {
    let metadata = fs::metadata(path).map_err(|error| unusable(path, error))?;
    let forbidden = if metadata.uid() == 0 { 0o037 } else { 0o077 };
    if metadata.mode() & forbidden != 0 {
        return Err(unusable(
            path,
            "its permissions give group or world access; run `chmod 600` on it",
        ));
    }
    read(path)
}

/// Returns at least one item.
fn read_pem<T: PemObject>(path: &Path, kind: &str) -> Result<Vec<T>, Error> {
    let items: Result<Vec<_>, _> = T::pem_slice_iter(&read(path)?).collect();
    let items = items.ok().filter(|items| !items.is_empty());
    items.ok_or_else(|| unusable(path, format!("it is not a {kind} in PEM format")))
}
