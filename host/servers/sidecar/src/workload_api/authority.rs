//! Repairs the `:authority` of gRPC clients that send the socket's path in it, as gRPC's C core does.
//! The `h2` crate resets such a stream, and has no setting to accept it.

use std::io;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};

/// The largest frame payload that the server accepts. Source: RFC 9113, section 4.2.
pub const FRAME_MAX: usize = 16_384;
const PREFACE_BYTES: u64 = 24;
const HEADERS: u8 = 0x1;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The index of `:authority` in HPACK's static table.
const AUTHORITY: usize = 1;

/// Copies what an HTTP/2 client sends, until either side closes.
pub async fn copy_repaired(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    tokio::io::copy(&mut (&mut from).take(PREFACE_BYTES), &mut to).await?;
    loop {
        let mut head = [0; 9];
        from.read_exact(&mut head).await?;
        to.write_all(&head).await?;
        let [high, middle, low, kind, flags, ..] = head;
        let length = u32::from_be_bytes([0, high, middle, low]) as usize;
        if length > FRAME_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length];
        from.read_exact(&mut payload).await?;
        if kind == HEADERS {
            let start = usize::from(flags & PADDED != 0) + 5 * usize::from(flags & PRIORITY != 0);
            payload.get_mut(start..).and_then(repair);
        }
        to.write_all(&payload).await?;
    }
}

/// Makes a literal `:authority` a valid host name. Its length stays, so that both sides' HPACK tables
/// keep the same size. `None` if the block has none. Source: RFC 7541, section 6.
pub fn repair(mut block: &mut [u8]) -> Option<()> {
    loop {
        let (mask, is_literal) = match block.first()? {
            0x80.. => (0x7f, false),
            0x40.. => (0x3f, true),
            0x20.. => (0x1f, false),
            _ => (0x0f, true),
        };
        let index = integer(&mut block, mask)?;
        if !is_literal {
            continue;
        }
        let is_authority = index == AUTHORITY || index == 0 && text(&mut block)? == b":authority";
        let value = text(&mut block)?;
        if is_authority {
            value.fill(b'x');
            return Some(());
        }
    }
}

/// Takes a string from the block. One in Huffman code is skipped, and returned as empty.
fn text<'a>(block: &mut &'a mut [u8]) -> Option<&'a mut [u8]> {
    let is_plain = block.first()? & 0x80 == 0;
    let length = integer(block, 0x7f)?;
    let text = block.split_off_mut(..length)?;
    Some(if is_plain { text } else { &mut [] })
}

/// Takes an integer that starts in the bits `mask` of the first byte.
fn integer(block: &mut &mut [u8], mask: u8) -> Option<usize> {
    let mut value = usize::from(*block.split_off_first_mut()? & mask);
    if value < usize::from(mask) {
        return Some(value);
    }
    for shift in [0, 7, 14] {
        let byte = *block.split_off_first_mut()?;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_plain_authority_is_changed() {
        for (sent, expected) in [
            (
                &b"@\x05:path\x02/a@\x0a:authority\x05a%2Fb\x83"[..],
                &b"@\x05:path\x02/a@\x0a:authority\x05xxxxx\x83"[..],
            ),
            (b"\x3f\xe1\x1f\x83\x41\x02/a", b"\x3f\xe1\x1f\x83\x41\x02xx"),
            (b"\x41\x82/a", b"\x41\x82/a"),
            (b"\x04\x04\x41\x02/a", b"\x04\x04\x41\x02/a"),
            (b"\x41\x09/a", b"\x41\x09/a"),
            (b"\x41\x7f\xff\xff\xff\xff", b"\x41\x7f\xff\xff\xff\xff"),
        ] {
            let mut block = sent.to_vec();
            repair(&mut block);
            assert_eq!(block, expected);
        }
    }

    #[test]
    fn any_block_changes_in_at_most_one_run_of_bytes() {
        let mut random = fastrand::Rng::with_seed(1);
        let alphabet = b"\x00\x01\x02\x05\x0f\x3f\x40\x41\x7f\x82\xff/";
        for _ in 0..100_000 {
            let length = random.usize(..24);
            let sent: Vec<u8> = (0..length)
                .map(|_| *random.choice(alphabet).unwrap())
                .collect();
            let mut block = sent.clone();
            let is_repaired = repair(&mut block).is_some();
            let changed: Vec<_> = (0..length).filter(|at| block[*at] != sent[*at]).collect();
            assert!(is_repaired || changed.is_empty(), "{sent:?}");
            assert!(changed.iter().all(|at| block[*at] == b'x'), "{sent:?}");
            assert!(changed.is_sorted_by(|a, b| a + 1 == *b), "{sent:?}");
        }
    }
}
