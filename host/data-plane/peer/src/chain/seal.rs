//! Seals, which prove to the nucleus for whom a sidecar has made or served a call.
//!
//! A statement of a chain is reused across requests. A seal is a chain of HMACs, as in a macaroon,
//! and belongs to one request. The first HMAC covers the request's name, the time, the callers and
//! the callee. Each further caller replaces the seal by its own HMAC of that seal and the next callee.
//!
//! Each identity's key is that of its receipts. The nucleus derives all keys from the mesh key, so it
//! verifies a seal without state, also after a failover. A sidecar cannot recover an earlier seal,
//! or compute another identity's step.
//!
//! The text is `ISSUED_MS.VOUCHED.TAG`. `VOUCHED` is the number of callers that the nucleus has
//! named, or 0 if the sidecar of the original caller has begun the seal.

use std::hash::{BuildHasher as _, RandomState};

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use kgents_audit::{Chain, groups};
use kgents_ports::delegation::Hop;
use kgents_ports::principal::Principal;
use kgents_types::caller::{PrincipalKind, nucleus_id};
use quick_cache::sync::Cache;

use crate::receipt::ReceiptKey;

/// The longest text of a seal.
pub(super) const BYTES_MAX: usize = 64;
const TAG_BYTES: usize = 18;
/// The number of entries in [`Deliveries`]; about 4 MB when full.
const DELIVERIES_MAX: usize = 1 << 17;

/// The request and the callers that a seal stands for.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Claim<'a> {
    request: &'a str,
    origin: &'a str,
    /// The original caller's cluster; empty for the local one.
    home: &'a str,
    /// The original caller's groups. A long list is replaced by its digest, as in an event.
    groups: (&'a [String], Option<String>),
    /// The SPIFFE IDs after the original caller, up to the holder of the seal.
    path: Vec<&'a str>,
}

/// The facts of a valid seal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verified {
    /// When the seal was begun, in Unix milliseconds.
    pub issued_ms: u64,
    /// Whether the nucleus began it. Only such a seal covers the original caller's cluster and groups.
    pub is_vouched: bool,
}

impl<'a> Claim<'a> {
    /// The claim of the agent `callee` when it gets this call; `None` without a caller.
    pub fn of_hop(hop: &'a Hop, callee: &'a str) -> Option<Self> {
        let (origin, via) = hop.callers.split_first()?;
        Some(Self {
            request: &hop.request,
            origin: origin.svid(),
            home: origin.home_cluster().map_or("", |home| &home.name),
            groups: shortened(origin.groups(), None),
            path: via.iter().map(Principal::svid).chain([callee]).collect(),
        })
    }

    /// The claim of an event's caller, in `cluster`; `None` without an original caller.
    pub fn of_chain(chain: &'a Chain, cluster: &str) -> Option<Self> {
        let origin = chain.on_behalf_of.as_ref()?;
        let is_local = origin.cluster == cluster;
        Some(Self {
            request: &chain.request,
            origin: &origin.svid,
            home: if is_local { "" } else { &origin.cluster },
            groups: shortened(&chain.origin_groups, chain.origin_groups_digest.clone()),
            path: chain.via.iter().map(String::as_str).collect(),
        })
    }

    /// The claim of `callee`, once the holder of this one has called it.
    #[must_use]
    pub fn passed_to(mut self, callee: &'a str) -> Self {
        self.path.push(callee);
        self
    }

    /// Verifies a seal with the key from which the nucleus of `trust_domain` derives all others.
    pub fn verify(&self, seal: &str, root: &ReceiptKey, trust_domain: &str) -> Option<Verified> {
        let key_of = |svid: &str| ReceiptKey::new(&root.derive(svid));
        let mut fields = seal.split('.');
        let issued_ms = fields.next()?.parse().ok()?;
        let vouched: usize = fields.next()?.parse().ok()?;
        let mut expected = if vouched == 0 {
            let callee = self.path.first()?;
            begin(&key_of(self.origin), self.request, callee, issued_ms)
        } else {
            self.vouch(&key_of(&nucleus_id(trust_domain)), vouched, issued_ms)?
        };
        let steps = self.path.iter().zip(self.path.iter().skip(1));
        for (caller, callee) in steps.skip(vouched.saturating_sub(1)) {
            expected = extend(&key_of(caller), &expected, callee)?;
        }
        // Comparing the MACs of both texts prevents a timing attack.
        (root.derive(&expected) == root.derive(seal)).then_some(Verified {
            issued_ms,
            is_vouched: vouched > 0,
        })
    }

