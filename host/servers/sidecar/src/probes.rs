//! Runs the kubelet's probes against an agent that listens on loopback.

use anyhow::Context as _;
use bytes::Bytes;
use http::{Method, Request, StatusCode, Uri, header};
use http_body_util::Empty;
use hyper_util::rt::TokioIo;
use kgents_types::caller::is_segment;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme};
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// An upper bound only: the kubelet disconnects after the probe's own timeout.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A value of `--probe`.
#[derive(Clone, Debug)]
pub struct Probe {
    pub(crate) name: String,
    pub(crate) address: SocketAddr,
    url: Uri,
}

impl std::str::FromStr for Probe {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (name, url) = text.split_once('=')?;
            let url: Uri = url.parse().ok()?;
            let ip: IpAddr = url.host()?.trim_matches(['[', ']']).parse().ok()?;
            let address = SocketAddr::new(ip, url.port_u16()?);
            let is_valid = is_segment(name)
                && ip.is_loopback()
                && matches!(url.scheme_str()?, "http" | "https" | "tcp");
            is_valid.then(|| Self {
                name: name.to_owned(),
                address,
                url,
            })
        };
        parse().ok_or("expected a name and a loopback URL with a port, like ready=http://127.0.0.1:8080/ready or live=tcp://127.0.0.1:8080")
    }
}

impl Probe {
    /// Whether it is a container's readiness probe. Injection names those `CONTAINER-readiness`.
    pub(crate) fn is_readiness(&self) -> bool {
        self.name.ends_with("-readiness")
    }

    /// 200 if the kubelet would pass the probe, else the agent's status or 503.
    pub(crate) async fn run(&self) -> StatusCode {
        let status = tokio::time::timeout(TIMEOUT, self.status()).await;
        match status.context("timed out").flatten() {
            Ok(status) if status.is_success() || status.is_redirection() => StatusCode::OK,
            Ok(status) if !status.is_informational() => status,
            failed => {
                tracing::debug!(probe = self.name, ?failed, "a probe of the agent failed");
                StatusCode::SERVICE_UNAVAILABLE
            }
        }
    }

    async fn status(&self) -> anyhow::Result<StatusCode> {
        let socket = TcpStream::connect(self.address).await?;
        let path = self.url.path_and_query().map_or("/", |path| path.as_str());
        match self.url.scheme_str() {
            Some("http") => request(socket, Method::GET, self.address, path).await,
            Some("https") => {
                let provider = kgents_svid::provider();
                let verifier = AnyCertificate(provider.signature_verification_algorithms);
                let config = ClientConfig::builder_with_provider(provider)
                    .with_safe_default_protocol_versions()?
                    .dangerous()
                    .with_custom_certificate_verifier(Arc::new(verifier))
                    .with_no_client_auth();
                let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
                let tls = connector.connect(self.address.ip().into(), socket).await?;
                request(tls, Method::GET, self.address, path).await
            }
            _ => Ok(StatusCode::OK),
        }
    }
}

/// Sends one request without a body, and returns the status. It has no timeout.
pub(crate) async fn request(
    io: impl AsyncRead + AsyncWrite + Unpin,
    method: Method,
    host: SocketAddr,
    path: &str,
) -> anyhow::Result<StatusCode> {
    let request = Request::builder()
        .method(method)
        .uri(path)
        .header(header::HOST, host.to_string())
        .header(header::USER_AGENT, "kube-probe/kgents")
        .header(header::ACCEPT, "*/*")
        .header(header::CONNECTION, "close")
        .body(Empty::<Bytes>::new())?;
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(io)).await?;
    let sending = sender.send_request(request);
    let (status, _) = tokio::join!(
        async { sending.await.map(|response| response.status()) },
        connection
    );
    Ok(status?)
}

/// Like the kubelet, a probe does not verify the certificate. It stays on loopback and sends no
/// secret.
#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _leaf: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_probe_needs_a_name_and_a_loopback_url_with_a_port() {
        for (text, is_valid) in [
            ("app-ready=http://127.0.0.1:80/a?b=c", true),
            ("a=https://[::1]:8443", true),
            ("a=tcp://127.0.0.1:1", true),
            ("http://127.0.0.1:80", false),
            ("a/b=http://127.0.0.1:80", false),
            ("a=http://127.0.0.1/", false),
            ("a=ftp://127.0.0.1:21", false),
            ("a=http://192.0.2.1:80", false),
            ("a=http://agent.example:80", false),
        ] {
            assert_eq!(text.parse::<Probe>().is_ok(), is_valid, "{text}");
        }
    }
}
