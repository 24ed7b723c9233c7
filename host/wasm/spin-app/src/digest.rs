//! SHA-256 content digests.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::problem::Problem;

/// A SHA-256 digest, written as `sha256:` and 64 lowercase hexadecimal digits.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Digest([u8; 32]);

impl Digest {
    /// Hashes `bytes`.
    pub fn of(bytes: &[u8]) -> Digest {
        Digest(Sha256::digest(bytes).into())
    }

    /// Wraps a hash that was already computed, for example over a stream.
    pub fn from_bytes(bytes: [u8; 32]) -> Digest {
        Digest(bytes)
    }

    /// The 32 bytes.
    pub fn as_bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the 64 hexadecimal digits without `sha256:`, for use as a file name.
    pub fn hex(&self) -> String {
        hex::encode(self.0)
    }
}

impl fmt::Display for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "sha256:{}", self.hex())
    }
}

impl fmt::Debug for Digest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl FromStr for Digest {
    type Err = Problem;

    /// Reads `sha256:` and 64 hexadecimal digits, in either case.
    fn from_str(text: &str) -> Result<Digest, Problem> {
        let problem = || {
            Problem::new(format!(
                "invalid digest `{}`; expected `sha256:` and 64 hexadecimal digits",
                text.escape_debug().take(100).collect::<String>()
            ))
        };
        let digits = text.strip_prefix("sha256:").ok_or_else(problem)?;
        let mut bytes = [0u8; 32];
        hex::decode_to_slice(digits, &mut bytes).map_err(|_| problem())?;
        Ok(Digest(bytes))
    }
}

impl From<Digest> for String {
    fn from(digest: Digest) -> String {
        digest.to_string()
    }
}

impl TryFrom<String> for Digest {
    type Error = Problem;

    fn try_from(text: String) -> Result<Digest, Problem> {
        text.parse()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_digest_round_trips() {
        let digest = Digest::of(b"abc");
        assert_eq!(
            digest.to_string(),
            "sha256:ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad"
        );
        assert_eq!(digest.to_string().parse::<Digest>(), Ok(digest));
        assert_eq!(
            digest.to_string().replace("ba78", "BA78").parse::<Digest>(),
            Ok(digest)
        );
    }

    #[test]
    fn invalid_digests_are_refused() {
        for text in [
            "",
            "sha256:",
            "sha256:ba78",
            "md5:ba7816bf8f01cfea414140de5dae2223",
        ] {
            assert!(text.parse::<Digest>().is_err(), "{text}");
        }
        let wide = format!("sha256:{}", "é".repeat(32));
        assert!(wide.parse::<Digest>().is_err());
        let sign = format!("sha256:{}", "+1".repeat(32));
        assert!(sign.parse::<Digest>().is_err());
    }
}
