//! Reads history, also while it is being written. It skips files deleted meanwhile, ignores an
//! incomplete last line, and counts damaged lines.

use crate::files::Part;
use crate::record::{AGAIN, Again, Entry, Id, LINE_BYTES_MAX, LOST, Lost};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read as _};
use std::path::{Path, PathBuf};

/// A parsed history line.
#[derive(Clone, Debug)]
pub enum HistoryLine {
    /// A record.
    Record(Entry),
    /// Repeats of an earlier record.
    Again {
        /// The record's id. The record may come later in the file, or have been deleted.
        id: Id,
        /// The last time, in milliseconds since the epoch.
        at_ms: u64,
        /// How often, and since when.
        again: Again,
    },
    /// A count of dropped notes.
    Lost {
        /// When they were counted, in milliseconds since the epoch.
        at_ms: u64,
        /// How many.
        count: u64,
    },
}

/// Reads all history files of a folder, oldest first. A missing folder is empty.
///
/// # Errors
/// When the folder cannot be read.
pub fn read(dir: &Path) -> io::Result<Reader> {
    let parts = Part::all(dir)?;
    let bytes = parts.iter().map(|part| part.bytes).sum();
    let paths = parts.into_iter().map(|part| part.path(dir)).collect();
    Ok(Reader {
        paths,
        lines: None,
        bytes,
        read: 0,
        damaged: 0,
    })
}

/// An iterator over the lines of all files. It ends after the first I/O error.
pub struct Reader {
    paths: VecDeque<PathBuf>,
    lines: Option<Lines<BufReader<File>>>,
    bytes: u64,
    read: u64,
    damaged: u64,
}

impl Reader {
    /// Returns the bytes read so far, and the total size when reading started.
    pub fn progress(&self) -> (u64, u64) {
        let read = self.read + self.lines.as_ref().map_or(0, |lines| lines.read);
        (read.min(self.bytes), self.bytes)
    }

    /// Lines that could not be read.
    pub fn damaged(&self) -> u64 {
        self.damaged + self.lines.as_ref().map_or(0, |lines| lines.damaged)
    }

    fn finish(&mut self) {
        if let Some(lines) = self.lines.take() {
            self.read += lines.read;
            self.damaged += lines.damaged;
        }
    }
}

impl Iterator for Reader {
    type Item = io::Result<HistoryLine>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            if let Some(parsed) = self.lines.as_mut().and_then(Iterator::next) {
                if parsed.is_err() {
                    self.paths.clear();
                    self.finish();
                }
                return Some(parsed);
            }
            self.finish();
            let path = self.paths.pop_front()?;
            match File::open(path) {
                Ok(file) => self.lines = Some(Lines::of(BufReader::new(file))),
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                Err(error) => {
                    self.paths.clear();
                    return Some(Err(error));
                }
            }
        }
    }
}

/// An iterator over the history lines of one file or other reader.
pub struct Lines<R> {
    from: R,
    line: Vec<u8>,
    read: u64,
    damaged: u64,
}

impl<R: BufRead> Lines<R> {
    /// Starts at the reader's current position.
    pub fn of(from: R) -> Self {
        Self {
            from,
            line: Vec::new(),
            read: 0,
            damaged: 0,
        }
    }

    /// Reads a line. Returns false at the end of the input, or at an incomplete last line.
    fn fill(&mut self) -> io::Result<bool> {
        self.line.clear();
        let limit = LINE_BYTES_MAX as u64;
        let read = self
            .from
            .by_ref()
            .take(limit)
            .read_until(b'\n', &mut self.line)?;
        self.read += read as u64;
        if self.line.ends_with(b"\n") {
            return Ok(true);
        }
        if (read as u64) < limit {
            return Ok(false);
        }
        // The writer never produces a line this long, so skip it as damaged.
        self.line.clear();
        let rest = self.from.skip_until(b'\n')?;
        self.read += rest as u64;
        Ok(rest > 0)
    }
}

impl<R: BufRead> Iterator for Lines<R> {
    type Item = io::Result<HistoryLine>;

