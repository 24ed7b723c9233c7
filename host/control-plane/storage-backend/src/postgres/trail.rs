//! The audit trail's files, as rows of chunks. They have the same bytes as in a folder, so proofs,
//! reports and archives do not depend on where the trail is. A group commit is one statement.

use std::collections::HashMap;
use std::io::{self, ErrorKind};
use std::sync::Arc;

use kgents_audit::disk::{Disk, DiskFile, FileId, FileStat};
use parking_lot::Mutex;
use tokio_postgres::types::Type;

use super::cipher::{altered, random};
use super::pool::{Pool, column};

/// The least that one statement reads.
const READ_AHEAD_BYTES: usize = 128 * 1024;

/// The files that the writer knows to exist. Nobody else changes them, so it need not ask.
#[derive(Default)]
struct Directory {
    ids: HashMap<String, i64>,
    lengths: HashMap<i64, u64>,
}

#[derive(Clone)]
pub(super) struct Trail {
    pool: Arc<Pool>,
    /// `None` for a reader.
    directory: Option<Arc<Mutex<Directory>>>,
    /// Held while the database may have removed a file that `directory` still has.
    naming: Arc<Mutex<()>>,
}

/// Bytes of a file, and their offset.
#[derive(Default)]
struct Extent {
    start: u64,
    bytes: Vec<u8>,
}

impl Extent {
    /// Copies its bytes from `offset` on, and returns their number.
    fn copy(&self, offset: u64, buffer: &mut [u8]) -> usize {
        let skipped = offset
            .checked_sub(self.start)
            .and_then(|skipped| usize::try_from(skipped).ok());
        let mut rest = skipped
            .and_then(|skipped| self.bytes.get(skipped..))
            .unwrap_or_default();
        io::Read::read(&mut rest, buffer).unwrap_or(0)
    }

    fn end(&self) -> u64 {
        self.start + self.bytes.len() as u64
    }
}

struct File {
    trail: Trail,
    id: i64,
    /// The file's new end, which the next sync writes. It starts at the boundary of a chunk.
    unsynced: Option<Extent>,
    last_read: Mutex<Extent>,
}

impl Trail {
    pub fn reader(pool: Arc<Pool>) -> Self {
        Self {
            pool,
            directory: None,
            naming: Arc::default(),
        }
    }

    pub fn writer(pool: Arc<Pool>) -> io::Result<Self> {
        if pool.holder.get().is_none() {
            return Err(io::Error::other(
                "only the leader may write the audit trail",
            ));
        }
        let mut directory = Directory::default();
        for row in pool.read("select name, id, length from kgents_files", &[])? {
            directory.ids.insert(column(&row, 0)?, column(&row, 1)?);
            directory
                .lengths
                .insert(column(&row, 1)?, column::<i64>(&row, 2)?.cast_unsigned());
        }
        Ok(Self {
            pool,
            directory: Some(Arc::new(Mutex::new(directory))),
            naming: Arc::default(),
        })
    }

    fn directory(&self) -> io::Result<&Mutex<Directory>> {
        let directory = self.directory.as_deref();
        directory
            .ok_or_else(|| io::Error::new(ErrorKind::PermissionDenied, "the log is open read-only"))
    }

    fn id(&self, name: &str) -> io::Result<i64> {
        let id = match &self.directory {
            Some(directory) => directory.lock().ids.get(name).copied(),
            None => {
                let rows = self.pool.read(
                    "select id from kgents_files where name = $1",
                    &[(&name, Type::TEXT)],
                )?;
                rows.first().map(|row| column(row, 0)).transpose()?
            }
        };
        id.ok_or_else(|| ErrorKind::NotFound.into())
    }

