//! The trusted card signers, their keys, and the signature status of a card.

use arc_swap::ArcSwap;
use kgents_card_signing::{KeySet, Trusted, Unverified, protected, read_json, verify};
use kgents_directory::SignatureStatus;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long fetched keys stay valid if they cannot be refreshed.
const KEY_TTL: Duration = Duration::from_secs(24 * 60 * 60);
/// The minimum interval between fetches of a key set that cards with unknown keys trigger.
const REFETCH_INTERVAL: Duration = Duration::from_secs(60);
/// The maximum number of cached key sets. Cards choose their URLs, so they need a limit.
const SETS_MAX: usize = 1_024;

/// A trusted signer of cards.
#[derive(Clone, Debug)]
pub struct Signer {
    /// The signer's name in policies.
    pub name: String,
    /// Their public keys.
    pub keys: SignerKeys,
}

/// Where a signer's keys are.
#[derive(Clone, Debug)]
pub enum SignerKeys {
    /// Keys that were loaded from the configuration.
    Known(KeySet),
    /// The URL of a JWKS.
    At(String),
}

/// A key set to be fetched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeySetSource {
    /// The signer or issuer that the keys belong to.
    pub signer: Arc<str>,
    /// The URL of the JWKS.
    pub url: String,
}

/// The last keys fetched from a URL, and the time of the last attempt.
struct FetchedKeys {
    keys: Option<(KeySet, Instant)>,
    last_attempt: Instant,
}

/// The trusted signers and their known keys. The default trusts no signer.
#[derive(Default)]
pub struct Trust {
    /// Signers whose keys are fetched from a URL.
    published: Vec<KeySetSource>,
    issuers: Vec<Arc<str>>,
    configured: Vec<Trusted>,
    fetched: Mutex<BTreeMap<KeySetSource, FetchedKeys>>,
    known: ArcSwap<Vec<Trusted>>,
}

impl Trust {
    /// Trusts these signers, and the key sets under these issuers' URL prefixes.
    pub fn new(signers: &[Signer], issuers: &[String]) -> Self {
        let mut configured = Vec::new();
        let mut published = Vec::new();
        for Signer { name, keys } in signers {
            let signer: Arc<str> = name.as_str().into();
            match keys {
                SignerKeys::Known(keys) => configured.push(Trusted {
                    signer,
                    key_set: None,
                    keys: keys.clone(),
                }),
                SignerKeys::At(url) => {
                    let url = url.clone();
                    published.push(KeySetSource { signer, url });
                }
            }
        }
        Self {
            published,
            issuers: issuers.iter().map(|url| url.as_str().into()).collect(),
            known: ArcSwap::from_pointee(configured.clone()),
            configured,
            fetched: Mutex::default(),
        }
    }

    /// Verifies the signatures of an unmodified card with the currently known keys.
    pub fn judge(&self, card: &[u8]) -> SignatureStatus {
        if !may_be_signed(card) {
            return SignatureStatus::Unsigned;
        }
        match verify(card, &self.known.load()) {
            Ok(verified) => SignatureStatus::Verified(verified),
            Err(Unverified::Unsigned) => SignatureStatus::Unsigned,
            Err(unverified) => SignatureStatus::Unverified {
                code: unverified.code(),
                why: unverified.to_string(),
            },
        }
    }

    /// Returns the key sets that must be fetched to verify this card.
    pub fn wanted(&self, card: &[u8]) -> Vec<KeySetSource> {
        let SignatureStatus::Unverified {
            code: "unknown-key" | "broken",
            ..
        } = self.judge(card)
        else {
            return Vec::new();
        };
        let fetched = self.fetched.lock();
        let is_due = |wanted: &KeySetSource| {
            let last_attempt = fetched.get(wanted).map(|fetched| fetched.last_attempt);
            last_attempt.is_none_or(|last_attempt| last_attempt.elapsed() > REFETCH_INTERVAL)
        };
        let wanted = self
            .published
            .iter()
            .cloned()
            .chain(self.referenced_by(card));
        wanted.filter(is_due).collect()
    }

