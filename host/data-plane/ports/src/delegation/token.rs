//! The value of the `baggage` member `kgents.chain`. Source of the header: W3C Baggage.

use std::hash::Hasher as _;

use kgents_codecs::head::PROPAGATED_BYTES_MAX;
use serde::{Deserialize, Serialize};

use super::Invalid;

const MEMBER: &str = "kgents.chain";
const MEMBER_START: &str = "kgents.chain=";
/// Receivers may drop a header with more members. Source: W3C Baggage §3.3.2.
const MEMBERS_MAX: usize = 180;
/// The bytes that the tokens of one request share. The other 80 bits are random.
const REQUEST_BYTES: usize = 6;

/// Refers to one open call: a hash of its request's name, random bits and [`Flags`]. Its text ends in
/// a checksum, which tells a damaged value from one whose call has ended.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Token([u8; 17]);

/// What a process that does not know a token must do with it. Changing a flag gains an agent no
/// more than dropping the header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Flags {
    /// The call must be refused, unless its chain has finished and the agent may `act-alone`.
    pub is_strict: bool,
    /// The nucleus issued it, so a sidecar relays the call.
    pub is_from_nucleus: bool,
    /// Its request has a cap, a user's limit, a data class or a subject, so the call must be refused.
    pub is_restricted: bool,
    /// The sidecar that issued it knows that its call has finished.
    pub is_finished: bool,
}

impl Token {
    /// A token of 16 unpredictable bytes.
    pub(super) fn new(random: &[u8], flags: Flags) -> Self {
        let last = u8::from(flags.is_strict)
            | u8::from(flags.is_from_nucleus) << 1
            | u8::from(flags.is_restricted) << 2
            | u8::from(flags.is_finished) << 3;
        let mut bytes = [last; 17];
        for (byte, random) in bytes.iter_mut().zip(random).take(16) {
            *byte = *random;
        }
        Self(bytes)
    }

    /// Its flags.
    pub const fn flags(self) -> Flags {
        let [.., last] = self.0;
        Flags {
            is_strict: last & 1 != 0,
            is_from_nucleus: last & 2 != 0,
            is_restricted: last & 4 != 0,
            is_finished: last & 8 != 0,
        }
    }

    /// The token of an ended call as its sidecar relays it, in a call that declares the restrictions.
    #[must_use]
    pub fn relayed(self, is_finished: bool) -> Self {
        let flags = Flags {
            is_restricted: false,
            is_finished,
            ..self.flags()
        };
        Self::new(&self.0, flags)
    }

    /// The same token, marked as one of this request.
    pub(super) fn in_request(mut self, request: &str) -> Self {
        let mut hash = fnv::FnvHasher::default();
        hash.write(request.as_bytes());
        let hash = hash.finish().to_le_bytes();
        for (byte, hashed) in self.0.iter_mut().zip(hash).take(REQUEST_BYTES) {
            *byte = hashed;
        }
        self
    }

    /// Its value in a header.
    pub fn text(self) -> String {
        self.text_after("")
    }

    fn text_after(self, prefix: &str) -> String {
        let mut checksum = fnv::FnvHasher::default();
        checksum.write(&self.0);
        let mut digits = [0; 42];
        let (of_token, of_checksum) = digits.split_at_mut(2 * self.0.len());
        // Neither can fail, since the lengths match.
        let _ = const_hex::encode_to_slice(self.0, of_token);
        let _ = const_hex::encode_to_slice((checksum.finish() as u32).to_be_bytes(), of_checksum);
        [prefix, str::from_utf8(&digits).unwrap_or_default()].concat()
    }

    fn parse(text: &str) -> Result<Self, Invalid> {
        let mut bytes = [0; 17];
        let digits = text.get(..2 * bytes.len()).unwrap_or_default();
        hex::decode_to_slice(digits, &mut bytes).map_err(|_| Invalid::Changed)?;
        let token = Self(bytes);
        (token.text() == text)
            .then_some(token)
            .ok_or(Invalid::Changed)
    }

    /// Finds the token in the propagated headers of a request.
    ///
    /// # Errors
    /// If it is malformed, or there are two different ones.
    pub fn find(headers: &[(String, String)]) -> Result<Option<Self>, Invalid> {
        let baggage = headers.iter().filter(|(name, _)| name == "baggage");
        let members = baggage.flat_map(|(_, value)| value.split(','));
        let mut found = None;
        for value in members.filter_map(value_of) {
            let token = Self::parse(value)?;
            if *found.get_or_insert(token) != token {
                return Err(Invalid::Changed);
            }
        }
        Ok(found)
    }

