//! The forward pass: turns token ids into one vector per text.
//!
//! The texts of a batch are concatenated without padding, and attention stays within each
//! text. A text's vector therefore does not depend on the rest of the batch.

use crate::arithmetic::{add_and_normalise, gelu, normalise, quantise, softmax, to_unit};
use crate::kernel::{Kernel, Work};
use crate::model::{Dense, Layer, Model, Norm, PANEL};
use crate::vector::Embedding;
use crate::{DIMENSIONS, HEAD_WIDTH};

/// Attention heads, each of which sees 32 of the 384 dimensions.
const HEADS: usize = DIMENSIONS / HEAD_WIDTH;

/// Scores computed at once, so that their sums stay in registers.
const SCORES: usize = 16;

/// Buffers reused across forward passes. They grow to fit the largest batch.
#[derive(Debug, Default)]
pub(crate) struct Scratch {
    hidden: Vec<f32>,
    wide: Vec<f32>,
    narrow: Vec<f32>,
    quantised: Quantised,
    attention: Attention,
}

impl Scratch {
    /// The output vector of each token of the last pass, not normalized.
    pub(crate) fn tokens(&self) -> &[[f32; DIMENSIONS]] {
        self.hidden.as_chunks().0
    }
}

impl Model {
    /// Embeds `texts`, given as token ids. Each text must be non-empty, use only this model's ids
    /// and fit its maximum sequence length.
    pub(crate) fn forward(
        &self,
        kernel: Kernel,
        texts: &[Vec<u32>],
        scratch: &mut Scratch,
    ) -> Vec<Embedding> {
        kernel.run(Pass {
            model: self,
            kernel,
            texts,
            scratch,
        })
    }
}

/// One pass over some texts.
struct Pass<'a> {
    model: &'a Model,
    kernel: Kernel,
    texts: &'a [Vec<u32>],
    scratch: &'a mut Scratch,
}

impl Work for Pass<'_> {
    type Output = Vec<Embedding>;

    #[inline(always)]
    fn compute(mut self) -> Vec<Embedding> {
        let rows: usize = self.texts.iter().map(Vec::len).sum();
        resize(&mut self.scratch.hidden, rows * DIMENSIONS);
        resize(&mut self.scratch.narrow, rows * DIMENSIONS);
        self.embed();
        for layer in &self.model.layers {
            self.layer(layer);
        }
        pool(self.texts, &self.scratch.hidden)
    }
}

impl Pass<'_> {
    /// Computes the input rows: the normalised sum of word, position and type embeddings.
    #[inline(always)]
    fn embed(&mut self) {
        let model = self.model;
        let (words, _) = model.words.as_chunks::<DIMENSIONS>();
        let (positions, _) = model.positions.as_chunks::<DIMENSIONS>();
        let (hidden, _) = self.scratch.hidden.as_chunks_mut::<DIMENSIONS>();
        let tokens = self.texts.iter().flat_map(|ids| ids.iter().zip(positions));
        for (row, (id, position)) in hidden.iter_mut().zip(tokens) {
            let id = *id as usize;
            let (Some(word), Some(scale)) = (words.get(id), model.word_scales.get(id)) else {
                continue;
            };
            for ((value, word), position) in row.iter_mut().zip(word).zip(position) {
                *value = f32::from(word.cast_signed()) * scale + position;
            }
            normalise(row, &model.norm);
        }
    }

    #[inline(always)]
    fn layer(&mut self, layer: &Layer) {
        let Scratch {
            hidden,
            wide,
            narrow,
            quantised,
            attention,
        } = &mut *self.scratch;
        quantised.product(self.kernel, &layer.attention, hidden, wide);
        attention.mix(self.texts, wide, narrow);
        quantised.product(self.kernel, &layer.attention_output, narrow, wide);
        add(hidden, wide, &layer.attention_norm);
        quantised.product(self.kernel, &layer.up, hidden, wide);
        for value in wide.iter_mut() {
            *value = gelu(*value);
        }
        quantised.product(self.kernel, &layer.down, wide, narrow);
        add(hidden, narrow, &layer.norm);
    }
}

