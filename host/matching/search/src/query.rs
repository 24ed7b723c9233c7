//! A query's terms, looked up in every block.

use crate::block::Block;
use crate::dictionary::{Dictionary, Hash};
use crate::postings::{Corpus, Span};
use crate::words::words;
use std::ops::Range;
use std::sync::Arc;

/// Maximum distinct words looked up per question; later ones are ignored. This bounds the
/// cost of a query, and an encoder reads no more of a text either.
pub const QUESTION_WORDS_MAX: usize = 512;

/// The lexical part of a query.
pub(crate) struct QueryTerms {
    /// Sorted and deduplicated, which fixes the summation order.
    words: Vec<QueryTerm>,
    /// The postings of each word in each block, grouped by block.
    spans: Vec<Span>,
    corpus: Corpus,
    /// Sum of the IDF of all words, including those that occur in no text.
    rarity_total: f32,
    /// Positions of the words that many texts have, the commonest first.
    common: Vec<usize>,
    /// How many of the common words are skipped when scoring blocks.
    left_out: usize,
    /// Upper bound on the score that the skipped words can add.
    skipped_score_max: f32,
}

struct QueryTerm {
    rarity: f32,
    is_left_out: bool,
}

/// A word is common if it occurs in one of this many texts. Skipping rarer words does not pay.
const COMMON_SHARE: u64 = 4;

/// Share of the threshold that skipped words may contribute. Measured: with a larger share,
/// rescoring costs as much as skipping saves.
const LEFT_OUT_SHARE: f32 = 0.125;

/// Bound on the relative error from summing up to 512 values in a different order. Three
/// times 512 roundings of 2^-24 come to 0.0001.
const ROUNDING: f32 = 0.001;

impl QueryTerms {
    /// Looks up the words of `text`. `spans` is a reused buffer.
    pub(crate) fn new(
        text: &str,
        blocks: &[Arc<Block>],
        corpus: Corpus,
        mut spans: Vec<Span>,
    ) -> Self {
        let mut terms = distinct(text);
        terms.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        spans.clear();
        let mut containing = vec![0u64; terms.len()];
        for block in blocks {
            for ((word, hash), containing) in terms.iter().zip(&mut containing) {
                let span = block.postings.find(word, *hash);
                *containing += u64::from(span.len());
                spans.push(span);
            }
        }
        let texts: usize = blocks.iter().map(|block| block.document_count()).sum();
        let is_common = |at: &usize| {
            let containing = containing.get(*at).copied().unwrap_or(0);
            containing * COMMON_SHARE >= texts as u64 && containing > 0
        };
        let mut common: Vec<usize> = (0..terms.len()).filter(is_common).collect();
        common.sort_by_key(|at| containing.get(*at).map(|containing| u64::MAX - containing));
        let words: Vec<QueryTerm> = containing
            .into_iter()
            .map(|containing| QueryTerm {
                rarity: corpus.rarity(containing),
                is_left_out: false,
            })
            .collect();
        Self {
            spans,
            corpus,
            rarity_total: words.iter().map(|term| term.rarity).sum(),
            words,
            common,
            left_out: 0,
            skipped_score_max: 0.0,
        }
    }

    /// Skips common words in the remaining blocks while their combined score stays far below
    /// `threshold`, which avoids reading their long postings. The threshold must not decrease
    /// between calls. Source: Turtle and Flood, "Query evaluation: strategies and
    /// optimizations", 1995 (MaxScore).
    pub(crate) fn leave_out(&mut self, threshold: f32) {
        while let Some(at) = self.common.get(self.left_out) {
            let Some(term) = self.words.get_mut(*at) else {
                return;
            };
            let most = self.skipped_score_max + term.rarity * Corpus::WEIGHT_MAX;
            if most > threshold * LEFT_OUT_SHARE {
                return;
            }
            term.is_left_out = true;
            self.left_out += 1;
            self.skipped_score_max = most;
        }
    }

    /// Whether [`QueryTerms::score`] skips words, so that its scores only select candidates.
    pub(crate) fn is_partial(&self) -> bool {
        self.left_out > 0
    }

    /// Converts a threshold on full scores into one on the partial scores of [`QueryTerms::score`].
    pub(crate) fn partial(&self, threshold: f32) -> f32 {
        if self.is_partial() {
            threshold * (1.0 - ROUNDING) - self.skipped_score_max * (1.0 + ROUNDING)
        } else {
            threshold
        }
    }

