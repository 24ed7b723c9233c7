//! Builds the body that a provider gets: the caller's bytes, with only the necessary changes. Pure.

use bytes::Bytes;
use kgents_types::{InferenceApi, Payload};

use crate::candidates::Candidate;
use crate::catalog::Target;
use crate::request::{CAP_FIELDS, Request};
use crate::{cap, stored};

/// A provider's refusal of a cap is not followed below this.
const RETRY_CAP_MIN: u64 = 256;
/// Words with which servers refuse a cap, apart from the names of the cap fields.
const CAP_WORDS: [&str; 2] = ["maxOutputTokens", "max_new_tokens"];
/// Words with which servers refuse a field that they do not know.
const UNKNOWN_WORDS: [&str; 4] = [
    "extra_forbidden",
    "unknown",
    "unrecognized",
    "unsupported parameter",
];

/// What the mesh adds to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Additions {
    /// The cap that replaces a higher one, or none.
    pub cap: Option<u64>,
    /// The field for a cap that the caller did not set.
    cap_field: &'static str,
    /// Whether the mesh, and not the caller, asks for the usage of a chat stream.
    pub asks_usage: bool,
    /// Whether the thinking blocks of earlier turns are left out.
    drops_thinking: bool,
}

impl Additions {
    pub fn of(request: &Request, candidate: &Candidate, limit: Option<u64>) -> Self {
        let provider = &candidate.target.provider;
        let is_chat_stream = request.call.stream && request.call.api == InferenceApi::Chat;
        Self {
            cap: cap::imposed(request, candidate, limit),
            cap_field: match request.call.api {
                InferenceApi::Responses => "max_output_tokens",
                InferenceApi::Messages => "max_tokens",
                _ => provider.added_cap_field(),
            },
            asks_usage: is_chat_stream && !request.wants_usage && provider.asks_stream_usage,
            drops_thinking: false,
        }
    }

    /// Returns other additions if the provider's `error` is about these, since the caller's own
    /// request may then work. A cap is only ever lowered.
    pub fn after_refusal(self, request: &Request, error: &str) -> Option<Self> {
        if self.asks_usage
            && ["stream_options", "include_usage"]
                .iter()
                .any(|word| error.contains(word))
        {
            return Some(Self {
                asks_usage: false,
                ..self
            });
        }
        let is_own = request.is_cap_added || request.cap().is_none();
        let cap = self.cap.or(request.cap()).filter(|_| is_own)?;
        let numbers = error.split(|letter: char| !letter.is_ascii_digit());
        let numbers = numbers.filter_map(|digits| digits.parse::<u64>().ok());
        let names_cap = numbers.clone().any(|number| number == cap);
        let is_chat = request.call.api == InferenceApi::Chat;
        if is_chat
            && !names_cap
            && self.cap_field == "max_tokens"
            && error.contains("max_completion_tokens")
        {
            return Some(Self {
                cap_field: "max_completion_tokens",
                ..self
            });
        }
        let is_unknown = || {
            let error = error.to_lowercase();
            error.contains(self.cap_field) && UNKNOWN_WORDS.iter().any(|word| error.contains(word))
        };
        if self.cap_field == "max_completion_tokens" && is_unknown() {
            return Some(Self {
                cap_field: "max_tokens",
                ..self
            });
        }
        if !names_cap
            && !CAP_FIELDS
                .iter()
                .chain(&CAP_WORDS)
                .any(|word| error.contains(word))
        {
            return None;
        }
        // The error usually states the model's limit. Its HTTP status is no limit.
        let stated = numbers.filter(|number| (1024..cap).contains(number)).max();
        let lower = stated.unwrap_or(cap / 2);
        (lower >= RETRY_CAP_MIN).then_some(Self {
            cap: Some(lower),
            ..self
        })
    }

    /// Returns additions without the request's thinking blocks, if the provider's `error` is about the
    /// signature of one. A reflex that redacts thinking in a response invalidates that signature.
    pub fn after_invalid_signature(self, request: &Request, error: &str) -> Option<Self> {
        let is_about_signature = error.contains("signature") && error.contains("thinking");
        (request.call.api.is_anthropic() && is_about_signature && !self.drops_thinking).then_some(
            Self {
                drops_thinking: true,
                ..self
            },
        )
    }

