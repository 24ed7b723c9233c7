//! Signed gossip entries: heads (a cluster's description of itself), key rotations and evictions.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::contact::Fault;
use crate::signing::{Error, PublicKey, Scope, Signer};

/// The maximum number of items of one cluster.
pub const ITEMS_MAX: usize = 1024;
/// The maximum size of one item.
pub const ITEM_BYTES_MAX: usize = 1 << 20;
/// The maximum total size of one cluster's items.
pub const CLUSTER_BYTES_MAX: usize = 16 << 20;
/// The maximum size of a signed head. Fits a full listing and several CAs.
const HEAD_BYTES_MAX: usize = 96 * 1024;
/// Limits key rotations, because all of them are sent and verified with every head.
const ROTATIONS_MAX: usize = 64;
const NAME_BYTES_MAX: usize = 255;

/// A cluster's permanent id: its first public key.
pub type Id = PublicKey;
/// A SHA-256 hash.
pub type Digest = [u8; 32];

/// The digest of an item.
pub fn digest(bytes: &[u8]) -> Digest {
    let hash = ring::digest::digest(&ring::digest::SHA256, bytes);
    hash.as_ref().try_into().unwrap_or_default()
}

/// A cluster's description of itself, with the list of its items.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    /// Its name; unique among the members.
    pub name: String,
    /// Its trust domain; unique among the members.
    pub trust_domain: String,
    /// Whether it has left.
    pub has_left: bool,
    /// Application data for peers, such as an address. Opaque to this crate.
    pub details: Vec<u8>,
    /// Its items.
    pub listing: Vec<Listing>,
}

/// One item of a head.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// Its digest.
    pub digest: Digest,
    /// Its size in bytes.
    pub bytes: u32,
    /// An application-defined state, which can change without resending the item.
    pub state: u8,
}

impl Head {
    pub(super) fn bytes(&self) -> usize {
        self.listing.iter().map(|one| one.bytes as usize).sum()
    }

    fn is_within_limits(&self) -> bool {
        self.listing.len() <= ITEMS_MAX
            && self
                .listing
                .iter()
                .all(|one| one.bytes as usize <= ITEM_BYTES_MAX)
            && self.bytes() <= CLUSTER_BYTES_MAX
    }
}

/// The payload of an entry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Content {
    /// The author's head, with its sequence number.
    Head(u64, Head),
    /// The author has evicted the cluster with this id and name.
    Eviction(Id, String),
}

/// A signed [`Content`], as it is sent and stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub(super) author: Id,
    /// The author's later keys, each signed by the one before.
    pub(super) rotations: Vec<Vec<u8>>,
    pub(super) signed: Vec<u8>,
}

/// Orders the entries about one cluster. The hash breaks ties between equal sequence numbers,
/// which occur after a cluster has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Version {
    pub keys: u8,
    pub sequence: u64,
    pub hash: u64,
}

/// All evictions of a cluster are equal, and later than any head.
const EVICTED: Version = Version {
    keys: u8::MAX,
    sequence: 0,
    hash: 0,
};

/// An entry with valid signatures.
#[derive(Debug)]
pub struct Verified {
    /// The entry.
    pub entry: Entry,
    /// The decoded payload.
    pub content: Content,
    /// The key that signed it.
    pub key: PublicKey,
    pub(super) version: Version,
}

fn rotation_scope(id: &str) -> Scope<'_> {
    Scope {
        purpose: "kgents federation key v1",
        nonce: id,
    }
}

fn entry_scope(id: &str) -> Scope<'_> {
    Scope {
        purpose: "kgents federation entry v1",
        nonce: id,
    }
}