    /// Removes every token from propagated headers.
    pub fn remove(headers: &mut Vec<(String, String)>) {
        headers.retain_mut(|(name, value)| {
            if name == "baggage" && value.contains(MEMBER) {
                let others = value.split(',').filter(|one| value_of(one).is_none());
                *value = others.collect::<Vec<_>>().join(",").trim().to_owned();
            }
            !value.is_empty()
        });
    }

    /// A `baggage` header with this token first, and as many of the other members as fit. Receivers
    /// drop a header that is too long, and the token with it.
    pub fn baggage(self, others: Option<&str>) -> String {
        let mut header = self.text_after(MEMBER_START);
        let others = others.into_iter().flat_map(|others| others.split(','));
        for member in others.take(MEMBERS_MAX - 1) {
            if header.len() + 1 + member.len() <= PROPAGATED_BYTES_MAX {
                header.push(',');
                header.push_str(member);
            }
        }
        header
    }
}

/// The value of a member without its properties, if the member is ours.
fn value_of(member: &str) -> Option<&str> {
    let (key, rest) = member.split_once('=')?;
    let value = rest.split(';').next()?;
    (key.trim() == MEMBER).then(|| value.trim())
}

impl From<Token> for String {
    fn from(token: Token) -> Self {
        token.text()
    }
}

impl TryFrom<String> for Token {
    type Error = Invalid;

    fn try_from(text: String) -> Result<Self, Invalid> {
        Self::parse(&text)
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn baggage(value: &str) -> Vec<(String, String)> {
        vec![("baggage".to_owned(), value.to_owned())]
    }

    fn token(byte: u8) -> Token {
        Token::new(&[byte; 16], Flags::default())
    }

    #[test]
    fn a_token_is_found_among_other_members_with_spaces_and_properties() {
        let mut headers = baggage(&format!("a=1 , kgents.chain = {} ;p, b=2", token(1).text()));
        assert_eq!(Token::find(&headers), Ok(Some(token(1))));
        Token::remove(&mut headers);
        assert_eq!(headers, baggage("a=1 , b=2"));
    }

    #[test]
    fn two_tokens_must_be_equal() {
        let twice = |other| baggage(&token(1).baggage(Some(&token(other).baggage(None))));
        assert_eq!(Token::find(&twice(1)), Ok(Some(token(1))));
        assert_eq!(Token::find(&twice(2)), Err(Invalid::Changed));
    }

    #[test]
    fn a_caller_cannot_push_the_token_out_of_the_header() {
        let long = format!("a={},b=1", "x".repeat(PROPAGATED_BYTES_MAX - 6));
        assert_eq!(token(1).baggage(Some(&long)), token(1).baggage(Some("b=1")));
        let many = token(1).baggage(Some(&["a=1"; 500].join(",")));
        assert_eq!(many.split(',').count(), MEMBERS_MAX);
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            ..ProptestConfig::default()
        })]

        #[test]
        fn any_changed_character_is_detected(
            random: [u8; 16], is_strict: bool, at in 0_usize..42, other in "[0-9a-fA-Z]",
        ) {
            let flags = Flags { is_strict, is_from_nucleus: !is_strict, is_restricted: at % 2 == 0, is_finished: at % 3 == 0 };
            let token = Token::new(&random, flags);
            prop_assert_eq!(token.flags(), flags);
            let mut text = token.text();
            text.replace_range(at..=at, &other);
            let expected = if text == token.text() { Ok(token) } else { Err(Invalid::Changed) };
            prop_assert_eq!(Token::parse(&text), expected);
        }

        #[test]
        fn removing_and_adding_leaves_exactly_one_token(others in "(kgents\\.chain|[a-z=,; é]){0,20}") {
            let mut headers = baggage(&others);
            Token::remove(&mut headers);
            prop_assert_eq!(Token::find(&headers), Ok(None));
            let header = token(7).baggage(headers.first().map(|(_, value)| value.as_str()));
            prop_assert_eq!(Token::find(&baggage(&header)), Ok(Some(token(7))));
        }
    }
}