    /// The nucleus's seal for the first `count` identities of the path.
    fn vouch(&self, key: &ReceiptKey, count: usize, now_ms: u64) -> Option<String> {
        let (groups, digest) = &self.groups;
        let digest = digest.as_deref().unwrap_or_default();
        let fields = [self.request, self.origin, self.home, digest].into_iter();
        let fields = fields.chain(self.path.get(..count)?.iter().copied());
        let fields = fields.chain(groups.iter().map(String::as_str));
        Some(seal(key, &format!("{now_ms}.{count}"), fields))
    }
}

fn shortened(groups: &[String], digest: Option<String>) -> (&[String], Option<String>) {
    match digest.or_else(|| groups::digest(groups)) {
        Some(digest) => (&[], Some(digest)),
        None => (groups, None),
    }
}

/// The seal with which a sidecar calls `callee`; `None` if it got none for the call that it serves.
pub fn of_sidecar(key: &ReceiptKey, hop: &Hop, callee: &str, now_ms: u64) -> Option<String> {
    if hop.callers.len() == 1 {
        Some(begin(key, &hop.request, callee, now_ms))
    } else {
        extend(key, hop.seal.as_ref()?, callee)
    }
}

fn begin(key: &ReceiptKey, request: &str, callee: &str, now_ms: u64) -> String {
    seal(key, &format!("{now_ms}.0"), [request, callee])
}

fn extend(key: &ReceiptKey, earlier: &str, callee: &str) -> Option<String> {
    let (head, tag) = earlier.rsplit_once('.')?;
    // The empty field tells this step from a beginning, whose request has a name.
    Some(seal(key, head, ["", tag, callee]))
}

/// Appends the HMAC of `head` and `fields` to `head`.
fn seal<'a>(key: &ReceiptKey, head: &str, fields: impl IntoIterator<Item = &'a str>) -> String {
    // The text of a receipt has no line break.
    let mut message = String::with_capacity(256);
    message.extend(["seal\n", head]);
    for field in fields {
        message.extend([" ", itoa::Buffer::new().format(field.len()), ":", field]);
    }
    let tag = key.derive(&message);
    let mut text = String::with_capacity(BYTES_MAX);
    text.extend([head, "."]);
    URL_SAFE_NO_PAD.encode_string(tag.get(..TAG_BYTES).unwrap_or_default(), &mut text);
    text
}

/// The latest calls that this nucleus has delivered. Sidecars of earlier releases return no seal.
pub struct Deliveries {
    hasher: RandomState,
    /// The time of the latest delivery, by the hash of a claim or of a request's name.
    times_ms: Cache<u64, u64>,
}

impl Default for Deliveries {
    fn default() -> Self {
        Self {
            hasher: RandomState::new(),
            times_ms: Cache::new(DELIVERIES_MAX),
        }
    }
}

impl Deliveries {
    /// Notes a delivery to `callee`, and returns its seal.
    pub fn seal(&self, key: &ReceiptKey, hop: &Hop, callee: &str, now_ms: u64) -> Option<String> {
        let claim = Claim::of_hop(hop, callee)?;
        self.times_ms.insert(self.hasher.hash_one(&claim), now_ms);
        // An agent's sidecar names the requests that it begins.
        if hop.callers.len() == 1 && hop.origin()?.kind() != PrincipalKind::Agent {
            let name = self.hasher.hash_one(hop.request.as_str());
            self.times_ms.insert(name, now_ms);
        }
        claim.vouch(key, claim.path.len(), now_ms)
    }

