//! gRPC framing: a compression flag, a four-byte length and the message.
//! Source: gRPC over HTTP/2, "Length-Prefixed-Message".

use bytes::{Buf, BufMut, Bytes, BytesMut};

/// Bytes before each message.
pub const PREFIX: usize = 5;

/// Why a frame cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// Its first byte says that it is compressed.
    #[error("an unexpected compressed message")]
    Compressed,
    /// Its first byte is neither 0 nor 1.
    #[error("an invalid gRPC frame")]
    NoFrame,
    /// The message exceeds the size limit.
    #[error("a message of more than {0} bytes")]
    TooLarge(usize),
}

/// Splits a body into messages, regardless of chunk boundaries.
#[derive(Debug)]
pub struct Frames {
    bytes_max: usize,
    rest: BytesMut,
}

impl Frames {
    /// Creates a reader with a size limit per message.
    #[must_use]
    pub fn new(bytes_max: usize) -> Self {
        Self {
            bytes_max,
            rest: BytesMut::new(),
        }
    }

    /// Appends a chunk of the body.
    pub fn feed(&mut self, chunk: &[u8]) {
        self.rest.extend_from_slice(chunk);
    }

    /// Returns the next message, if it is complete. Reading cannot continue after an error.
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

    /// Whether a partial message is buffered.
    #[must_use]
    pub fn has_partial(&self) -> bool {
        !self.rest.is_empty()
    }
}

/// Frames a message without compression. Returns `None` for one of more than 4 GiB.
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
        let mut frames = Frames::new(20);
        let mut got = Vec::new();
        for chunk in chunks {
            frames.feed(chunk);
            loop {
                match frames.step() {
                    Ok(Some(message)) => got.push(message),
                    Ok(None) => break,
                    Err(error) => return (got, Some(error), false),
                }
            }
        }
        (got, None, frames.has_partial())
    }

    #[test]
    fn an_invalid_frame_is_an_error() {
        let cases: [(&[u8], Option<FrameError>, bool); 6] = [
            (b"\0\0\0\0\0", None, false),
            (b"\0\0\0\0", None, true),
            (b"\0\0\0\0\x02a", None, true),
            (b"\x01\0\0\0\0", Some(FrameError::Compressed), false),
            (b"POST /", Some(FrameError::NoFrame), false),
            (b"\0\0\0\0\x15", Some(FrameError::TooLarge(20)), false),
        ];
        for (bytes, expected, inside) in cases {
            let (_, error, has_partial) = all(&[bytes]);
            assert_eq!((error, has_partial), (expected, inside), "{bytes:?}");
        }
    }

    proptest! {
        #[test]
        fn every_chunking_gives_the_same_messages(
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
