//! The chain of segments that make up the log, with the valid length of each.

use std::collections::{BTreeMap, BTreeSet};

use crate::compression::SegmentFile;
use crate::disk::{Disk, FileId, read_all};
use crate::error::{Damage, Error, Failure};
use crate::scan::later_marker;
use crate::segment::{Header, HeaderFault, Part, file_name, is_temporary, parse_name};

/// One segment of the log.
#[derive(Clone, Debug)]
pub(crate) struct Link {
    pub(crate) number: u64,
    pub(crate) header: Header,
    /// Byte offset of its first group.
    pub(crate) start: u64,
    /// Its valid length; `None` for the last segment, which extends to the end of its file.
    pub(crate) end: Option<u64>,
    /// The identity of its file; `None` if that is compressed.
    pub(crate) plain_file: Option<FileId>,
}

/// The log's segments in order.
#[derive(Debug, Default)]
pub(crate) struct Chain {
    pub(crate) links: Vec<Link>,
    /// Files of segments that never held an acknowledged record, and unfinished replacements.
    pub(crate) orphans: Vec<String>,
    /// The next unused segment number.
    pub(crate) next_number: u64,
}

/// Reads the segment headers on `disk`, without modifying anything.
///
/// The chain ends at the last segment with a readable header, and each header names its
/// predecessor. Any other segment is an orphan: its creation was interrupted, or it was abandoned
/// after a failed write.
pub(crate) fn load(disk: &dyn Disk) -> Result<Chain, Error> {
    let mut suspect = None;
    loop {
        let chain = load_below(disk, u64::MAX)?;
        let Some(last) = chain.links.last().filter(|last| last.plain_file.is_none()) else {
            return Ok(chain);
        };
        // The writer may have begun its successor after the listing, so look once more.
        if suspect.replace(last.number) == Some(last.number) {
            let why = "the segment is compressed, but the segment after it is missing".to_owned();
            let name = file_name(last.number, Part::Log);
            return Err(damage(name, last.header.first, 0, why));
        }
    }
}

/// Reads the chain as if the segments from the number `limit` on did not exist.
pub(crate) fn load_below(disk: &dyn Disk, limit: u64) -> Result<Chain, Error> {
    let names = disk.list();
    let names = names.map_err(|error| Failure::new("list", &disk.place(), error))?;
    let files: BTreeSet<(u64, Part)> = names
        .iter()
        .filter_map(|name| parse_name(name))
        .filter(|(number, _)| *number < limit)
        .collect();
    let last = files.last().map(|(number, _)| *number);
    let mut chain = Chain {
        next_number: last.map_or(0, |number| number.saturating_add(1)),
        orphans: names
            .into_iter()
            .filter(|name| is_temporary(name))
            .collect(),
        ..Chain::default()
    };
    let numbers = files.iter().filter(|(_, part)| *part == Part::Log);
    for (number, _) in numbers.rev() {
        let Some(link) = read_last_segment(disk, *number)? else {
            continue;
        };
        follow_predecessors(disk, link, &mut chain)?;
        break;
    }
    let in_chain: BTreeMap<u64, &Link> =
        chain.links.iter().map(|link| (link.number, link)).collect();
    for (number, part) in &files {
        if !in_chain.contains_key(number) {
            chain.orphans.push(check_orphan(disk, *number, *part)?);
        }
    }
    Ok(chain)
}

/// Reads a candidate for the last segment. Returns `None` if its header was never completed.
fn read_last_segment(disk: &dyn Disk, number: u64) -> Result<Option<Link>, Error> {
    let name = file_name(number, Part::Log);
    let fail = |operation| {
        let name = name.clone();
        move |error| Failure::new(operation, &name, error)
    };
    let file = match SegmentFile::open(disk, &name) {
        // The writing process may have just removed it.
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(fail("open"))?,
    };
    match Header::read(&file, number) {
        Ok((header, start)) => Ok(Some(Link {
            number,
            header,
            start,
            end: None,
            plain_file: file.plain_file().map_err(fail("read"))?,
        })),
        Err(HeaderFault::Disk(error)) => Err(fail("read")(error).into()),
        // The header is durable before the first group is written, so no marker can follow a
        // torn header.
        Err(HeaderFault::Bad(why)) => {
            match later_marker(&file, number, 0).map_err(fail("read"))? {
                None => Ok(None),
                Some(_) => Err(damage(name, 0, 0, why)),
            }
        }
    }
}

/// Follows the headers back to the first segment.
fn follow_predecessors(disk: &dyn Disk, last: Link, chain: &mut Chain) -> Result<(), Error> {
    let mut links = vec![last];
    while let Some(link) = links.last() {
        let name = file_name(link.number, Part::Log);
        let Some(follows) = link.header.follows else {
            if link.header.first != 0 {
                let why = "the segment is not the first but names no predecessor".to_owned();
                return Err(damage(name, 0, 0, why));
            }
            break;
        };
        if follows.segment >= link.number {
            let why = "the segment header names a later segment as its predecessor".to_owned();
            return Err(damage(name, link.header.first, 0, why));
        }
        let predecessor = predecessor(disk, follows.segment, follows.bytes, link.header.first)?;
        links.push(predecessor);
    }
    links.reverse();
    chain.links = links;
    Ok(())
}

fn predecessor(disk: &dyn Disk, number: u64, bytes: u64, next_first: u64) -> Result<Link, Error> {
    let name = file_name(number, Part::Log);
    let file = match SegmentFile::open(disk, &name) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let why = format!("the segment before record {next_first} is missing");
            return Err(damage(name, next_first, 0, why));
        }
        opened => opened.map_err(|error| Failure::new("open", &name, error))?,
    };
    let (header, start) = match Header::read(&file, number) {
        Ok(read) => read,
        Err(HeaderFault::Disk(error)) => return Err(Failure::new("read", &name, error).into()),
        Err(HeaderFault::Bad(why)) => return Err(damage(name, next_first, 0, why)),
    };
    if header.first > next_first || start > bytes {
        let why = "the next segment's header places this segment's end before its start".to_owned();
        return Err(damage(name, header.first, 0, why));
    }
    let plain_file = file.plain_file();
    Ok(Link {
        number,
        header,
        start,
        end: Some(bytes),
        plain_file: plain_file.map_err(|error| Failure::new("read", &name, error))?,
    })
}

/// Returns the name of a file outside the chain, which is safe to delete. Fails if the file holds
/// heads, since heads are signed only for segments in the chain.
fn check_orphan(disk: &dyn Disk, number: u64, part: Part) -> Result<String, Error> {
    let name = file_name(number, part);
    if part != Part::Heads {
        return Ok(name);
    }
    let bytes = match disk.open(&name).and_then(|file| read_all(&*file, 0)) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(name),
        read => read.map_err(|error| Failure::new("read", &name, error))?,
    };
    if bytes.is_empty() {
        return Ok(name);
    }
    let log = file_name(number, Part::Log);
    let why = format!("the segment is missing or empty, but `{name}` holds signed heads for it");
    Err(damage(log, 0, 0, why))
}

fn damage(file: String, index: u64, offset: u64, why: String) -> Error {
    Damage {
        index,
        event: None,
        file,
        offset,
        why,
    }
    .into()
}
