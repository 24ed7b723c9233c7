//! Fetches and checks cards that come from the API or a URL. They are trusted less than cards in
//! the mesh folder.

use kgents_codecs::card::Card;
use kgents_codecs::card::interface::STDIO_SCHEME;
use kgents_directory::Freshness;
use kgents_ports::Upstream;
use kgents_types::resources::Credentials;
use kgents_types::{Failure, FailureKind, Payload};
use kgents_upstream::endpoint;

/// Fetches a card by its URL or its agent's base URL, and resolves its endpoints.
pub async fn fetch_card(
    upstream: &dyn Upstream,
    url: &str,
    endpoint_override: Option<&str>,
) -> Result<Payload, Failure> {
    let (card, _) = upstream.fetch_newer(url, &Freshness::default()).await?;
    let card = card.ok_or_else(|| refused(&format!("`url`: `{url}` answered 304")))?;
    Ok(endpoint::resolve(card, Some(url), endpoint_override))
}

/// Parses a card from outside the mesh folder.
///
/// # Errors
/// `Refused` if it names a program, the operator's credentials, or an address outside the allowlist.
pub fn parse_remote_card(upstream: &dyn Upstream, raw: Payload) -> Result<Card, Failure> {
    let card = Card::parse(raw)?;
    for interface in &card.interfaces {
        upstream.admits(&interface.url)?;
    }
    let mut urls = card.interfaces.iter().map(|interface| &interface.url);
    if urls.any(|url| url.starts_with(STDIO_SCHEME)) {
        return Err(refused(
            "`program` is not allowed through the API: it would run on the mesh's machine",
        )
        .hint("put the card in agents/ in the mesh folder"));
    }
    if !card.credentials.iter().all(Credentials::is_automatic_login) {
        return Err(refused(
            "`credentials` is not allowed through the API: it refers to secrets on the \
             mesh's machine",
        )
        .hint("put the card in agents/ in the mesh folder"));
    }
    if card.call_settings.ca_file.is_some() {
        return Err(refused(
            "`caFile` is not allowed through the API: it refers to a file on the mesh's machine",
        )
        .hint("put the card in agents/ in the mesh folder"));
    }
    Ok(card)
}

fn refused(message: &str) -> Failure {
    Failure::new(FailureKind::Refused, message)
}
