//! Encrypts what a reader has derived from the sealed segments, so that it can be read back only
//! while they are unchanged.
//!
//! The key is an HMAC, under the log's signing seed, of the log's key, each segment's header with its
//! Merkle tree, the [stamps](crate::Disk::stamp) of its files, and the first records that have not
//! expired. So a change or a forgery fails to decrypt, and expiry destroys the key.

use kgents_storage_api::Documents;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::hmac;
use ring::rand::{SystemRandom, generate};

use crate::keys::{SIGNER_FILE, stored_secret};
use crate::segment::{Part, file_name};
use crate::{Trail, chain, retention};

/// How much of the oldest segment goes into the key. Its events have random names and trace ids.
const OLDEST_BYTES: u64 = 64 * 1024;

/// The sealed segments of a trail, as they were at one time.
pub struct Sealed {
    /// For each: the index after its last record, and the key for all segments up to it.
    keys: Vec<(u64, hmac::Tag)>,
}

impl Sealed {
    /// Identifies the segments, which must happen before they are read. `purpose` separates uses.
    /// Returns `None` if there are none, `keys` lacks the seed, or the trail has no stamps or cannot
    /// be read.
    #[must_use]
    pub fn of(trail: &Trail, keys: &Documents, purpose: &str) -> Option<Self> {
        let disk = trail.disk();
        let seed = stored_secret(keys, SIGNER_FILE).ok()??;
        let first = retention::first_kept(disk, None).ok()?;
        let mut links = chain::load(disk).ok()?.links;
        links.retain(|link| link.header.first >= first);
        let oldest = file_name(links.first()?.number, Part::Log);
        let mut mac = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &seed));
        mac.update(format!("{purpose}\n{}\n{first}\n", trail.key().ok()??).as_bytes());
        mac.update(&trail.read_file(&oldest, 0..OLDEST_BYTES).ok()?);
        let mut keys = Vec::new();
        for (link, next) in links.iter().zip(links.iter().skip(1)) {
            for part in [Part::Log, Part::Leaves, Part::Heads] {
                let stamp = disk.stamp(&file_name(link.number, part)).ok()??;
                mac.update(format!("{stamp}\n").as_bytes());
            }
            mac.update(&serde_json::to_vec(&next.header).ok()?);
            keys.push((next.header.first, mac.clone().sign()));
        }
        (!keys.is_empty()).then_some(Self { keys })
    }

    /// The index after the last sealed record.
    #[must_use]
    pub fn end(&self) -> u64 {
        self.keys.last().map_or(0, |(end, _)| *end)
    }

    /// Encrypts what was derived from the records before [`Self::end`].
    #[must_use]
    pub fn encrypt(&self, mut bytes: Vec<u8>) -> Option<Vec<u8>> {
        let random: [u8; NONCE_LEN] = generate(&SystemRandom::new()).ok()?.expose();
        let key = self.key(self.end())?;
        let nonce = Nonce::assume_unique_for_key(random);
        key.seal_in_place_append_tag(nonce, Aad::empty(), &mut bytes)
            .ok()?;
        bytes.extend(random.into_iter().chain(self.end().to_le_bytes()));
        Some(bytes)
    }

    /// Decrypts the result of an earlier [`Self::encrypt`], and returns it with the end at that time.
    /// Returns `None` if a segment before that end has changed or expired.
    #[must_use]
    pub fn decrypt(&self, stored: &[u8]) -> Option<(u64, Vec<u8>)> {
        let (rest, end) = stored.split_last_chunk::<8>()?;
        let (encrypted, nonce) = rest.split_last_chunk::<NONCE_LEN>()?;
        let end = u64::from_le_bytes(*end);
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let key = self.key(end)?;
        let mut bytes = encrypted.to_vec();
        let length = key
            .open_in_place(nonce, Aad::empty(), &mut bytes)
            .ok()?
            .len();
        bytes.truncate(length);
        Some((end, bytes))
    }

    fn key(&self, end: u64) -> Option<LessSafeKey> {
        let (_, key) = self.keys.iter().find(|(other, _)| *other == end)?;
        let key = UnboundKey::new(&CHACHA20_POLY1305, key.as_ref());
        key.ok().map(LessSafeKey::new)
    }
}
