//! The packed model: one file of int8 weights, made from the published float weights.
//!
//! Packing is plain arithmetic in a fixed order, so the same weights give the same bytes on any
//! machine, and the file's digest can be pinned. All numbers are little-endian:
//!
//! ```text
//! magic     8 bytes `kgmodel\n`
//! header    u32: version, hidden, layers, intermediate, positions, words, bytes of vocabulary
//! vocabulary, as published
//! words     f32 scale of each row, then int8 rows
//! positions f32 rows, the type embedding of a first sentence already added
//! norm      f32 weights, f32 biases
//! layers    query+key+value, attention output, norm, up, down, norm
//! trailer   sha256 of everything before it
//! ```
//!
//! A dense layer is f32 factors of its inputs, f32 scales and f32 biases of its outputs, then int8
//! weights in panels of 16 outputs: within a panel, input pair by input pair, each output's two
//! weights. That is the order in which the kernels read them, so loading copies and never
//! rearranges.
//!
//! The factors move outliers from weights to activations. A few inputs have very large weights,
//! which would make int8 coarse for all. Each input's weights are divided by the square root of
//! their maximum, and the 13-bit activation is multiplied by it. On the golden texts this raises
//! the worst cosine to the float vectors from .9964 to .9988. Source: SmoothQuant (Xiao et al.
//! 2023), reversed, using only the weights' range, at half strength.

use sha2::{Digest, Sha256};

use crate::error::Error;
use crate::model::{Dimensions, MAGIC, PANEL, VERSION};
use crate::safetensors::Weights;
use crate::tokenizer::Tokenizer;
use crate::{DIMENSIONS, HEAD_WIDTH};

/// The largest int8 weight. -128 is never used, so that a weight's negation is a weight.
const WEIGHT_MAX: f32 = 127.0;

/// Packs any BERT encoder of 384 dimensions and heads of 32: its `model.safetensors` and the text
/// of its `vocab.txt` or `tokenizer.json`. The same input gives the same bytes everywhere. Takes about 0.2 s for
/// all-MiniLM-L6-v2, whose result is 23 MB.
///
/// # Errors
/// [`Error::Weights`], [`Error::Tensor`], [`Error::Vocabulary`] or [`Error::Dimension`] when the
/// input is not such a model.
pub fn pack(safetensors: &[u8], vocab: &str) -> Result<Vec<u8>, Error> {
    let weights = Weights::parse(safetensors)?;
    let dimensions = measure(&weights, vocab)?;
    let mut out = Packing::begin(&dimensions, vocab);
    embeddings(&weights, &dimensions, &mut out)?;
    for layer in 0..dimensions.layers {
        encoder_layer(&weights, &dimensions, layer, &mut out)?;
    }
    Ok(out.finish())
}

/// Refuses `bytes` whose SHA-256 is not `pinned`.
pub(crate) fn check_digest(
    what: &'static str,
    bytes: &[u8],
    pinned: &'static str,
) -> Result<(), Error> {
    let found = hex::encode(Sha256::digest(bytes));
    if found == pinned {
        return Ok(());
    }
    Err(Error::NotPinned {
        what,
        found,
        pinned,
    })
}

fn measure(weights: &Weights<'_>, vocab: &str) -> Result<Dimensions, Error> {
    let words = weights.rows("embeddings.word_embeddings.weight")?;
    let tokens_max = Tokenizer::parse(vocab, words)?.tokens_max();
    let layers = (0..)
        .take_while(|layer| weights.has(&layer_tensor(*layer, "attention.self.query.weight")))
        .count();
    let dimensions = Dimensions {
        layers,
        intermediate: weights.rows(&layer_tensor(0, "intermediate.dense.weight"))?,
        positions: weights
            .rows("embeddings.position_embeddings.weight")?
            .min(tokens_max),
        words,
        vocabulary_bytes: vocab.len(),
    };
    dimensions.check()?;
    Ok(dimensions)
}

fn layer_tensor(layer: usize, name: &str) -> String {
    format!("encoder.layer.{layer}.{name}")
}

fn embeddings(
    weights: &Weights<'_>,
    dimensions: &Dimensions,
    out: &mut Packing,
) -> Result<(), Error> {
    let words = weights.floats(
        "embeddings.word_embeddings.weight",
        &[dimensions.words, DIMENSIONS],
    )?;
    let (words, _) = words.as_chunks::<DIMENSIONS>();
    let scales: Vec<f32> = words.iter().map(|row| scale(row)).collect();
    out.floats(scales.iter().copied());
    for (row, scale) in words.iter().zip(&scales) {
        out.bytes
            .extend(row.iter().map(|value| int8(*value, *scale)));
    }
    let name = "embeddings.position_embeddings.weight";
    let positions = weights.floats(name, &[weights.rows(name)?, DIMENSIONS])?;
    let name = "embeddings.token_type_embeddings.weight";
    let types = weights.floats(name, &[weights.rows(name)?, DIMENSIONS])?;
    let (positions, _) = positions.as_chunks::<DIMENSIONS>();
    for row in positions.iter().take(dimensions.positions) {
        out.floats(
            row.iter()
                .zip(&types)
                .map(|(position, kind)| position + kind),
        );
    }
    norm(weights, "embeddings.LayerNorm", out)
}

