//! Decodes one batch of records on all cores, while the caller's thread visits the batch before.

use super::{Replay, decode};
use crate::error::Error;
use crate::integrity::RecordView;
use crate::position::Position;
use crate::record::Record;
use crate::threads;

/// Decoding this much takes milliseconds, which is far longer than starting threads.
const BATCH_BYTES: usize = 2 << 20;

/// A record that is not decoded yet: its index, segment, offset and payload.
type Encoded = (u64, u64, u64, Vec<u8>);

impl Replay {
    /// Calls `visit` with the next `count` records, in order.
    ///
    /// # Errors
    /// As the iterator, but possibly before it has visited the records that precede the damage.
    /// Else what `visit` returns.
    pub fn visit_in_parallel<E: From<Error>>(
        mut self,
        mut count: u64,
        mut visit: impl FnMut(Position, Record) -> Result<(), E>,
    ) -> Result<(), E> {
        let cores = threads::cores();
        let mut decoded = Vec::<Vec<(Position, Record)>>::new();
        loop {
            let batch = self.read_batch(count)?;
            count = count.saturating_sub(batch.len() as u64);
            decoded = std::thread::scope(|scope| -> Result<_, E> {
                let parts = batch.chunks(batch.len().div_ceil(cores).max(1));
                let running: Vec<_> = parts
                    .map(|part| scope.spawn(move || decode_all(part)))
                    .collect();
                for (position, record) in decoded.into_iter().flatten() {
                    visit(position, record)?;
                }
                let results = running.into_iter().map(threads::join);
                Ok(results.collect::<Result<Vec<_>, Error>>()?)
            })?;
            if batch.is_empty() {
                return Ok(());
            }
        }
    }

    fn read_batch(&mut self, count: u64) -> Result<Vec<Encoded>, Error> {
        let mut batch = Vec::new();
        let mut bytes = 0_usize;
        while bytes < BATCH_BYTES
            && (batch.len() as u64) < count
            && let Some(record) =
                self.read(|it| Ok((it.index, it.segment, it.offset, it.payload.to_vec())))?
        {
            bytes = bytes.saturating_add(record.3.len());
            batch.push(record);
        }
        Ok(batch)
    }
}

fn decode_all(records: &[Encoded]) -> Result<Vec<(Position, Record)>, Error> {
    let mut decoded = Vec::with_capacity(records.len());
    for (index, segment, offset, payload) in records {
        decoded.push(decode(&RecordView {
            index: *index,
            segment: *segment,
            offset: *offset,
            payload,
        })?);
    }
    Ok(decoded)
}