    /// The body for a candidate. Members that do not change keep their bytes.
    pub fn body(self, request: &Request, candidate: &Candidate) -> Bytes {
        let body = &request.call.body;
        let mut changes = self.caps(request, candidate);
        if candidate.target.is_aliased {
            changes.push(("model", Some(Payload::of(&candidate.target.model))));
        }
        if self.asks_usage {
            // Looking for a member reads the whole body.
            let options = request
                .has_stream_options
                .then(|| body.member("stream_options"));
            let options = options.flatten().unwrap_or(Payload::EMPTY);
            let options = options.amended(&[("include_usage", Some(Payload::of(&true)))]);
            changes.push(("stream_options", Some(options)));
        }
        if !candidate.foreign_ids.is_empty() {
            let input = body.member("input");
            changes.push((
                "input",
                input.map(|input| stored::without_ids(&input, &candidate.foreign_ids)),
            ));
        }
        if self.drops_thinking {
            changes.push(("messages", body.member("messages").map(without_thinking)));
        }
        if changes.is_empty() {
            return body.as_bytes().clone();
        }
        body.amended(&changes).as_bytes().clone()
    }

    /// Adds the response headers that say what the mesh did.
    pub fn add_notes(self, target: &Target, headers: &mut Vec<(String, String)>) {
        let notes = [
            ("kgents-provider", Some(target.provider.name.clone())),
            (
                "kgents-model",
                target.is_aliased.then(|| target.model.clone()),
            ),
            ("kgents-output-cap", self.cap.map(|cap| cap.to_string())),
        ];
        headers.extend(
            notes
                .into_iter()
                .filter_map(|(name, value)| Some((name.to_owned(), value?))),
        );
    }

    fn caps(
        self,
        request: &Request,
        candidate: &Candidate,
    ) -> Vec<(&'static str, Option<Payload>)> {
        let set = |field, cap: u64| (field, Some(Payload::of(&cap)));
        let is_renamed = request.call.api == InferenceApi::Chat
            && (request.is_cap_added || candidate.target.provider.cap_field.is_some());
        if let Some(cap) = self.cap.or(request.cap()).filter(|_| is_renamed) {
            let cap = cap.min(request.lowest_cap);
            let others = CAP_FIELDS
                .into_iter()
                .filter(|field| *field != self.cap_field);
            return others
                .map(|field| (field, None))
                .chain([set(self.cap_field, cap)])
                .collect();
        }
        let Some(cap) = self.cap else {
            return Vec::new();
        };
        let too_high = request
            .caps
            .iter()
            .filter(|(_, own)| own.is_none_or(|own| own > cap));
        let mut changes: Vec<_> = too_high.map(|(field, _)| set(*field, cap)).collect();
        if !request.caps.iter().any(|(field, _)| request.defines(field)) {
            changes.push(set(self.cap_field, cap));
        }
        changes
    }
}

