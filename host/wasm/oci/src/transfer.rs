//! Push and pull.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures_util::stream::{self, StreamExt, TryStreamExt};
use kgents_spin_app::{Digest, LockedApp, Packed};

use crate::archive;
use crate::assemble::{Artefact, Blob, assemble};
use crate::cache::Cache;
use crate::error::OciError;
use crate::layout::{self, Manifest, Part};
use crate::reference::Reference;
use crate::registry::{Access, Registry};
use crate::restore::{self, CONTENTS_BYTES_MAX};
use crate::settings::Settings;

/// Concurrent blob transfers: enough to saturate a link without overloading the registry.
const CONCURRENT_TRANSFERS: usize = 6;

/// An application that was pulled.
#[derive(Debug)]
pub struct Pulled {
    /// The application.
    pub packed: Packed,
    /// The manifest's digest. `REGISTRY/NAME@DIGEST` pins exactly this artefact.
    pub digest: Digest,
}

/// Pushes `packed` as `reference`, skipping blobs that the registry has. The tag moves only after
/// all blobs are stored. Returns the artefact's digest, which is reproducible.
pub async fn push(
    packed: &Packed,
    reference: &Reference,
    settings: &Settings,
) -> Result<Digest, OciError> {
    let Artefact {
        blobs,
        manifest,
        digest,
    } = {
        let packed = packed.clone();
        let reference = reference.clone();
        run_blocking("the artefact", move || assemble(&packed, &reference)).await??
    };
    if let Some(expected) = reference.digest()
        && expected != digest
    {
        return Err(OciError::Digest {
            what: format!("`{reference}`"),
            expected,
            found: digest,
        });
    }
    let pushing = async {
        let registry = open(reference, Access::Push, settings).await?;
        let mut blobs = blobs.into_iter();
        // Upload one blob first, so that the concurrent uploads reuse its credentials.
        if let Some(first) = blobs.next() {
            store(&registry, first).await?;
        }
        let storing: Vec<_> = blobs.map(|blob| store(&registry, blob)).collect();
        let stored = stream::iter(storing).buffer_unordered(CONCURRENT_TRANSFERS);
        stored.try_collect::<Vec<()>>().await?;
        registry.store_manifest(reference, digest, manifest).await
    };
    with_timeout(reference, settings, pushing).await?;
    Ok(digest)
}

/// Pulls an application, and verifies the digests of its manifest, configuration and blobs.
pub async fn pull(reference: &Reference, settings: &Settings) -> Result<Pulled, OciError> {
    let cache = settings.cache.as_deref().map(Cache::open).transpose()?;
    let pulling = async {
        let registry = open(reference, Access::Pull, settings).await?;
        let source = Source {
            registry: &registry,
            cache: cache.as_ref(),
        };
        let fetched = registry.manifest(reference).await?;
        let manifest = Manifest::read(reference, &fetched.media_type, &fetched.bytes)?;
        let packed = source.application(reference, &manifest).await?;
        Ok(Pulled {
            packed,
            digest: fetched.digest,
        })
    };
    with_timeout(reference, settings, pulling).await
}

/// Pulls an artefact that has one component, as `wkg oci push` and `oras push` write it. Verifies
/// the digests of its manifest and of the component, which may have `bytes_max`.
pub async fn pull_component(
    reference: &Reference,
    settings: &Settings,
    bytes_max: u64,
) -> Result<Bytes, OciError> {
    let pulling = async {
        let registry = open(reference, Access::Pull, settings).await?;
        let fetched = registry.manifest(reference).await?;
        let manifest = Manifest::read(reference, &fetched.media_type, &fetched.bytes)?;
        let Part {
            what, digest, size, ..
        } = manifest.component(reference, bytes_max)?;
        registry.blob(what, *digest, *size).await
    };
    with_timeout(reference, settings, pulling).await
}

async fn open(
    reference: &Reference,
    access: Access,
    settings: &Settings,
) -> Result<Registry, OciError> {
    let login = settings.credentials.login(reference).await?;
    let plain = settings.plain(reference);
    Registry::new(reference, access, plain, login, settings.timeouts)
}

