//! Identifiers, types and comments in generated code.

use proc_macro2::{Ident, Span, TokenStream};
use quote::quote;

use crate::program::{Record, Type};

/// Names a comprehension variable. The appended number avoids keywords and collisions.
pub(super) fn local(name: &str, number: u32) -> Ident {
    let plain = |c: &char| c.is_ascii_alphanumeric() || *c == '_';
    let name: String = name.chars().filter(plain).collect();
    let first = if name.starts_with(|c: char| c.is_ascii_digit()) || name.is_empty() {
        "x"
    } else {
        ""
    };
    Ident::new(&format!("{first}{name}_{number}"), Span::call_site())
}

/// Names the function for a specification path: `then[0].limit.agent` becomes
/// `then_0_limit_agent`. Underscores are kept, since `type_` and `type` are different cells.
pub(super) fn function(place: &str) -> Ident {
    let parts = place.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    let name = parts.join("_");
    // The only single-word path is `when`, which is not a keyword.
    Ident::new(
        if name.is_empty() { "value" } else { &name },
        Span::call_site(),
    )
}

/// Returns the Rust type for a CEL type.
pub(super) fn of(of: &Type) -> TokenStream {
    match of {
        Type::Bool => quote!(bool),
        Type::Int => quote!(i64),
        Type::Uint => quote!(u64),
        Type::Double => quote!(f64),
        Type::String => quote!(&'a str),
        Type::Bytes => quote!(&'a [u8]),
        Type::Timestamp => quote!(Timestamp),
        Type::Duration => quote!(Span),
        Type::List(item) => {
            let item = self::of(item);
            quote!(&'a [#item])
        }
        Type::Map(key, value) => {
            let key = self::of(key);
            let value = self::of(value);
            quote!(Map<'a, #key, #value>)
        }
        Type::Record(Record::Pheromone) => quote!(Pheromone<'a>),
        Type::Record(Record::Request) => quote!(Request<'a>),
        Type::Record(Record::Call) => quote!(CallRequest<'a>),
        Type::Record(Record::Response) => quote!(CallResponse<'a>),
        Type::Record(Record::Change) => quote!(Change<'a>),
    }
}

/// Splits text into comment lines. Invisible and bidirectional characters are escaped, so that a
/// comment cannot disguise the code.
pub(super) fn comment(text: &str) -> impl Iterator<Item = String> {
    text.lines().map(|line| {
        let shown = line.trim_end().chars().flat_map(|c| {
            let plain = c == '\\' || c == '"' || c == '\'';
            let escaped = (!plain).then(|| c.escape_debug());
            escaped.into_iter().flatten().chain(plain.then_some(c))
        });
        format!(" {}", shown.collect::<String>())
    })
}
