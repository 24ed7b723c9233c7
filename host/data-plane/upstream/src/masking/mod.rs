//! Masks the secrets that the mesh has sent to an agent, MCP server or model provider, where that
//! one repeats them.
//!
//! Invariants: masked JSON is valid JSON, and a response without a secret keeps its bytes.
//!
//! Reading order: this file, `detect` (which settings are credentials), `json`, `split` (streams).

mod detect;
mod json;
mod split;
#[cfg(test)]
mod tests;

pub use split::SplitMask;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kgents_types::cause::{self, mask_secrets};
use kgents_types::resources::HeaderCredential;
use kgents_types::resources::secret_reference::is_added_value;
use kgents_types::{Dialect, Failure, Payload};
use memchr::memmem;
use std::sync::Arc;

/// A shorter value is too likely to be ordinary text in a result.
const SECRET_BYTES_MIN: usize = 8;
/// A shorter value that has only letters is a placeholder, such as `anything`.
const WORD_BYTES_MAX: usize = 16;
/// The first search is for this much of a secret's end, since preparing one for a whole JWT is slow.
const TAIL_BYTES: usize = 16;
/// How a result says that its tool or task has failed.
const FAILURE_MARKS: [&str; 3] = [
    r#""isError":true"#,
    r#""isError": true"#,
    "TASK_STATE_FAILED",
];
/// The fields of a card that the mesh calls, so they must keep their secrets.
const ENDPOINT_FIELDS: [&str; 3] = ["supportedInterfaces", "url", "additionalInterfaces"];

/// Where a text is. A value that is masked in one place is masked in the later ones too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Place {
    /// Any response. Only credentials that cannot be ordinary text are masked.
    Result,
    /// The result of a failed tool or task. Short credentials are masked too.
    FailedResult,
    /// An error or a response header. Settings are masked too.
    Error,
}

/// The values that the mesh has sent to one upstream, and that no caller may see.
#[derive(Clone, Default)]
pub struct Secrets(Vec<(Arc<str>, Place)>);

/// The first words of credentials, unlike that of a stand-in such as `not needed`.
pub const SCHEMES: [&str; 5] = ["bearer", "basic", "token", "key", "apikey"];

impl Secrets {
    /// The credentials in a URL's userinfo, path and query.
    #[must_use]
    pub fn of_url(url: &str) -> Self {
        let mut secrets = Self::default();
        secrets.add_all(detect::in_url(url));
        secrets
    }

    /// Adds a credential, which may begin with a scheme such as `Bearer`.
    pub fn add(&mut self, credential: &str) {
        // An upstream may quote a value without its scheme.
        let (scheme, token) = match credential.split_once(' ') {
            Some((scheme, token)) if !token.contains(' ') => (scheme, token),
            _ => ("", credential),
        };
        self.add_spellings(token);
        let is_scheme = SCHEMES.iter().any(|own| scheme.eq_ignore_ascii_case(own));
        if is_scheme && is_ordinary(token) {
            self.add_spellings(credential);
        }
        if scheme.eq_ignore_ascii_case("basic")
            && let Ok(Ok(pair)) = STANDARD.decode(token).map(String::from_utf8)
            && let Some((user, password)) = pair.split_once(':')
        {
            self.add_spellings(&pair);
            // Some services take their key as the user name.
            self.add_spellings(if password.is_empty() { user } else { password });
        }
    }

    /// Adds the value of a configured header. One that is written out, or that `kgents agents add`
    /// has put in a file, may be a mere setting.
    pub fn add_header(&mut self, header: &HeaderCredential, value: &str) {
        let is_written_out = header.value.as_deref() == Some(value)
            || header.file.as_deref().is_some_and(is_added_value);
        if !is_written_out && !detect::is_setting(&header.name, value) {
            self.add(value);
        }
        self.add_setting(&header.name, value);
        if !self.0.iter().any(|(known, _)| value.ends_with(&**known)) {
            self.insert(value, Place::Error);
        }
    }

