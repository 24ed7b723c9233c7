//! Writes events for other tools.

mod columns;
mod ocsf;

use std::io::{self, Write};

use crate::error::Error;
use crate::filter::Filter;
use crate::trails::Trails;

/// A file format.
#[derive(Clone, Copy, Debug)]
pub enum Format {
    /// One flat row for each event.
    Parquet,
    /// The events as they are stored, one to a line.
    JsonLines,
    /// OCSF API Activity, one to a line.
    Ocsf,
}

/// Writes the matching events, and returns their number.
///
/// # Errors
/// When a trail cannot be read, or the output not written.
pub fn write(
    trails: &Trails,
    filter: &Filter,
    format: Format,
    mut out: impl Write + Send,
) -> Result<u64, Error> {
    let mut count = 0;
    let mut each = |put: &mut dyn FnMut(&crate::Row<'_>) -> io::Result<()>| {
        trails.scan_with_cut_off(|row| {
            if filter.matches(row) {
                count += 1;
                put(row)?;
            }
            Ok(())
        })
    };
    if let Format::Parquet = format {
        let mut table = columns::Table::new(&mut out)?;
        each(&mut |row| Ok(table.push(row)?))?;
        table.close()?;
    } else {
        each(&mut |row| {
            match format {
                Format::Ocsf => serde_json::to_writer(&mut out, &ocsf::api_activity(row))?,
                _ => serde_json::to_writer(&mut out, row.event)?,
            }
            out.write_all(b"\n")
        })?;
    }
    out.flush()?;
    Ok(count)
}

/// One segment's events as Parquet. Reading starts at `earlier`, so that a call whose two events
/// lie in two segments counts once.
///
/// # Errors
/// When the trail cannot be read.
pub fn segment(
    trails: &Trails,
    earlier: u64,
    records: std::ops::Range<u64>,
) -> Result<Vec<u8>, Error> {
    let mut bytes = Vec::new();
    let mut table = columns::Table::new(&mut bytes)?;
    trails.scan_records(earlier..records.end, |row| {
        if records.contains(&row.index) {
            Ok(table.push(row)?)
        } else {
            Ok(())
        }
    })?;
    table.close()?;
    Ok(bytes)
}

impl From<parquet::errors::ParquetError> for Error {
    fn from(error: parquet::errors::ParquetError) -> Self {
        Self::Write(error.into())
    }
}
