//! Generates literals. Each is a single token, whatever it contains.

use proc_macro2::{Literal as Token, TokenStream};
use quote::{format_ident, quote};

use super::code::{Code, Level};
use crate::program::Literal;
use crate::spec::Detector;

/// Generates a literal with a type suffix, which generic functions need.
pub(super) fn literal(value: &Literal) -> Code {
    match value {
        Literal::Bool(value) => Code::tight(quote!(#value)),
        Literal::Int(value) => {
            let token = Token::i64_suffixed(*value);
            let level = if *value < 0 {
                Level::Unary
            } else {
                Level::Tight
            };
            Code::new(quote!(#token), level)
        }
        Literal::Uint(value) => Code::tight(quote!(#value)),
        Literal::Double(value) => double(*value),
        Literal::String(value) => Code::tight(quote!(#value)),
        Literal::Bytes(value) => {
            let token = Token::byte_string(value);
            Code::tight(quote!(list(#token)))
        }
        Literal::Timestamp(seconds, nanoseconds) => moment(*seconds, *nanoseconds),
        Literal::Duration(seconds, nanoseconds) => {
            span(i128::from(*seconds) * 1_000_000_000 + i128::from(*nanoseconds))
        }
    }
}

/// Generates an integer literal without a type suffix, for places where Rust infers the type.
pub(super) fn bare(value: &Literal) -> Option<TokenStream> {
    let token = match value {
        Literal::Int(value) if *value >= 0 => Token::i64_unsuffixed(*value),
        Literal::Uint(value) => Token::u64_unsuffixed(*value),
        _ => return None,
    };
    Some(quote!(#token))
}

pub(super) fn double(value: f64) -> Code {
    if !value.is_finite() {
        let bits = value.to_bits();
        return Code::tight(quote!(f64::from_bits(#bits)));
    }
    // `Debug` uses an exponent where that is shorter, unlike the token's own formatting.
    let token: Token = format!("{:?}", value.abs())
        .parse()
        .unwrap_or_else(|_| Token::f64_unsuffixed(value.abs()));
    if value.is_sign_negative() {
        Code::new(quote!(-#token), Level::Unary)
    } else {
        Code::tight(quote!(#token))
    }
}

/// Generates the runtime's `Detector`, whose variants have the same names.
pub(super) fn detector(detector: Detector) -> TokenStream {
    let name = format_ident!("{}", format!("{detector:?}"));
    quote!(Detector::#name)
}

fn moment(seconds: i64, nanoseconds: u32) -> Code {
    let date = runtime::calendar(
        runtime::Timestamp {
            seconds,
            nanoseconds,
        },
        0,
    );
    let date_and_time = [
        date.year,
        date.month + 1,
        date.date,
        date.hour,
        date.minute,
        date.second,
    ];
    let [year, month, day, hour, minute, second] = date_and_time.map(Token::i64_unsuffixed);
    let rest = Token::u32_unsuffixed(nanoseconds);
    Code::tight(quote!(utc([#year, #month, #day], [#hour, #minute, #second], #rest)))
}

/// Generates a duration in the largest unit that divides it. Clamps an out-of-range value, which
/// the checker has already rejected.
fn span(nanoseconds: i128) -> Code {
    let limits = (i128::from(i64::MIN), i128::from(i64::MAX));
    let all = nanoseconds.clamp(limits.0, limits.1) as i64;
    let (unit, count) = match all {
        all if all % 1_000_000_000 == 0 => ("seconds", all / 1_000_000_000),
        all if all % 1_000_000 == 0 => ("milliseconds", all / 1_000_000),
        all => ("nanoseconds", all),
    };
    let unit = format_ident!("{unit}");
    let count = Token::i64_unsuffixed(count);
    Code::tight(quote!(#unit(#count)))
}
