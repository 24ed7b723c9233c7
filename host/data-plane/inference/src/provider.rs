//! The settings of a provider, and the URLs of its endpoints.

use std::path::PathBuf;
use std::time::Duration;

use kgents_types::InferenceApi;
use kgents_types::resources::HeaderCredential;
use reqwest::Url;

use crate::price::{Price, Surcharge};

/// A server of language models.
#[derive(Clone, Debug)]
pub struct Provider {
    /// Its name in mesh.yaml.
    pub name: String,
    /// Its base URL.
    pub url: String,
    /// The region in which it processes requests, if the operator declared one.
    pub region: Option<String>,
    /// Whether it speaks Anthropic's API instead of OpenAI's.
    pub is_anthropic: bool,
    /// Patterns of the models that it serves.
    pub models: Vec<String>,
    /// The file with its key.
    pub key_file: Option<PathBuf>,
    /// The header that carries the key, if the operator chose one.
    pub key_header: Option<&'static str>,
    /// The operator's headers.
    pub headers: Vec<HeaderCredential>,
    /// A header that always carries a session id.
    pub session_header: Option<String>,
    /// Prices by pattern.
    pub prices: Vec<(String, Price)>,
    /// The operator's output cap for a request that sets none.
    pub default_cap: Option<u64>,
    /// The most tokens that a model generates without a cap.
    pub output_tokens: u64,
    /// The field that caps a chat completion, if the operator chose one.
    pub cap_field: Option<&'static str>,
    /// The upper bound on input tokens that the request refers to but does not contain.
    pub context_tokens: u64,
    /// The upper bound on the tokens of an image, if the operator set one.
    pub image_tokens: Option<u64>,
    /// Whether to ask for the usage of a chat stream.
    pub asks_stream_usage: bool,
    /// The time limit of a call without a stream, and of each pause in a stream.
    pub timeout: Duration,
    /// The time limit for a stream's first token.
    pub first_token_timeout: Option<Duration>,
    /// The request features that it admits beyond the allowlist, by pattern.
    pub features: Vec<(String, Surcharge)>,
    /// Patterns of the ids of stored state that every caller may use.
    pub shared_ids: Vec<String>,
}

impl Provider {
    /// Reads its key, if it has one.
    pub(crate) fn key(&self) -> std::io::Result<Option<String>> {
        let text = self
            .key_file
            .as_ref()
            .map(std::fs::read_to_string)
            .transpose()?;
        Ok(text.map(|text| text.trim_start_matches('\u{feff}').trim().to_owned()))
    }

