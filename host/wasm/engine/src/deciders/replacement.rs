//! An operator's component, compiled to take the place of a built-in decider.

use serde::{Deserialize, Serialize};
use wasmtime::component::Component;

use crate::artifact::{Origin, Prepared, link};
#[cfg(feature = "compile")]
use crate::cache::Cache;
use crate::checksummed::{self, Digest};
use crate::engine::Engine;
use crate::error::Error;

/// A decider that can be replaced while it serves. A change applies to every clone of its handle.
pub trait Replaceable: Send + Sync {
    /// Returns the decider's name, such as `health`.
    fn name(&self) -> &'static str;

    /// Returns the engine that a replacement must be compiled for.
    fn engine(&self) -> &Engine;

    /// Switches to `replacement`, or back to the built-in decider. Blocks while the policy sets or
    /// models in use are loaded into the replacement. After an error the decider is unchanged.
    fn replace(&self, replacement: Option<&Replacement>) -> Result<(), Error>;

    /// Returns the active replacement.
    fn replacement(&self) -> Option<Replacement>;

    /// Returns the digest of the active replacement, or else of the built-in decider.
    fn digest(&self) -> Digest {
        self.replacement_digest()
            .unwrap_or_else(|| self.built_in_digest())
    }

    /// Returns the digest of the built-in decider.
    fn built_in_digest(&self) -> Digest;

    /// Returns the digest of the active replacement.
    fn replacement_digest(&self) -> Option<Digest>;

    /// Returns the latest error of the active replacement, if it is from the last minute.
    fn recent_failure(&self) -> Option<Error>;

    /// Counts the switches. Read it before a call, to cache the result under it.
    fn generation(&self) -> u64;

    /// Lists the decider's interfaces, each with whether the active replacement exports it.
    fn interfaces(&self) -> Vec<(String, bool)>;
}

/// A compiled component without imports. Cheap to clone.
#[derive(Clone)]
pub struct Replacement {
    source: String,
    /// That of the engine that compiled it.
    compatibility: String,
    pub(super) prepared: Prepared,
}

/// A replacement's machine code, for a process that has no compiler.
#[derive(Debug, Serialize, Deserialize)]
pub struct CompiledReplacement {
    source: String,
    digest: [u8; 32],
    compatibility: String,
    /// The output of [`checksummed::seal`].
    sealed: Vec<u8>,
}

impl Replacement {
    /// Compiles a component for `decider`, or finds its machine code in `cache`. `source` names the
    /// file or OCI reference in messages. Blocks, for a large component for many seconds.
    #[cfg(feature = "compile")]
    pub fn compile(
        decider: &dyn Replaceable,
        source: &str,
        wasm: &[u8],
        cache: Option<&Cache>,
    ) -> Result<Self, Error> {
        let engine = decider.engine();
        let compatibility = engine.compatibility();
        let digest = Digest::of(wasm);
        let cached = cache.and_then(|cache| cache.load(engine.wasmtime(), compatibility, &digest));
        if let Some(component) = cached {
            return Self::new(decider, source, digest, compatibility, &component);
        }
        if let Some(problem) = header_problem(wasm) {
            return Err(unloadable(decider.name(), source, problem.to_owned()));
        }
        let component = Component::from_binary(engine.wasmtime(), wasm)
            .map_err(|error| unloadable(decider.name(), source, format!("{error:#}")))?;
        let replacement = Self::new(decider, source, digest, compatibility, &component)?;
        if let Some(cache) = cache {
            cache.store(compatibility, &digest, &replacement.export()?.sealed);
        }
        Ok(replacement)
    }

    /// Returns the machine code.
    pub fn export(&self) -> Result<CompiledReplacement, Error> {
        let code = self.prepared.component.component().serialize();
        let code = code
            .map_err(|error| unloadable(&self.prepared.name, &self.source, format!("{error:#}")))?;
        Ok(CompiledReplacement {
            source: self.source.clone(),
            digest: self.digest().0,
            compatibility: self.compatibility.clone(),
            sealed: checksummed::seal(&self.compatibility, &self.digest(), &code),
        })
    }

    /// Loads machine code, which must come from a process as trusted as this one. Fails if the code
    /// is for another processor or release.
    pub fn import(
        decider: &dyn Replaceable,
        compiled: &CompiledReplacement,
    ) -> Result<Self, Error> {
        let CompiledReplacement {
            source,
            digest,
            compatibility,
            sealed,
        } = compiled;
        let digest = Digest(*digest);
        let code = checksummed::open(sealed, compatibility, &digest).ok_or_else(|| {
            let detail = "its machine code does not match its checksum";
            unloadable(decider.name(), source, detail.to_owned())
        })?;
        let component = code
            .load(decider.engine().wasmtime())
            .map_err(|error| unloadable(decider.name(), source, format!("{error:#}")))?;
        Self::new(decider, source, digest, compatibility, &component)
    }

    fn new(
        decider: &dyn Replaceable,
        source: &str,
        digest: Digest,
        compatibility: &str,
        component: &Component,
    ) -> Result<Self, Error> {
        let component = link(decider.engine(), decider.name(), component)
            .map_err(|error| error.of_replacement(source))?;
        Ok(Self {
            source: source.to_owned(),
            compatibility: compatibility.to_owned(),
            prepared: Prepared {
                name: decider.name().to_owned(),
                origin: Origin::Absent,
                digest,
                component,
            },
        })
    }

    /// Returns the name of its file, or its OCI reference.
    pub fn source(&self) -> &str {
        &self.source
    }

    /// Returns the SHA-256 of the component.
    pub fn digest(&self) -> Digest {
        self.prepared.digest
    }
}

fn unloadable(decider: &str, source: &str, detail: String) -> Error {
    let decider = decider.to_owned();
    Error::Artifact { decider, detail }.of_replacement(source)
}

/// Says what a file is, if it does not begin like a component.
#[cfg(feature = "compile")]
fn header_problem(wasm: &[u8]) -> Option<&'static str> {
    if wasm.starts_with(b"\0asm\x01\0\0\0") {
        Some("it is a core module; make it a component with `wasm-tools component new`")
    } else if wasm.starts_with(b"\0asm") {
        None
    } else if wasm.is_empty() {
        Some("the file is empty")
    } else if wasm.starts_with(b"version https://git-lfs") {
        Some("it is a Git LFS pointer; run `git lfs pull`")
    } else {
        Some("it is not a WebAssembly component")
    }
}
