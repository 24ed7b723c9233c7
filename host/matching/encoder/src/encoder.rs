//! The crate's entry point: a loaded model that turns texts into vectors.

use std::ffi::OsStr;
use std::io::Read;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use rayon::{ThreadPool, ThreadPoolBuilder};

use crate::error::Error;
use crate::forward::Scratch;
use crate::kernel::Kernel;
use crate::model::Model;
use crate::pack::check_digest;
use crate::pinned::{ENGLISH, MULTILINGUAL, Pinned};
use crate::tokenizer::Tokenizer;
use crate::vector::Embedding;

/// Maximum tokens per batch. Enough to amortize reading the weights; more would only push
/// activations out of the CPU caches.
const PASS_ROWS_MAX: usize = 128;

/// Lengths, in tokens, of the single texts that are parallelized: those of a typical query. Shorter
/// ones finish before another thread wakes up. Longer ones should leave the other CPUs to queries.
const PARALLEL_ROWS: RangeInclusive<usize> = 6..=64;

/// Maximum token vectors kept per question: about 95 English words, 50 KB.
const QUESTION_TOKENS_MAX: usize = 128;

/// Read limit for a model file, twice the multilingual model's.
const FILE_BYTES_MAX: u64 = 256 << 20;

/// A sentence encoder, shared by all threads. Each call takes a scratch buffer of at most 5 MB
/// from a pool.
#[derive(Debug)]
pub struct Encoder {
    model: Model,
    kernel: Kernel,
    scratches: Mutex<Vec<Scratch>>,
    /// Worker threads for queries, one per CPU; `None` on a single CPU.
    workers: Option<ThreadPool>,
}

impl Encoder {
    /// Loads one of the pinned models from a packed file.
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
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX)
            .read_to_end(&mut bytes)
            .map_err(unreadable)?;
        let encoder = Encoder::from_bytes(&bytes)?;
        check_digest("the packed model", &bytes, encoder.pinned().packed_sha256)?;
        Ok(encoder)
    }

    /// Loads a packed model without checking that it is the pinned one.
    ///
    /// # Errors
    /// [`Error::NotAModel`], [`Error::Version`], [`Error::Truncated`], [`Error::Corrupt`],
    /// [`Error::Dimension`] or [`Error::Vocabulary`] if the bytes are not a valid model.
    pub fn from_bytes(bytes: &[u8]) -> Result<Encoder, Error> {
        Ok(Encoder {
            model: Model::parse(bytes)?,
            kernel: Kernel::best(),
            scratches: Mutex::default(),
            workers: workers(),
        })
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
    /// Blocks for milliseconds and may use a second idle CPU, so do not call it on an async thread.
    #[must_use]
    pub fn encode(&self, text: &str) -> Embedding {
        let mut scratch = self.borrow_scratch();
        let mut vectors = self.pass(&[self.tokens(text)], &mut scratch);
        self.return_scratch(scratch);
        // One text in, one vector out; an empty result cannot happen.
        vectors
            .pop()
            .unwrap_or_else(|| Embedding::from_unit([0.0; crate::DIMENSIONS]))
    }

    /// The same as [`Encoder::encode`], with the vectors of the first 128 tokens from the same
    /// forward pass.
    #[must_use]
    pub fn encode_question(&self, text: &str) -> Embedding {
        let mut scratch = self.borrow_scratch();
        let vector = self.pass(&[self.tokens(text)], &mut scratch).pop();
        let rows = scratch.tokens().iter().take(QUESTION_TOKENS_MAX);
        let tokens = rows.filter_map(|row| Some(Embedding::normalised(row).ok()?.quantised()));
        let tokens = tokens.collect();
        self.return_scratch(scratch);
        vector
            .unwrap_or_else(|| Embedding::from_unit([0.0; crate::DIMENSIONS]))
            .with_tokens(tokens)
    }

    /// Embeds `texts` in order, with identical results and less CPU than one at a time. Several
    /// texts use only the calling thread.
    #[must_use]
    pub fn encode_all(&self, texts: &[&str]) -> Vec<Embedding> {
        if let [text] = texts {
            return vec![self.encode(text)];
        }
        let mut scratch = self.borrow_scratch();
        let mut vectors = Vec::with_capacity(texts.len());
        let mut pass: Vec<Vec<u32>> = Vec::new();
        let mut rows = 0;
        for text in texts {
            let ids = self.tokens(text);
            if rows + ids.len() > PASS_ROWS_MAX && !pass.is_empty() {
                vectors.extend(self.model.forward(self.kernel, &pass, &mut scratch));
                pass.clear();
                rows = 0;
            }
            rows += ids.len();
            pass.push(ids);
        }
        if !pass.is_empty() {
            vectors.extend(self.model.forward(self.kernel, &pass, &mut scratch));
        }
        self.return_scratch(scratch);
        vectors
    }

    fn pass(&self, texts: &[Vec<u32>], scratch: &mut Scratch) -> Vec<Embedding> {
        let rows: usize = texts.iter().map(Vec::len).sum();
        let workers = self.workers.as_ref();
        match workers.filter(|_| PARALLEL_ROWS.contains(&rows)) {
            Some(workers) => workers.install(|| self.model.forward(self.kernel, texts, scratch)),
            None => self.model.forward(self.kernel, texts, scratch),
        }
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
        pool.push(scratch);
    }
}

/// Builds a dedicated thread pool, so that queries never queue behind other parallel work.
fn workers() -> Option<ThreadPool> {
    let processors = std::thread::available_parallelism().map_or(1, usize::from);
    let pool = ThreadPoolBuilder::new().num_threads(processors);
    let pool = pool.thread_name(|number| format!("encoder-{number}"));
    // Without the pool, queries are only slower.
    pool.build().ok().filter(|_| processors > 1)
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
