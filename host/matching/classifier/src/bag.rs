//! Bag of tokens: a text as the embedding rows of its word pieces and their bigrams.

use std::sync::Arc;

use kgents_encoder::WordPiece;

/// Hash buckets for bigrams of word pieces. Bigrams may collide; 16,384 buckets were not
/// measurably better.
pub const PAIR_ROWS: usize = 8_192;

/// Weight of a bigram. A single piece has weight 1.0.
const PAIR_WEIGHT: f32 = 0.5;

/// Maximum pieces per text, including `[CLS]` and `[SEP]`.
const PIECES_MAX: usize = 256;

/// The rows of a text. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Bag {
    rows: Arc<[u32]>,
    words: usize,
}

impl Bag {
    /// Tokenizes a text. Bigram rows are numbered after the vocabulary's.
    pub fn of(text: &str, pieces: &WordPiece) -> Bag {
        let tokens = pieces.tokens(text, PIECES_MAX);
        let inner = tokens
            .get(1..tokens.len().saturating_sub(1))
            .unwrap_or_default();
        let pairs = match inner {
            [] => &[],
            _ => tokens.as_slice(),
        };
        let bigram_offset = pieces.len() as u32;
        let pairs = pairs
            .array_windows()
            .map(|[a, b]| bigram_offset + pair_row(*a, *b));
        Bag {
            words: inner.len(),
            rows: inner.iter().copied().chain(pairs).collect(),
        }
    }

    /// All rows, each with its weight: pieces, then pairs.
    #[inline(always)]
    pub fn rows(&self) -> impl Iterator<Item = (u32, f32)> + '_ {
        let words = self.words;
        let weight = move |at| if at < words { 1.0 } else { PAIR_WEIGHT };
        self.rows
            .iter()
            .enumerate()
            .map(move |(at, row)| (*row, weight(at)))
    }

    /// Returns the word pieces, without the bigrams.
    #[inline]
    pub fn words(&self) -> &[u32] {
        self.rows.get(..self.words).unwrap_or_default()
    }
}

fn pair_row(a: u32, b: u32) -> u32 {
    let both = u64::from(a) | u64::from(b) << 32;
    (fnv1a(both.to_le_bytes()) % PAIR_ROWS as u64) as u32
}

/// FNV-1a, folded so that
/// its lower bits are as good as the upper ones.
#[inline]
pub fn fnv1a(bytes: impl IntoIterator<Item = u8>) -> u64 {
    let hash = bytes
        .into_iter()
        .fold(0xcbf2_9ce4_8422_2325_u64, |hash, byte| {
            (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
        });
    hash ^ (hash >> 32)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bag_holds_pieces_and_bigrams_including_the_end_markers() {
        let pieces = WordPiece::parse("[UNK]\n[CLS]\n[SEP]\nbook\na\nflight").unwrap();
        let bag = Bag::of("Book a flight!", &pieces);
        assert_eq!(bag.words(), [3, 4, 5, 0]);
        let rows: Vec<(u32, f32)> = bag.rows().collect();
        assert_eq!(rows.len(), 4 + 5);
        assert_eq!(rows[4], (6 + pair_row(1, 3), PAIR_WEIGHT));
        assert_eq!(rows[8], (6 + pair_row(0, 2), PAIR_WEIGHT));
    }

    #[test]
    fn a_text_without_words_has_no_rows() {
        let pieces = WordPiece::parse("[UNK]\n[CLS]\n[SEP]\na").unwrap();
        assert_eq!(Bag::of(" \t\u{0}", &pieces).rows().count(), 0);
        assert_eq!(Bag::of("", &pieces).rows().count(), 0);
    }

    #[test]
    fn a_very_long_text_is_cut() {
        let pieces = WordPiece::parse("[UNK]\n[CLS]\n[SEP]\na").unwrap();
        assert_eq!(
            Bag::of(&"a ".repeat(5000), &pieces).words().len(),
            PIECES_MAX - 2
        );
    }

    #[test]
    fn bigram_rows_match_the_reference_implementation() {
        // Expected values come from the Python code used for the measurements.
        assert_eq!(pair_row(101, 2129), 6503);
        assert_eq!(pair_row(3462, 102), 506);
    }
}
