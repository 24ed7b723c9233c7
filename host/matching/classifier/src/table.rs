//! The built-in static embedding table: a vocabulary and one vector per word piece.
//!
//! A text's vector is the normalized sum of its pieces' rows. `table/README.md` describes how
//! the rows were generated.

use std::sync::{Arc, OnceLock};

use kgents_encoder::WordPiece;
use sha2::{Digest, Sha256};

use crate::bag::Bag;
use crate::error::Error;
use crate::simd;
use crate::tables::WORDS_DIMENSIONS;

static ROWS: &[u8] = include_bytes!("../table/static64.bin");
static VOCABULARY: &str = include_str!("../table/vocab.txt");
static BACKGROUND: &str = include_str!("../table/background.txt");

/// The magic bytes of `static64.bin`: format name and version.
const MAGIC: &[u8; 8] = b"KGST1\0\0\0";

/// Size of the header: magic, row count and dimensions.
const HEADER_BYTES: usize = 16;

/// The static encoder. Immutable, so shared by all models.
#[derive(Debug)]
pub struct Table {
    pieces: WordPiece,
    /// Quantized values of each row. They stay in the executable, whose pages processes share.
    steps: &'static [[i8; WORDS_DIMENSIONS]],
    /// Scale of each row.
    scales: Vec<f32>,
    background: Vec<String>,
    digest: [u8; 32],
}

impl Table {
    /// Returns the built-in table, parsed on first use.
    ///
    /// # Errors
    /// [`Error::Table`] if a built-in file is invalid, which the tests rule out.
    pub fn shipped() -> Result<Arc<Table>, Error> {
        static SHIPPED: OnceLock<Result<Arc<Table>, Error>> = OnceLock::new();
        SHIPPED
            .get_or_init(|| Table::parse(ROWS, VOCABULARY, BACKGROUND).map(Arc::new))
            .clone()
    }

    /// Parses a table from its rows (`static64.bin`), vocabulary (`vocab.txt`) and generic
    /// requests (`background.txt`, one per line).
    ///
    /// # Errors
    /// [`Error::Table`], naming the file, if one is invalid or the files do not match.
    pub fn parse(rows: &'static [u8], vocabulary: &str, background: &str) -> Result<Table, Error> {
        let damaged = |problem: String| Error::Table {
            part: "static64.bin",
            problem,
        };
        let count = header(rows).map_err(damaged)?;
        let pieces = WordPiece::parse(vocabulary).map_err(|error| Error::Table {
            part: "vocab.txt",
            problem: format!("is invalid: {error}"),
        })?;
        if pieces.len() != count {
            let problem = format!("has {} tokens for {count} rows", pieces.len());
            let part = "vocab.txt";
            return Err(Error::Table { part, problem });
        }
        let body = rows.get(HEADER_BYTES..).unwrap_or_default();
        let (scales, steps) = body.split_at_checked(4 * count).unwrap_or_default();
        let (scales, _) = scales.as_chunks::<4>();
        let scales: Vec<f32> = scales
            .iter()
            .map(|bytes| f32::from_le_bytes(*bytes))
            .collect();
        if let Some(row) = scales
            .iter()
            .position(|scale| !(*scale > 0.0 && *scale < 1.0))
        {
            return Err(damaged(format!(
                "has a scale in row {row} that is not above 0 and below 1"
            )));
        }
        let (steps, _) = bytemuck::cast_slice::<u8, i8>(steps).as_chunks::<WORDS_DIMENSIONS>();
        let mut digest = Sha256::new();
        for part in [rows, vocabulary.as_bytes(), background.as_bytes()] {
            digest.update((part.len() as u64).to_le_bytes());
            digest.update(part);
        }
        Ok(Table {
            pieces,
            steps,
            scales,
            background: background.lines().map(str::to_owned).collect(),
            digest: digest.finalize().into(),
        })
    }

    /// Embeds a text with the untuned table, in a few microseconds. Returns a unit vector of
    /// [`WORDS_DIMENSIONS`] values, or zeros if the text has no known word.
    #[must_use]
    pub fn encode(&self, text: &str) -> Vec<f32> {
        self.vector(&Bag::of(text, &self.pieces))
    }

