//! Reads and writes tar.gz layers. Files are kept in memory by digest; archive paths are never
//! used on disk. Pure.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::Component;

use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use kgents_spin_app::Digest;
use tar::{Archive, Builder, EntryType, Header};

use crate::error::{OciError, quoted};

/// Limit on the entries of one archive.
const ENTRIES_MAX: usize = 20_000;
/// Path length limit, as on Linux.
const PATH_BYTES_MAX: usize = 4096;

/// Builds a reproducible tar.gz of `files`.
pub(crate) fn write(files: &BTreeMap<Digest, Bytes>) -> io::Result<Vec<u8>> {
    let mut builder = Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (digest, bytes) in files {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_mode(0o644);
        header.set_mtime(0);
        header.set_size(bytes.len() as u64);
        // Readers find files by digest. The lock has their real paths.
        builder.append_data(&mut header, digest.hex(), bytes.as_ref())?;
    }
    builder.into_inner()?.finish()
}

/// Unpacks an archive, up to `bytes_max` in total. `what` names it in errors.
pub(crate) fn read(
    what: &str,
    bytes: &[u8],
    bytes_max: u64,
) -> Result<BTreeMap<Digest, Bytes>, OciError> {
    let exceeded = Cell::new(false);
    let read_error = |error: io::Error| {
        if exceeded.get() {
            return OciError::TooLarge {
                what: format!("{what}, unpacked"),
                bytes_max,
            };
        }
        let problem = quoted(&error.to_string(), 200);
        OciError::artefact(what, format!("invalid tar.gz archive: {problem}"))
    };
    let unpacked = LimitedReader {
        inner: GzDecoder::new(bytes),
        remaining: bytes_max,
        exceeded: &exceeded,
    };
    let mut archive = Archive::new(unpacked);
    let mut files = BTreeMap::new();
    for (number, entry) in archive.entries().map_err(read_error)?.enumerate() {
        if number >= ENTRIES_MAX {
            let problem = format!("more than {ENTRIES_MAX} entries");
            return Err(OciError::artefact(what, problem));
        }
        let mut entry = entry.map_err(read_error)?;
        if !check_entry(what, &entry)? {
            continue;
        }
        let mut content = Vec::new();
        entry.read_to_end(&mut content).map_err(read_error)?;
        if content.len() as u64 != entry.size() {
            return Err(OciError::artefact(what, "it is truncated inside a file"));
        }
        files.insert(Digest::of(&content), Bytes::from(content));
    }
    Ok(files)
}

/// Returns whether the entry is a regular file. Rejects links, devices and path traversal, which
/// are harmless here but dangerous to tools that unpack the same artefact to disk.
fn check_entry<R: Read>(what: &str, entry: &tar::Entry<'_, R>) -> Result<bool, OciError> {
    let raw = entry.path_bytes();
    let path = String::from_utf8_lossy(&raw);
    let refuse = |problem: &str| {
        let problem = format!("`{}` {problem}", quoted(&path, 200));
        Err(OciError::artefact(what, problem))
    };
    if raw.len() > PATH_BYTES_MAX {
        return refuse("exceeds the path length limit");
    }
    let Ok(entry_path) = entry.path() else {
        return refuse("is not a valid path");
    };
    let is_safe = |part| matches!(part, Component::Normal(_) | Component::CurDir);
    if !entry_path.components().all(is_safe) {
        return refuse("points outside the archive");
    }
    match entry.header().entry_type() {
        EntryType::Regular | EntryType::Continuous => Ok(true),
        EntryType::Directory | EntryType::XGlobalHeader => Ok(false),
        EntryType::Symlink | EntryType::Link => refuse("is a link; only regular files are allowed"),
        _ => refuse("is not a regular file"),
    }
}

/// A reader that fails once more than a given number of bytes is read.
struct LimitedReader<'a, R> {
    inner: R,
    /// Bytes that may still be read.
    remaining: u64,
    /// Set when the limit is exceeded.
    exceeded: &'a Cell<bool>,
}

