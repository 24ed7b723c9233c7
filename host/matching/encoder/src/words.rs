//! The table of word embeddings, which is half of the English model and three quarters of the
//! multilingual one.
//!
//! A text needs one row per token, so the table stays in the model's file. The file is read and not
//! mapped, because truncating a mapped file kills the process. A checksum of each row detects a
//! file that was overwritten after its digest was verified. The path is then opened again, so that
//! reinstalling the model needs no restart.

use std::fs::File;
use std::hash::BuildHasher;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::{PoisonError, RwLock};

use foldhash::quality::FixedState;

use crate::DIMENSIONS;
use crate::error::Error;

/// A token's embedding before the first layer: int8 values as two's complement bytes, and their scale.
#[derive(Debug, Clone)]
pub(crate) struct Word {
    pub(crate) values: [u8; DIMENSIONS],
    pub(crate) scale: f32,
}

/// Where the rows of a packed model can be read again.
#[derive(Debug)]
pub(crate) enum Source {
    /// The open file, which may be deleted or renamed.
    File { file: RwLock<File>, path: PathBuf },
    /// A copy of the file's bytes.
    Memory(Box<[u8]>),
}

/// The word embeddings of a model.
#[derive(Debug)]
pub(crate) struct Words {
    source: Source,
    /// Position of the first row in the source, in bytes.
    start: usize,
    /// The scale and the checksum of each row.
    rows: Box<[(f32, u32)]>,
}

impl Words {
    /// Indexes `table`, which lies in `source` from byte `start`.
    pub(crate) fn new(source: Source, start: usize, scales: &[f32], table: &[u8]) -> Words {
        let checksums = table.as_chunks().0.iter().map(checksum);
        Words {
            source,
            start,
            rows: scales.iter().copied().zip(checksums).collect(),
        }
    }

    /// Reads the embeddings of these token ids. An id beyond the table has zeros.
    ///
    /// # Errors
    /// [`Error::Changed`] if a row cannot be read, or differs from the one that was loaded.
    pub(crate) fn read(&self, ids: &[u32]) -> Result<Vec<Word>, Error> {
        ids.iter().map(|id| self.word(*id as usize)).collect()
    }

    fn word(&self, id: usize) -> Result<Word, Error> {
        let mut values = [0; DIMENSIONS];
        let Some(&(scale, expected)) = self.rows.get(id) else {
            return Ok(Word { values, scale: 0.0 });
        };
        let offset = self.start + id * DIMENSIONS;
        match &self.source {
            Source::Memory(bytes) => {
                let row = bytes.get(offset..).and_then(<[u8]>::first_chunk);
                values = row.copied().unwrap_or(values);
            }
            Source::File { file, path } => {
                let read = |file: &File| read_row(file, offset, expected);
                let reopen = |_| {
                    let reopened = File::open(path)?;
                    let row = read(&reopened)?;
                    *file.write().unwrap_or_else(PoisonError::into_inner) = reopened;
                    Ok(row)
                };
                let row = read(&file.read().unwrap_or_else(PoisonError::into_inner));
                values = row.or_else(reopen).map_err(|source| Error::Changed {
                    path: path.clone(),
                    source,
                })?;
            }
        }
        Ok(Word { values, scale })
    }
}

/// Reads the row at `offset`, which must have the `expected` checksum.
fn read_row(file: &File, offset: usize, expected: u32) -> io::Result<[u8; DIMENSIONS]> {
    let mut row = [0; DIMENSIONS];
    file.read_exact_at(&mut row, offset as u64)?;
    if checksum(&row) != expected {
        return Err(io::Error::other("checksum mismatch"));
    }
    Ok(row)
}

fn checksum(row: &[u8; DIMENSIONS]) -> u32 {
    FixedState::default().hash_one(row) as u32
}