    /// Returns all key sets that signers publish or these cards refer to.
    pub(crate) fn all_key_sets<'a>(
        &self,
        cards: impl Iterator<Item = &'a [u8]>,
    ) -> Vec<KeySetSource> {
        let mut wanted = self.published.clone();
        wanted.extend(cards.flat_map(|card| self.referenced_by(card)));
        wanted.sort_unstable();
        wanted.dedup();
        wanted
    }

    /// Returns the key sets that a card refers to under a trusted issuer's prefix.
    fn referenced_by(&self, card: &[u8]) -> Vec<KeySetSource> {
        if self.issuers.is_empty() || !may_be_signed(card) {
            return Vec::new();
        }
        let Ok(card) = read_json(card) else {
            return Vec::new();
        };
        let urls = protected(&card)
            .into_iter()
            .flatten()
            .filter_map(|header| header.key_set);
        let wanted = |url: String| {
            let issuer = self.issuers.iter().find(|issuer| is_below(issuer, &url))?;
            let signer = Arc::clone(issuer);
            Some(KeySetSource { signer, url })
        };
        urls.filter_map(wanted).collect()
    }

    /// Records the result of a fetch; `keys` is `None` if it failed.
    pub fn learn(&self, wanted: KeySetSource, keys: Option<KeySet>) {
        let mut fetched = self.fetched.lock();
        // Evict expired keys and old failed attempts, including those that no card refers to.
        fetched.retain(|_, FetchedKeys { keys, last_attempt }| {
            keys.take_if(|(_, at)| at.elapsed() > KEY_TTL);
            keys.is_some() || last_attempt.elapsed() <= REFETCH_INTERVAL
        });
        if fetched.len() >= SETS_MAX && !fetched.contains_key(&wanted) {
            return;
        }
        let now = Instant::now();
        let entry = fetched.entry(wanted).or_insert(FetchedKeys {
            keys: None,
            last_attempt: now,
        });
        entry.last_attempt = now;
        if let Some(keys) = keys {
            entry.keys = Some((keys, now));
        }
        let by_url = fetched
            .iter()
            .filter_map(|(KeySetSource { signer, url }, fetched)| {
                let (keys, _) = fetched.keys.as_ref()?;
                Some(Trusted {
                    signer: Arc::clone(signer),
                    // An issuer's key set is valid only for the cards that refer to its URL.
                    key_set: self.issuers.contains(signer).then(|| url.clone()),
                    keys: keys.clone(),
                })
            });
        let known = self.configured.iter().cloned().chain(by_url).collect();
        self.known.store(Arc::new(known));
    }
}

/// A cheap check that avoids parsing unsigned cards, which are the majority.
fn may_be_signed(card: &[u8]) -> bool {
    let text = std::str::from_utf8(card);
    text.is_ok_and(|text| text.contains("\"signatures\""))
}

/// Whether a URL equals or is under an issuer's prefix. Possible path traversal is rejected.
fn is_below(issuer: &str, url: &str) -> bool {
    let rest = url.strip_prefix(issuer.trim_end_matches('/'));
    let may_escape = |rest: &str| rest.contains("..") || rest.contains(['%', '\\', '?', '#', '@']);
    rest.is_some_and(|rest| (rest.is_empty() || rest.starts_with('/')) && !may_escape(rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_set_counts_only_below_its_issuers_address() {
        for (url, expected) in [
            ("https://a.example/team", true),
            ("https://a.example/team/jwks.json", true),
            ("https://a.example/team2/jwks.json", false),
            ("https://a.example/jwks.json", false),
            ("https://a.example/team/../jwks.json", false),
            ("https://a.example/team/%2e%2e/jwks.json", false),
            ("https://a.example.evil/team/jwks.json", false),
            ("http://a.example/team/jwks.json", false),
            ("", false),
        ] {
            assert_eq!(is_below("https://a.example/team/", url), expected, "{url}");
        }
        assert!(!is_below(
            "https://a.example",
            "https://a.example@evil.example/"
        ));
        assert!(!is_below(
            "https://a.example",
            "https://a.example:444/jwks.json"
        ));
    }
}
