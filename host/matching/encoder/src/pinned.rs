//! The two published models that can be installed, each pinned by commit and digest.

use crate::error::Error;
use crate::pack::{check_digest, pack};

/// A published model. Digests are SHA-256 in lower-case hexadecimal, as `sha256sum` prints them.
#[derive(Debug, PartialEq, Eq)]
pub struct Pinned {
    /// The encoder's name. Vectors of different names cannot be compared, so an index or cache is
    /// keyed by it.
    pub name: &'static str,
    /// Its repository on the Hugging Face hub.
    pub repository: &'static str,
    /// The commit there.
    pub commit: &'static str,
    /// The name of the tokenizer's file beside `model.safetensors`.
    pub vocabulary_file: &'static str,
    /// The name of the packed file.
    pub packed_file: &'static str,
    /// The digest of `model.safetensors`.
    pub weights_sha256: &'static str,
    /// The digest of the tokenizer's file.
    pub vocabulary_sha256: &'static str,
    /// The digest of the file packed from those two, including its trailer.
    pub packed_sha256: &'static str,
}

/// all-MiniLM-L6-v2 (Apache-2.0), for English.
pub const ENGLISH: Pinned = Pinned {
    name: "all-minilm-l6-v2/int8",
    repository: "sentence-transformers/all-MiniLM-L6-v2",
    commit: "1110a243fdf4706b3f48f1d95db1a4f5529b4d41",
    vocabulary_file: "vocab.txt",
    packed_file: "all-minilm-l6-v2.kgmodel",
    weights_sha256: "53aa51172d142c89d9012cce15ae4d6cc0ca6895895114379cacb4fab128d9db",
    vocabulary_sha256: "07eced375cec144d27c900241f3e339478dec958f92fddbc551f295c992038a3",
    packed_sha256: "7be678d58e6017371aa6bc485583580968ba2c3925b5ef23ccae9cd28df0d4ec",
};

/// paraphrase-multilingual-MiniLM-L12-v2 (Apache-2.0), for some fifty languages.
pub const MULTILINGUAL: Pinned = Pinned {
    name: "paraphrase-multilingual-minilm-l12-v2/int8",
    repository: "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2",
    commit: "e8f8c211226b894fcb81acc59f3b34ba3efd5f42",
    vocabulary_file: "tokenizer.json",
    packed_file: "paraphrase-multilingual-minilm-l12-v2.kgmodel",
    weights_sha256: "eaa086f0ffee582aeb45b36e34cdd1fe2d6de2bef61f8a559a1bbc9bd955917b",
    vocabulary_sha256: "2c3387be76557bd40970cec13153b3bbf80407865484b209e655e5e4729076b8",
    packed_sha256: "6c46a828e4b98a21d99d2f8a235b072b09829cc3fca46e015f05f52ce88d6a49",
};

impl Pinned {
    /// Packs the model's published files and proves that the result is the pinned file.
    ///
    /// # Errors
    /// [`Error::NotPinned`] when one of the two sources, or the result, has another digest; otherwise
    /// as [`pack`].
    pub fn pack(&self, safetensors: &[u8], vocabulary: &str) -> Result<Vec<u8>, Error> {
        check_digest("model.safetensors", safetensors, self.weights_sha256)?;
        check_digest(
            self.vocabulary_file,
            vocabulary.as_bytes(),
            self.vocabulary_sha256,
        )?;
        let packed = pack(safetensors, vocabulary)?;
        check_digest("the packed model", &packed, self.packed_sha256)?;
        Ok(packed)
    }
}