    fn next(&mut self) -> Option<Self::Item> {
        loop {
            match self.fill() {
                Ok(true) => {}
                Ok(false) => return None,
                Err(error) => return Some(Err(error)),
            }
            match parse_line(&self.line) {
                Some(parsed) => return Some(Ok(parsed)),
                None => self.damaged += 1,
            }
        }
    }
}

fn parse_line(line: &[u8]) -> Option<HistoryLine> {
    let entry: Entry = serde_json::from_slice(line).ok()?;
    let at_ms = entry.at_ms;
    match entry.kind() {
        AGAIN => {
            let id = entry.id?;
            let again = entry.read().ok()?;
            Some(HistoryLine::Again { id, at_ms, again })
        }
        LOST => {
            let Lost { count } = entry.read().ok()?;
            Some(HistoryLine::Lost { at_ms, count })
        }
        _ => Some(HistoryLine::Record(entry)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record;
    use proptest::prelude::*;

    impl record::Record for String {
        const KIND: &'static str = "a/1";
    }

    /// One complete line of each kind.
    fn complete_lines() -> Vec<u8> {
        let mut lines = Vec::new();
        let id = Id::of(&[b"a"]);
        let mut again = Again::first::<String>(1, "evt-1");
        again.count = 3;
        assert!(record::write("a/1", 1, Some(id), &["x\n"], &mut lines));
        assert!(record::write(AGAIN, 2, Some(id), &again, &mut lines));
        assert!(record::write(LOST, 3, None, &Lost { count: 4 }, &mut lines));
        lines
    }

    /// Returns a summary of each line, and the number of damaged lines.
    fn read_all(bytes: &[u8]) -> (Vec<String>, u64) {
        let mut lines = Lines::of(bytes);
        let short = |parsed: io::Result<HistoryLine>| match parsed.unwrap() {
            HistoryLine::Record(entry) => format!("{} at {}", entry.kind(), entry.at_ms),
            HistoryLine::Again { at_ms, again, .. } => format!("{} again at {at_ms}", again.count),
            HistoryLine::Lost { at_ms, count } => format!("{count} lost at {at_ms}"),
        };
        let parsed = lines.by_ref().map(short).collect();
        (parsed, lines.damaged)
    }

    #[test]
    fn every_sort_of_line_is_read_and_a_damaged_one_is_counted() {
        let all = ["a/1 at 1", "3 again at 2", "4 lost at 3"];
        assert_eq!(
            read_all(&complete_lines()),
            (all.map(str::to_owned).to_vec(), 0)
        );
        let mut long = vec![b'x'; LINE_BYTES_MAX + 7];
        long.push(b'\n');
        for damage in [b"{}\n".to_vec(), b"\0\0\n".to_vec(), b"\n".to_vec(), long] {
            let (parsed, damaged) = read_all(&[&damage[..], &complete_lines()].concat());
            assert_eq!((parsed.len(), damaged), (3, 1));
        }
    }

    proptest! {
        #[test]
        fn truncation_keeps_all_complete_lines(cut in any::<prop::sample::Index>()) {
            let complete_lines = complete_lines();
            let cut = &complete_lines[..cut.index(complete_lines.len())];
            let lines = cut.iter().filter(|byte| **byte == b'\n').count();
            let (parsed, damaged) = read_all(cut);
            prop_assert_eq!((parsed.len(), damaged), (lines, 0));
        }

        #[test]
        fn garbage_does_not_hide_later_lines(
            bytes in prop::collection::vec(any::<u8>(), 0..300),
            line in "(\\{|\\}|\"kind\":|\"at\":|\"id\":|\"what\":|\"again/1\"|-?[0-9]{1,20}|,|null|\\[|\\]){0,16}",
        ) {
            for begin in [bytes, line.into_bytes()] {
                let (parsed, _) = read_all(&[&begin[..], b"\n", &complete_lines()].concat());
                prop_assert!(parsed.ends_with(&read_all(&complete_lines()).0));
            }
        }
    }
}
