//! gRPC framing: a compression flag, a four-byte length and the message.
//! Source: gRPC over HTTP/2, "Length-Prefixed-Message".

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Bytes before each message.
pub const PREFIX: usize = 5;

/// Why there is no further message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Its first byte says that it is compressed.
    #[error("an unexpected compressed message")]
    Compressed,
    /// Its first byte is neither 0 nor 1.
    #[error("an invalid gRPC frame")]
    NoFrame,
    /// It is longer than is read.
    #[error("a message of more than {0} bytes")]
    TooLarge(usize),
}

/// Takes bytes cut anywhere, and gives whole messages.
#[derive(Debug)]
pub struct Frames {
    bytes_max: usize,
    rest: BytesMut,
}

impl Frames {
    /// For messages of at most so many bytes.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            rest: BytesMut::new(),
        }
    }

    /// Takes the next bytes of the body.
    pub fn feed(&mut self, chunk: &[u8]) {
        self.rest.extend_from_slice(chunk);
    }

    /// The next message, if all of it is there.
    ///
    /// # Errors
    /// See [`FrameError`]; nothing after it can be read.
    pub fn step(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some((prefix, _)) = self.rest.split_first_chunk::<PREFIX>() else {
            return Ok(None);
        };
        let [kind, length @ ..] = *prefix;
        match kind {
            0 => {}
            1 => return Err(FrameError::Compressed),
            _ => return Err(FrameError::NoFrame),
        }
        let length = u32::from_be_bytes(length) as usize;
        if length > self.bytes_max {
            return Err(FrameError::TooLarge(self.bytes_max));
        }
        if self.rest.len() < PREFIX + length {
            return Ok(None);
        }
        self.rest.advance(PREFIX);
        Ok(Some(self.rest.split_to(length).freeze()))
    }

    /// Whether a message has begun that was not completed.
    #[must_use]
    pub fn is_inside(&self) -> bool {
        !self.rest.is_empty()
    }
}

/// A message as it stands in a body; nothing is compressed. `None` for one of more
/// than 4 GiB.
#[must_use]
pub fn frame(message: &[u8]) -> Option<Bytes> {
    let length = u32::try_from(message.len()).ok()?;
    let mut frame = BytesMut::with_capacity(PREFIX + message.len());
    frame.put_u8(0);
    frame.put_u32(length);
    frame.extend_from_slice(message);
    Some(frame.freeze())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn all(chunks: &[&[u8]]) -> (Vec<Bytes>, Option<FrameError>, bool) {
        let (mut frames, mut got) = (Frames::new(20), Vec::new());
        for chunk in chunks {
            frames.feed(chunk);
            loop {
                match frames.step() {
                    Ok(Some(message)) => got.push(message),
                    Ok(None) => break,
                    Err(unread) => return (got, Some(unread), false),
                }
            }
        }
        (got, None, frames.is_inside())
    }

    #[test]
    fn what_is_no_message_ends_the_reading() {
        let cases: [(&[u8], Option<FrameError>, bool); 6] = [
            (b"\0\0\0\0\0", None, false),
            (b"\0\0\0\0", None, true),
            (b"\0\0\0\0\x02a", None, true),
            (b"\x01\0\0\0\0", Some(FrameError::Compressed), false),
            (b"POST /", Some(FrameError::NoFrame), false),
            (b"\0\0\0\0\x15", Some(FrameError::TooLarge(20)), false),
        ];
        for (bytes, expected, inside) in cases {
            let (_, unread, is_inside) = all(&[bytes]);
            assert_eq!((unread, is_inside), (expected, inside), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn messages_are_the_same_however_they_are_cut(
            messages in prop::collection::vec(prop::collection::vec(any::<u8>(), 0..21), 0..6),
            size in 1_usize..12,
        ) {
            let body: Vec<u8> = messages.iter().flat_map(|message| frame(message).unwrap()).collect();
            let chunks: Vec<&[u8]> = body.chunks(size).collect();
            let messages: Vec<Bytes> = messages.into_iter().map(Bytes::from).collect();
            prop_assert_eq!(all(&chunks), (messages, None, false));
        }
    }
}
