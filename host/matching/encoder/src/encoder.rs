//! The crate's entry point: a loaded model that turns texts into vectors.

use std::ffi::OsStr;
use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError, RwLock};

use crate::batcher::Batcher;
use crate::error::Error;
use crate::forward::Scratch;
use crate::kernel::Kernel;
use crate::model::Model;
use crate::pack::check_digest;
use crate::pinned::{ENGLISH, MULTILINGUAL, Pinned};
use crate::tokenizer::Tokenizer;
use crate::vector::Embedding;
use crate::words::{Source, Word};

/// Maximum tokens per batch. Enough to amortize reading the weights; more would only push
/// activations out of the CPU caches.
const PASS_ROWS_MAX: usize = 128;

/// The longest question that is batched, in tokens. A longer one gains nothing from sharing the
/// weights, and has a queue of its own, so that no short one waits behind it.
const BATCHED_TOKENS_MAX: usize = 64;

/// Maximum token vectors kept per question: about 95 English words, 50 KB.
const QUESTION_TOKENS_MAX: usize = 128;

/// Read limit for a model file, twice the multilingual model's.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// A sentence encoder, shared by all threads. Each pass takes a scratch buffer of at most 5 MB.
#[derive(Debug)]
pub struct Encoder {
    model: Model,
    kernel: Kernel,
    processors: usize,
    /// Idle scratch buffers, at most one per processor.
    scratches: Mutex<Vec<Scratch>>,
    questions: Batcher<Vec<Word>, Embedding>,
    /// Only limits how many run at once. Hundreds of busy threads would starve the calls to deciders.
    long_questions: Batcher<Vec<Word>, Embedding>,
}

impl Encoder {
    /// Loads one of the pinned models from a packed file, which stays open.
    ///
    /// # Errors
    /// [`Error::Unreadable`] when there is no such file, [`Error::NotPinned`] when it is intact
    /// but another model, otherwise as [`Encoder::from_bytes`].
    pub fn open(path: &Path) -> Result<Encoder, Error> {
        let unreadable = |source| Error::Unreadable {
            path: path.to_owned(),
            source,
        };
        let file = std::fs::File::open(path).map_err(unreadable)?;
        let length = file.metadata().map_err(unreadable)?.len();
        let mut bytes = Vec::with_capacity(length.min(FILE_BYTES_MAX) as usize);
        let read = (&file).take(FILE_BYTES_MAX).read_to_end(&mut bytes);
        read.map_err(unreadable)?;
        let file = RwLock::new(file);
        let path = path.to_owned();
        let encoder = Encoder::new(Model::parse(&bytes, Source::File { file, path })?);
        check_digest("the packed model", &bytes, encoder.pinned().packed_sha256)?;
        Ok(encoder)
    }

    /// Loads a packed model without checking that it is the pinned one.
    ///
    /// # Errors
    /// [`Error::NotAModel`], [`Error::Version`], [`Error::Truncated`], [`Error::Corrupt`],
    /// [`Error::Dimension`] or [`Error::Vocabulary`] if the bytes are not a valid model.
    pub fn from_bytes(bytes: &[u8]) -> Result<Encoder, Error> {
        Model::parse(bytes, Source::Memory(bytes.into())).map(Encoder::new)
    }

    fn new(model: Model) -> Encoder {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Encoder {
            model,
            kernel: Kernel::best(),
            processors,
            scratches: Mutex::default(),
            questions: Batcher::new(processors, PASS_ROWS_MAX),
            long_questions: Batcher::new(processors, 0),
        }
    }

