//! Decodes server-sent events, with a limit on their size.

use bytes::Bytes;
use kgents_codecs::sse::Decoder;

/// Four times the largest request that the mesh accepts by default.
const EVENT_BYTES_MAX: usize = 16 * 1024 * 1024;

/// An event is larger than 16 MiB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("stream event is larger than {EVENT_BYTES_MAX} bytes")]
pub struct EventTooLarge;

/// Decodes a stream chunk by chunk.
#[derive(Debug)]
pub struct Events(Decoder);

impl Default for Events {
    fn default() -> Self {
        Self(Decoder::new(EVENT_BYTES_MAX))
    }
}

impl Events {
    /// Returns the data of each event that `chunk` completes. Empty events are skipped.
    ///
    /// # Errors
    /// When an event is larger than 16 MiB.
    pub fn push(&mut self, chunk: &[u8]) -> Result<Vec<Bytes>, EventTooLarge> {
        let mut events = Vec::new();
        self.0
            .feed(chunk, |event| events.push(event.data))
            .map_err(|_| EventTooLarge)?;
        Ok(events)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn events_span_chunks_up_to_the_limit() {
        let mut events = Events::default();
        assert_eq!(events.push(b": x\n\ndata: a\n\ndata: b").unwrap(), ["a"]);
        assert_eq!(events.push(b"c\n\n").unwrap(), ["bc"]);
        assert!(events.push(&vec![b'x'; EVENT_BYTES_MAX + 1]).is_err());
    }
}
