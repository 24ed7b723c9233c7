//! Compiled code with a checksum that ties it to its component and engine. Compiled code
//! runs unchecked, so nothing else may be loaded.
//!
//! The checksum detects corruption and mix-ups, not tampering: an attacker who can write the
//! code can write the checksum too. Store it where only this user or our build can write.

use sha2::{Digest as _, Sha256};
use wasmtime::component::Component;
use wasmtime::{Module, Precompiled};

/// File signature and format version.
const MAGIC: &[u8; 16] = b"kgents cwasm v1\n";
/// Length of a SHA-256, in bytes.
const SUM_BYTES: usize = 32;

/// SHA-256 of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Digest(pub [u8; SUM_BYTES]);

impl Digest {
    /// Hashes a component.
    #[must_use]
    pub fn of(component: &[u8]) -> Self {
        Self(Sha256::digest(component).into())
    }
}

impl std::fmt::Display for Digest {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// A text that is not a [`Digest`].
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("expected a digest of 64 hexadecimal digits")]
pub struct InvalidDigest(#[source] hex::FromHexError);

impl std::str::FromStr for Digest {
    type Err = InvalidDigest;

    /// Reads 64 hexadecimal digits.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut digest = [0; SUM_BYTES];
        hex::decode_to_slice(text, &mut digest).map_err(InvalidDigest)?;
        Ok(Self(digest))
    }
}

/// Machine code whose checksum matched its component and engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code<'a>(&'a [u8]);

impl<'a> Code<'a> {
    /// Returns the compiler's output, without the header.
    #[must_use]
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Whether it was compiled from a component rather than a core module.
    pub(crate) fn is_component(self) -> bool {
        wasmtime::Engine::detect_precompiled(self.0) == Some(Precompiled::Component)
    }

    /// Deserializes the code as a component. Fails if wasmtime rejects it.
    pub fn load(self, engine: &wasmtime::Engine) -> wasmtime::Result<Component> {
        // SAFETY: see `load_module`.
        #[expect(unsafe_code, reason = "the only way to load compiled code")]
        unsafe {
            Component::deserialize(engine, self.0)
        }
    }

    /// Deserializes the code as a core module. Fails if wasmtime rejects it.
    pub(crate) fn load_module(self, engine: &wasmtime::Engine) -> wasmtime::Result<Module> {
        // SAFETY: `deserialize` trusts its input, which must be unmodified output of
        // `precompile_module`, `precompile_component` or `serialize` of a compatible engine. Only
        // `open` constructs this type. It verifies the checksum that `seal` computed over the code,
        // the component and the engine's compatibility hash, on bytes in memory (a file could change
        // after the check). Callers store sealed code where no other user can write.
        #[expect(unsafe_code, reason = "the only way to load compiled code")]
        unsafe {
            Module::deserialize(engine, self.0)
        }
    }
}

/// Prefixes machine code with its checksum. `compatibility` is the
/// [`fingerprint`](crate::engine::fingerprint) of the engine that compiled it.
#[must_use]
pub fn seal(compatibility: &str, component: &Digest, code: &[u8]) -> Vec<u8> {
    let sum = sum(compatibility, component, code);
    [&MAGIC[..], &sum, code].concat()
}

/// Returns the code in `sealed` if its checksum matches this component and engine.
#[must_use]
pub fn open<'a>(sealed: &'a [u8], compatibility: &str, component: &Digest) -> Option<Code<'a>> {
    let rest = sealed.strip_prefix(MAGIC)?;
    let (written, code) = rest.split_at_checked(SUM_BYTES)?;
    (written == sum(compatibility, component, code)).then_some(Code(code))
}

fn sum(compatibility: &str, component: &Digest, code: &[u8]) -> [u8; SUM_BYTES] {
    let mut hash = Sha256::new();
    hash.update(MAGIC);
    // The first two inputs have a fixed length, so the concatenation is unambiguous.
    hash.update(Sha256::digest(compatibility));
    hash.update(component.0);
    hash.update(code);
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_intact_code_for_this_component_and_engine_opens() {
        let component = Digest::of(b"component");
        let sealed = seal("engine", &component, b"code");
        assert_eq!(open(&sealed, "engine", &component), Some(Code(b"code")));
        assert_eq!(open(&sealed, "other", &component), None);
        assert_eq!(open(&sealed, "engine", &Digest::of(b"other")), None);
        for index in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[index] ^= 1;
            assert_eq!(open(&changed, "engine", &component), None, "{index}");
            assert_eq!(
                open(&sealed[..index], "engine", &component),
                None,
                "{index}"
            );
        }
    }
}