    /// The published model with this kind of tokenizer. [`Encoder::open`] loads no other.
    #[must_use]
    pub fn pinned(&self) -> &'static Pinned {
        match self.model.tokenizer {
            Tokenizer::WordPiece(_) => &ENGLISH,
            Tokenizer::Unigram(_) => &MULTILINGUAL,
        }
    }

    /// Selects another kernel. Vectors stay bit-identical.
    #[must_use]
    pub fn with_kernel(mut self, kernel: Kernel) -> Encoder {
        self.kernel = kernel;
        self
    }

    /// Returns the kernel in use.
    #[must_use]
    pub fn kernel(&self) -> Kernel {
        self.kernel
    }

    /// The text's token ids as the model sees them: a start token first and an end token last.
    #[must_use]
    pub fn tokens(&self, text: &str) -> Vec<u32> {
        let tokens_max = self.model.dimensions.positions;
        self.model.tokenizer.tokens(text, tokens_max)
    }

    /// Embeds `text`, which may be empty and is truncated to 256 tokens (about 190 English words), or 128 if multilingual.
    /// Blocks for milliseconds, so do not call it on an async thread.
    ///
    /// # Errors
    /// [`Error::Changed`] if the model's file was overwritten.
    pub fn encode(&self, text: &str) -> Result<Embedding, Error> {
        Ok(or_zeros(self.encode_all(&[text])?.pop()))
    }

    /// The same as [`Encoder::encode`], with the vectors of the first 128 tokens from the same
    /// forward pass. While all processors are busy with questions, those that wait share a pass.
    ///
    /// # Errors
    /// As [`Encoder::encode`].
    pub fn encode_question(&self, text: &str) -> Result<Embedding, Error> {
        let words = self.words(text)?;
        let tokens = words.len();
        let queue = if tokens <= BATCHED_TOKENS_MAX {
            &self.questions
        } else {
            &self.long_questions
        };
        let pass = |texts: &[Vec<Word>]| self.pass_with_tokens(texts);
        Ok(or_zeros(queue.run(words, tokens, pass)))
    }

    /// Embeds `texts` in order, with identical results and less CPU than one at a time.
    ///
    /// # Errors
    /// As [`Encoder::encode`].
    pub fn encode_all(&self, texts: &[&str]) -> Result<Vec<Embedding>, Error> {
        let mut scratch = self.borrow_scratch();
        let mut vectors = Vec::with_capacity(texts.len());
        let mut pass: Vec<Vec<Word>> = Vec::new();
        let mut rows = 0;
        for text in texts {
            let words = self.words(text)?;
            if rows + words.len() > PASS_ROWS_MAX && !pass.is_empty() {
                vectors.extend(self.model.forward(self.kernel, &pass, &mut scratch));
                pass.clear();
                rows = 0;
            }
            rows += words.len();
            pass.push(words);
        }
        if !pass.is_empty() {
            vectors.extend(self.model.forward(self.kernel, &pass, &mut scratch));
        }
        self.return_scratch(scratch);
        Ok(vectors)
    }

    fn words(&self, text: &str) -> Result<Vec<Word>, Error> {
        self.model.words.read(&self.tokens(text))
    }

    /// Embeds `texts` in one pass, each with the vectors of its tokens.
    fn pass_with_tokens(&self, texts: &[Vec<Word>]) -> Vec<Embedding> {
        let mut scratch = self.borrow_scratch();
        let vectors = self.model.forward(self.kernel, texts, &mut scratch);
        let mut rows = scratch.tokens();
        let with_tokens = |(vector, words): (Embedding, &Vec<Word>)| {
            let own = rows.split_off(..words.len()).unwrap_or_default();
            let own = own.iter().take(QUESTION_TOKENS_MAX);
            let tokens = own.filter_map(|row| Some(Embedding::normalised(row).ok()?.quantised()));
            vector.with_tokens(tokens.collect())
        };
        let vectors = vectors.into_iter().zip(texts).map(with_tokens).collect();
        self.return_scratch(scratch);
        vectors
    }

    fn borrow_scratch(&self) -> Scratch {
        // Poisoning is harmless, because scratch contents are always overwritten.
        let mut pool = self
            .scratches
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        pool.pop().unwrap_or_default()
    }

    fn return_scratch(&self, scratch: Scratch) {
        let mut pool = self
            .scratches
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        if pool.len() < self.processors {
            pool.push(scratch);
        }
    }
}

/// Unwraps the vector of a single text. A pass returns one for each text, so the zeros are never used.
fn or_zeros(vector: Option<Embedding>) -> Embedding {
    vector.unwrap_or_else(|| Embedding::from_unit([0.0; crate::DIMENSIONS]))
}

/// Returns the English model's path, `kgents/models/all-minilm-l6-v2.kgmodel` in the user's cache
/// folder, from the values of `XDG_CACHE_HOME` and `HOME`. `None` if neither names a folder.
///
/// A relative `XDG_CACHE_HOME` counts as unset, as the XDG specification requires.
#[must_use]
pub fn default_path(cache_home: Option<&OsStr>, home: Option<&OsStr>) -> Option<PathBuf> {
    let absolute = |path: &OsStr| Path::new(path).is_absolute().then(|| PathBuf::from(path));
    let cache = cache_home
        .and_then(absolute)
        .or_else(|| Some(home.and_then(absolute)?.join(".cache")))?;
    Some(cache.join("kgents/models").join(ENGLISH.packed_file))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_model_lies_in_the_users_cache_folder() {
        let path = |cache: Option<&str>, home: Option<&str>| {
            default_path(cache.map(OsStr::new), home.map(OsStr::new))
        };
        let wanted = |folder: &str| {
            let file = "kgents/models/all-minilm-l6-v2.kgmodel";
            Some(Path::new(folder).join(file))
        };
        assert_eq!(path(Some("/c"), Some("/h")), wanted("/c"));
        assert_eq!(path(None, Some("/h")), wanted("/h/.cache"));
        assert_eq!(path(Some("relative"), Some("/h")), wanted("/h/.cache"));
        assert_eq!(path(Some(""), Some("")), None);
        assert_eq!(path(None, None), None);
    }

    #[test]
    fn a_model_that_is_not_there_is_named() {
        let error = Encoder::open(Path::new("/nonexistent/model")).unwrap_err();
        assert_eq!(error.code(), "model-unreadable");
        assert!(error.to_string().contains("`/nonexistent/model`"));
    }
}