impl<R: Read> Read for LimitedReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.inner.read(buffer)?;
        match self.remaining.checked_sub(count as u64) {
            Some(remaining) => self.remaining = remaining,
            None => {
                self.exceeded.set(true);
                return Err(io::Error::other("too large"));
            }
        }
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use proptest::prelude::*;

    use super::*;

    fn files(contents: &[&[u8]]) -> BTreeMap<Digest, Bytes> {
        let entry = |bytes: &&[u8]| (Digest::of(bytes), Bytes::copy_from_slice(bytes));
        contents.iter().map(entry).collect()
    }

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes).unwrap();
        encoder.finish().unwrap()
    }

    /// Builds a one-entry archive with a raw header, bypassing the `tar` builder's checks.
    fn hostile(path: &[u8], kind: EntryType, content: &[u8]) -> Vec<u8> {
        let mut header = Header::new_gnu();
        header.as_old_mut().name[..path.len()].copy_from_slice(path);
        header.set_entry_type(kind);
        header.set_size(content.len() as u64);
        header.set_cksum();
        let mut bytes = header.as_bytes().to_vec();
        bytes.extend_from_slice(content);
        bytes.resize(bytes.len().next_multiple_of(512) + 1024, 0);
        gzip(&bytes)
    }

    #[test]
    fn archives_round_trip_and_are_reproducible() {
        let files = files(&[b"", b"a", &[7; 100_000]]);
        let bytes = write(&files).unwrap();
        assert_eq!(bytes, write(&files).unwrap());
        assert_eq!(read("a", &bytes, 1 << 20).unwrap(), files);
    }

    #[test]
    fn an_archive_of_a_folder_is_read_as_spin_writes_it() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::create_dir(folder.path().join("deep")).unwrap();
        let long = "x".repeat(200);
        std::fs::write(folder.path().join("deep").join(long), b"long").unwrap();
        std::fs::write(folder.path().join("a.txt"), b"short").unwrap();
        let mut builder = Builder::new(Vec::new());
        builder.append_dir_all(".", folder.path()).unwrap();
        let bytes = gzip(&builder.into_inner().unwrap());
        assert_eq!(
            read("a", &bytes, 1 << 20).unwrap(),
            files(&[b"long", b"short"])
        );
    }

    #[test]
    fn links_devices_and_path_traversal_are_refused() {
        for (path, kind, expected) in [
            (
                &b"../a"[..],
                EntryType::Regular,
                "points outside the archive",
            ),
            (
                b"a/../../b",
                EntryType::Regular,
                "points outside the archive",
            ),
            (
                b"/etc/passwd",
                EntryType::Regular,
                "points outside the archive",
            ),
            (b"a", EntryType::Symlink, "is a link"),
            (b"a", EntryType::Link, "is a link"),
            (b"a", EntryType::Char, "is not a regular file"),
            (b"a", EntryType::Fifo, "is not a regular file"),
        ] {
            let error = read("layer 3", &hostile(path, kind, b""), 1 << 20).unwrap_err();
            let text = error.to_string();
            assert!(
                text.contains(expected) && text.starts_with("layer 3"),
                "{text}"
            );
            assert_eq!(error.code(), "invalid-artefact");
        }
    }

    #[test]
    fn a_decompression_bomb_is_refused() {
        let bytes = hostile(b"zeros", EntryType::Regular, &vec![0; 8 << 20]);
        assert!(bytes.len() < 64 << 10);
        let error = read("layer 3", &bytes, 1 << 20).unwrap_err();
        assert_eq!(error.code(), "too-large");
        assert!(error.to_string().contains("layer 3"), "{error}");
    }

    #[test]
    fn invalid_archives_are_refused() {
        let valid = write(&files(&[&[1; 5000]])).unwrap();
        for bytes in [
            &b""[..],
            b"no gzip",
            &gzip(b"no tar"),
            &valid[..valid.len() / 2],
        ] {
            let error = read("layer 3", bytes, 1 << 20).unwrap_err();
            assert_eq!(error.code(), "invalid-artefact", "{error}");
        }
    }

    proptest! {
        #[test]
        fn any_entry_is_read_or_refused(
            path in "[a/.]{0,8}",
            kind in "[0-7gxLK]",
            content in prop::collection::vec(any::<u8>(), 0..200),
        ) {
            let archive = hostile(path.as_bytes(), EntryType::new(kind.as_bytes()[0]), &content);
            if let Ok(found) = read("a", &archive, 1 << 16) {
                prop_assert!(found.iter().all(|(digest, bytes)| *digest == Digest::of(bytes)));
            }
        }
    }
}