/// Removes the thinking blocks from the messages of Anthropic's API.
fn without_thinking(messages: Payload) -> Payload {
    let thinking = Some(Payload::of(&"thinking"));
    let strip = |message: Payload| {
        let mut blocks = message
            .member("content")
            .map_or_else(Vec::new, |it| it.elements());
        blocks.retain(|block| block.member("type") != thinking);
        if blocks.is_empty() {
            message
        } else {
            message.amended(&[("content", Some(Payload::of(&blocks)))])
        }
    };
    Payload::of(&Vec::from_iter(messages.elements().into_iter().map(strip)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::candidates::tests::only;
    use crate::provider::{Provider, tests::provider};
    use crate::request::Mode;
    use crate::request::tests::request;
    use kgents_types::InferenceCall;
    use serde_json::json;

    fn sent(body: &str, provider: Provider, limit: Option<u64>) -> String {
        let body = Payload::trusted(format!(r#"{{"model":"m",{body}}}"#).into());
        let request = Request::parse(
            InferenceCall::new(InferenceApi::Chat, body),
            Mode::WorstCase,
        )
        .unwrap();
        let candidate = only(&request, provider);
        let body = Additions::of(&request, &candidate, limit).body(&request, &candidate);
        let text = String::from_utf8(body.into())
            .unwrap()
            .replace(r#""model":"m""#, "M");
        text[1..text.len() - 1].to_owned()
    }

    #[test]
    fn a_body_keeps_its_fields_their_names_and_their_order() {
        let plain = || provider("p");
        let renaming = Provider {
            cap_field: Some("max_tokens"),
            ..plain()
        };
        let capping = Provider {
            default_cap: Some(7),
            ..plain()
        };
        #[rustfmt::skip]
        let cases = [
            (r#""z": 1e0, "a":{"z":1,"a":2}"#, plain(), None, r#"M,"z": 1e0, "a":{"z":1,"a":2}"#),
            (r#""max_completion_tokens":90"#, plain(), Some(50), r#""max_completion_tokens":50,M"#),
            (r#""max_completion_tokens":90"#, renaming, None, r#""max_tokens":90,M"#),
            (r#""max_tokens":-1"#, plain(), Some(50), r#""max_tokens":50,M"#),
            (r#""a":{"z":1,"a":2}"#, capping, None, r#""max_tokens":7,M,"a":{"z":1,"a":2}"#),
            (
                r#""stream":true,"stream_options":{"x":1}"#, plain(), None,
                r#""stream_options":{"include_usage":true,"x":1},M,"stream":true"#,
            ),
        ];
        for (body, provider, limit, expected) in cases {
            assert_eq!(sent(body, provider, limit), expected);
        }
    }

    #[test]
    fn no_cap_of_the_caller_is_raised() {
        let provider = Provider {
            cap_field: Some("max_tokens"),
            default_cap: Some(700),
            ..provider("p")
        };
        for (body, expected) in [
            (
                r#""max_tokens":5,"max_completion_tokens":9"#,
                r#""max_tokens":5,M"#,
            ),
            (
                r#""max_tokens":-1,"max_completion_tokens":9"#,
                r#""max_tokens":9,M"#,
            ),
            (r#""max_tokens":"9""#, r#""max_tokens":9,M"#),
            (r#""max_tokens":0"#, r#"M,"max_tokens":0"#),
        ] {
            assert_eq!(sent(body, provider.clone(), None), expected);
        }
    }

    #[test]
    fn an_addition_that_the_provider_refuses_is_changed() {
        let request = request(InferenceApi::Chat, json!({"stream": true}));
        let first = Additions::of(&request, &only(&request, provider("p")), Some(20_000));
        for (error, expected) in [
            (
                "stream_options is not allowed",
                Some((20_000, "max_tokens", false)),
            ),
            (
                "use max_completion_tokens",
                Some((20_000, "max_completion_tokens", true)),
            ),
            (
                "20000 is too large: at most 8192 (400)",
                Some((8192, "max_tokens", true)),
            ),
            (
                "max_tokens is too large",
                Some((10_000, "max_tokens", true)),
            ),
            ("temperature must be at most 2", None),
        ] {
            let next = first.after_refusal(&request, error);
            let found = next.map(|next| (next.cap.unwrap(), next.cap_field, next.asks_usage));
            assert_eq!(found, expected, "{error}");
        }
    }

    #[test]
    fn a_rules_cap_moves_to_the_field_that_the_provider_accepts() {
        let mut request = request(InferenceApi::Chat, json!({"max_tokens": 9000}));
        let old = "max_tokens";
        let new = "max_completion_tokens";
        for (url, error, field, cap) in [
            (
                "",
                "Unsupported parameter: max_tokens. Use max_completion_tokens",
                new,
                9000,
            ),
            (
                "azure.com",
                "Unrecognized request argument: max_completion_tokens",
                old,
                9000,
            ),
            (
                "azure.com",
                "max_completion_tokens is too large: at most 4096",
                new,
                4096,
            ),
        ] {
            let url = url.to_owned();
            let candidate = only(
                &request,
                Provider {
                    url,
                    ..provider("p")
                },
            );
            let first = Additions::of(&request, &candidate, None);
            request.is_cap_added = false;
            assert_eq!(first.after_refusal(&request, error), None);
            request.is_cap_added = true;
            let next = first.after_refusal(&request, error).unwrap();
            let body = serde_json::from_slice(&next.body(&request, &candidate));
            assert_eq!(
                body.ok(),
                Some(json!({"model": "m", field: cap})),
                "{error}"
            );
        }
    }

    #[test]
    fn only_thinking_blocks_are_dropped() {
        let text = json!({"type": "text", "text": "hi"});
        let user = json!({"content": "thinking"});
        let thinking =
            json!({"type": "thinking", "thinking": "[REDACTED:secret]", "signature": "s"});
        let messages = Payload::of(&json!([user, {"content": [thinking, text]}]));
        let expected = Payload::of(&json!([user, {"content": [text]}]));
        assert_eq!(without_thinking(messages), expected);
    }
}
