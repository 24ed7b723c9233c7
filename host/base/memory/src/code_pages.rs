//! Drops a mapped program's pages from the resident set, after the start has touched most of them.
//!
//! They stay in the page cache, where the kernel reclaims them before mapped code. A page that runs
//! again costs a minor fault.

use std::fs::File;
use std::io::{self, BufRead, BufReader};
use std::ops::Range;
use std::path::Path;

use rustix::mm::{Advice, madvise};

/// A read-only mapping of the file.
struct Mapping {
    addresses: Range<usize>,
    is_executable: bool,
    /// Whether it has private pages, such as those with a debugger's breakpoints.
    is_modified: bool,
}

/// Drops the code and constants of `file` from the resident set. A failure is only logged.
///
/// # Safety
/// No read-only mapping of the file may be removed during the call.
#[expect(unsafe_code, reason = "the only way to release mapped pages")]
pub unsafe fn release_code_pages(file: &Path) {
    let release = || {
        let smaps = BufReader::new(File::open("/proc/self/smaps")?);
        for addresses in unmodified(smaps, &file.canonicalize()?.to_string_lossy())? {
            let start = std::ptr::without_provenance_mut(addresses.start);
            // SAFETY: the caller keeps the mapping, and it has only pages of the file. A later read
            // faults the same bytes in again.
            unsafe { madvise(start, addresses.len(), Advice::LinuxDontNeed) }?;
        }
        io::Result::Ok(())
    };
    if let Err(error) = release() {
        tracing::debug!(file = %file.display(), %error, "cannot release the pages of mapped code");
    }
}

/// Finds the mappings of `file` that equal its contents.
fn unmodified(smaps: impl BufRead, file: &str) -> io::Result<Vec<Range<usize>>> {
    let mut mappings: Vec<Mapping> = Vec::new();
    let mut is_in_mapping = false;
    for line in smaps.split(b'\n') {
        let line = line?;
        let line = String::from_utf8_lossy(&line);
        let mut words = line.split_ascii_whitespace();
        match words.next() {
            Some("Anonymous:" | "Swap:") if is_in_mapping && words.next() != Some("0") => {
                if let Some(mapping) = mappings.last_mut() {
                    mapping.is_modified = true;
                }
            }
            Some(first) if !first.ends_with(':') => {
                let mapping = read_only_mapping(&line, file);
                is_in_mapping = mapping.is_some();
                mappings.extend(mapping);
            }
            _ => {}
        }
    }
    // INVARIANT: relocated data follows the code, and is read-only too. It must be kept even on a
    // kernel that does not report its private pages.
    let last_code = mappings.iter().rposition(|mapping| mapping.is_executable);
    mappings.truncate(last_code.map_or(0, |last| last + 1));
    mappings.retain(|mapping| !mapping.is_modified);
    Ok(mappings
        .into_iter()
        .map(|mapping| mapping.addresses)
        .collect())
}

/// Parses `START-END PERMISSIONS OFFSET DEVICE INODE PATH`.
fn read_only_mapping(line: &str, file: &str) -> Option<Mapping> {
    let mut fields = line.splitn(6, ' ');
    let (start, end) = fields.next()?.split_once('-')?;
    let permissions = fields.next()?;
    if !matches!(permissions, "r--p" | "r-xp") || fields.nth(3)?.trim_start() != file {
        return None;
    }
    let address = |hex| usize::from_str_radix(hex, 16).ok();
    Some(Mapping {
        addresses: address(start)?..address(end)?,
        is_executable: permissions == "r-xp",
        is_modified: false,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unmodified_code_and_constants_of_the_file_are_released() {
        let file = "/opt/my mesh/kgents";
        let mappings = [
            (1, "r--p", file, 0, 0),
            (2, "r-xp", file, 4, 0),
            (3, "r-xp", file, 0, 4),
            (4, "rw-p", file, 0, 0),
            (5, "r-xp", "", 0, 0),
            (6, "r-xp", "/old/opt/my mesh/kgents", 0, 0),
            (7, "r-xp", file, 0, 0),
            (8, "rw-p", "[heap]", 4, 4),
            // Relocated data, whose private pages are not reported.
            (9, "r--p", file, 0, 0),
        ];
        let smaps = mappings.map(|(page, permissions, path, anonymous, swap)| {
            format!(
                "{page}000-{page}fff {permissions} 00000000 fe:00 17      {path}\nRss:   4 kB\n\
                 Anonymous:   {anonymous} kB\nSwap:   {swap} kB\nVmFlags: rd mr\n"
            )
        });
        let found = unmodified(smaps.concat().as_bytes(), file).unwrap();
        assert_eq!(found, [0x1000..0x1fff, 0x7000..0x7fff]);
    }

    #[test]
    fn a_program_keeps_its_constants_and_relocated_data() {
        static RELOCATED: [&str; 2] = ["first", "second"];
        let program = std::env::current_exe().unwrap();
        let smaps = BufReader::new(File::open("/proc/self/smaps").unwrap());
        let found = unmodified(smaps, program.to_str().unwrap()).unwrap();
        let is_released = |address: usize| found.iter().any(|range| range.contains(&address));
        assert!(is_released((read_only_mapping as *const ()).addr()));
        assert!(!is_released(RELOCATED.as_ptr().addr()));
        // SAFETY: a program stays mapped.
        #[expect(unsafe_code, reason = "the function under test")]
        unsafe {
            release_code_pages(&program);
        }
        assert_eq!(std::hint::black_box(&RELOCATED).concat(), "firstsecond");
    }
}