    fn length(&self, id: i64) -> io::Result<u64> {
        let length = match &self.directory {
            Some(directory) => directory.lock().lengths.get(&id).copied(),
            None => {
                let rows = self.pool.read(
                    "select length from kgents_files where id = $1",
                    &[(&id, Type::INT8)],
                )?;
                rows.first()
                    .map(|row| column(row, 0).map(i64::cast_unsigned))
                    .transpose()?
            }
        };
        length.ok_or_else(|| ErrorKind::NotFound.into())
    }

    /// Gives a name to a file, or to none, and removes the file that had it.
    fn name(&self, id: Option<i64>, name: &str) -> io::Result<()> {
        let directory = self.directory()?;
        let _naming = self.naming.lock();
        let sql = "select kgents_name_file($1, $2, $3, $4, $5)";
        self.pool.write(
            &self.pool.trail,
            sql,
            &[(&id, Type::INT8), (&name, Type::TEXT)],
        )?;
        let mut directory = directory.lock();
        if let Some(replaced) = directory
            .ids
            .remove(name)
            .filter(|replaced| Some(*replaced) != id)
        {
            directory.lengths.remove(&replaced);
        }
        if let Some(id) = id {
            directory.ids.retain(|_, other| *other != id);
            directory.ids.insert(name.to_owned(), id);
            directory.lengths.entry(id).or_default();
        }
        Ok(())
    }

    fn file(&self, id: i64) -> Box<dyn DiskFile> {
        Box::new(File {
            trail: self.clone(),
            id,
            unsynced: None,
            last_read: Mutex::default(),
        })
    }
}

const fn file_id(id: i64) -> FileId {
    FileId {
        device: 0,
        inode: id.cast_unsigned(),
    }
}

