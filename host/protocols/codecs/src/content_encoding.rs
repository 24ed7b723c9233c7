//! Decompresses a request body, within the body size limit. Source: RFC 9110 §8.4.

use std::io::{self, Read};

use bytes::Bytes;
use flate2::read::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http::HeaderMap;
use http::header::CONTENT_ENCODING;
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind};
use ruzstd::decoding::StreamingDecoder;

/// The zstd window that every HTTP decoder must support. Source: RFC 9659.
const ZSTD_WINDOW_BYTES: u64 = 8 << 20;
/// The first seven bits of large-window Brotli, which is not `br` and may allocate 1 GiB.
const BROTLI_LARGE_WINDOW: u8 = 0x11;
const BROTLI_BUFFER_BYTES: usize = 8192;

/// Returns the body without its content coding.
///
/// # Errors
/// `MediaType` for an unknown coding or several, `Malformed` for invalid data, and `TooLarge` if the
/// result has more than `max` bytes.
pub(crate) fn decode(headers: &HeaderMap, body: Bytes, max: usize) -> Result<Bytes, Failure> {
    let values = headers.get_all(CONTENT_ENCODING).iter();
    let values: Vec<_> = values
        .map(|value| String::from_utf8_lossy(value.as_bytes()).to_ascii_lowercase())
        .collect();
    let codings = values
        .iter()
        .flat_map(|list| list.split(','))
        .map(str::trim);
    let codings: Vec<_> = codings
        .filter(|name| !["", "identity"].contains(name))
        .collect();
    let coding = codings.join(", ");
    let data = &*body;
    let limit = max as u64 + 1;
    let mut plain = Vec::new();
    let decoded = match coding.as_str() {
        "" => return Ok(body),
        "gzip" | "x-gzip" => append(MultiGzDecoder::new(data), limit, &mut plain),
        // Some clients omit zlib's header.
        "deflate" => append(ZlibDecoder::new(data), limit, &mut plain).or_else(|_| {
            plain.clear();
            append(DeflateDecoder::new(data), limit, &mut plain)
        }),
        "br" => brotli(data, limit, &mut plain),
        "zstd" => zstd(data, limit, &mut plain),
        _ => {
            let message = format!(
                "the content encoding `{}` is not supported",
                clip(&coding, 64)
            );
            return Err(Failure::new(FailureKind::MediaType, message)
                .hint("use one of gzip, deflate, br and zstd, or none"));
        }
    };
    match decoded {
        Ok(()) if plain.len() > max => {
            let message = format!("the decompressed body exceeds {max} bytes");
            Err(Failure::new(FailureKind::TooLarge, message)
                .hint("send a smaller body, or raise `limits.body` in mesh.yaml"))
        }
        Ok(()) => Ok(plain.into()),
        Err(_) => {
            let message = format!("the body is not valid `{coding}`");
            Err(Failure::new(FailureKind::Malformed, message))
        }
    }
}

/// Appends what `decoder` yields, until `plain` has `limit` bytes.
fn append(decoder: impl Read, limit: u64, plain: &mut Vec<u8>) -> io::Result<()> {
    let left = limit.saturating_sub(plain.len() as u64);
    decoder.take(left).read_to_end(plain).map(drop)
}

fn brotli(data: &[u8], limit: u64, plain: &mut Vec<u8>) -> io::Result<()> {
    if data
        .first()
        .is_some_and(|first| first & 0x7f == BROTLI_LARGE_WINDOW)
    {
        return Err(io::ErrorKind::InvalidData.into());
    }
    append(
        brotli_decompressor::Decompressor::new(data, BROTLI_BUFFER_BYTES),
        limit,
        plain,
    )
}

/// A body may have several frames.
fn zstd(mut data: &[u8], limit: u64, plain: &mut Vec<u8>) -> io::Result<()> {
    let mut decoder = ruzstd::decoding::FrameDecoder::new();
    decoder.set_max_window_size(limit.max(ZSTD_WINDOW_BYTES));
    while !data.is_empty() && (plain.len() as u64) < limit {
        let frame = StreamingDecoder::new_with_decoder(&mut data, &mut decoder);
        append(frame.map_err(io::Error::other)?, limit, plain)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(coding: &str, hex: &str, max: usize) -> Result<Bytes, FailureKind> {
        let headers = HeaderMap::from_iter([(CONTENT_ENCODING, coding.parse().unwrap())]);
        decode(&headers, hex::decode(hex).unwrap().into(), max).map_err(|failure| failure.kind)
    }

    #[test]
    fn each_coding_is_decoded_up_to_the_limit_and_damage_is_refused() {
        // 2,000 times `a`, from the reference encoders.
        #[rustfmt::skip]
        let cases = [
            ("gzip", "1f8b08000000000002034b4c1c05a360148c8251300a46c1500700393e13a8d0070000"),
            ("deflate", "789c4b4c1c05a360148c8251300a46c150070064c6f5ef"),
            ("deflate", "4b4c1c05a360148c8251300a46c1500700"),
            ("br", "1bcf07f825c2c2b1402071"),
            ("ZSTD", "28b52ffd60d0064d00001061610100cbff000b"),
            ("zstd", "28b52ffd60e8024d00001061610100e32b800528b52ffd60e8024d00001061610100e32b8005"),
        ];
        for (coding, hex) in cases {
            assert_eq!(
                check(coding, hex, 2000).unwrap(),
                "a".repeat(2000),
                "{coding}"
            );
            assert_eq!(
                check(coding, hex, 1999),
                Err(FailureKind::TooLarge),
                "{coding}"
            );
            assert_eq!(
                check(coding, "ff7b7d", 2000),
                Err(FailureKind::Malformed),
                "{coding}"
            );
        }
    }

    #[test]
    fn other_codings_and_oversized_windows_are_refused() {
        assert_eq!(check("identity", "7b7d", 9).unwrap(), "{}");
        for (coding, hex, kind) in [
            ("compress", "7b7d", FailureKind::MediaType),
            ("gzip, br", "7b7d", FailureKind::MediaType),
            ("zstd", "28b52ffd00881100007b7d", FailureKind::Malformed),
            ("br", "111e", FailureKind::Malformed),
        ] {
            assert_eq!(check(coding, hex, 9), Err(kind), "{coding}");
        }
    }
}