/// Adds `other` to `hidden` and normalises each row.
#[inline(always)]
fn add(hidden: &mut [f32], other: &[f32], norm: &Norm) {
    let (hidden, _) = hidden.as_chunks_mut::<DIMENSIONS>();
    let (other, _) = other.as_chunks::<DIMENSIONS>();
    for (row, other) in hidden.iter_mut().zip(other) {
        add_and_normalise(row, other, norm);
    }
}

/// Resizes `values` to `length`. The contents are unspecified.
#[inline(always)]
fn resize(values: &mut Vec<f32>, length: usize) {
    values.resize(length, 0.0);
}

/// Mean-pools each text's rows into a unit vector.
#[inline(always)]
fn pool(texts: &[Vec<u32>], hidden: &[f32]) -> Vec<Embedding> {
    let (mut rest, _) = hidden.as_chunks::<DIMENSIONS>();
    let mut embeddings = Vec::with_capacity(texts.len());
    for ids in texts {
        let (rows, remainder) = rest.split_at_checked(ids.len()).unwrap_or((rest, &[]));
        rest = remainder;
        // The sum is normalised below, so it need not be divided by the row count.
        let mut total = [0.0f32; DIMENSIONS];
        for row in rows {
            for (total, value) in total.iter_mut().zip(row) {
                *total += value;
            }
        }
        to_unit(&mut total);
        embeddings.push(Embedding::from_unit(total));
    }
    embeddings
}

/// Quantised activations and the integer sums made of them.
#[derive(Debug, Default)]
struct Quantised {
    pairs: Vec<i32>,
    steps: Vec<f32>,
    sums: Vec<[i32; PANEL]>,
}

impl Quantised {
    /// `output` becomes `input` times the layer's weights, plus its biases.
    #[inline(always)]
    fn product(&mut self, kernel: Kernel, dense: &Dense, input: &[f32], output: &mut Vec<f32>) {
        let pairs = dense.inputs / 2;
        let rows = input.len() / dense.inputs;
        let outputs = dense.biases.len();
        resize(output, rows * outputs);
        self.pairs.resize(rows * pairs, 0);
        self.steps.resize(rows, 0.0);
        self.sums.resize(rows, [0; PANEL]);
        let all = Rows {
            kernel,
            dense,
            input,
            output,
            pairs: &mut self.pairs,
            steps: &mut self.steps,
            sums: &mut self.sums,
        };
        // On a pool thread, an idle worker can steal half of the rows.
        if rayon::current_thread_index().is_some() {
            let (first, rest) = all.halves();
            rayon::join(|| kernel.run(first), || kernel.run(rest));
        } else {
            all.compute();
        }
    }
}

/// The inputs and output buffers of a dense layer for a range of rows.
struct Rows<'a> {
    kernel: Kernel,
    dense: &'a Dense,
    input: &'a [f32],
    output: &'a mut [f32],
    pairs: &'a mut [i32],
    steps: &'a mut [f32],
    sums: &'a mut [[i32; PANEL]],
}

impl Rows<'_> {
    /// Splits the rows in half.
    fn halves(self) -> (Self, Self) {
        let half = self.steps.len() / 2;
        let inputs = half * self.dense.inputs;
        let outputs = half * self.dense.biases.len();
        // Every buffer is sized for all rows, so no split fails.
        let (input, input_rest) = self.input.split_at_checked(inputs).unwrap_or_default();
        let output = self.output.split_at_mut_checked(outputs);
        let (output, output_rest) = output.unwrap_or_default();
        let pairs = self.pairs.split_at_mut_checked(inputs / 2);
        let (pairs, pairs_rest) = pairs.unwrap_or_default();
        let (steps, steps_rest) = self.steps.split_at_mut_checked(half).unwrap_or_default();
        let (sums, sums_rest) = self.sums.split_at_mut_checked(half).unwrap_or_default();
        let kernel = self.kernel;
        let dense = self.dense;
        let first = Self {
            kernel,
            dense,
            input,
            output,
            pairs,
            steps,
            sums,
        };
        let rest = Self {
            kernel,
            dense,
            input: input_rest,
            output: output_rest,
            pairs: pairs_rest,
            steps: steps_rest,
            sums: sums_rest,
        };
        (first, rest)
    }
}

