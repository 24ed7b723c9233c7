//! Reads a segment's signed heads.

use crate::disk::{Disk, read_all};
use crate::error::{Damage, Error, Failure};
use crate::keyring::Keyring;
use crate::note::{Head, split_first};
use crate::segment::{Part, file_name};

/// Upper bound on the size of a head, and so of a torn tail: each head is durable before the next
/// is written.
const TORN_BYTES_MAX: usize = 1024;

/// A verified head and its location.
#[derive(Clone, Debug)]
pub(crate) struct Signed {
    pub(crate) head: Head,
    pub(crate) file: String,
    pub(crate) offset: u64,
}

/// The heads of one segment's file, all verified.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) heads: Vec<Signed>,
    /// Their total size. Any further bytes in the file are a torn head.
    pub(crate) bytes: u64,
    /// Whether the file is missing. It is created with its segment, before the first record.
    pub(crate) absent: bool,
}

/// Reads and verifies the heads of segment `number`. A missing file yields no heads.
pub(crate) fn read(disk: &dyn Disk, number: u64, keys: &Keyring) -> Result<History, Error> {
    let name = file_name(number, Part::Heads);
    let bytes = match disk.open(&name) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            return Ok(History {
                absent: true,
                ..History::default()
            });
        }
        Err(error) => Err(Failure::new("open", &name, error)),
        Ok(file) => read_all(&*file, 0).map_err(|error| Failure::new("read", &name, error)),
    };
    Ok(parse(&bytes?, &name, keys)?)
}

/// The last head that one of `keys` signed. The records are not checked against it.
///
/// # Errors
/// If the log cannot be read, or a signature is invalid.
pub fn last_head(disk: &dyn Disk, keys: &Keyring) -> Result<Option<Head>, Error> {
    for link in crate::chain::load(disk)?.links.iter().rev() {
        if let Some(last) = read(disk, link.number, keys)?.heads.pop() {
            return Ok(Some(last.head));
        }
    }
    Ok(None)
}

/// Returns the stored note of the head at `size` records, without verifying it.
pub fn note_at(disk: &dyn Disk, size: u64) -> Result<Option<String>, Error> {
    let links = crate::chain::load(disk)?.links;
    let segments = links.iter().map(|link| (link.number, link.header.first));
    note_in(disk, &Vec::from_iter(segments), size)
}

/// Like [`note_at`], for a log whose segments have these numbers and first records.
pub(crate) fn note_in(
    disk: &dyn Disk,
    segments: &[(u64, u64)],
    size: u64,
) -> Result<Option<String>, Error> {
    // The head is in the segment of its last record, or in a later one that begins there.
    let earlier = segments.iter().rposition(|(_, first)| *first < size);
    let candidates = segments.iter().skip(earlier.unwrap_or(0));
    for (number, _) in candidates.take_while(|(_, first)| *first <= size) {
        let name = file_name(*number, Part::Heads);
        let bytes = match disk.open(&name).and_then(|file| read_all(&*file, 0)) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
            read => read.map_err(|error| Failure::new("read", &name, error))?,
        };
        let mut rest = bytes.as_slice();
        while let Some((note, after)) = split_first(rest) {
            let note = String::from_utf8_lossy(note);
            if note.lines().nth(1).and_then(|line| line.parse().ok()) == Some(size) {
                return Ok(Some(note.into_owned()));
            }
            rest = after;
        }
    }
    Ok(None)
}

