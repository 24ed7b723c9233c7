//! Witness cosigning. A witness cosigns a checkpoint only if it extends the last checkpoint that
//! the witness saw from that log. No I/O.
//!
//! Source: C2SP tlog-witness (`add-checkpoint`) and tlog-cosignature (`cosignature/v1`).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::digest::{SHA256, digest};
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};

use crate::consistency::is_consistent;
use crate::merkle::{Hash, Tree};
use crate::note::{Head, VerifierKey};

/// The largest request: a checkpoint and the longest proof.
pub const REQUEST_BYTES_MAX: usize = 8 * 1024;
const PROOF_LINES_MAX: usize = 63;
/// The signature type of `cosignature/v1`.
const COSIGNATURE_TYPE: u8 = 4;

/// The body of `add-checkpoint`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddCheckpoint {
    /// The size of the witness's last checkpoint, as known to the log.
    pub old: u64,
    /// The consistency proof from `old` to the new checkpoint.
    pub proof: Vec<Hash>,
    /// The signed checkpoint.
    pub note: String,
}

/// Why a witness does not cosign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// The request is malformed: HTTP 400.
    Malformed,
    /// The log's key did not sign the checkpoint: 403.
    Unsigned,
    /// The witness's last checkpoint has this size instead: 409.
    Conflict(u64),
    /// The checkpoint does not extend that one: 422.
    Inconsistent,
}

impl AddCheckpoint {
    /// Encodes the request body.
    #[must_use]
    pub fn encode(&self) -> String {
        let proof: String = self
            .proof
            .iter()
            .flat_map(|hash| [BASE64.encode(hash), "\n".to_owned()])
            .collect();
        format!("old {}\n{proof}\n{}", self.old, self.note)
    }

    /// Parses a request body. Returns `None` if it is malformed.
    #[must_use]
    pub fn parse(body: &[u8]) -> Option<Self> {
        let (lines, note) = std::str::from_utf8(body).ok()?.split_once("\n\n")?;
        let mut lines = lines.split('\n');
        let old = lines.next()?.strip_prefix("old ")?.parse().ok()?;
        let proof: Vec<Hash> = lines
            .map(|line| BASE64.decode(line).ok()?.try_into().ok())
            .collect::<Option<_>>()?;
        (proof.len() <= PROOF_LINES_MAX).then(|| Self {
            old,
            proof,
            note: note.to_owned(),
        })
    }

    /// The checkpoint's text, if `key` signed it and it extends `last`.
    ///
    /// # Errors
    /// See [`Refusal`].
    pub fn check(&self, key: &VerifierKey, last: Option<&Head>) -> Result<&str, Refusal> {
        let text = key
            .open(self.note.as_bytes())
            .map_err(|_| Refusal::Unsigned)?;
        let new = Head::parse(text).map_err(|_| Refusal::Malformed)?;
        let last = last.map_or((0, Tree::default().root()), |last| (last.size, last.root));
        if self.old > new.size || new.origin != key.name() {
            Err(Refusal::Malformed)
        } else if self.old != last.0 {
            Err(Refusal::Conflict(last.0))
        } else if is_consistent(last, (new.size, new.root), &self.proof) {
            Ok(text)
        } else {
            Err(Refusal::Inconsistent)
        }
    }
}

/// A witness's key.
pub struct Cosigner {
    name: String,
    pair: Ed25519KeyPair,
}

impl Cosigner {
    /// The witness `name`, with the Ed25519 secret `seed`.
    #[must_use]
    pub fn new(name: String, seed: &[u8; 32]) -> Option<Self> {
        Some(Self {
            name,
            pair: Ed25519KeyPair::from_seed_unchecked(seed).ok()?,
        })
    }

    /// Its verifier key: `<name>+<id>+<key>`.
    #[must_use]
    pub fn verifier(&self) -> String {
        format!(
            "{}+{}+{}",
            self.name,
            hex::encode(self.id()),
            BASE64.encode(self.typed_key())
        )
    }

    /// The signature line for a checkpoint's text, at a time in seconds since the epoch.
    #[must_use]
    pub fn cosign(&self, text: &str, time: u64) -> String {
        let signature = self.pair.sign(message(text, time).as_bytes());
        let bytes = [&self.id()[..], &time.to_be_bytes(), signature.as_ref()].concat();
        format!("— {} {}\n", self.name, BASE64.encode(bytes))
    }

