//! Masks a user's token in a response body, for servers that quote it in errors or results.

use bytes::Bytes;
use futures_util::stream::{self, BoxStream, StreamExt};
use memchr::memmem;

/// A shorter token could be part of ordinary text.
const TOKEN_BYTES_MIN: usize = 12;

/// Overwrites each occurrence of `token` with asterisks, also across chunks.
pub(super) fn masked<E: Send + 'static>(
    body: BoxStream<'static, Result<Bytes, E>>,
    token: String,
) -> BoxStream<'static, Result<Bytes, E>> {
    if token.len() < TOKEN_BYTES_MIN {
        return body;
    }
    let mut held = Vec::new();
    let chunks = body.map(Some).chain(stream::iter([None]));
    let mask = move |chunk: Option<Result<Bytes, E>>| {
        let mut bytes = std::mem::take(&mut held);
        let Some(chunk) = chunk else {
            return Ok(bytes.into());
        };
        bytes.extend_from_slice(&chunk?);
        let token = token.as_bytes();
        for start in Vec::from_iter(memmem::find_iter(&bytes, token)) {
            bytes
                .get_mut(start..start + token.len())
                .unwrap_or_default()
                .fill(b'*');
        }
        // A token has no line break, so a complete event is never held back.
        let is_prefix = |start: &usize| {
            bytes
                .get(*start..)
                .is_some_and(|end| token.starts_with(end))
        };
        let start = (bytes.len().saturating_sub(token.len())..bytes.len()).find(is_prefix);
        held = bytes.split_off(start.unwrap_or(bytes.len()));
        Ok(bytes.into())
    };
    chunks.map(mask).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt as _;

    const TOKEN: &str = "abababababab1";

    proptest::proptest! {
        #[test]
        fn a_token_is_masked_wherever_the_body_is_split(
            text in "(abababababab1|ab|a|1|\n){0,20}",
            size in 1..30_usize,
        ) {
            let chunks = text.as_bytes().chunks(size).map(Bytes::copy_from_slice);
            let body = stream::iter(Vec::from_iter(chunks.map(Ok::<_, ()>))).boxed();
            let chunks = masked(body, TOKEN.to_owned()).map(Result::unwrap);
            let result = chunks.collect::<Vec<_>>().now_or_never().unwrap().concat();
            proptest::prop_assert_eq!(result, text.replace(TOKEN, "*************").into_bytes());
        }
    }
}