/// Parses concatenated heads. The last may be torn by a crash; any other invalid head is damage.
fn parse(bytes: &[u8], file: &str, keys: &Keyring) -> Result<History, Damage> {
    let mut history = History::default();
    let mut rest = bytes;
    while !rest.is_empty() {
        let fail = |why: &str| Damage {
            index: history.heads.last().map_or(0, |last| last.head.size),
            event: None,
            file: file.to_owned(),
            offset: history.bytes,
            why: why.to_owned(),
        };
        let Some((note, after)) = split_first(rest) else {
            // Bytes that never reached the disk read as zeros or not at all.
            return if rest.len() <= TORN_BYTES_MAX {
                Ok(history)
            } else {
                Err(fail("the data is not a signed head"))
            };
        };
        let head = keys.open_head(note);
        let head = match head {
            Err(_) if after.is_empty() && note.contains(&0) => return Ok(history),
            Err(why) => return Err(fail(&format!("invalid head: {why}"))),
            Ok(head) => head,
        };
        if head.origin != keys.current.name() {
            return Err(fail("the head belongs to another log"));
        }
        if let Some(last) = history.heads.last().map(|last| &last.head)
            && (head.size < last.size || (head.size == last.size && head.root != last.root))
        {
            return Err(fail("the head contradicts the previous head"));
        }
        history.heads.push(Signed {
            head,
            file: file.to_owned(),
            offset: history.bytes,
        });
        history.bytes = history.bytes.saturating_add(note.len() as u64);
        rest = after;
    }
    Ok(history)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::note::NoteSigner;
    use proptest::prelude::*;

    const ORIGIN: &str = "kgents/eu-1/audit";

    fn signer() -> NoteSigner {
        NoteSigner::new(ORIGIN, &[7; 32]).unwrap()
    }

    fn keys() -> Keyring {
        signer().verifier().clone().into()
    }

    fn note(size: u64, root: u8, origin: &str) -> Vec<u8> {
        let head = Head {
            size,
            root: [root; 32],
            signed_at: None,
            origin: origin.into(),
        };
        signer().sign(&head.text())
    }

    fn check(bytes: &[u8], expected: Result<usize, &str>) {
        match (parse(bytes, "h", &keys()), expected) {
            (Ok(history), Ok(count)) => assert_eq!(history.heads.len(), count),
            (Err(damage), Err(why)) => assert!(damage.why.contains(why), "{damage:?}"),
            (found, _) => panic!("{found:?}, expected {expected:?}"),
        }
    }

    #[test]
    fn a_torn_head_is_ignored() {
        let one = note(1, 1, ORIGIN);
        let two = note(2, 2, ORIGIN);
        for cut in 0..two.len() {
            check(&[&one, &two[..cut]].concat(), Ok(1));
            let zeros = vec![0; two.len() - cut];
            check(&[&one, &two[..cut], &zeros].concat(), Ok(1));
        }
        check(&[one, two].concat(), Ok(2));
    }

    #[test]
    fn contradictory_or_foreign_heads_are_damage() {
        let one = note(5, 1, ORIGIN);
        check(
            &[one.clone(), note(4, 1, ORIGIN)].concat(),
            Err("contradicts"),
        );
        check(
            &[one.clone(), note(5, 2, ORIGIN)].concat(),
            Err("contradicts"),
        );
        check(
            &[one.clone(), note(6, 2, "kgents/us-1/audit")].concat(),
            Err("another log"),
        );
        let other = NoteSigner::new(ORIGIN, &[8; 32]).unwrap();
        let forged = other.sign(
            &Head {
                size: 9,
                root: [0; 32],
                signed_at: None,
                origin: ORIGIN.into(),
            }
            .text(),
        );
        check(
            &[one.clone(), forged].concat(),
            Err("not signed by this key"),
        );
        let mut changed = one.clone();
        changed[ORIGIN.len() + 1] = b'6';
        check(&changed, Err("invalid signature"));
        check(&vec![b'x'; TORN_BYTES_MAX + 1], Err("not a signed head"));
    }

    proptest! {
        #[test]
        fn trailing_garbage_causes_no_panic_and_adds_no_head(
            good in 0_usize..4,
            bytes in prop_oneof![
                prop::collection::vec(any::<u8>(), 0..300),
                "(kgents/eu-1/audit|\n|\n\n|— |[0-9+/=]{1,44}|\\PC){0,20}".prop_map(String::into_bytes),
            ],
        ) {
            let mut file: Vec<u8> = (0..good).flat_map(|size| note(size as u64, 1, ORIGIN)).collect();
            let signed = file.len() as u64;
            file.extend_from_slice(&bytes);
            if let Ok(history) = parse(&file, "h", &keys()) {
                // The appended bytes are unsigned, so they add no head. If they start like a
                // signature line, they may invalidate the last good head.
                prop_assert!(history.heads.len() <= good);
                prop_assert!(history.bytes <= signed);
                prop_assert!(history.heads.iter().zip(0..).all(|(head, size)| head.head.size == size));
            }
        }

        #[test]
        fn a_flipped_bit_is_never_read_as_a_head(at in any::<prop::sample::Index>(), bit in 0_u8..8) {
            let mut file = [note(1, 1, ORIGIN), note(2, 2, ORIGIN)].concat();
            let intact_heads = parse(&file, "h", &keys()).unwrap().heads.len();
            prop_assert_eq!(intact_heads, 2);
            let at = at.index(file.len());
            file[at] ^= 1 << bit;
            if let Ok(history) = parse(&file, "h", &keys()) {
                prop_assert!(history.heads.len() < 2, "byte {} bit {}", at, bit);
            }
        }
    }
}
