//! A model's tokenizer: WordPiece from a `vocab.txt`, or Unigram from a `tokenizer.json`.

use tokenizers::{EncodeOptions, Override};

use crate::error::Error;
use crate::wordpiece::WordPiece;

/// The token limits. Source: each model's `max_seq_length`; later positions were never trained.
const WORDPIECE_TOKENS_MAX: usize = 256;
const UNIGRAM_TOKENS_MAX: usize = 128;

/// The most of a text that is tokenized with Unigram, far more than its token limit needs.
const UNIGRAM_BYTES_MAX: usize = 4_096;

/// `<s>` and `</s>`: the tokens of an empty text.
const UNIGRAM_EMPTY: [u32; 2] = [0, 2];

pub(crate) enum Tokenizer {
    WordPiece(WordPiece),
    Unigram(Box<tokenizers::Tokenizer>),
}

impl std::fmt::Debug for Tokenizer {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(match self {
            Self::WordPiece(_) => "WordPiece",
            Self::Unigram(_) => "Unigram",
        })
    }
}

impl Tokenizer {
    /// Parses the tokenizer's file of a model with `words` word embeddings.
    pub(crate) fn parse(vocabulary: &str, words: usize) -> Result<Self, Error> {
        if vocabulary.starts_with('{') {
            let parsed = tokenizers::from_str(vocabulary).map_err(|error| Error::Vocabulary {
                problem: format!("is not a tokenizer.json: {error}"),
            })?;
            return Ok(Self::Unigram(Box::new(parsed)));
        }
        let pieces = WordPiece::parse(vocabulary)?;
        if pieces.len() != words {
            return Err(Error::Vocabulary {
                problem: format!(
                    "has {} tokens, but the weights expect {words}",
                    pieces.len()
                ),
            });
        }
        Ok(Self::WordPiece(pieces))
    }

    /// The most tokens that the model reads of a text.
    pub(crate) const fn tokens_max(&self) -> usize {
        match self {
            Self::WordPiece(_) => WORDPIECE_TOKENS_MAX,
            Self::Unigram(_) => UNIGRAM_TOKENS_MAX,
        }
    }

    /// Returns at most `tokens_max` token ids, with the start and end tokens.
    pub(crate) fn tokens(&self, text: &str, tokens_max: usize) -> Vec<u32> {
        let unigram = match self {
            Self::WordPiece(pieces) => return pieces.tokens(text, tokens_max),
            Self::Unigram(unigram) => unigram,
        };
        let mut options = EncodeOptions::default();
        options.padding = Override::Off;
        let text = text.get(..text.floor_char_boundary(UNIGRAM_BYTES_MAX));
        let encoded = unigram.encode(text.unwrap_or_default(), &options).wait();
        // Unigram has a token for unknown characters, so every text can be encoded.
        let encoding = encoded.ok().and_then(|mut encodings| encodings.pop());
        let mut ids = encoding.map_or_else(|| UNIGRAM_EMPTY.to_vec(), |one| one.ids().to_vec());
        ids.truncate(tokens_max);
        ids
    }
}
