//! Matches the paths of the language model APIs: below `/v1`, and below `/openai` for Azure's
//! clients.

use http::Method;
use kgents_types::InferenceApi;

/// The vendors' APIs that the mesh does not serve: the start of their paths, and their names.
#[rustfmt::skip]
const UNSERVED: [(&str, &str); 32] = [
    ("alpha/search", "standalone Search"),
    ("assistants", "Assistants"), ("audio", "Audio"), ("batches", "Batches"),
    ("chat/completions", "stored Chat Completions"), ("chatkit", "ChatKit"),
    ("complete", "legacy Text Completions"), ("completions", "legacy Completions"),
    ("containers", "Containers"), ("content_provenance_checks", "Content Provenance"),
    ("conversations", "Conversations"), ("decisions", "Decisions"), ("evals", "Evals"),
    ("files", "Files"), ("fine_tuning", "Fine-tuning"), ("images", "Images"), ("live", "Live"),
    ("messages/batches", "Message Batches"), ("moderations", "Moderations"),
    ("organization", "Administration"), ("projects", "Administration"),
    ("realtime", "Realtime"), ("rerank", "Rerank"), ("safety", "Safety"), ("skills", "Skills"),
    ("threads", "Threads"), ("uploads", "Uploads"), ("vaults", "Vaults"),
    ("vector_stores", "Vector Stores"), ("videos", "Videos"),
    ("webhook_endpoints", "Webhooks"), ("webhook_event_types", "Webhooks"),
];

fn below_base(path: &str) -> Option<&str> {
    let bases = ["v1/", "openai/v1/", "openai/"];
    bases.iter().find_map(|base| path.strip_prefix(base))
}

/// Returns the name of the API that a path without an [`endpoint`] belongs to, if a vendor has one.
pub(super) fn unserved(path: &str) -> Option<&'static str> {
    let rest = below_base(path)?;
    let deployment = rest
        .strip_prefix("deployments/")
        .and_then(|rest| rest.split_once('/'));
    let rest = deployment.map_or(rest, |(_, rest)| rest);
    if rest.starts_with("responses/") && rest.ends_with("/cancel") {
        return Some("background Responses");
    }
    let is_below = |start: &str| {
        let below = rest.strip_prefix(start);
        below.is_some_and(|below| below.is_empty() || below.starts_with('/'))
    };
    UNSERVED
        .iter()
        .find(|(start, _)| is_below(start))
        .map(|(_, name)| *name)
}

/// Returns the endpoint, and its parameter still percent-encoded. `path` has no outer slashes.
pub(super) fn endpoint<'a>(
    method: &Method,
    path: &'a str,
) -> Option<(InferenceApi, Option<&'a str>)> {
    let rest = below_base(path)?;
    let fixed = |rest| {
        InferenceApi::FIXED
            .into_iter()
            .find(|api| api.path() == rest)
    };
    if let Some(api) = fixed(rest) {
        return Some((api, None));
    }
    let (collection, below) = rest.split_once('/')?;
    let (api, name) = match (collection, below.split_once('/')) {
        // A model's name may have slashes.
        ("models", _) => (InferenceApi::Model, below),
        ("deployments", Some((name, rest))) if path.starts_with("openai/") => {
            (fixed(rest).filter(|api| api.method() == "POST")?, name)
        }
        ("responses", Some((id, "input_items"))) => (InferenceApi::ResponseItems, id),
        ("responses", None) if method == Method::DELETE => (InferenceApi::DeleteResponse, below),
        ("responses", None) => (InferenceApi::GetResponse, below),
        _ => return None,
    };
    Some((api, Some(name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_paths_of_openai_azure_and_anthropic_are_matched() {
        use InferenceApi as Api;
        for (path, expected) in [
            ("v1/messages/count_tokens", Some((Api::CountTokens, None))),
            ("openai/v1/responses", Some((Api::Responses, None))),
            (
                "openai/deployments/d/embeddings",
                Some((Api::Embeddings, Some("d"))),
            ),
            ("v1/models/org/m", Some((Api::Model, Some("org/m")))),
            (
                "v1/responses/r/input_items",
                Some((Api::ResponseItems, Some("r"))),
            ),
            ("v1/responses/r/cancel", None),
            ("v1/agents", None),
        ] {
            assert_eq!(endpoint(&Method::GET, path), expected, "{path}");
        }
    }
}
