//! The JWS protected header: key id and algorithm. Source: RFC 7515 §4, A2A 1.0.1 §8.4.2.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;

use crate::algorithm::Algorithm;
use crate::fault::Fault;
use crate::json::Json;

/// Bytes of a header as it is written, at most.
const BYTES_MAX: usize = 8 * 1024;

/// What a signature says of itself, under its own protection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protected {
    /// How it was made.
    pub algorithm: Algorithm,
    /// `kid`: which of the signer's keys made it.
    pub key_id: String,
    /// `jku`: where the signer says that its keys are. Nobody goes there for that alone.
    pub key_set: Option<String>,
}

impl Protected {
    /// Reads the header of one signature: its `protected` member, and `header` beside it.
    pub(crate) fn read(text: &str, beside: Option<&Json>) -> Result<Self, Fault> {
        let malformed = |why: &'static str| Fault::Malformed(why);
        if text.len() > BYTES_MAX {
            return Err(malformed("`protected` is longer than 8 KiB"));
        }
        let bytes = URL_SAFE_NO_PAD
            .decode(text)
            .map_err(|_| malformed("`protected` is not base64url"))?;
        let header = Json::read(&bytes)
            .map_err(|_| malformed("`protected` is invalid JSON or has a duplicate key"))?;
        let Json::Object(members) = &header else {
            return Err(malformed("`protected` is not an object"));
        };
        // RFC 7515 §4.1.11: who does not understand what is critical refuses, and it stands
        // in the protected header alone. We understand no extension.
        let is_critical = |header: &Json| header.get("crit").is_some();
        if is_critical(&header) || beside.is_some_and(is_critical) {
            return Err(Fault::Critical);
        }
        // RFC 7515 §7.2.1: names stand in one of the two.
        let is_beside =
            |(name, _): &(String, Json)| beside.is_some_and(|it| it.get(name).is_some());
        if members.iter().any(is_beside) {
            return Err(malformed("`header` repeats a parameter of `protected`"));
        }
        let text = |name| header.get(name).and_then(Json::text);
        let algorithm = text("alg").ok_or(malformed("`protected` has no `alg`"))?;
        let algorithm = Algorithm::of_name(algorithm)
            .ok_or_else(|| Fault::Algorithm(algorithm.chars().take(32).collect()))?;
        let key_id = text("kid")
            .filter(|id| !id.is_empty())
            .ok_or(Fault::NoKeyId)?;
        Ok(Self {
            algorithm,
            key_id: key_id.to_owned(),
            key_set: text("jku").map(str::to_owned),
        })
    }

    /// The header as a signature carries it.
    pub(crate) fn write(&self) -> String {
        let mut members = vec![
            ("alg", self.algorithm.name()),
            ("kid", &self.key_id),
            ("typ", "JOSE"),
        ];
        members.extend(self.key_set.as_deref().map(|url| ("jku", url)));
        let member = |(name, value): (&str, &str)| (name.to_owned(), Json::Text(value.to_owned()));
        let header = Json::Object(members.into_iter().map(member).collect());
        URL_SAFE_NO_PAD.encode(header.canonical())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(header: &str) -> Result<Protected, Fault> {
        Protected::read(&URL_SAFE_NO_PAD.encode(header), None)
    }

    #[test]
    fn a_header_reads_as_it_was_written() {
        let header = Protected {
            algorithm: Algorithm::EdDsa,
            key_id: "k \"1\"".to_owned(),
            key_set: Some("https://a.example/jwks.json".to_owned()),
        };
        assert_eq!(Protected::read(&header.write(), None), Ok(header));
    }

    #[test]
    fn headers_are_refused_each_for_its_reason() {
        for (header, code) in [
            (r#"{"alg":"none","kid":"a"}"#, "algorithm"),
            (r#"{"alg":"HS256","kid":"a"}"#, "algorithm"),
            (
                r#"{"alg":"ES256","kid":"a","crit":["b64"],"b64":false}"#,
                "critical",
            ),
            (r#"{"alg":"ES256","kid":"a","crit":[]}"#, "critical"),
            (r#"{"alg":"ES256"}"#, "no-key-id"),
            (r#"{"alg":"ES256","kid":""}"#, "no-key-id"),
            (r#"{"alg":"ES256","kid":7}"#, "no-key-id"),
            (r#"{"kid":"a"}"#, "malformed"),
            (r#"{"alg":"ES256","alg":"none","kid":"a"}"#, "malformed"),
            (r#"["ES256"]"#, "malformed"),
            ("ES256", "malformed"),
        ] {
            assert_eq!(read(header).unwrap_err().code(), code, "{header}");
        }
        for text in ["", "!", "e30=", &"a".repeat(BYTES_MAX + 1)] {
            let fault = Protected::read(text, None).unwrap_err();
            assert_eq!(fault.code(), "malformed", "{text:.8}");
        }
    }

    #[test]
    fn what_stands_beside_the_protected_header_cannot_repeat_it() {
        let header = URL_SAFE_NO_PAD.encode(r#"{"alg":"ES256","kid":"a"}"#);
        let beside =
            |text: &str| Protected::read(&header, Some(&Json::read(text.as_bytes()).unwrap()));
        assert!(beside(r#"{"note":"x"}"#).is_ok());
        assert_eq!(beside(r#"{"kid":"b"}"#).unwrap_err().code(), "malformed");
        assert_eq!(beside(r#"{"crit":["x"]}"#).unwrap_err().code(), "critical");
    }
}
