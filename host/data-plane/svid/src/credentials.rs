//! One SVID with its key and trust bundle, as rustls uses them.

use std::sync::Arc;

use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::NoServerSessionStorage;
use rustls::sign::{CertifiedKey, SigningKey, SingleCertAndKey};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};

use crate::error::Error;
use crate::federated::{Bundles, ClientVerifier, trust_domain_of};
use crate::revocations::Revocations;
use crate::verify::{Certificate, ExpectedServer, client_verifier, provider, roots};

pub(crate) const ALPN: [&str; 2] = ["h2", "http/1.1"];

/// An immutable TLS identity. It is replaced when the SVID is renewed or the bundle changes.
#[derive(Clone)]
pub struct Credentials {
    /// The parsed leaf certificate. A pod's ID is replaced by its agent's.
    pub certificate: Certificate,
    /// The SVID and its intermediates, in DER.
    pub chain: Vec<Vec<u8>>,
    /// The private key, in PKCS #8.
    pub key: Vec<u8>,
    /// The trusted CAs, in DER.
    pub bundle: Vec<Vec<u8>>,
    /// Whether a peer with a pod's ID counts as its agent. False by default.
    pub accepts_pod_ids: bool,
    certified: Arc<SingleCertAndKey>,
    pub(crate) signing_key: Arc<dyn SigningKey>,
    pub(crate) roots: Arc<RootCertStore>,
    server: Arc<ServerConfig>,
    federated: Arc<Bundles>,
}

impl Credentials {
    /// Checks that the parts fit together.
    ///
    /// # Errors
    /// When the chain is not an SVID, the key does not match, or the bundle is empty or invalid.
    pub fn new(chain: Vec<Vec<u8>>, key: Vec<u8>, bundle: Vec<Vec<u8>>) -> Result<Self, Error> {
        let certificate = Certificate::parse(chain.first().map_or(&[], Vec::as_slice))?;
        let der = chain.iter().cloned().map(CertificateDer::from).collect();
        let secret = PrivateKeyDer::Pkcs8(key.clone().into());
        let certified = CertifiedKey::from_der(der, secret, &provider())?;
        let signing_key = Arc::clone(&certified.key);
        let certified = Arc::new(certified.into());
        let roots = roots(&bundle)?;
        let server = server(&roots, None, &certified)?;
        Ok(Self {
            certificate: certificate.map_pod_id(true),
            accepts_pod_ids: false,
            chain,
            key,
            bundle,
            certified,
            signing_key,
            roots,
            server,
            federated: Arc::default(),
        })
    }

    /// Sets [`Self::accepts_pod_ids`].
    #[must_use]
    pub const fn with_pod_ids(mut self, accepts_pod_ids: bool) -> Self {
        self.accepts_pod_ids = accepts_pod_ids;
        self
    }

    /// Returns the same SVID for a federation. It trusts these trust domains as well as its own.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn federated(&self, mut bundles: Bundles) -> Result<Self, Error> {
        bundles.insert(
            trust_domain_of(&self.certificate.id).to_owned(),
            self.bundle.clone(),
        );
        let bundles = Arc::new(bundles);
        Ok(Self {
            server: server(&self.roots, Some(Arc::clone(&bundles)), &self.certified)?,
            federated: bundles,
            ..self.clone()
        })
    }

    /// The configuration of a server. It verifies a client's chain, if the client presents one;
    /// the listener must check the ID in it.
    pub fn server(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.server)
    }

    /// The configuration of a client that accepts only the server with this SPIFFE ID.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn client(&self, server_id: &str) -> Result<ClientConfig, Error> {
        self.client_unless_revoked(server_id, Arc::default())
    }

    /// Like [`Self::client`], but also refuses a server whose certificate is revoked.
    ///
    /// # Errors
    /// When TLS cannot be set up.
    pub fn client_unless_revoked(
        &self,
        server_id: &str,
        revoked: Arc<Revocations>,
    ) -> Result<ClientConfig, Error> {
        let roots = match self.federated.get(trust_domain_of(server_id)) {
            Some(bundle) => roots(bundle)?,
            None => Arc::clone(&self.roots),
        };
        let builder = client(roots, server_id, revoked, self.accepts_pod_ids)?;
        let mut config =
            builder.with_client_cert_resolver(Arc::<SingleCertAndKey>::clone(&self.certified));
        config.resumption = Resumption::disabled();
        Ok(config)
    }

    /// Like [`Self::client`], for a client that has no SVID yet.
    ///
    /// # Errors
    /// When the bundle is invalid.
    pub fn anonymous_client(bundle: &[Vec<u8>], server_id: &str) -> Result<ClientConfig, Error> {
        Ok(client(roots(bundle)?, server_id, Arc::default(), false)?.with_no_client_auth())
    }
}

fn server(
    roots: &Arc<RootCertStore>,
    bundles: Option<Arc<Bundles>>,
    certified: &Arc<SingleCertAndKey>,
) -> Result<Arc<ServerConfig>, Error> {
    let own = client_verifier(Arc::clone(roots))?;
    let clients = Arc::new(ClientVerifier { bundles, own });
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(clients)
        .with_cert_resolver(Arc::<SingleCertAndKey>::clone(certified));
    server.alpn_protocols = ALPN.map(Vec::from).into();
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(Arc::new(server))
}

fn client(
    roots: Arc<RootCertStore>,
    server_id: &str,
    revoked: Arc<Revocations>,
    accepts_pod_ids: bool,
) -> Result<ConfigBuilder<ClientConfig, rustls::client::WantsClientCert>, Error> {
    let verifier = ExpectedServer {
        roots,
        id: server_id.to_owned(),
        revoked,
        accepts_pod_ids,
        algorithms: provider().signature_verification_algorithms,
    };
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier)))
}