    /// Adds the credentials that a setting is or contains, judged by its name and form.
    pub fn add_setting(&mut self, name: &str, value: &str) {
        self.add_all(detect::in_setting(name, value));
    }

    /// Adds the credentials in a program's arguments, judged by their flags and form.
    pub fn add_arguments(&mut self, arguments: &[String]) {
        self.add_all(detect::in_arguments(arguments));
    }

    /// Adds the values of `other`.
    pub fn extend(&mut self, other: &Self) {
        self.0.extend_from_slice(&other.0);
    }

    fn add_all(&mut self, credentials: Vec<String>) {
        for credential in credentials {
            self.add(&credential);
        }
    }

    /// Adds a credential as it is, as in a URL, and as in JSON that a text quotes.
    fn add_spellings(&mut self, credential: &str) {
        let place = if is_ordinary(credential) {
            Place::FailedResult
        } else {
            Place::Result
        };
        self.insert(credential, place);
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        if credential.bytes().all(is_plain) {
            return;
        }
        let encoded: String = form_urlencoded::byte_serialize(credential.as_bytes()).collect();
        self.insert(&encoded, place);
        // Python's `quote` keeps slashes.
        self.insert(&encoded.replace("%2F", "/").replace('+', "%20"), place);
        let quoted = serde_json::Value::from(credential).to_string();
        self.insert(quoted.get(1..quoted.len() - 1).unwrap_or_default(), place);
    }

    fn insert(&mut self, text: &str, place: Place) {
        let is_known = self.values(place).any(|known| known == text);
        if !text.is_empty() && !is_known {
            self.0.push((text.into(), place));
        }
    }

    fn values(&self, place: Place) -> impl Iterator<Item = &str> {
        let masked = self.0.iter().filter(move |(_, from)| *from <= place);
        masked.map(|(text, _)| &**text)
    }

    /// Whether `text` contains one of the values, however short.
    #[must_use]
    pub fn is_in(&self, text: &str) -> bool {
        self.values(Place::Error).any(|value| text.contains(value))
    }

    /// Masks the credentials in ordinary text.
    #[must_use]
    pub fn mask_text(&self, text: &str) -> String {
        self.replace(Place::Result, text)
    }

    /// Masks all values in the text of an error, or in a response header.
    #[must_use]
    pub fn mask_error(&self, text: &str) -> String {
        self.replace(Place::Error, text)
    }

    /// Masks the words of an agent or MCP server in a failure.
    #[must_use]
    pub fn mask_failure(&self, mut failure: Failure) -> Failure {
        failure.detail = failure.detail.map(|text| self.mask_error(&text).into());
        let Some(error) = &mut failure.agent_error else {
            // The mesh's own message names the agent, and a short password may be that name.
            failure.message = self.mask_text(&failure.message);
            return failure;
        };
        if let Some(data) = &error.data
            && let Some(masked) = self.masked(Place::Error, data.as_bytes())
        {
            error.data = Some(Payload::trusted(masked));
        }
        failure.message = self.mask_error(&failure.message);
        failure
    }

    /// Masks the credentials in a body or an event. Without one, the bytes are returned as they are.
    #[must_use]
    pub fn mask(&self, body: Bytes) -> Bytes {
        self.masked(Place::Result, &body).unwrap_or(body)
    }

    /// Masks the credentials in an A2A or MCP response, also across the parts of one text.
    #[must_use]
    pub fn mask_payload(&self, payload: Payload) -> Payload {
        if self.0.is_empty() {
            return payload;
        }
        let has_short = self.0.iter().any(|(_, from)| *from == Place::FailedResult);
        let is_marked = |mark: &&str| memmem::find(payload.as_bytes(), mark.as_bytes()).is_some();
        let place = if has_short && FAILURE_MARKS.iter().any(is_marked) {
            Place::FailedResult
        } else {
            Place::Result
        };
        let masked = self.masked(place, payload.as_bytes());
        let joined = split::mask_parts(self, masked.as_ref().unwrap_or(payload.as_bytes()));
        if let Some(json) = joined.or(masked) {
            return Payload::trusted(json);
        }
        // A caller of the agent's dialect gets the original bytes, which can have further fields.
        let original = match payload.dialect() {
            Dialect::Json => None,
            dialect => payload.in_dialect(dialect),
        };
        if original.is_some_and(|bytes| self.masked(place, bytes).is_some()) {
            return Payload::trusted(payload.as_bytes().clone());
        }
        payload
    }

