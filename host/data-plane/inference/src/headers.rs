//! Builds the headers that a provider gets: the caller's, the operator's and the session ids.

use std::collections::HashSet;

use kgents_codecs::card::may_be_credential;
use kgents_exchange::Interaction;
use kgents_ports::ownership;
use kgents_types::json::clip;
use kgents_types::resources::Credentials;
use kgents_types::{Failure, InferenceCall};
use kgents_upstream::dial::{USER_AGENT, stored_header};
use kgents_upstream::masking::Secrets;
use reqwest::header::{self, HeaderMap, HeaderName, HeaderValue};

use crate::error::{CatalogError, HeaderProblem};
use crate::provider::Provider;

/// Anthropic requires a version. This one is sent if the caller names none.
pub(crate) const ANTHROPIC_VERSION: (&str, &str) = ("anthropic-version", "2023-06-01");
/// 128 bits, which is within the length that providers allow.
const SESSION_DIGITS: usize = 32;

/// Checks the names of a provider's `headers` and `session_header`.
pub(crate) fn check(provider: &Provider) -> Result<(), CatalogError> {
    // Azure's header depends on whether the key is a JWT.
    let key_headers = ["", "eyJ"].map(|key| provider.key_header(key));
    let names = provider
        .headers
        .iter()
        .map(|header| ("headers", &header.name));
    let session = provider.session_header.iter();
    let mut seen = HashSet::new();
    for (setting, name) in names.chain(session.map(|name| ("session_header", name))) {
        let problem = match name.parse::<HeaderName>() {
            Err(_) => HeaderProblem::InvalidName,
            Ok(name) if !may_be_credential(&name) || name.as_str().ends_with("-encoding") => {
                HeaderProblem::Reserved
            }
            Ok(name) if provider.key_file.is_some() && key_headers.contains(&name.as_str()) => {
                HeaderProblem::CarriesKey
            }
            Ok(name) if !seen.insert(name.clone()) => HeaderProblem::Repeated,
            Ok(_) => continue,
        };
        return Err(CatalogError::Header {
            provider: provider.name.clone(),
            setting,
            name: clip(name, 64),
            problem,
        });
    }
    Ok(())
}

/// The session headers of a call. Each value is a keyed hash of the caller and the client's id, so it
/// names no user, and no caller can join another's session.
pub(crate) fn sessions(
    provider: &Provider,
    call: &InferenceCall,
    interaction: &Interaction,
) -> HeaderMap {
    let given = call.headers.iter().map(|(name, id)| (&**name, &**id));
    let given = given.filter(|(name, _)| InferenceCall::SESSION_HEADERS.contains(name));
    let first = given.clone().next().map_or("", |(_, id)| id);
    let required = provider.session_header.as_deref().map(|name| (name, first));
    let hashed = |(name, id): (&str, &str)| {
        let session = ownership::session(interaction.context().caller.principal.as_ref()?, id);
        // 0xff never occurs in UTF-8, so these bytes cannot collide with an audited input.
        let input = [b"provider session\xff", session.as_bytes()].concat();
        let hash = interaction.exchange().audit.input_hash(&input);
        let digits = hash.get(hash.len().saturating_sub(SESSION_DIGITS)..)?;
        Some((name.parse::<HeaderName>().ok()?, digits.parse().ok()?))
    };
    let mut headers = HeaderMap::new();
    for (name, value) in required.into_iter().chain(given).filter_map(hashed) {
        headers.insert(name, value);
    }
    headers
}

/// One of the operator's headers has no value. The message contains no secret.
#[derive(Debug, thiserror::Error)]
#[error("`{header}`: {failure}")]
pub(crate) struct MissingValue {
    header: String,
    failure: Box<Failure>,
}

/// Adds all other headers but the key's. Returns the operator's values, which may be secrets.
pub(crate) fn add(
    provider: &Provider,
    call: &InferenceCall,
    headers: &mut HeaderMap,
) -> Result<Secrets, MissingValue> {
    // A sidecar could send any header, so they are filtered again.
    for name in InferenceCall::HEADERS {
        for (_, value) in call.headers.iter().filter(|(given, _)| given == name) {
            if let Ok(value) = HeaderValue::from_str(value) {
                headers.append(name, value);
            }
        }
    }
    headers.insert(header::USER_AGENT, USER_AGENT);
    if provider.is_anthropic {
        let version = HeaderValue::from_static(ANTHROPIC_VERSION.1);
        headers.entry(ANTHROPIC_VERSION.0).or_insert(version);
    }
    let mut secrets = Secrets::default();
    for header in &provider.headers {
        let (name, mut value) =
            stored_header(&Credentials::Header(header.clone())).map_err(|failure| {
                MissingValue {
                    header: header.name.clone(),
                    failure: Box::new(failure),
                }
            })?;
        let text = String::from_utf8_lossy(value.as_bytes()).into_owned();
        // These are lists, and the caller's request may depend on its own entries.
        if InferenceCall::HEADERS.contains(&name.as_str()) && name.as_str().contains("-beta") {
            let all = headers.get_all(&name).iter().chain([&value]);
            let all: Vec<_> = all.map(HeaderValue::as_bytes).collect();
            value = HeaderValue::from_bytes(&all.join(&b',')).unwrap_or(value);
        } else {
            secrets.add_header(header, &text);
        }
        headers.insert(name, value);
    }
    Ok(secrets)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::provider::tests::provider;
    use kgents_types::resources::HeaderCredential;

    #[test]
    fn a_reserved_header_is_refused_by_name() {
        for (names, has_key, expected) in [
            (&["X-Title", "User-Agent", "x-api-key"][..], true, None),
            (&["Authorization"], false, None),
            (
                &["Authorization"],
                true,
                Some("`Authorization` carries the key"),
            ),
            (&["Host"], false, Some("`Host` is reserved")),
            (&["accept-encoding"], false, Some("is reserved")),
            (&["a b"], false, Some("is not a valid header name")),
            (&["X-A", "x-a"], false, Some("is set twice")),
            (&["x-session"], false, Some("`providers.p.session_header`")),
        ] {
            let header = |name: &&str| HeaderCredential {
                name: (*name).to_owned(),
                ..HeaderCredential::default()
            };
            let found = check(&Provider {
                headers: names.iter().map(header).collect(),
                key_file: has_key.then(|| "key".into()),
                session_header: Some("X-Session".into()),
                ..provider("p")
            });
            match expected {
                Some(part) => assert!(found.unwrap_err().to_string().contains(part), "{names:?}"),
                None => assert_eq!(found, Ok(())),
            }
        }
    }
}