    fn typed_key(&self) -> Vec<u8> {
        [&[COSIGNATURE_TYPE], self.pair.public_key().as_ref()].concat()
    }

    fn id(&self) -> [u8; 4] {
        let hash = digest(
            &SHA256,
            &[self.name.as_bytes(), b"\n", &self.typed_key()].concat(),
        );
        hash.as_ref().first_chunk().copied().unwrap_or_default()
    }
}

/// Verifies the cosignature of the witness with key `verifier`. Returns the checkpoint and the
/// cosigning time in seconds since the epoch.
#[must_use]
pub fn open_cosigned(note: &str, verifier: &str) -> Option<(Head, u64)> {
    let (name, rest) = verifier.split_once('+')?;
    let key = BASE64.decode(rest.split_once('+')?.1).ok()?;
    let key = UnparsedPublicKey::new(&ED25519, key.strip_prefix(&[COSIGNATURE_TYPE])?);
    let (text, lines) = note.rsplit_once("\n\n")?;
    let text = format!("{text}\n");
    let time = lines.lines().find_map(|line| {
        let bytes = BASE64
            .decode(
                line.strip_prefix("— ")?
                    .strip_prefix(name)?
                    .strip_prefix(' ')?,
            )
            .ok()?;
        let (time, signature) = bytes.get(4..)?.split_first_chunk()?;
        let time = u64::from_be_bytes(*time);
        key.verify(message(&text, time).as_bytes(), signature)
            .ok()
            .map(|()| time)
    });
    Head::parse(&text).ok().zip(time)
}

fn message(text: &str, time: u64) -> String {
    format!("cosignature/v1\ntime {time}\n{text}")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::note::NoteSigner;

    fn head(size: u64, root: u8) -> Head {
        Head {
            size,
            root: [root; 32],
            signed_at: None,
            origin: "log".to_owned(),
        }
    }

    #[test]
    fn a_witness_cosigns_only_what_extends_its_last_checkpoint() {
        let log = NoteSigner::new("log", &[1; 32]).unwrap();
        let other = NoteSigner::new("log", &[2; 32]).unwrap();
        let check = |signer: &NoteSigner, old, new: Head, last: Option<Head>| {
            let request = AddCheckpoint {
                old,
                proof: Vec::new(),
                note: String::from_utf8(signer.sign(&new.text())).unwrap(),
            };
            request.check(log.verifier(), last.as_ref()).err()
        };
        assert_eq!(check(&log, 0, head(5, 1), None), None);
        assert_eq!(check(&log, 5, head(5, 1), Some(head(5, 1))), None);
        assert_eq!(check(&other, 0, head(5, 1), None), Some(Refusal::Unsigned));
        assert_eq!(
            check(&log, 0, head(3, 2), Some(head(5, 1))),
            Some(Refusal::Conflict(5))
        );
        assert_eq!(
            check(&log, 5, head(3, 2), Some(head(5, 1))),
            Some(Refusal::Malformed)
        );
        assert_eq!(
            check(&log, 5, head(5, 2), Some(head(5, 1))),
            Some(Refusal::Inconsistent)
        );
        assert_eq!(
            check(&log, 5, head(9, 2), Some(head(5, 1))),
            Some(Refusal::Inconsistent)
        );
    }

    #[test]
    fn a_cosignature_covers_its_checkpoint() {
        let witness = Cosigner::new("w".to_owned(), &[3; 32]).unwrap();
        let text = head(5, 1).text();
        let note = format!("{text}\n{}", witness.cosign(&text, 77));
        assert_eq!(
            open_cosigned(&note, &witness.verifier()),
            Some((head(5, 1), 77))
        );
        assert_eq!(
            open_cosigned(&note.replace("\n5\n", "\n4\n"), &witness.verifier()),
            None
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(25), ..ProptestConfig::default() })]

        #[test]
        fn a_request_round_trips(old: u64, proof in prop::collection::vec(any::<Hash>(), 0..64), note in "(?s).*") {
            let request = AddCheckpoint { old, proof, note };
            prop_assert_eq!(AddCheckpoint::parse(request.encode().as_bytes()), Some(request));
        }
    }
}
