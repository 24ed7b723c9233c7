//! Self-attention within each text of a pass.
//!
//! Every sum adds its terms in order, so one sum alone would wait for each addition. Several
//! queries are computed together, whose sums are independent.

use crate::arithmetic::{LANES, softmax};
use crate::words::Word;
use crate::{DIMENSIONS, HEAD_WIDTH};

/// Attention heads, each of which sees 32 of the 384 dimensions.
const HEADS: usize = DIMENSIONS / HEAD_WIDTH;

/// Queries computed together.
const QUERIES: usize = 4;

/// One head's part of a token's query, key, value or output.
type Part = [f32; HEAD_WIDTH];

/// A token's query, key and value, each split by head.
type Token = [[Part; HEADS]; 3];

/// Buffers for one attention head.
#[derive(Debug, Default)]
pub(crate) struct Attention {
    /// The head's keys by dimension: 16 tokens' values of one dimension side by side.
    keys: Vec<[[f32; LANES]; HEAD_WIDTH]>,
    /// The head's value of each token.
    values: Vec<Part>,
    /// Each query's scores, in blocks like the keys.
    scores: [Vec<[f32; LANES]>; QUERIES],
}

impl Attention {
    /// Mixes each text's values by its attention. `rows` are query, key and value side by side;
    /// `mixed` receives as many rows of 384.
    #[inline(always)]
    pub(crate) fn mix(&mut self, texts: &[Vec<Word>], rows: &[f32], mixed: &mut [f32]) {
        let mut tokens: &[Token] = rows.as_chunks().0.as_chunks().0.as_chunks().0;
        let mut mixed: &mut [[Part; HEADS]] = mixed.as_chunks_mut().0.as_chunks_mut().0;
        for words in texts {
            let text = tokens.split_off(..words.len()).unwrap_or_default();
            let out = mixed.split_off_mut(..words.len()).unwrap_or_default();
            for head in 0..HEADS {
                self.head(text, head, out);
            }
        }
    }

    #[inline(always)]
    fn head(&mut self, text: &[Token], head: usize, out: &mut [[Part; HEADS]]) {
        self.gather(text, head);
        for (tokens, out) in text.chunks(QUERIES).zip(out.chunks_mut(QUERIES)) {
            // The last group is filled up with zeros, whose results are not used.
            let mut queries = [&[0.0; HEAD_WIDTH]; QUERIES];
            for (query, [parts, _, _]) in queries.iter_mut().zip(tokens) {
                *query = parts.get(head).unwrap_or(query);
            }
            self.score(queries);
            for scores in &mut self.scores {
                softmax(scores, text.len());
            }
            for (out, mixed) in out.iter_mut().zip(self.weighted_values()) {
                if let Some(out) = out.get_mut(head) {
                    *out = mixed;
                }
            }
        }
    }

    /// Copies the head's keys and values.
    #[inline(always)]
    fn gather(&mut self, text: &[Token], head: usize) {
        let blocks = text.len().div_ceil(LANES);
        self.keys.clear();
        self.keys.resize(blocks, [[0.0; LANES]; HEAD_WIDTH]);
        for (block, tokens) in self.keys.iter_mut().zip(text.chunks(LANES)) {
            let keys = tokens.iter().filter_map(|[_, keys, _]| keys.get(head));
            for (at, key) in keys.enumerate() {
                for (column, value) in block.iter_mut().zip(key) {
                    if let Some(place) = column.get_mut(at) {
                        *place = *value;
                    }
                }
            }
        }
        self.values.clear();
        let values = text.iter().filter_map(|[_, _, values]| values.get(head));
        self.values.extend(values);
        for scores in &mut self.scores {
            scores.resize(blocks, [0.0; LANES]);
        }
    }

    /// Multiplies the queries with every key.
    #[inline(always)]
    fn score(&mut self, queries: [&Part; QUERIES]) {
        let [a, b, c, d] = queries;
        for (block, keys) in self.keys.iter().enumerate() {
            let totals = weighted_sums([a, b, c, d], keys);
            for (scores, totals) in self.scores.iter_mut().zip(totals) {
                if let Some(scores) = scores.get_mut(block) {
                    *scores = totals;
                }
            }
        }
    }

    /// Sums the values, weighted by each query's scores.
    #[inline(always)]
    fn weighted_values(&self) -> [Part; QUERIES] {
        let shares = self.scores.each_ref().map(|scores| scores.as_flattened());
        weighted_sums(shares, &self.values)
    }
}

/// Sums `rows` once for each of the lists of weights.
#[inline(always)]
fn weighted_sums<const WIDTH: usize>(
    weights: [&[f32]; QUERIES],
    rows: &[[f32; WIDTH]],
) -> [[f32; WIDTH]; QUERIES] {
    let [a, b, c, d] = weights;
    // Separate variables, because the compiler does not vectorise a loop over the queries.
    let mut total_a = [0.0; WIDTH];
    let mut total_b = [0.0; WIDTH];
    let mut total_c = [0.0; WIDTH];
    let mut total_d = [0.0; WIDTH];
    for ((((row, a), b), c), d) in rows.iter().zip(a).zip(b).zip(c).zip(d) {
        add_scaled(&mut total_a, *a, row);
        add_scaled(&mut total_b, *b, row);
        add_scaled(&mut total_c, *c, row);
        add_scaled(&mut total_d, *d, row);
    }
    [total_a, total_b, total_c, total_d]
}

#[inline(always)]
fn add_scaled<const WIDTH: usize>(totals: &mut [f32; WIDTH], weight: f32, row: &[f32; WIDTH]) {
    for (total, value) in totals.iter_mut().zip(row) {
        *total += weight * value;
    }
}