    /// Masks the credentials in a fetched card, except in its endpoints. A signed card stays as its
    /// publisher wrote it, since any change would void the signature.
    #[must_use]
    pub fn mask_card(&self, card: Payload) -> Payload {
        let masked = self.masked(Place::Result, card.as_bytes());
        let Some(masked) = masked.filter(|_| card.member("signatures").is_none()) else {
            return card;
        };
        let endpoints = ENDPOINT_FIELDS.map(|name| (name, card.member(name)));
        let masked = Payload::trusted(masked).amended(&endpoints);
        if masked == card.amended(&endpoints) {
            card
        } else {
            masked
        }
    }

    /// `None` if the body has no secret.
    fn masked(&self, place: Place, body: &[u8]) -> Option<Bytes> {
        let is_used = |char: char| self.values(place).any(|secret| secret.contains(char));
        if !self.may_be_in(place, body) && !json::escaped_chars(body).any(is_used) {
            return None;
        }
        let text = String::from_utf8_lossy(body);
        // A short credential may be a word that the protocol has as a field name.
        let mask =
            |text: &str, is_name| self.replace(if is_name { Place::Result } else { place }, text);
        let masked = json::edit_strings(&text, mask).unwrap_or_else(|| self.replace(place, &text));
        (masked != text).then(|| masked.into())
    }

    fn may_be_in(&self, place: Place, text: &[u8]) -> bool {
        self.values(place).any(|secret| {
            let start = secret.len().saturating_sub(TAIL_BYTES);
            let tail = secret.as_bytes().get(start..).unwrap_or_default();
            memmem::find(text, tail).is_some()
        })
    }

    fn replace(&self, place: Place, text: &str) -> String {
        mask_secrets(text, &Vec::from_iter(self.values(place)))
    }
}

/// Whether a credential could be ordinary text in a result.
fn is_ordinary(credential: &str) -> bool {
    let is_word = credential.bytes().all(|byte| byte.is_ascii_alphabetic());
    credential.len() < SECRET_BYTES_MIN || (is_word && credential.len() < WORD_BYTES_MAX)
}

/// Whether [`Secrets::of_url`] can find anything. It allocates nothing.
pub(crate) fn may_have_secret(url: &str) -> bool {
    let is_long = |segment: &str| segment.len() >= detect::RANDOM_BYTES_MIN;
    url.contains(['?', '@']) || url.split('/').skip(3).any(is_long)
}

/// A URL with `***` for its userinfo, its query and any key in its path. Hosted servers often take
/// their API key there.
#[must_use]
pub fn masked_url(url: &str) -> String {
    let (address, query) = url
        .split_once('?')
        .map_or((url, ""), |(address, _)| (address, "?***"));
    let Some((scheme, rest)) = address.split_once("://") else {
        return format!("{address}{query}");
    };
    let authority = rest.split(['/', '#']).next().unwrap_or_default();
    let userinfo = authority.rsplit_once('@');
    let after = userinfo.and_then(|(userinfo, _)| rest.strip_prefix(userinfo));
    let hidden = after.map_or("", |_| "***");
    let address = format!("{scheme}://{hidden}{}", after.unwrap_or(rest));
    Secrets::of_url(&address).mask_text(&address) + query
}

/// A URL without its userinfo, query and fragment, and with `***` for any key in its path.
#[must_use]
pub fn bare_url(url: &str) -> String {
    masked_url(&cause::bare_url(url))
}