    /// Scores all texts of a block, without the skipped words. Leaves `scores` empty if no text
    /// contains any of the other words.
    pub(crate) fn score(&self, number: usize, block: &Block, scores: &mut Vec<f32>) {
        let both = self.words.iter().zip(self.spans(number));
        let read = both.filter(|(term, span)| span.len() > 0 && !term.is_left_out);
        let mut read = read.peekable();
        scores.clear();
        if read.peek().is_some() {
            scores.resize(block.document_count(), 0.0);
        }
        for (term, span) in read {
            let postings = &block.postings;
            postings.add_scores(*span, term.rarity, &self.corpus, scores);
        }
    }

    /// Scores a range of a block's texts with all words.
    pub(crate) fn score_within(
        &self,
        number: usize,
        block: &Block,
        texts: Range<usize>,
        scores: &mut Vec<f32>,
    ) {
        scores.clear();
        scores.resize(texts.len(), 0.0);
        for (term, span) in self.words.iter().zip(self.spans(number)) {
            let word = (*span, term.rarity);
            let postings = &block.postings;
            postings.add_scores_within(word, texts.clone(), &self.corpus, scores);
        }
    }

    /// Returns the IDF-weighted share of the query's words that a text contains, 0.0 to 1.0.
    pub(crate) fn coverage(&self, number: usize, block: &Block, text: usize) -> f32 {
        let both = self.words.iter().zip(self.spans(number));
        let shared = both.filter(|(_, span)| block.postings.has(**span, text));
        let rarity: f32 = shared.map(|(term, _)| term.rarity).sum();
        if self.rarity_total > 0.0 {
            (rarity / self.rarity_total).min(1.0)
        } else {
            0.0
        }
    }

    /// Returns the buffer for reuse.
    pub(crate) fn into_spans(self) -> Vec<Span> {
        self.spans
    }

    fn spans(&self, number: usize) -> &[Span] {
        let start = number * self.words.len();
        let spans = self.spans.get(start..start + self.words.len());
        spans.unwrap_or_default()
    }
}

/// The first distinct words of a text.
fn distinct(text: &str) -> Vec<(String, Hash)> {
    let mut seen = Dictionary::default();
    let mut distinct = Vec::new();
    for word in words(text) {
        let hash = Hash::of(&word);
        if seen.intern(&word, hash) as usize == distinct.len() {
            distinct.push((word.into_owned(), hash));
            if distinct.len() == QUESTION_WORDS_MAX {
                break;
            }
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::block::{Source, build};
    use crate::document::{AgentDoc, SkillDoc};

    #[test]
    fn words_are_deduplicated_and_capped() {
        let words = |text: &str| {
            let words = distinct(text).into_iter().map(|(word, _)| word);
            words.collect::<Vec<_>>()
        };
        assert_eq!(words("b a B, c a"), ["b", "a", "c"]);
        let many: String = (0..2000).map(|n| format!("w{n} ")).collect();
        assert_eq!(words(&many).len(), QUESTION_WORDS_MAX);
        assert!(words("?! ...").is_empty());
    }

    #[test]
    fn a_common_word_is_skipped_but_counts_in_the_full_score() {
        let agent = |(at, text): (usize, &&str)| AgentDoc {
            agent: format!("{at}").into(),
            availability: Arc::new(true),
            skills: vec![SkillDoc {
                name: String::new(),
                taught: String::new(),
                text: (*text).to_owned(),
                vectors: Vec::new(),
            }],
        };
        let texts = ["the zebra", "the horse", "the cow", "the pig"];
        let agents = texts.iter().enumerate().map(agent).map(Source::New);
        let blocks = build(agents.collect());
        let corpus = Corpus::new(4, 8);
        let mut question = QueryTerms::new("the zebra", &blocks, corpus, Vec::new());
        let mut full = Vec::new();
        let mut partial = Vec::new();
        let mut again = Vec::new();
        question.score(0, &blocks[0], &mut full);
        question.leave_out(0.0);
        assert!(!question.is_partial());
        question.leave_out(4.0);
        assert!(question.is_partial());
        question.score(0, &blocks[0], &mut partial);
        question.score_within(0, &blocks[0], 0..4, &mut again);
        assert_eq!(full, again);
        assert!(partial[1] == 0.0 && full[1] > 0.0);
        assert!(partial[0] < full[0] && partial[0] > question.partial(full[0]));
        question.score_within(0, &blocks[0], 2..3, &mut again);
        assert_eq!(again, full[2..3]);
    }
}
