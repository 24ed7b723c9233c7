//! Writes the layers of an image as tar files that depend only on their content.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufWriter, Read, Write as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};
use tar::{Builder, EntryType, Header};

use crate::workspace::output;

/// `cap_net_bind_service=p`, as the kernel's `vfs_cap_data` of revision 2.
const BIND_CAPABILITY: [u8; 20] = [0, 0, 0, 2, 0, 4, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

/// A layer that is being written. Paths in it have no leading slash.
pub struct Layer {
    archive: Builder<BufWriter<File>>,
    entries: BTreeSet<PathBuf>,
}

impl Layer {
    pub fn create(path: &Path) -> Result<Self> {
        let file =
            File::create(path).with_context(|| format!("cannot create `{}`", path.display()))?;
        Ok(Self {
            archive: Builder::new(BufWriter::new(file)),
            entries: BTreeSet::new(),
        })
    }

    pub fn folder(&mut self, path: &Path, mode: u32, owner: u64) -> Result<()> {
        if path.as_os_str().is_empty() || self.entries.contains(path) {
            return Ok(());
        }
        self.parents(path)?;
        self.append(
            path,
            (EntryType::Directory, mode, owner),
            0,
            std::io::empty(),
        )
    }

    pub fn text(&mut self, path: &str, text: &str) -> Result<()> {
        self.parents(path.as_ref())?;
        let kind = (EntryType::Regular, 0o644, 0);
        self.append(path.as_ref(), kind, text.len() as u64, text.as_bytes())
    }

    /// Adds a file, or a folder with all that is in it. Links are followed.
    pub fn copy(&mut self, path: impl AsRef<Path>, from: &Path, mode: u32) -> Result<()> {
        let path = path.as_ref();
        let unreadable = || format!("cannot read `{}`", from.display());
        if from.is_dir() {
            let names = from.read_dir().with_context(unreadable)?;
            let names = names.map(|entry| Ok(entry?.file_name()));
            for name in names.collect::<Result<BTreeSet<_>>>()? {
                self.copy(path.join(&name), &from.join(&name), mode)?;
            }
        } else if !self.entries.contains(path) {
            let file = File::open(from).with_context(unreadable)?;
            self.parents(path)?;
            self.append(
                path,
                (EntryType::Regular, mode, 0),
                file.metadata()?.len(),
                file,
            )?;
        }
        Ok(())
    }

    /// Adds a program with `CAP_NET_BIND_SERVICE` permitted, so it can listen on ports below 1024.
    pub fn server(&mut self, path: &str, from: &Path) -> Result<()> {
        self.parents(path.as_ref())?;
        let capability = ("SCHILY.xattr.security.capability", &BIND_CAPABILITY[..]);
        self.archive.append_pax_extensions([capability])?;
        self.copy(path, from, 0o755)
    }

    /// Adds the shared libraries of a program, except those below `except`.
    pub fn libraries(&mut self, program: &Path, except: Option<&Path>) -> Result<()> {
        // `cargo run` sets a library path under which the toolchain has a different name.
        let listed = output(
            Command::new("ldd")
                .env_remove("LD_LIBRARY_PATH")
                .arg(program),
        )?;
        ensure!(
            !listed.contains("not found"),
            "`{}` lacks libraries:\n{listed}",
            program.display()
        );
        for (from, to) in library_paths(&listed) {
            if except.is_none_or(|folder| !from.starts_with(folder)) {
                self.copy(to.strip_prefix("/")?, from, 0o755)?;
            }
        }
        Ok(())
    }

    pub fn finish(self) -> Result<()> {
        Ok(self.archive.into_inner()?.flush()?)
    }

    fn parents(&mut self, path: &Path) -> Result<()> {
        path.parent()
            .map_or(Ok(()), |parent| self.folder(parent, 0o755, 0))
    }

    fn append(
        &mut self,
        path: &Path,
        (kind, mode, owner): (EntryType, u32, u64),
        size: u64,
        content: impl Read,
    ) -> Result<()> {
        let mut header = Header::new_ustar();
        header.set_entry_type(kind);
        header.set_mode(mode);
        header.set_uid(owner);
        header.set_gid(owner);
        header.set_mtime(0);
        header.set_size(size);
        self.entries.insert(path.to_owned());
        let appended = self.archive.append_data(&mut header, path, content);
        appended.with_context(|| format!("cannot add `{}` to the image", path.display()))
    }
}

/// The files in the output of `ldd`, each with its path in the image. The image has no `ld.so.cache`,
/// so all but the loader go into the folder of the C library, where the loader always looks.
fn library_paths(listed: &str) -> impl Iterator<Item = (&Path, PathBuf)> {
    fn file(line: &str) -> Option<&Path> {
        let mut words = line.split_whitespace();
        words.find(|word| word.starts_with('/')).map(Path::new)
    }
    let mut files = listed.lines().filter_map(file);
    let libc = files.find(|path| path.ends_with("libc.so.6"));
    listed.lines().filter_map(move |line| {
        let from = file(line)?;
        let to = match (libc, line.split_once(" => ")) {
            (Some(libc), Some((name, _))) => libc.with_file_name(name.trim()),
            _ => from.to_owned(),
        };
        Some((from, to))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_library_of_another_compiler_goes_beside_the_c_library() {
        let listed = "\tlinux-vdso.so.1 (0x1)\n\
            \tlibgcc_s.so.1 => /opt/gcc/lib/libgcc_s.so.1 (0x2)\n\
            \tlibc.so.6 => /lib/gnu/libc.so.6 (0x3)\n\
            \t/lib64/ld.so.2 (0x4)\n";
        let placed: Vec<_> = library_paths(listed).map(|(_, to)| to).collect();
        let expected = [
            "/lib/gnu/libgcc_s.so.1",
            "/lib/gnu/libc.so.6",
            "/lib64/ld.so.2",
        ];
        assert_eq!(placed, expected.map(PathBuf::from));
    }
}