    /// Embeds a tokenized text with the untuned table, which has no bigram rows.
    #[inline(always)]
    pub fn vector(&self, bag: &Bag) -> Vec<f32> {
        let mut vector = vec![0.0f32; WORDS_DIMENSIONS];
        for (steps, scale) in bag.words().iter().filter_map(|token| self.row(*token)) {
            simd::add_steps(&mut vector, scale, steps);
        }
        simd::unit(&mut vector);
        vector
    }

    /// Number of rows, one per token.
    pub fn rows(&self) -> usize {
        self.scales.len()
    }

    /// Returns the quantized values and the scale of a token's row.
    #[inline]
    pub fn row(&self, token: u32) -> Option<(&[i8; WORDS_DIMENSIONS], f32)> {
        let at = token as usize;
        Some((self.steps.get(at)?, *self.scales.get(at)?))
    }

    /// Returns the tokenizer.
    pub fn pieces(&self) -> &WordPiece {
        &self.pieces
    }

    /// Returns generic requests that are out of scope for almost every mesh.
    pub fn background(&self) -> &[String] {
        &self.background
    }

    /// SHA-256 of all its parts.
    pub fn digest(&self) -> [u8; 32] {
        self.digest
    }
}

/// Validates the file's header and size, and returns the row count.
fn header(rows: &[u8]) -> Result<usize, String> {
    let Some((magic, [r0, r1, r2, r3, d0, d1, d2, d3])) = rows
        .get(..HEADER_BYTES)
        .and_then(|head| head.split_first_chunk::<8>())
        .and_then(|(magic, rest)| Some((magic, <[u8; 8]>::try_from(rest).ok()?)))
    else {
        return Err(format!("has {} bytes, fewer than its header", rows.len()));
    };
    if magic != MAGIC {
        return Err("does not begin with `KGST1`".to_owned());
    }
    let count = u32::from_le_bytes([r0, r1, r2, r3]) as usize;
    let dimensions = u32::from_le_bytes([d0, d1, d2, d3]) as usize;
    if dimensions != WORDS_DIMENSIONS {
        return Err(format!(
            "has rows of {dimensions} numbers instead of {WORDS_DIMENSIONS}"
        ));
    }
    let wanted = count
        .checked_mul(WORDS_DIMENSIONS + 4)
        .and_then(|n| n.checked_add(HEADER_BYTES));
    if wanted != Some(rows.len()) {
        return Err(format!(
            "has {} bytes, the wrong size for {count} rows",
            rows.len()
        ));
    }
    Ok(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_built_in_table_is_complete_and_matches_its_vocabulary() {
        let table = Table::shipped().unwrap();
        assert_eq!(table.rows(), 30_522);
        assert_eq!(table.background().len(), 2_000);
        assert!(table.row(30_521).is_some() && table.row(30_522).is_none());
    }

    #[test]
    fn a_damaged_part_is_refused_by_its_name() {
        let mut bytes = ROWS.to_vec();
        let cut = &ROWS[..ROWS.len() - 1];
        let other = [b"KGST2", &ROWS[5..]].concat();
        let wide = [&ROWS[..12], &[65, 0, 0, 0], &ROWS[16..]].concat();
        bytes[16..20].copy_from_slice(&f32::NAN.to_le_bytes());
        for (rows, vocabulary, wanted) in [
            (
                cut,
                VOCABULARY,
                "static64.bin has 2075511 bytes, the wrong size for 30522 rows",
            ),
            (
                &other,
                VOCABULARY,
                "static64.bin does not begin with `KGST1`",
            ),
            (
                &wide,
                VOCABULARY,
                "static64.bin has rows of 65 numbers instead of 64",
            ),
            (
                &bytes,
                VOCABULARY,
                "static64.bin has a scale in row 0 that is not above 0 and below 1",
            ),
            (
                &[],
                VOCABULARY,
                "static64.bin has 0 bytes, fewer than its header",
            ),
            (
                ROWS,
                "[UNK]\n[CLS]\n[SEP]",
                "vocab.txt has 3 tokens for 30522 rows",
            ),
            (
                ROWS,
                "a",
                "vocab.txt is invalid: the vocabulary has no `[UNK]`",
            ),
        ] {
            let error = Table::parse(rows.to_vec().leak(), vocabulary, "")
                .unwrap_err()
                .to_string();
            assert!(error.contains(wanted), "{error}");
            assert!(
                error.ends_with("regenerate it with table/make.py"),
                "{error}"
            );
        }
    }
}
