//! The trusted card signers, their keys, and the signature status of a card.

use arc_swap::ArcSwap;
use kgents_card_signing::{KeySet, Trusted, Unverified, protected, read_json, verify};
use kgents_directory::SignatureStatus;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long keys count that cannot be fetched again.
const KEPT: Duration = Duration::from_secs(24 * 60 * 60);
/// How soon a key set is fetched again because a card names a key that is not in it.
const AGAIN: Duration = Duration::from_secs(60);
/// Key sets of issuers that are remembered; who registers cards makes their names up.
const SETS_MAX: usize = 1_024;

/// Somebody whose signatures count.
#[derive(Clone, Debug)]
pub struct Signer {
    /// What policies call them.
    pub name: String,
    /// Their public keys.
    pub keys: SignerKeys,
}

/// Where a signer's keys are.
#[derive(Clone, Debug)]
pub enum SignerKeys {
    /// Here.
    Known(KeySet),
    /// At this URL, as a JWKS.
    At(String),
}

/// A key set to be fetched.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Wanted {
    /// Whose it is.
    pub signer: Arc<str>,
    /// Where it is.
    pub url: String,
}

/// What came of fetching one.
struct FetchedKeys {
    keys: Option<(KeySet, Instant)>,
    tried: Instant,
}

/// Whom the operator trusts, with the keys that are known of them. By default nobody.
#[derive(Default)]
pub struct Trust {
    /// Signers whose keys are published somewhere.
    published: Vec<Wanted>,
    issuers: Vec<Arc<str>>,
    given: Vec<Trusted>,
    fetched: Mutex<BTreeMap<Wanted, FetchedKeys>>,
    known: ArcSwap<Vec<Trusted>>,
}

impl Trust {
    /// Trusts these signers, and keys that lie below the addresses of these issuers.
    pub fn new(signers: &[Signer], issuers: &[String]) -> Self {
        let (mut given, mut published) = (Vec::new(), Vec::new());
        for Signer { name, keys } in signers {
            let signer: Arc<str> = name.as_str().into();
            match keys {
                SignerKeys::Known(keys) => given.push(Trusted {
                    signer,
                    key_set: None,
                    keys: keys.clone(),
                }),
                SignerKeys::At(url) => {
                    let url = url.clone();
                    published.push(Wanted { signer, url });
                }
            }
        }
        Self {
            published,
            issuers: issuers.iter().map(|url| url.as_str().into()).collect(),
            known: ArcSwap::from_pointee(given.clone()),
            given,
            fetched: Mutex::default(),
        }
    }

    /// What signatures say of a card, as it came, by the keys that are known now.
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

    /// The key sets that are missing to judge this card.
    pub fn wanted(&self, card: &[u8]) -> Vec<Wanted> {
        let SignatureStatus::Unverified {
            code: "unknown-key" | "broken",
            ..
        } = self.judge(card)
        else {
            return Vec::new();
        };
        let fetched = self.fetched.lock();
        let is_due = |wanted: &Wanted| {
            let tried = fetched.get(wanted).map(|fetched| fetched.tried);
            tried.is_none_or(|tried| tried.elapsed() > AGAIN)
        };
        let wanted = self.published.iter().cloned().chain(self.named(card));
        wanted.filter(is_due).collect()
    }

    /// All key sets that the signers publish, and that these cards name.
    pub(crate) fn everything<'a>(&self, cards: impl Iterator<Item = &'a [u8]>) -> Vec<Wanted> {
        let mut wanted = self.published.clone();
        wanted.extend(cards.flat_map(|card| self.named(card)));
        wanted.sort_unstable();
        wanted.dedup();
        wanted
    }

    /// The key sets that a card names, below an issuer's address.
    fn named(&self, card: &[u8]) -> Vec<Wanted> {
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
            Some(Wanted { signer, url })
        };
        urls.filter_map(wanted).collect()
    }

    /// Notes the keys that were fetched, or that they were not.
    pub fn learn(&self, wanted: Wanted, keys: Option<KeySet>) {
        let mut fetched = self.fetched.lock();
        // Also of sets that no card names any more, and of those that never were.
        fetched.retain(|_, FetchedKeys { keys, tried }| {
            keys.take_if(|(_, at)| at.elapsed() > KEPT);
            keys.is_some() || tried.elapsed() <= AGAIN
        });
        if fetched.len() >= SETS_MAX && !fetched.contains_key(&wanted) {
            return;
        }
        let now = Instant::now();
        let place = fetched.entry(wanted).or_insert(FetchedKeys {
            keys: None,
            tried: now,
        });
        place.tried = now;
        if let Some(keys) = keys {
            place.keys = Some((keys, now));
        }
        let by_url = fetched
            .iter()
            .filter_map(|(Wanted { signer, url }, fetched)| {
                let (keys, _) = fetched.keys.as_ref()?;
                Some(Trusted {
                    signer: Arc::clone(signer),
                    // An issuer has many sets: each vouches for the cards that name it.
                    key_set: self.issuers.contains(signer).then(|| url.clone()),
                    keys: keys.clone(),
                })
            });
        let known = self.given.iter().cloned().chain(by_url).collect();
        self.known.store(Arc::new(known));
    }
}

/// Most cards have no signature, and are not read once more for that.
fn may_be_signed(card: &[u8]) -> bool {
    let text = std::str::from_utf8(card);
    text.is_ok_and(|text| text.contains("\"signatures\""))
}

/// Whether a URL is an issuer's, or below it. A path that climbs is below nothing.
fn is_below(issuer: &str, url: &str) -> bool {
    let rest = url.strip_prefix(issuer.trim_end_matches('/'));
    let climbs = |rest: &str| rest.contains("..") || rest.contains(['%', '\\', '?', '#', '@']);
    rest.is_some_and(|rest| (rest.is_empty() || rest.starts_with('/')) && !climbs(rest))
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
