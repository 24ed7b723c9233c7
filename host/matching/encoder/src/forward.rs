//! The forward pass: turns word embeddings into one vector per text.
//!
//! The texts of a batch are concatenated without padding, and attention stays within each
//! text. A text's vector therefore does not depend on the rest of the batch.

use crate::DIMENSIONS;
use crate::arithmetic::{add_and_normalise, gelu, normalise, quantise, to_unit};
use crate::attention::Attention;
use crate::kernel::{Kernel, Pair, Panels};
use crate::model::{Dense, Layer, Model, Norm, PANEL};
use crate::vector::Embedding;
use crate::words::Word;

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
    /// Embeds `texts`. Each text must be non-empty, and fit this model's maximum sequence length.
    pub(crate) fn forward(
        &self,
        kernel: Kernel,
        texts: &[Vec<Word>],
        scratch: &mut Scratch,
    ) -> Vec<Embedding> {
        let pass = Pass {
            model: self,
            kernel,
            texts,
            scratch,
        };
        kernel.run(
            #[inline(always)]
            || pass.compute(),
        )
    }
}

/// One pass over some texts.
struct Pass<'a> {
    model: &'a Model,
    kernel: Kernel,
    texts: &'a [Vec<Word>],
    scratch: &'a mut Scratch,
}

impl Pass<'_> {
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

    /// Computes the input rows: the normalised sum of word, position and type embeddings.
    #[inline(always)]
    fn embed(&mut self) {
        let model = self.model;
        let (positions, _) = model.positions.as_chunks::<DIMENSIONS>();
        let (hidden, _) = self.scratch.hidden.as_chunks_mut::<DIMENSIONS>();
        let tokens = self
            .texts
            .iter()
            .flat_map(|words| words.iter().zip(positions));
        for (row, (word, position)) in hidden.iter_mut().zip(tokens) {
            for ((value, steps), position) in row.iter_mut().zip(&word.values).zip(position) {
                *value = f32::from(steps.cast_signed()) * word.scale + position;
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
fn pool(texts: &[Vec<Word>], hidden: &[f32]) -> Vec<Embedding> {
    let (mut rest, _) = hidden.as_chunks::<DIMENSIONS>();
    let mut embeddings = Vec::with_capacity(texts.len());
    for words in texts {
        let (rows, remainder) = rest.split_at_checked(words.len()).unwrap_or((rest, &[]));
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
    pairs: Vec<Pair>,
    steps: Vec<f32>,
    sums: [Vec<[i32; PANEL]>; 2],
}

impl Quantised {
    /// `output` becomes `input` times the layer's weights, plus its biases.
    #[inline(always)]
    fn product(&mut self, kernel: Kernel, dense: &Dense, input: &[f32], output: &mut Vec<f32>) {
        let pairs = dense.inputs / 2;
        let rows = input.len() / dense.inputs;
        let outputs = dense.biases.len();
        resize(output, rows * outputs);
        self.pairs.resize(rows * pairs, [0; 2]);
        self.steps.resize(rows, 0.0);
        for sums in &mut self.sums {
            sums.resize(rows, [0; PANEL]);
        }
        let packed = self.pairs.chunks_exact_mut(pairs).zip(&mut self.steps);
        for (row, (pairs, step)) in input.chunks_exact(dense.inputs).zip(packed) {
            *step = quantise(row, &dense.factors, pairs.as_flattened_mut());
        }
        let panel_bytes = dense.inputs * PANEL;
        for (at, weights) in dense.weights.chunks(2 * panel_bytes).enumerate() {
            kernel.multiply(Panels {
                activations: &self.pairs,
                weights: weights
                    .split_at_checked(panel_bytes)
                    .unwrap_or_default()
                    .into(),
                sums: self.sums.each_mut().map(Vec::as_mut_slice),
            });
            for (panel, sums) in (2 * at..).zip(&self.sums) {
                dequantise(dense, panel, sums, &self.steps, output);
            }
        }
    }
}

/// Converts one panel's sums to its 16 columns of `output`. Does nothing beyond the last panel.
#[inline(always)]
fn dequantise(
    dense: &Dense,
    panel: usize,
    sums: &[[i32; PANEL]],
    steps: &[f32],
    output: &mut [f32],
) {
    let (scales, _) = dense.scales.as_chunks::<PANEL>();
    let (biases, _) = dense.biases.as_chunks::<PANEL>();
    let rows = output
        .as_chunks_mut::<PANEL>()
        .0
        .chunks_exact_mut(biases.len());
    let (Some(&scales), Some(&biases)) = (scales.get(panel), biases.get(panel)) else {
        return;
    };
    for (row, (&sums, step)) in rows.zip(sums.iter().zip(steps)) {
        let mut values = biases;
        for (value, (sum, scale)) in values.iter_mut().zip(sums.into_iter().zip(scales)) {
            *value += sum as f32 * (step * scale);
        }
        if let Some(block) = row.get_mut(panel) {
            *block = values;
        }
    }
}
