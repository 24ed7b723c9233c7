//! Turns an application into the blobs and layers of an OCI artefact, in Spin's layout. Pure.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kgents_spin_app::lock::{ContentRef, LockedApp};
use kgents_spin_app::{AppError, Digest, Packed};
use serde_json::Value;

use crate::archive;
use crate::error::OciError;
use crate::layout::{self, Descriptor};
use crate::reference::Reference;

/// Files up to this size are inlined in the lock, as in Spin. Some registries reject tiny blobs.
const INLINE_BYTES_MAX: usize = 128;
/// Some registries accept no more layers. Above this, all files go into one archive layer.
const LAYERS_MAX: usize = 500;

/// The blobs and manifest to upload for one application.
pub(crate) struct Artefact {
    /// The layers and the image configuration.
    pub(crate) blobs: Vec<Blob>,
    /// The manifest, stored last.
    pub(crate) manifest: Bytes,
    /// The manifest's digest, which identifies the artefact.
    pub(crate) digest: Digest,
}

/// A blob to upload.
pub(crate) struct Blob {
    /// Describes the blob in errors.
    pub(crate) what: String,
    pub(crate) digest: Digest,
    pub(crate) bytes: Bytes,
    media_type: &'static str,
}

impl Blob {
    fn new(name: &str, media_type: &'static str, digest: Digest, bytes: Bytes) -> Self {
        Self {
            what: format!("{name} ({media_type}, {digest})"),
            digest,
            bytes,
            media_type,
        }
    }

    fn descriptor(&self) -> Descriptor {
        Descriptor {
            media_type: self.media_type.to_owned(),
            digest: self.digest.to_string(),
            size: self.bytes.len() as u64,
        }
    }
}

/// Builds the artefact of `packed`. The result is reproducible.
pub(crate) fn assemble(packed: &Packed, reference: &Reference) -> Result<Artefact, OciError> {
    let app_error = |source| OciError::App {
        reference: reference.to_string(),
        source,
    };
    let mut lock = packed.lock.clone();
    lock.metadata.remove("origin");
    let mut contents = Contents::new(&packed.blobs);
    for component in &mut lock.components {
        contents.add_component(component).map_err(app_error)?;
    }
    let mut layers = contents.layers(LAYERS_MAX - 1)?;
    let json = Bytes::from(lock.to_json().map_err(app_error)?);
    let application = Digest::of(&json);
    layers.push(Blob::new(
        "the application",
        layout::APPLICATION,
        application,
        json,
    ));
    let image = Bytes::from(layout::image(application)?);
    let digest = Digest::of(&image);
    let image = Blob::new("the image configuration", layout::CONFIG, digest, image);
    let descriptors = layers.iter().map(Blob::descriptor).collect();
    let manifest = layout::write(image.descriptor(), descriptors, &annotations(&lock))?;
    layers.push(image);
    Ok(Artefact {
        blobs: layers,
        digest: Digest::of(&manifest),
        manifest: Bytes::from(manifest),
    })
}

/// The contents of an application, sorted into layers.
struct Contents<'a> {
    blobs: &'a BTreeMap<Digest, Bytes>,
    /// Components in order, without duplicates.
    wasm: Vec<(String, Digest, Bytes)>,
    /// Files that are too large to inline.
    files: BTreeMap<Digest, Bytes>,
    seen: BTreeSet<Digest>,
}

impl<'a> Contents<'a> {
    fn new(blobs: &'a BTreeMap<Digest, Bytes>) -> Self {
        Self {
            blobs,
            wasm: Vec::new(),
            files: BTreeMap::new(),
            seen: BTreeSet::new(),
        }
    }

