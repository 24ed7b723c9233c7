//! Reads request bodies, within a limit.

use Unread::{Broken, TooLong};
use bytes::{Bytes, BytesMut};
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use kgents_a2a::ingress;

/// Why a body was not read.
pub(super) enum Unread {
    TooLong,
    Broken,
}

/// The whole body, if it has at most `max` bytes. A body of one frame is not
/// copied.
pub(super) async fn within(body: &mut Incoming, max: usize) -> Result<Bytes, Unread> {
    let mut first = Bytes::new();
    let mut whole = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let Ok(data) = frame.map_err(|_| Broken)?.into_data() else {
            continue;
        };
        if first.len() + whole.len() + data.len() > max {
            return Err(TooLong);
        }
        if first.is_empty() && whole.is_empty() {
            first = data;
        } else {
            whole.extend_from_slice(&std::mem::take(&mut first));
            whole.extend_from_slice(&data);
        }
    }
    Ok(if whole.is_empty() {
        first
    } else {
        whole.freeze()
    })
}

/// Reads on and throws away.
pub(super) async fn drain(body: &mut Incoming) {
    let mut left = ingress::DRAIN_BYTES_MAX;
    while let Some(Ok(frame)) = body.frame().await {
        let bytes = frame.data_ref().map_or(0, Bytes::len);
        left = match left.checked_sub(bytes) {
            Some(left) => left,
            None => return,
        };
    }
}