    /// When a call with this claim was last delivered, in Unix milliseconds.
    pub fn latest_ms(&self, claim: &Claim<'_>) -> Option<u64> {
        self.times_ms.peek(&self.hasher.hash_one(claim))
    }

    /// Whether a delivered request has this name, which no sidecar has chosen.
    pub fn has_request(&self, name: &str) -> bool {
        self.times_ms.peek(&self.hasher.hash_one(name)).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADA: &str = "spiffe://home/users/ada";
    const A: &str = "spiffe://home/agents/a";
    const B: &str = "spiffe://home/agents/b";
    const C: &str = "spiffe://home/agents/c";

    fn root() -> ReceiptKey {
        ReceiptKey::new(b"mesh")
    }

    fn key(svid: &str) -> ReceiptKey {
        ReceiptKey::new(&root().derive(svid))
    }

    fn hop(callers: &[&str], seal: Option<&str>) -> Hop {
        let principal = |svid: &&str| Principal::parse(svid, "home").unwrap();
        Hop {
            request: "first".into(),
            callers: callers.iter().map(principal).collect(),
            seal: seal.map(Into::into),
            ..Hop::default()
        }
    }

    fn verify(hop: &Hop, holder: &str, seal: &str) -> Option<Verified> {
        Claim::of_hop(hop, holder)?.verify(seal, &root(), "home")
    }

    #[test]
    fn a_seal_holds_only_for_its_request_its_callers_and_its_holder() {
        let nucleus = key(&nucleus_id("home"));
        let at_a = Deliveries::default().seal(&nucleus, &hop(&[ADA], None), A, 7);
        let to_b = hop(&[ADA, A], at_a.as_deref());
        let at_b = of_sidecar(&key(A), &to_b, B, 9).unwrap();
        let expected = Verified {
            issued_ms: 7,
            is_vouched: true,
        };
        assert_eq!(verify(&to_b, B, &at_b), Some(expected));
        assert!(at_b.len() + "1800000000000".len() <= BYTES_MAX);

        let mut other_request = to_b.clone();
        other_request.request = "second".into();
        let mut other_groups = to_b.clone();
        other_groups.callers[0] = to_b.callers[0].clone().in_groups(vec!["sales".to_owned()]);
        let other_user = hop(&["spiffe://home/users/bob", A], None);
        let other_path = hop(&[ADA, C], None);
        let shorter = hop(&[ADA], None);
        for lie in [other_request, other_groups, other_user, other_path, shorter] {
            assert_eq!(verify(&lie, B, &at_b), None, "{lie:?}");
        }
        assert_eq!(verify(&to_b, C, &at_b), None);
        assert_eq!(verify(&to_b, B, &at_b.replacen('7', "8", 1)), None);
    }

    #[test]
    fn an_agents_key_begins_only_its_own_seal_and_makes_only_its_own_step() {
        let at_b = of_sidecar(&key(A), &hop(&[A], None), B, 7).unwrap();
        assert!(!verify(&hop(&[A], None), B, &at_b).unwrap().is_vouched);
        assert_eq!(verify(&hop(&[ADA], None), B, &at_b), None);
        let forged = Deliveries::default().seal(&key(A), &hop(&[ADA], None), B, 7);
        assert_eq!(verify(&hop(&[ADA], None), B, &forged.unwrap()), None);

        let at_c = of_sidecar(&key(B), &hop(&[A, B], Some(&at_b)), C, 7).unwrap();
        let back = hop(&[A, B, C], Some(&at_c));
        for (signer, is_valid) in [(C, true), (B, false)] {
            let seal = of_sidecar(&key(signer), &back, B, 7).unwrap();
            assert_eq!(verify(&back, B, &seal).is_some(), is_valid);
        }
    }

    #[test]
    fn a_long_list_of_groups_and_its_digest_are_one_claim() {
        let groups: Vec<_> = (0..200).map(|number| format!("{number:036}")).collect();
        let replaced = shortened(&[], groups::digest(&groups));
        assert_eq!(shortened(&groups, None), replaced);
    }
}
