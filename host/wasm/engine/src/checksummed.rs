//! Compiled code with a checksum that ties it to its component and engine. Compiled code
//! runs unchecked, so nothing else may be loaded.
//!
//! The checksum finds damage and mix-ups. Whoever can write the bytes can write a
//! checksum as well, so they must come from where only this user, or our own build, can
//! write.

use sha2::{Digest as _, Sha256};
use wasmtime::component::Component;
use wasmtime::{Module, Precompiled};

/// First bytes: what it is, and the version of its form.
const MAGIC: &[u8; 16] = b"kgents cwasm v1\n";
/// Length of a SHA-256, in bytes.
const SUM_BYTES: usize = 32;

/// SHA-256 of a component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Digest(pub [u8; SUM_BYTES]);

impl Digest {
    /// Of these bytes.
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

impl std::str::FromStr for Digest {
    type Err = &'static str;

    /// Reads 64 hexadecimal digits.
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut digest = [0; SUM_BYTES];
        hex::decode_to_slice(text, &mut digest)
            .map_err(|_| "expected a digest of 64 hexadecimal digits")?;
        Ok(Self(digest))
    }
}

/// Machine code that was found intact, and meant for this component and this engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Code<'a>(&'a [u8]);

impl<'a> Code<'a> {
    /// As the compiler made it.
    #[must_use]
    pub fn bytes(self) -> &'a [u8] {
        self.0
    }

    /// Whether it was made from a component, and not from a module.
    pub(crate) fn is_component(self) -> bool {
        wasmtime::Engine::detect_precompiled(self.0) == Some(Precompiled::Component)
    }

    /// Loads a component into the engine that it was made for.
    ///
    /// # Errors
    /// The engine's, when it refuses it.
    pub fn load(self, engine: &wasmtime::Engine) -> wasmtime::Result<Component> {
        // SAFETY: see `load_module`.
        #[expect(unsafe_code, reason = "the only way to load compiled code")]
        unsafe {
            Component::deserialize(engine, self.0)
        }
    }

    /// Loads a module into the engine that it was made for.
    ///
    /// # Errors
    /// The engine's, when it refuses it.
    pub(crate) fn load_module(self, engine: &wasmtime::Engine) -> wasmtime::Result<Module> {
        // SAFETY: `deserialize` runs the bytes as they are, so they must come from
        // `precompile_module`, `precompile_component` or `serialize` of a compatible
        // engine, unchanged. Only
        // `open` makes this type, for bytes in hand (not a file, which could change)
        // that carry the checksum which `seal` put over them, their component and that
        // engine's compatibility hash; and whoever keeps what was sealed keeps it where
        // nobody else can write.
        #[expect(unsafe_code, reason = "the only way to load compiled code")]
        unsafe {
            Module::deserialize(engine, self.0)
        }
    }
}

/// Puts machine code together with its checksum. `compatibility` is the
/// [`fingerprint`](crate::engine::fingerprint) of the engine that made it.
#[must_use]
pub fn seal(compatibility: &str, component: &Digest, code: &[u8]) -> Vec<u8> {
    let sum = sum(compatibility, component, code);
    [&MAGIC[..], &sum, code].concat()
}

/// What was sealed, if it is intact and meant for this component and this engine.
#[must_use]
pub fn open<'a>(sealed: &'a [u8], compatibility: &str, component: &Digest) -> Option<Code<'a>> {
    let rest = sealed.strip_prefix(MAGIC)?;
    let (written, code) = rest.split_at_checked(SUM_BYTES)?;
    (written == sum(compatibility, component, code)).then_some(Code(code))
}

fn sum(compatibility: &str, component: &Digest, code: &[u8]) -> [u8; SUM_BYTES] {
    let mut hash = Sha256::new();
    hash.update(MAGIC);
    // Of fixed length each, so that no two triples look alike.
    hash.update(Sha256::digest(compatibility));
    hash.update(component.0);
    hash.update(code);
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_intact_and_meant_for_this_opens() {
        let component = Digest::of(b"component");
        let sealed = seal("engine", &component, b"code");
        assert_eq!(open(&sealed, "engine", &component), Some(Code(b"code")));
        assert_eq!(open(&sealed, "other", &component), None);
        assert_eq!(open(&sealed, "engine", &Digest::of(b"other")), None);
        for place in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[place] ^= 1;
            assert_eq!(open(&changed, "engine", &component), None, "{place}");
            assert_eq!(
                open(&sealed[..place], "engine", &component),
                None,
                "{place}"
            );
        }
    }
}
