//! Reads request bodies, within a limit.

use BodyError::{Broken, TooLong};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Body;
use kgents_codecs::ingress;

/// Why a body was not read.
pub(super) enum BodyError {
    TooLong,
    Broken,
}

/// The whole body, if it has at most `max` bytes. A body of one frame is not
/// copied.
pub(super) async fn read_limited(
    body: &mut (impl Body<Data = Bytes> + Unpin),
    max: usize,
) -> Result<Bytes, BodyError> {
    let mut first = Bytes::new();
    let mut buffer = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| Broken)?.into_data() else {
            continue;
        };
        if first.len() + buffer.len() + data.len() > max {
            return Err(TooLong);
        }
        if first.is_empty() && buffer.is_empty() {
            first = data;
        } else {
            buffer.extend_from_slice(&std::mem::take(&mut first));
            buffer.extend_from_slice(&data);
        }
    }
    Ok(if buffer.is_empty() {
        first
    } else {
        buffer.freeze()
    })
}

/// Discards the rest of the body, up to `DRAIN_BYTES_MAX`.
pub(super) async fn drain(body: &mut (impl Body<Data = Bytes> + Unpin)) {
    let mut remaining = ingress::DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        remaining = match remaining.checked_sub(bytes) {
            Some(remaining) => remaining,
            None => return,
        };
    }
}
