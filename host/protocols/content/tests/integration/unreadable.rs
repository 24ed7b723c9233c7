//! Input that is not plain text.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_content::{Error, Protocol, check_readable};
use serde_json::json;

use crate::rule::{CHAT, MASK, SECRET, body, redacted, request, value};

#[test]
fn tokens_in_place_of_text_are_unreadable_and_media_and_settings_are_not() {
    let message = |content| json!({ "messages": [{ "role": "user", "content": content }] });
    let check = |body: &serde_json::Value| check_readable(&request(CHAT, &body.to_string()));
    for body in [
        json!({ "input": [9906, 1917] }),
        json!({ "input": [[9906, 1917], [13]] }),
        json!({ "input": ["Hello", [1917]] }),
        json!({ "input": [{ "role": "user", "content": [9906] }] }),
        json!({ "prompt": ["Hello", 1917] }),
        json!({ "messages": [], "input_ids": [9906] }),
        json!({ "prompt_token_ids": [9906] }),
        json!({ "prompt_embeds": "AAAA" }),
        message(json!([9906])),
        message(json!([{ "type": "prompt_embeds", "data": "AAAA" }])),
    ] {
        assert_eq!(check(&body), Err(Error::TokenInput), "{body}");
    }
    for body in [
        json!({ "input": ["Hello", "12"], "dimensions": 256, "input_ids": null }),
        json!({ "input": [{ "type": "reasoning", "encrypted_content": "AAAA" }] }),
        json!({ "prompt": { "id": "pmpt_1", "variables": { "input": [1] } } }),
        json!({ "stop_token_ids": [13], "logit_bias": { "13": -100 } }),
        message(json!([{ "type": "tool_use", "input": { "input": [1, 2] } }])),
        message(
            json!([{ "type": "image_url", "image_url": { "url": "data:image/png;base64,AAAA" } }]),
        ),
        message(json!([{ "type": "file", "file": { "file_id": "file-1" } }])),
    ] {
        assert_eq!(check(&body), Ok(()), "{body}");
    }
}

#[test]
fn a_file_in_utf16_is_redacted_and_keeps_its_encoding() {
    for bytes_of in [u16::to_le_bytes, u16::to_be_bytes] {
        let file = |secret: &str| {
            let text = format!("\u{feff}ä😀 {secret}\r\n");
            let bytes: Vec<_> = text.encode_utf16().flat_map(bytes_of).collect();
            let part = json!({ "raw": STANDARD.encode(bytes), "mediaType": "text/plain" });
            json!({ "message": { "parts": [part] } })
        };
        let call = request(Protocol::A2a, &file(SECRET).to_string());
        assert_eq!(value(body(&redacted(&call))), file(MASK));
    }
}