impl Disk for Trail {
    fn create(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        if self.directory()?.lock().ids.contains_key(name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        let id = i64::from_le_bytes(random()?);
        self.name(Some(id), name).map(|()| self.file(id))
    }

    fn open(&self, name: &str) -> io::Result<Box<dyn DiskFile>> {
        self.id(name).map(|id| self.file(id))
    }

    fn find(&self, name: &str) -> io::Result<FileStat> {
        let id = self.id(name)?;
        Ok(FileStat {
            file: file_id(id),
            length: self.length(id)?,
        })
    }

    fn stamp(&self, name: &str) -> io::Result<Option<String>> {
        // `xmin` is the transaction that last wrote a row.
        let sql = "select concat_ws(' ', f.id, f.length, count(c.start), sum(c.xmin::text::bigint)) \
                   from kgents_files f left join kgents_chunks c on c.file = f.id \
                   where f.name = $1 group by f.id";
        let rows = self.pool.read(sql, &[(&name, Type::TEXT)])?;
        column(rows.first().ok_or(ErrorKind::NotFound)?, 0).map(Some)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.name(Some(self.id(from)?), to)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.id(name).and_then(|_| self.name(None, name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let rows = self.pool.read("select name from kgents_files", &[])?;
        rows.iter().map(|row| column(row, 0)).collect()
    }

    fn sync_dir(&self) -> io::Result<()> {
        Ok(())
    }

    fn place(&self) -> String {
        format!("{}/audit", self.pool.hosts.place)
    }
}

impl File {
    /// Reads whole chunks, from the one that holds `offset` until at least `count` bytes after it.
    fn fetch(&self, offset: u64, count: usize) -> io::Result<Extent> {
        let sql = "select start, bytes, mac from kgents_chunks where file = $1 and start < $3 and start >= \
                   coalesce((select max(start) from kgents_chunks where file = $1 and start <= $2), 0) order by start";
        let [from, to] = [offset, offset.saturating_add(count as u64)]
            .map(|at| i64::try_from(at).unwrap_or(i64::MAX));
        let pool = &self.trail.pool;
        let rows = pool.read(
            sql,
            &[
                (&self.id, Type::INT8),
                (&from, Type::INT8),
                (&to, Type::INT8),
            ],
        )?;
        let mut extent = Extent::default();
        for (index, row) in rows.iter().enumerate() {
            let start: u64 = column::<i64>(row, 0)?.cast_unsigned();
            let bytes: &[u8] = column(row, 1)?;
            if index == 0 {
                extent.start = start.min(offset);
            }
            if start != extent.end() {
                break;
            }
            if pool.cipher.mac(self.id, start, bytes) != column::<&[u8]>(row, 2)? {
                // The chunks before it are still readable.
                if extent.end() > offset {
                    break;
                }
                return Err(altered(&format!(
                    "the audit trail at byte {start} of a file"
                )));
            }
            extent.bytes.extend_from_slice(bytes);
        }
        Ok(extent)
    }

    /// The file's length, or `NotFound` if it is just being replaced or removed.
    fn settled_length(&self) -> io::Result<u64> {
        drop(self.trail.naming.lock());
        self.trail.length(self.id)
    }

    fn unsynced(&mut self) -> io::Result<&mut Extent> {
        self.trail.directory()?;
        let start = self.trail.length(self.id)?;
        Ok(self.unsynced.get_or_insert(Extent {
            start,
            bytes: Vec::new(),
        }))
    }
}

impl DiskFile for File {
    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.unsynced()
            .map(|unsynced| unsynced.bytes.extend_from_slice(bytes))
    }

    fn sync(&mut self) -> io::Result<()> {
        let Some(unsynced) = &self.unsynced else {
            return Ok(());
        };
        let pool = &self.trail.pool;
        let mac = pool.cipher.mac(self.id, unsynced.start, &unsynced.bytes);
        pool.write(
            &pool.trail,
            "select kgents_write_file($1, $2, $3, $4, $5, $6, $7)",
            &[
                (&self.id, Type::INT8),
                (&unsynced.start.cast_signed(), Type::INT8),
                (&unsynced.bytes, Type::BYTEA),
                (&mac, Type::BYTEA),
            ],
        )?;
        self.trail
            .directory()?
            .lock()
            .lengths
            .insert(self.id, unsynced.end());
        self.unsynced = None;
        Ok(())
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        if length < self.unsynced()?.start {
            self.unsynced = Some(self.fetch(length, 1)?);
        }
        *self.last_read.get_mut() = Extent::default();
        let unsynced = self.unsynced()?;
        let kept =
            usize::try_from(length.saturating_sub(unsynced.start)).map_err(io::Error::other)?;
        unsynced.bytes.resize(kept, 0);
        Ok(())
    }

    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        // A failed write may have stored bytes beyond the length that the writer knows.
        let end = match (&self.unsynced, &self.trail.directory) {
            (Some(unsynced), _) if offset >= unsynced.start => {
                return Ok(unsynced.copy(offset, buffer));
            }
            (Some(unsynced), _) => unsynced.start,
            (None, Some(_)) => self.trail.length(self.id)?,
            (None, None) => u64::MAX,
        };
        let count = usize::try_from(end.saturating_sub(offset))
            .unwrap_or(usize::MAX)
            .min(buffer.len());
        let buffer = buffer.get_mut(..count).unwrap_or_default();
        let mut last_read = self.last_read.lock();
        if count > 0 && !(last_read.start..last_read.end()).contains(&offset) {
            *last_read = self.fetch(offset, count.max(READ_AHEAD_BYTES))?;
            // The chunk that is missing would otherwise look like the end of the file.
            if offset >= last_read.end() && offset < self.settled_length()? {
                *last_read = self.fetch(offset, count)?;
                if offset >= last_read.end() && offset < self.settled_length()? {
                    return Err(altered(&format!(
                        "the audit trail at byte {offset} of a file"
                    )));
                }
            }
        }
        Ok(last_read.copy(offset, buffer))
    }

    fn length(&self) -> io::Result<u64> {
        self.unsynced
            .as_ref()
            .map_or_else(|| self.trail.length(self.id), |unsynced| Ok(unsynced.end()))
    }

    fn id(&self) -> io::Result<FileId> {
        Ok(file_id(self.id))
    }
}