async fn store(registry: &Registry, blob: Blob) -> Result<(), OciError> {
    let what = format!("the upload of {}", blob.what);
    registry.store(&what, blob.digest, blob.bytes).await
}

async fn with_timeout<T>(
    reference: &Reference,
    settings: &Settings,
    work: impl Future<Output = Result<T, OciError>>,
) -> Result<T, OciError> {
    let total = settings.timeouts.total;
    let done = tokio::time::timeout(total, work).await;
    done.unwrap_or_else(|_| {
        Err(OciError::Late {
            reference: reference.to_string(),
            seconds: total.as_secs(),
        })
    })
}

/// Fetches blobs from the registry, through the cache.
struct Source<'a> {
    registry: &'a Registry,
    cache: Option<&'a Cache>,
}

impl Source<'_> {
    /// Downloads and rebuilds the application that `manifest` describes.
    async fn application(
        &self,
        reference: &Reference,
        manifest: &Manifest,
    ) -> Result<Packed, OciError> {
        let app_error = |source| OciError::App {
            reference: reference.to_string(),
            source,
        };
        let application = manifest.application(reference)?;
        let json = self.part(application).await?;
        if application.digest != manifest.config.digest {
            let image = self.part(&manifest.config).await?;
            layout::check_image(&manifest.config.what, &image, application.digest)?;
        }
        let lock = LockedApp::from_json(&json).map_err(app_error)?;
        let required = restore::required_blobs(&lock).map_err(app_error)?;
        let plan = restore::plan(manifest, &required)?;
        let mut found = self.parts(&plan.contents).await?;
        for (part, bytes) in self.fetch(&plan.archives).await? {
            let used_bytes: u64 = found.values().map(|bytes| bytes.len() as u64).sum();
            let remaining_bytes = CONTENTS_BYTES_MAX.saturating_sub(used_bytes);
            let what = part.what.clone();
            let unpacked = run_blocking(&part.what, move || {
                archive::read(&what, &bytes, remaining_bytes)
            })
            .await??;
            found.extend(unpacked);
        }
        let reference = reference.clone();
        run_blocking("the application", move || {
            restore::restore(&reference, lock, &required, found)
        })
        .await?
    }

    /// Fetches `parts` and indexes them by digest.
    async fn parts(&self, parts: &[Part]) -> Result<BTreeMap<Digest, Bytes>, OciError> {
        let fetched = self.fetch(parts).await?.into_iter();
        Ok(fetched.map(|(part, bytes)| (part.digest, bytes)).collect())
    }

    /// Fetches `parts` concurrently.
    async fn fetch<'p>(&self, parts: &'p [Part]) -> Result<Vec<(&'p Part, Bytes)>, OciError> {
        let fetching: Vec<_> = parts
            .iter()
            .map(|part| async move { Ok((part, self.part(part).await?)) })
            .collect();
        let fetched = stream::iter(fetching).buffer_unordered(CONCURRENT_TRANSFERS);
        fetched.try_collect().await
    }

    /// Fetches one blob from the cache, or downloads and caches it.
    async fn part(&self, part: &Part) -> Result<Bytes, OciError> {
        let Part {
            what, digest, size, ..
        } = part;
        let Some(cache) = self.cache else {
            return self.registry.blob(what, *digest, *size).await;
        };
        let cache_reader = cache.clone();
        let digest = *digest;
        let size = *size;
        if let Some(bytes) = run_blocking(what, move || cache_reader.get(digest, size)).await? {
            return Ok(bytes);
        }
        let bytes = self.registry.blob(what, digest, size).await?;
        let cache_writer = cache.clone();
        let cached_bytes = bytes.clone();
        run_blocking(what, move || cache_writer.put(digest, &cached_bytes)).await?;
        Ok(bytes)
    }
}

/// Runs CPU-heavy or disk work on a blocking thread.
async fn run_blocking<T: Send + 'static>(
    what: &str,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, OciError> {
    let done = tokio::task::spawn_blocking(work).await;
    done.map_err(|_| OciError::artefact(what, "processing was aborted"))
}