    /// Collects a component's content, and rewrites its references to digests or inline bytes.
    fn add_component(
        &mut self,
        component: &mut kgents_spin_app::lock::LockedComponent,
    ) -> Result<(), AppError> {
        let at = format!("component `{}`", component.id);
        let sources = component
            .dependencies
            .values_mut()
            .map(|dependency| &mut dependency.source);
        for source in std::iter::once(&mut component.source).chain(sources) {
            let location = format!("{at}: source");
            let (digest, bytes) = self.content(&location, &source.content)?;
            source.content = ContentRef {
                digest: Some(digest.to_string()),
                ..ContentRef::default()
            };
            if self.seen.insert(digest) {
                self.wasm.push((at.clone(), digest, bytes));
            }
        }
        for file in &mut component.files {
            let location = format!("{at}: file `{}`", file.path);
            let (digest, bytes) = self.content(&location, &file.content)?;
            let inline = bytes.len() <= INLINE_BYTES_MAX;
            file.content = ContentRef {
                source: None,
                inline: inline.then(|| bytes.to_vec()),
                digest: Some(digest.to_string()),
            };
            file.path = relative(&location, &file.path)?;
            if !inline {
                self.files.insert(digest, bytes);
            }
        }
        Ok(())
    }

    /// Resolves a content reference. `at` names the field in errors.
    fn content(&self, at: &str, content: &ContentRef) -> Result<(Digest, Bytes), AppError> {
        if let Some(inline) = &content.inline {
            return Ok((Digest::of(inline), Bytes::copy_from_slice(inline)));
        }
        let digest = content.digest.as_deref().unwrap_or_default();
        let digest: Digest = digest
            .parse()
            .map_err(|problem: kgents_spin_app::Problem| problem.at(at))?;
        let found = self.blobs.get(&digest).cloned();
        let bytes = found.ok_or_else(|| AppError::Missing {
            at: at.to_owned(),
            digest,
        })?;
        Ok((digest, bytes))
    }

    /// Builds at most `layers_max` layers, archiving the files if there are too many.
    fn layers(self, layers_max: usize) -> Result<Vec<Blob>, OciError> {
        let components = self.wasm.into_iter();
        let mut layers: Vec<Blob> = components
            .map(|(name, digest, bytes)| Blob::new(&name, layout::WASM, digest, bytes))
            .collect();
        let fits_one_layer_each = layers.len() + self.files.len() <= layers_max;
        if fits_one_layer_each {
            layers.extend(
                self.files
                    .into_iter()
                    .map(|(digest, bytes)| Blob::new("a file", layout::DATA, digest, bytes)),
            );
        } else if !self.files.is_empty() {
            let what = "the file archive";
            let bytes = archive::write(&self.files)
                .map_err(|error| OciError::artefact(what, error.to_string()))?;
            let digest = Digest::of(&bytes);
            layers.push(Blob::new(what, layout::ARCHIVE, digest, Bytes::from(bytes)));
        }
        if layers.len() > layers_max {
            let count = layers.len();
            return Err(OciError::artefact(
                "the artefact",
                format!(
                    "too many components ({count}); registries accept at most {layers_max} layers"
                ),
            ));
        }
        let is_too_large = |layer: &&Blob| layer.bytes.len() as u64 > layout::LAYER_BYTES_MAX;
        match layers.iter().find(is_too_large) {
            Some(layer) => Err(OciError::TooLarge {
                what: layer.what.clone(),
                bytes_max: layout::LAYER_BYTES_MAX,
            }),
            None => Ok(layers),
        }
    }
}

/// Converts a guest path to the relative form that Spin expects. Rejects path traversal.
fn relative(at: &str, path: &str) -> Result<String, AppError> {
    let path = path.trim_start_matches('/');
    let is_valid = |segment: &str| !matches!(segment, "" | "." | "..");
    if path.split('/').all(is_valid) {
        return Ok(path.to_owned());
    }
    Err(kgents_spin_app::Problem::new("the path has an empty, `.` or `..` segment").at(at))
}

/// Maps the application's metadata to the standard OCI annotations, which registries display.
fn annotations(lock: &LockedApp) -> BTreeMap<String, String> {
    let text = |name: &str| match lock.metadata.get(name) {
        Some(Value::String(text)) => text.clone(),
        Some(Value::Array(texts)) => {
            let texts: Vec<&str> = texts.iter().filter_map(Value::as_str).collect();
            texts.join(", ")
        }
        _ => String::new(),
    };
    [
        ("org.opencontainers.image.title", "name"),
        ("org.opencontainers.image.version", "version"),
        ("org.opencontainers.image.description", "description"),
        ("org.opencontainers.image.authors", "authors"),
    ]
    .into_iter()
    .map(|(annotation, name)| (annotation.to_owned(), text(name)))
    .filter(|(_, text)| !text.is_empty())
    .collect()
}