impl Work for Rows<'_> {
    type Output = ();

    #[inline(always)]
    fn compute(self) {
        let Rows {
            dense,
            pairs,
            steps,
            sums,
            ..
        } = self;
        let packed = pairs.chunks_exact_mut(dense.inputs / 2).zip(&mut *steps);
        for (row, (pairs, step)) in self.input.chunks_exact(dense.inputs).zip(packed) {
            *step = quantise(row, &dense.factors, pairs);
        }
        let (scales, _) = dense.scales.as_chunks::<PANEL>();
        let (biases, _) = dense.biases.as_chunks::<PANEL>();
        let (blocks, _) = self.output.as_chunks_mut::<PANEL>();
        let panels_per_row = dense.biases.len() / PANEL;
        let panels = dense.weights.chunks_exact(dense.inputs * PANEL);
        for (at, (panel, (scales, biases))) in panels.zip(scales.iter().zip(biases)).enumerate() {
            self.kernel.panel(pairs, panel, sums);
            let blocks = blocks.iter_mut().skip(at).step_by(panels_per_row);
            for (block, (sums, step)) in blocks.zip(sums.iter().zip(&*steps)) {
                let values = sums.iter().zip(scales.iter().zip(biases));
                for (value, (sum, (scale, bias))) in block.iter_mut().zip(values) {
                    *value = *sum as f32 * (step * scale) + bias;
                }
            }
        }
    }
}

/// Buffers for one attention head.
#[derive(Debug, Default)]
struct Attention {
    /// The head's keys by dimension: 16 tokens' values of one dimension side by side.
    keys: Vec<[[f32; SCORES]; HEAD_WIDTH]>,
    scores: Vec<[f32; SCORES]>,
}

impl Attention {
    /// Mixes each text's values by its attention. `rows` are query, key and value side by side;
    /// `mixed` receives as many rows of 384.
    #[inline(always)]
    fn mix(&mut self, texts: &[Vec<u32>], rows: &[f32], mixed: &mut [f32]) {
        let (mut rows, _) = rows.as_chunks::<HEAD_WIDTH>();
        let (mut mixed, _) = mixed.as_chunks_mut::<HEAD_WIDTH>();
        for ids in texts {
            let tokens = ids.len();
            let Some((text, remainder)) = rows.split_at_checked(tokens * 3 * HEADS) else {
                return;
            };
            let Some((out, out_rest)) = mixed.split_at_mut_checked(tokens * HEADS) else {
                return;
            };
            for head in 0..HEADS {
                self.head(text, out, head, tokens);
            }
            rows = remainder;
            mixed = out_rest;
        }
    }

    #[inline(always)]
    fn head(
        &mut self,
        text: &[[f32; HEAD_WIDTH]],
        out: &mut [[f32; HEAD_WIDTH]],
        head: usize,
        tokens: usize,
    ) {
        let part = |at: usize| text.iter().skip(at * HEADS + head).step_by(3 * HEADS);
        self.gather_keys(part(1), tokens);
        self.scores.resize(self.keys.len(), [0.0; SCORES]);
        for (query, out) in part(0).zip(out.iter_mut().skip(head).step_by(HEADS)) {
            for (scores, keys) in self.scores.iter_mut().zip(&self.keys) {
                let mut totals = [0.0f32; SCORES];
                for (value, keys) in query.iter().zip(keys) {
                    for (total, key) in totals.iter_mut().zip(keys) {
                        *total += value * key;
                    }
                }
                *scores = totals;
            }
            let scores = self.scores.as_flattened_mut();
            let (scores, _) = scores.split_at_mut_checked(tokens).unwrap_or_default();
            softmax(scores);
            let mut totals = [0.0f32; HEAD_WIDTH];
            for (share, value) in scores.iter().zip(part(2)) {
                for (total, value) in totals.iter_mut().zip(value) {
                    *total += share * value;
                }
            }
            *out = totals;
        }
    }

    #[inline(always)]
    fn gather_keys<'a>(
        &mut self,
        mut keys: impl Iterator<Item = &'a [f32; HEAD_WIDTH]>,
        tokens: usize,
    ) {
        self.keys.clear();
        self.keys
            .resize(tokens.div_ceil(SCORES), [[0.0; SCORES]; HEAD_WIDTH]);
        for block in &mut self.keys {
            for (at, key) in keys.by_ref().take(SCORES).enumerate() {
                for (column, value) in block.iter_mut().zip(key) {
                    if let Some(place) = column.get_mut(at) {
                        *place = *value;
                    }
                }
            }
        }
    }
}
