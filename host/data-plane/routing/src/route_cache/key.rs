//! The route cache key: everything a decision depends on except the registry. That is the
//! caller, policies, router, thresholds, encoder, model, feedback and request text.

use kgents_search::words::normalise;
use sha2::{Digest, Sha256};

/// Maximum length of a cached question, in bytes of normalised text. Long questions are rarely
/// repeated, and would fill the cache.
pub const TEXT_BYTES_MAX: usize = 512;

/// Everything that a decision depends on, except the question and the registry.
#[derive(Clone, Copy, Debug)]
pub struct ScopeInputs<'a> {
    /// The mesh's SPIFFE trust domain.
    pub trust_domain: &'a str,
    /// The cluster that decides.
    pub cluster: &'a str,
    /// The caller's SPIFFE id, since policies may name it; empty if anonymous.
    pub who: &'a str,
    /// Digest of the active policies' content, so that entries survive a restart.
    pub policies: [u8; 32],
    /// Digest of the router's replacement; `None` for the built-in router.
    pub router: Option<[u8; 32]>,
    /// The thresholds, in a fixed order.
    pub thresholds: &'a [f32],
    /// Name of the encoder; `None` for lexical search only.
    pub encoder: Option<&'a str>,
    /// Digest of the operators' example files and all feedback.
    pub feedback_digest: &'a [u8; 32],
    /// Version of the model's last full training; `None` without a model. An incremental update
    /// keeps the version, and the change log invalidates the affected entries. While an update is
    /// pending, the version is a temporary one.
    pub model: Option<&'a str>,
}

/// A digest of [`ScopeInputs`]. Entries are never shared between scopes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Scope([u8; 32]);

impl Scope {
    /// Hashes the inputs.
    pub fn of(inputs: &ScopeInputs<'_>) -> Self {
        let mut digest = Sha256::new();
        text(&mut digest, inputs.trust_domain);
        text(&mut digest, inputs.cluster);
        text(&mut digest, inputs.who);
        digest.update(inputs.policies);
        digest.update(length(inputs.thresholds.len()));
        for threshold in inputs.thresholds {
            digest.update(threshold.to_bits().to_le_bytes());
        }
        digest.update(inputs.feedback_digest);
        for name in [inputs.encoder, inputs.model] {
            // A leading flag byte distinguishes `None` from an empty name.
            let value = name.unwrap_or_default();
            digest.update(length(1 + value.len()));
            digest.update([u8::from(name.is_some())]);
            digest.update(value);
        }
        if let Some(router) = inputs.router {
            digest.update(router);
        }
        Self(digest.finalize().into())
    }
}

impl Scope {
    /// The raw digest.
    pub(crate) fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

/// A question in its scope.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    scope: Scope,
    text: Box<str>,
    pub(super) digest: KeyDigest,
}

/// SHA-256 of a key's scope and text. It identifies the entry in memory and in the shared store.
pub(super) type KeyDigest = [u8; 32];

impl Key {
    /// Returns `None` for a text that is not cached: one without a letter or digit, or longer than
    /// [`TEXT_BYTES_MAX`].
    pub fn new(scope: Scope, text: &str) -> Option<Self> {
        let text = normalise(text);
        let fits = !text.is_empty() && text.len() <= TEXT_BYTES_MAX;
        fits.then(|| Self {
            scope,
            digest: Sha256::new_with_prefix(scope.0)
                .chain_update(&text)
                .finalize()
                .into(),
            text: text.into(),
        })
    }

    /// Its scope.
    pub fn scope(&self) -> &Scope {
        &self.scope
    }

    /// The normalised text.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The digest in hexadecimal. It reveals nothing about the text without the scope's inputs.
    pub fn digest(&self) -> String {
        hex::encode(self.digest)
    }
}

/// Hashes a length-prefixed text, so that different lists of texts hash differently.
pub(super) fn text(digest: &mut Sha256, text: &str) {
    digest.update(length(text.len()));
    digest.update(text.as_bytes());
}

fn length(length: usize) -> [u8; 8] {
    u64::try_from(length).unwrap_or(u64::MAX).to_le_bytes()
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The scope of a caller, with fixed other inputs.
    pub(in super::super) fn scope(who: &str) -> Scope {
        Scope::of(&ScopeInputs { who, ..INPUTS })
    }

    const INPUTS: ScopeInputs<'static> = ScopeInputs {
        trust_domain: "mesh.local",
        cluster: "local",
        who: "spiffe://mesh.local/users/ada",
        policies: [7; 32],
        router: None,
        thresholds: &[0.8, 0.85],
        encoder: Some("minilm"),
        feedback_digest: &[3; 32],
        model: None,
    };

    #[test]
    fn every_input_changes_the_scope() {
        let others = [
            ScopeInputs {
                trust_domain: "other.local",
                ..INPUTS
            },
            ScopeInputs {
                cluster: "eu",
                ..INPUTS
            },
            ScopeInputs { who: "", ..INPUTS },
            ScopeInputs {
                router: Some([0; 32]),
                ..INPUTS
            },
            ScopeInputs {
                policies: [8; 32],
                ..INPUTS
            },
            ScopeInputs {
                thresholds: &[0.8],
                ..INPUTS
            },
            ScopeInputs {
                thresholds: &[0.8, 0.86],
                ..INPUTS
            },
            ScopeInputs {
                encoder: None,
                ..INPUTS
            },
            ScopeInputs {
                encoder: Some(""),
                ..INPUTS
            },
            ScopeInputs {
                feedback_digest: &[4; 32],
                ..INPUTS
            },
            ScopeInputs {
                model: Some("1"),
                ..INPUTS
            },
            // The same characters, split differently.
            ScopeInputs {
                trust_domain: "mesh.locall",
                cluster: "ocal",
                ..INPUTS
            },
        ];
        let mut scopes: Vec<Scope> = others.iter().map(Scope::of).collect();
        assert_eq!(Scope::of(&INPUTS), Scope::of(&INPUTS));
        scopes.push(Scope::of(&INPUTS));
        for (at, scope) in scopes.iter().enumerate() {
            assert_eq!(scopes.iter().position(|known| known == scope), Some(at));
        }
    }

    #[test]
    fn case_and_punctuation_do_not_change_the_key() {
        let scope = Scope::of(&INPUTS);
        let key = Key::new(scope, " Who can TRANSLATE? ").unwrap();
        assert_eq!(Some(&key), Key::new(scope, "who can translate").as_ref());
        assert_eq!(key.text(), "who can translate");
        assert_eq!(key.digest().len(), 64);
    }

    #[test]
    fn blank_and_long_texts_have_no_key() {
        let scope = Scope::of(&INPUTS);
        for text in ["", " \n", "?!", &"a".repeat(TEXT_BYTES_MAX + 1)] {
            assert_eq!(Key::new(scope, text), None);
        }
        assert!(Key::new(scope, &"a".repeat(TEXT_BYTES_MAX)).is_some());
    }
}
