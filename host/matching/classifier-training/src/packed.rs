//! Serializes a classifier for storage. Most tokens occur in no example, so only the embedding rows
//! that training changed are written.

use std::io;
use std::sync::Arc;

use kgents_classifier::{Classifier, Report, Table, Tables, WORDS_DIMENSIONS};

use crate::tuning::Tuning;

/// A tuned row: its index, steps and scale.
type Row = (usize, Vec<i8>, f32);

/// Serializes a classifier. The bytes have no version: they follow the fields of [`Tables`] and
/// [`Report`].
///
/// # Errors
/// If it cannot be serialized.
pub fn pack(classifier: &Classifier) -> io::Result<Vec<u8>> {
    let untuned = Tuning::new(&classifier.table, 0).tuned();
    let [tuned, untuned] =
        [&classifier.tuned, &untuned].map(|of| of.steps.chunks(WORDS_DIMENSIONS).zip(&of.scales));
    let rows: Vec<Row> = tuned
        .zip(untuned)
        .enumerate()
        .filter(|(_, (tuned, untuned))| tuned != untuned)
        .map(|(at, ((steps, scale), _))| (at, steps.to_vec(), *scale))
        .collect();
    let table = classifier.table.digest();
    postcard::to_vec(&(table, rows, &classifier.tables, &classifier.report))
        .map_err(io::Error::other)
}

/// Reverses [`pack`], to the bit.
///
/// # Errors
/// If the bytes are invalid, or the classifier was trained with another `table`.
pub fn unpack(bytes: &[u8], table: Arc<Table>) -> io::Result<Classifier> {
    let (digest, rows, tables, report): ([u8; 32], Vec<Row>, Tables, Report) =
        postcard::from_bytes(bytes).map_err(io::Error::other)?;
    if digest != table.digest() {
        return Err(io::Error::other("it has another static encoder"));
    }
    let mut tuned = Tuning::new(&table, 0).tuned();
    for (at, steps, scale) in rows {
        let row = tuned.steps.chunks_mut(WORDS_DIMENSIONS).nth(at);
        let row = row.filter(|row| row.len() == steps.len());
        let Some((row, row_scale)) = row.zip(tuned.scales.get_mut(at)) else {
            return Err(io::Error::other(format!("its row {at} is invalid")));
        };
        row.copy_from_slice(&steps);
        *row_scale = scale;
    }
    Ok(Classifier {
        table,
        tuned,
        tables,
        report,
    })
}
