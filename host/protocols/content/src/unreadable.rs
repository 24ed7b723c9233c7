//! Finds model input that a provider turns into text, and that rules cannot read.
//!
//! Only input that a client can send as text instead counts. Images, recordings, documents, encrypted
//! reasoning and the ids of stored input have no such form, so refusing them would break ordinary use.

use kgents_types::{Call, Operation};

use crate::Error;
use crate::json::{Document, Node};

/// The members that hold text, or token IDs in its place.
const TEXTS: [&str; 3] = ["input", "prompt", "content"];
/// The members in which vLLM, SGLang and llama.cpp take a prompt as token IDs or as their vectors.
const ENCODED: [&str; 6] = [
    "input_ids",
    "prompt_token_ids",
    "token_ids",
    "tokens",
    "input_embeds",
    "prompt_embeds",
];

/// Checks that a model call has no input in the form of tokens.
///
/// # Errors
/// [`Error::TokenInput`], or the request is not JSON.
pub fn check_readable(call: &Call) -> Result<(), Error> {
    let Operation::Infer(infer) = &call.operation else {
        return Ok(());
    };
    if infer.api.method() != "POST" {
        return Ok(());
    }
    let document = Document::of(&infer.body)?;
    let root = document.root();
    let is_set = |name: &&str| root.get(name).is_some_and(|value| !value.is_null());
    let mut messages = root.list("messages");
    if ENCODED.iter().any(is_set) || has_tokens(root) || messages.any(has_tokens) {
        return Err(Error::TokenInput);
    }
    Ok(())
}

/// Whether a request, a message or an item has tokens in place of its text.
fn has_tokens(object: Node<'_>) -> bool {
    // The `input` of a tool call is data.
    let kind = object.word("type");
    let is_message = matches!(&*kind, "" | "message");
    let mut texts = TEXTS.iter().flat_map(|name| object.list(name));
    kind == "prompt_embeds" || (is_message && texts.any(is_tokens))
}

fn is_tokens(element: Node<'_>) -> bool {
    match element.raw().as_bytes().first() {
        Some(b'-' | b'0'..=b'9') => true,
        Some(b'[') => element.elements().any(is_tokens),
        Some(b'{') => has_tokens(element),
        _ => false,
    }
}