fn encoder_layer(
    weights: &Weights<'_>,
    dimensions: &Dimensions,
    layer: usize,
    out: &mut Packing,
) -> Result<(), Error> {
    let wide = dimensions.intermediate;
    let read = |name: &str, inputs: usize, outputs: usize| {
        Dense::read(weights, &layer_tensor(layer, name), inputs, outputs)
    };
    // Attention scores are divided by sqrt(head width). That is linear in the query, so it is
    // folded into the query weights here.
    let query = read("attention.self.query", DIMENSIONS, DIMENSIONS)?
        .scaled(1.0 / (HEAD_WIDTH as f32).sqrt());
    let key = read("attention.self.key", DIMENSIONS, DIMENSIONS)?;
    let value = read("attention.self.value", DIMENSIONS, DIMENSIONS)?;
    out.dense(&query.concat(key).concat(value));
    out.dense(&read("attention.output.dense", DIMENSIONS, DIMENSIONS)?);
    norm(
        weights,
        &layer_tensor(layer, "attention.output.LayerNorm"),
        out,
    )?;
    out.dense(&read("intermediate.dense", DIMENSIONS, wide)?);
    out.dense(&read("output.dense", wide, DIMENSIONS)?);
    norm(weights, &layer_tensor(layer, "output.LayerNorm"), out)
}

fn norm(weights: &Weights<'_>, name: &str, out: &mut Packing) -> Result<(), Error> {
    for part in ["weight", "bias"] {
        out.floats(weights.floats(&format!("{name}.{part}"), &[DIMENSIONS])?);
    }
    Ok(())
}

/// A dense layer in floats: one row of `inputs` weights for each output.
struct Dense {
    inputs: usize,
    weights: Vec<f32>,
    biases: Vec<f32>,
}

impl Dense {
    fn read(
        weights: &Weights<'_>,
        name: &str,
        inputs: usize,
        outputs: usize,
    ) -> Result<Dense, Error> {
        Ok(Dense {
            inputs,
            weights: weights.floats(&format!("{name}.weight"), &[outputs, inputs])?,
            biases: weights.floats(&format!("{name}.bias"), &[outputs])?,
        })
    }

    fn scaled(mut self, factor: f32) -> Dense {
        let values = self.weights.iter_mut().chain(&mut self.biases);
        values.for_each(|value| *value *= factor);
        self
    }

    /// Returns the square root of each input's largest weight magnitude, or 1 if all are zero.
    fn factors(&self) -> Vec<f32> {
        let mut largest = vec![0.0f32; self.inputs];
        for row in self.weights.chunks_exact(self.inputs) {
            for (largest, weight) in largest.iter_mut().zip(row) {
                *largest = largest.max(weight.abs());
            }
        }
        let root = |largest: f32| if largest > 0.0 { largest.sqrt() } else { 1.0 };
        largest.into_iter().map(root).collect()
    }

    fn concat(mut self, other: Dense) -> Dense {
        self.weights.extend(other.weights);
        self.biases.extend(other.biases);
        self
    }
}

/// Returns the int8 scale that maps a row's largest magnitude to 127; 0 for a zero row.
fn scale(row: &[f32]) -> f32 {
    row.iter().fold(0.0f32, |max, value| max.max(value.abs())) / WEIGHT_MAX
}

/// The nearest int8 multiple of `scale`, as its two's complement byte.
fn int8(value: f32, scale: f32) -> u8 {
    if scale == 0.0 {
        return 0;
    }
    let steps = (value / scale).round().clamp(-WEIGHT_MAX, WEIGHT_MAX);
    (steps as i8).cast_unsigned()
}

/// The file being written.
struct Packing {
    bytes: Vec<u8>,
}

impl Packing {
    fn begin(dimensions: &Dimensions, vocab: &str) -> Packing {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(VERSION.to_le_bytes());
        for number in dimensions.header() {
            bytes.extend(number.to_le_bytes());
        }
        bytes.extend(vocab.as_bytes());
        Packing { bytes }
    }

    fn floats(&mut self, values: impl IntoIterator<Item = f32>) {
        let bytes = values.into_iter().flat_map(f32::to_le_bytes);
        self.bytes.extend(bytes);
    }

    fn dense(&mut self, dense: &Dense) {
        let factors = dense.factors();
        self.floats(factors.iter().copied());
        let divided = dense.weights.iter().zip(factors.iter().cycle());
        let divided: Vec<f32> = divided.map(|(weight, factor)| weight / factor).collect();
        let rows: Vec<&[f32]> = divided.chunks_exact(dense.inputs).collect();
        let scales: Vec<f32> = rows.iter().map(|row| scale(row)).collect();
        self.floats(scales.iter().copied());
        self.floats(dense.biases.iter().copied());
        for (rows, scales) in rows.chunks(PANEL).zip(scales.chunks(PANEL)) {
            let mut pairs: Vec<_> = rows
                .iter()
                .map(|row| row.as_chunks::<2>().0.iter())
                .collect();
            for _ in 0..dense.inputs / 2 {
                for (pairs, scale) in pairs.iter_mut().zip(scales) {
                    let pair = pairs.next().map_or(&[][..], |pair| pair);
                    self.bytes
                        .extend(pair.iter().map(|value| int8(*value, *scale)));
                }
            }
        }
    }

    fn finish(mut self) -> Vec<u8> {
        let digest = Sha256::digest(&self.bytes);
        self.bytes.extend(digest);
        self.bytes
    }
}