impl Entry {
    /// Checks its size and signatures.
    ///
    /// # Errors
    /// [`Fault::TooLarge`], [`Fault::Forged`] or [`Fault::Malformed`].
    pub fn verify(self) -> Result<Arc<Verified>, Fault> {
        let is_long = |rotation: &Vec<u8>| rotation.len() > 64 + size_of::<PublicKey>();
        if self.signed.len() > HEAD_BYTES_MAX
            || self.rotations.len() > ROTATIONS_MAX
            || self.rotations.iter().any(is_long)
        {
            return Err(Fault::TooLarge);
        }
        let fault = |error| {
            if error == Error::Format {
                Fault::Malformed
            } else {
                Fault::Forged
            }
        };
        let id = self.author.to_string();
        let mut key = self.author;
        for rotation in &self.rotations {
            key = key.verify(rotation_scope(&id), rotation).map_err(fault)?;
        }
        let content: Content = key.verify(entry_scope(&id), &self.signed).map_err(fault)?;
        let (version, names) = match &content {
            Content::Eviction(_, name) => (EVICTED, [name, name]),
            Content::Head(_, head) if !head.is_within_limits() => return Err(Fault::TooLarge),
            Content::Head(sequence, head) => {
                let hash = u64::from_le_bytes(
                    digest(&self.signed)
                        .first_chunk()
                        .copied()
                        .unwrap_or_default(),
                );
                (
                    Version {
                        keys: self.rotations.len() as u8,
                        sequence: *sequence,
                        hash,
                    },
                    [&head.name, &head.trust_domain],
                )
            }
        };
        let is_allowed =
            |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"._-".contains(&byte);
        if !names
            .iter()
            .all(|name| (1..=NAME_BYTES_MAX).contains(&name.len()) && name.bytes().all(is_allowed))
        {
            return Err(Fault::Malformed);
        }
        Ok(Arc::new(Verified {
            entry: self,
            content,
            key,
            version,
        }))
    }
}

impl Verified {
    /// The cluster that signed it.
    pub const fn author(&self) -> Id {
        self.entry.author
    }

    /// The cluster that the entry describes or evicts.
    pub const fn subject(&self) -> Id {
        match self.content {
            Content::Head(..) => self.entry.author,
            Content::Eviction(id, _) => id,
        }
    }

    /// The name of the [`Self::subject`] cluster.
    pub fn name(&self) -> &str {
        match &self.content {
            Content::Head(_, Head { name, .. }) | Content::Eviction(_, name) => name,
        }
    }

    /// The subject's head; `None` if that cluster has left or was evicted.
    pub const fn member(&self) -> Option<&Head> {
        match &self.content {
            Content::Head(_, head) if !head.has_left => Some(head),
            _ => None,
        }
    }
}

/// A cluster's persistent identity: its id, key rotations and current private key.
#[derive(Clone, Serialize, Deserialize)]
pub struct Identity {
    id: Id,
    pub(super) rotations: Vec<Vec<u8>>,
    seed: [u8; 32],
}

impl Identity {
    /// Creates an identity from 32 random bytes.
    ///
    /// # Errors
    /// If the seed is not a valid key.
    pub fn new(seed: [u8; 32]) -> Result<Self, Error> {
        Ok(Self {
            id: Signer::from_seed(&seed)?.public_key(),
            rotations: Vec::new(),
            seed,
        })
    }

    /// Its id.
    pub const fn id(&self) -> Id {
        self.id
    }

    /// Its current key.
    ///
    /// # Errors
    /// If the seed is not a valid key.
    pub fn signer(&self) -> Result<Signer, Error> {
        Signer::from_seed(&self.seed)
    }

    /// The same cluster with a new key; `None` after 64 rotations.
    pub fn rotated(&self, seed: [u8; 32]) -> Option<Self> {
        let next = Signer::from_seed(&seed).ok()?.public_key();
        let rotation = self
            .signer()
            .ok()?
            .sign(rotation_scope(&self.id.to_string()), &next)
            .ok()?;
        let rotations = [self.rotations.as_slice(), &[rotation]].concat();
        (rotations.len() <= ROTATIONS_MAX).then_some(Self {
            id: self.id,
            rotations,
            seed,
        })
    }

    /// Signs an entry.
    ///
    /// # Errors
    /// The [`Fault`] that peers would report for this entry.
    pub fn sign(&self, content: &Content) -> Result<Arc<Verified>, Fault> {
        let signed = self
            .signer()
            .and_then(|signer| signer.sign(entry_scope(&self.id.to_string()), content));
        let signed = signed.map_err(|_| Fault::Malformed)?;
        Entry {
            author: self.id,
            rotations: self.rotations.clone(),
            signed,
        }
        .verify()
    }
}
