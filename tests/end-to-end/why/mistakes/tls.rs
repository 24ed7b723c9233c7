//! Terminates TLS in front of a mock, with a certificate of a private CA.

use std::io::{self, Write as _};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::{ServerConfig, ServerConnection, StreamOwned};

#[derive(Clone, Copy)]
pub enum Certificate {
    Valid,
    Expired,
    OtherName,
}

pub struct TlsServer {
    pub address: String,
    /// The CA's certificate in PEM.
    pub ca: String,
    certificate: Arc<Mutex<Certificate>>,
}

impl TlsServer {
    /// Passes each request on to the plain server at `backend`.
    pub fn start(backend: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
            .distinguished_name
            .push(DnType::CommonName, "Acme CA");
        let ca = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = Self {
            address: listener.local_addr().unwrap().to_string(),
            ca: pem(ca.der()),
            certificate: Arc::new(Mutex::new(Certificate::Valid)),
        };
        let certificate = Arc::clone(&server.certificate);
        let backend = backend.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let config = configure(*certificate.lock().unwrap(), &ca);
                let backend = backend.clone();
                thread::spawn(move || forward(config, client, &backend));
            }
        });
        server
    }

    /// Sets the certificate of later connections.
    pub fn present(&self, certificate: Certificate) {
        *self.certificate.lock().unwrap() = certificate;
    }
}

fn pem(der: &[u8]) -> String {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    let body = BASE64_STANDARD.encode(der);
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

fn configure(certificate: Certificate, ca: &CertifiedIssuer<'_, KeyPair>) -> ServerConfig {
    let name = match certificate {
        Certificate::OtherName => "expenses.internal",
        _ => "127.0.0.1",
    };
    let mut params = CertificateParams::new([name.to_owned()]).unwrap();
    if matches!(certificate, Certificate::Expired) {
        params.not_after = date_time_ymd(2025, 3, 3);
    }
    let key = KeyPair::generate().unwrap();
    let chain = vec![params.signed_by(&key, ca).unwrap().der().clone()];
    let provider = kgents_svid::provider();
    let builder = ServerConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let config = builder.with_no_client_auth().with_single_cert(chain, key);
    config.unwrap()
}

/// Copies in both directions by turns, until the backend has closed its connection.
fn forward(config: ServerConfig, mut client: TcpStream, backend: &str) -> io::Result<()> {
    let mut connection = ServerConnection::new(Arc::new(config)).unwrap();
    connection.complete_io(&mut client)?;
    let mut backend = TcpStream::connect(backend)?;
    for socket in [&client, &backend] {
        socket.set_read_timeout(Some(std::time::Duration::from_millis(10)))?;
    }
    let mut client = StreamOwned::new(connection, client);
    loop {
        for result in [
            io::copy(&mut client, &mut backend),
            io::copy(&mut backend, &mut client),
        ] {
            if !matches!(&result, Err(error) if error.kind() == io::ErrorKind::WouldBlock) {
                client.conn.send_close_notify();
                return client.flush();
            }
        }
    }
}
