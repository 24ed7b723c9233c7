//! Recognizes a provider's vendor by the host of its URL.

use reqwest::Url;

/// Host patterns, and the well-known values of `gen_ai.provider.name`. The first match wins.
/// Source: OpenTelemetry's semantic conventions for generative AI.
const VENDORS: [(&str, &str); 23] = [
    ("*.openai.com", "openai"),
    ("*.anthropic.com", "anthropic"),
    ("*.openai.azure.com", "azure.ai.openai"),
    ("*.openai.azure.us", "azure.ai.openai"),
    ("*.cognitiveservices.azure.com", "azure.ai.openai"),
    ("*.api.cognitive.microsoft.com", "azure.ai.openai"),
    ("*.ai.azure.com", "azure.ai.inference"),
    ("bedrock*.amazonaws.com", "aws.bedrock"),
    ("*.bedrock*.amazonaws.com", "aws.bedrock"),
    ("bedrock*.api.aws", "aws.bedrock"),
    ("generativelanguage.googleapis.com", "gcp.gemini"),
    ("*aiplatform*.googleapis.com", "gcp.vertex_ai"),
    ("*.cohere.ai", "cohere"),
    ("*.cohere.com", "cohere"),
    ("*.deepseek.com", "deepseek"),
    ("*.groq.com", "groq"),
    ("*.ml.cloud.ibm.com", "ibm.watsonx.ai"),
    ("*.mistral.ai", "mistral_ai"),
    ("*.moonshot.ai", "moonshot_ai"),
    ("*.moonshot.cn", "moonshot_ai"),
    ("*.perplexity.ai", "perplexity"),
    ("*.x.ai", "x_ai"),
    ("*.inference.ml.azure.com", "azure.ai.inference"),
];

/// The vendor that serves `url`, if it is a well-known one.
pub(crate) fn of_url(url: &str) -> Option<&'static str> {
    let url = Url::parse(url).ok()?;
    let host = url.host_str()?;
    let mut vendors = VENDORS.into_iter();
    match vendors.find(|(pattern, _)| kgents_wildcard::matches(pattern, host)) {
        // Azure's API also runs on Foundry's hosts, and behind an operator's own gateway.
        Some((_, "azure.ai.inference")) if url.path().starts_with("/openai") => {
            Some("azure.ai.openai")
        }
        Some((_, vendor)) => Some(vendor),
        None => url
            .path()
            .contains("/openai/deployments")
            .then_some("azure.ai.openai"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vendor_is_recognized_by_its_host_and_not_by_its_api() {
        #[rustfmt::skip]
        let cases = [
            ("https://eu.api.openai.com/v1", Some("openai")),
            ("https://API.anthropic.com", Some("anthropic")),
            ("https://acme.openai.azure.com/openai/v1", Some("azure.ai.openai")),
            ("https://acme.services.ai.azure.com/openai/v1", Some("azure.ai.openai")),
            ("https://acme.services.ai.azure.com/models", Some("azure.ai.inference")),
            ("https://gateway.acme.example/openai/deployments", Some("azure.ai.openai")),
            ("https://bedrock-runtime.eu-west-1.amazonaws.com/openai/v1", Some("aws.bedrock")),
            ("https://bedrock-mantle.us-east-1.api.aws/anthropic", Some("aws.bedrock")),
            ("https://generativelanguage.googleapis.com/v1beta/openai", Some("gcp.gemini")),
            ("https://europe-west4-aiplatform.googleapis.com/v1", Some("gcp.vertex_ai")),
            ("https://api.groq.com/openai/v1", Some("groq")),
            ("https://api.deepseek.com/anthropic", Some("deepseek")),
            ("https://api.openai.com.acme.example/v1", None),
            ("http://127.0.0.1:11434/v1", None),
        ];
        for (url, expected) in cases {
            assert_eq!(of_url(url), expected, "{url}");
        }
    }
}