    /// The header for this key. Azure takes an API key in a header of its own, and an Entra token,
    /// which is a JWT, as a bearer token.
    pub(crate) fn key_header(&self, key: &str) -> &'static str {
        let is_azure = ["/deployments", "api-version="]
            .iter()
            .any(|part| self.url.contains(part));
        self.key_header.unwrap_or(if self.is_anthropic {
            "x-api-key"
        } else if is_azure && !key.starts_with("eyJ") {
            "api-key"
        } else {
            "authorization"
        })
    }

    /// The field for a cap that the mesh adds to a chat completion.
    pub(crate) fn added_cap_field(&self) -> &'static str {
        let is_openai = ["openai.com", "azure.com"]
            .iter()
            .any(|host| self.url.contains(host));
        self.cap_field.unwrap_or(if is_openai {
            "max_completion_tokens"
        } else {
            "max_tokens"
        })
    }

    /// The URL of an endpoint. `name` is the model, or the id of a stored response.
    pub(crate) fn endpoint(&self, api: InferenceApi, name: &str) -> Option<Url> {
        let mut url = Url::parse(&self.url).ok()?;
        let mut base = url.path().trim_end_matches('/').to_owned();
        let is_per_deployment = matches!(api, InferenceApi::Chat | InferenceApi::Embeddings);
        // Azure serves its other endpoints beside the deployments.
        if let Some(start) = base
            .find("/openai/deployments")
            .filter(|_| !is_per_deployment)
        {
            base.truncate(start + "/openai".len());
        }
        url.set_path(&base);
        let mut path = url.path_segments_mut().ok()?;
        path.pop_if_empty();
        if base.ends_with("/deployments") {
            path.push(name);
        }
        // Anthropic's clients take a base URL without the version.
        if self.is_anthropic && !base.ends_with("/v1") {
            path.push("v1");
        }
        path.extend(api.path().split('/'));
        path.extend(api.is_stored_response().then_some(name));
        path.extend((api == InferenceApi::ResponseItems).then_some("input_items"));
        drop(path);
        Some(url)
    }

    pub(crate) fn serves(&self, model: &str) -> bool {
        self.models
            .iter()
            .any(|pattern| kgents_wildcard::matches(pattern, model))
    }

    pub(crate) fn price(&self, model: &str) -> Option<&Price> {
        longest_match(&self.prices, model).map(|(_, price)| price)
    }

    pub(crate) fn feature(&self, name: &str) -> Option<Surcharge> {
        longest_match(&self.features, name).map(|(_, surcharge)| *surcharge)
    }

    /// Like [`Self::feature`], but a bare `*` only allows features, and prices none.
    pub(crate) fn feature_price(&self, name: &str) -> Option<Surcharge> {
        let (pattern, surcharge) = longest_match(&self.features, name)?;
        (pattern != "*" || *surcharge != Surcharge::default()).then_some(*surcharge)
    }

    /// Whether it allows a feature by exact name, not by a wildcard.
    pub(crate) fn lists_feature(&self, name: &str) -> bool {
        self.features.iter().any(|(pattern, _)| pattern == name)
    }

    pub(crate) fn shares(&self, id: &str) -> bool {
        self.shared_ids
            .iter()
            .any(|pattern| kgents_wildcard::matches(pattern, id))
    }
}

fn longest_match<'a, T>(by_pattern: &'a [(String, T)], text: &str) -> Option<&'a (String, T)> {
    by_pattern
        .iter()
        .filter(|(pattern, _)| kgents_wildcard::matches(pattern, text))
        .max_by_key(|(pattern, _)| pattern.len())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{InferenceApi, Provider};

    pub fn provider(name: &str) -> Provider {
        Provider {
            name: name.into(),
            url: String::new(),
            region: None,
            is_anthropic: false,
            models: vec!["*".into()],
            key_file: None,
            key_header: None,
            headers: Vec::new(),
            session_header: None,
            prices: vec![("*".into(), crate::price::tests::flat(1.0, 4.0))],
            default_cap: None,
            output_tokens: 128_000,
            cap_field: None,
            context_tokens: 9000,
            image_tokens: None,
            asks_stream_usage: true,
            timeout: Default::default(),
            first_token_timeout: None,
            features: Vec::new(),
            shared_ids: Vec::new(),
        }
    }

    #[test]
    fn an_endpoint_goes_before_the_query_and_a_name_stays_one_segment() {
        use InferenceApi as Api;
        #[rustfmt::skip]
        let cases = [
            ("", Api::Chat, "/chat/completions"),
            ("/v1/", Api::ResponseItems, "/v1/responses/a%2F..%3F/input_items"),
            ("/openai/deployments/d?api-version=1", Api::Chat, "/openai/deployments/d/chat/completions?api-version=1"),
            ("/openai/deployments/?v=1", Api::Embeddings, "/openai/deployments/a%2F..%3F/embeddings?v=1"),
            ("/openai/deployments/d?v=1", Api::Responses, "/openai/responses?v=1"),
            ("", Api::Messages, "/v1/messages"),
            ("/v1", Api::CountTokens, "/v1/messages/count_tokens"),
        ];
        for (base, api, expected) in cases {
            let provider = Provider {
                url: format!("http://h{base}"),
                is_anthropic: api.is_anthropic(),
                ..provider("p")
            };
            let url = provider.endpoint(api, "a/..?").unwrap();
            assert_eq!(url.as_str(), format!("http://h{expected}"));
        }
    }
}
