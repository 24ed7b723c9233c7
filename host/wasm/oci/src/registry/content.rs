//! Downloads and verifies manifests and blobs, and uploads those that the registry lacks.

use std::str::FromStr;

use bytes::Bytes;
use http::header;
use http::{HeaderMap, Method, StatusCode};
use kgents_spin_app::Digest;
use reqwest::Response;
use sha2::{Digest as _, Sha256};

use super::{Call, Registry};
use crate::error::OciError;
use crate::layout::{ACCEPTED_MANIFESTS, MANIFEST};
use crate::reference::Reference;

/// The manifest size that the distribution specification expects clients to support.
const MANIFEST_BYTES_MAX: u64 = 4 * 1024 * 1024;
/// The header in which a registry reports a digest.
const CONTENT_DIGEST: &str = "docker-content-digest";

/// A downloaded manifest with a verified digest.
pub(crate) struct FetchedManifest {
    pub(crate) bytes: Bytes,
    pub(crate) digest: Digest,
    /// `Content-Type`, without parameters.
    pub(crate) media_type: String,
}

impl Registry {
    /// Downloads a manifest and verifies it against the requested and the reported digest.
    pub(crate) async fn manifest(
        &self,
        reference: &Reference,
    ) -> Result<FetchedManifest, OciError> {
        let what = format!("the manifest of `{reference}`");
        let url = self.address(&what, &format!("manifests/{}", reference.manifest()))?;
        let mut call = Call::new(Method::GET, url);
        call.accept = Some(ACCEPTED_MANIFESTS);
        let response = self.send(&what, call).await?;
        let response = self
            .expect_status(&what, response, &[StatusCode::OK])
            .await?;
        let reported = reported_digest(response.headers());
        let media_type = media_type(&response);
        let bytes = self
            .read(&what, response, MANIFEST_BYTES_MAX, |_| {})
            .await?;
        let digest = Digest::of(&bytes);
        for expected in [reference.digest(), reported].into_iter().flatten() {
            check_digest(&what, expected, digest)?;
        }
        Ok(FetchedManifest {
            bytes,
            digest,
            media_type,
        })
    }

    /// Downloads a blob and verifies its size and digest.
    pub(crate) async fn blob(
        &self,
        what: &str,
        digest: Digest,
        size: u64,
    ) -> Result<Bytes, OciError> {
        let url = self.address(what, &format!("blobs/{digest}"))?;
        let response = self.send(what, Call::new(Method::GET, url)).await?;
        let response = self
            .expect_status(what, response, &[StatusCode::OK])
            .await?;
        let mut hash = Sha256::new();
        let read = self
            .read(what, response, size, |chunk| hash.update(chunk))
            .await;
        let bytes = read.map_err(|error| match error {
            OciError::TooLarge { .. } => {
                let problem =
                    format!("received more than the {size} bytes that the manifest declares");
                OciError::artefact(what, problem)
            }
            other => other,
        })?;
        if bytes.len() as u64 != size {
            let problem = format!(
                "received {} bytes, but the manifest declares {size}",
                bytes.len()
            );
            return Err(OciError::artefact(what, problem));
        }
        check_digest(what, digest, Digest::from_bytes(hash.finalize().into()))?;
        Ok(bytes)
    }

    /// Uploads a blob, unless the repository already has it.
    pub(crate) async fn store(
        &self,
        what: &str,
        digest: Digest,
        bytes: Bytes,
    ) -> Result<(), OciError> {
        let url = self.address(what, &format!("blobs/{digest}"))?;
        let response = self.send(what, Call::new(Method::HEAD, url)).await?;
        if response.status() == StatusCode::OK {
            return Ok(());
        }
        let uploads = self.address(what, "blobs/uploads/")?;
        let session = self
            .send(what, Call::new(Method::POST, uploads.clone()))
            .await?;
        let session = self
            .expect_status(what, session, &[StatusCode::ACCEPTED])
            .await?;
        let mut url = self.location(what, &uploads, session.headers())?;
        url.query_pairs_mut()
            .append_pair("digest", &digest.to_string());
        let mut call = Call::new(Method::PUT, url);
        call.content_type = Some("application/octet-stream");
        call.body = bytes;
        let response = self.send(what, call).await?;
        let response = self
            .expect_status(what, response, &[StatusCode::CREATED])
            .await?;
        self.check_reported_digest(what, response.headers(), digest)
    }

    /// Uploads the manifest. This publishes the artefact, so call it after all blobs are stored.
    pub(crate) async fn store_manifest(
        &self,
        reference: &Reference,
        digest: Digest,
        bytes: Bytes,
    ) -> Result<(), OciError> {
        let what = format!("the manifest upload of `{reference}`");
        let url = self.address(&what, &format!("manifests/{}", reference.manifest()))?;
        let mut call = Call::new(Method::PUT, url);
        call.content_type = Some(MANIFEST);
        call.body = bytes;
        let response = self.send(&what, call).await?;
        let response = self
            .expect_status(&what, response, &[StatusCode::CREATED])
            .await?;
        self.check_reported_digest(&what, response.headers(), digest)
    }

    /// Checks the digest that the registry reports for an upload, if any.
    fn check_reported_digest(
        &self,
        what: &str,
        headers: &HeaderMap,
        sent: Digest,
    ) -> Result<(), OciError> {
        match reported_digest(headers) {
            Some(reported) => check_digest(what, sent, reported),
            None => Ok(()),
        }
    }
}

fn check_digest(what: &str, expected: Digest, found: Digest) -> Result<(), OciError> {
    if expected == found {
        return Ok(());
    }
    Err(OciError::Digest {
        what: what.to_owned(),
        expected,
        found,
    })
}

/// Returns the digest in the response headers. Algorithms other than SHA-256 are ignored.
fn reported_digest(headers: &HeaderMap) -> Option<Digest> {
    let reported = headers.get(CONTENT_DIGEST)?.to_str().ok()?;
    Digest::from_str(reported.trim()).ok()
}

fn media_type(response: &Response) -> String {
    let value = response.headers().get(header::CONTENT_TYPE);
    let value = value
        .and_then(|value| value.to_str().ok())
        .unwrap_or_default();
    let value = value.split(';').next().unwrap_or_default();
    value.trim().to_ascii_lowercase()
}
