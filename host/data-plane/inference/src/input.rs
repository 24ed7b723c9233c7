//! Bounds the input tokens that a request contains. Pure.
//!
//! A token is at least one byte, so text is bounded by its size. An image, a recording or a file is
//! bounded by what a model can count for it, whatever the size of its base64 form.

use serde_json::{Map, Value};

use crate::features::{Features, each};
use crate::provider::Provider;

/// The tokens that a chat template may add, and its instructions for tools.
const TEMPLATE_TOKENS: u64 = 64;
const TOOL_TEMPLATE_TOKENS: u64 = 768;
/// The longest description of a tool that a provider defines, such as computer use.
const BUILT_IN_TOOL_TOKENS: u64 = 2000;
/// OpenAI, Anthropic and Gemini scale an image down to fewer tokens than this.
const IMAGE_TOKENS: u64 = 5000;
/// OpenAI's exceptions: an image that is not scaled down, and the model that counts 33 times as
/// many tokens at a lower price.
const ORIGINAL_IMAGE_TOKENS: u64 = 36_000;
const GPT_4O_MINI_IMAGE_TOKENS: u64 = 48_200;
/// Gemini counts 32 tokens a second, and a second of MP3 has at least 1,333 bytes in base64.
const AUDIO_BYTES_PER_TOKEN: u64 = 32;
/// The base64 forms of the first bytes of WAV and MP3. Other formats can hold silence in no space.
const AUDIO_PREFIXES: [&str; 3] = ["UklGR", "SUQz", "//"];
/// Where the APIs put a part's URL or data.
#[rustfmt::skip]
const DATA: [&str; 10] = [
    "/image_url/url", "/image_url", "/source/data", "/file/file_data", "/file_data",
    "/input_audio/data", "/audio_url/url", "/video_url/url", "/input_video/data", "/result",
];
/// Fields that pull in input that is not in the request.
const HIDDEN_INPUT: [&str; 2] = ["prompt", "web_search_options"];
/// Fields other than `tools` that offer a hosted tool.
const TOOL_FIELDS: [&str; 2] = ["mcp_servers", "web_search_options"];
/// English text and code have more bytes per token than this.
pub(crate) const BYTES_PER_TOKEN: u64 = 3;

/// What a request contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Input {
    text_bytes: u64,
    template_tokens: u64,
    images: u64,
    original_images: u64,
    audio_tokens: u64,
    /// Whether it has input of any size, such as a file or a video.
    pub is_open_ended: bool,
    /// Whether it offers a hosted tool, whose results may have any size.
    pub has_hosted_tool: bool,
}

/// A part whose tokens do not follow from its size as those of text do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Media {
    Image,
    /// An image that is not scaled down.
    OriginalImage,
    /// WAV or MP3.
    Audio,
    /// A file, a video, or other audio.
    Other,
}

/// The kind of a part, and its URL or data; `None` for text.
pub(crate) fn media(part: &Value) -> Option<(Media, &str)> {
    let text = |pointer: &str| part.pointer(pointer).and_then(Value::as_str);
    let data = || DATA.into_iter().find_map(text).unwrap_or_default();
    let kind = match part.get("type")?.as_str()? {
        "image" | "image_url" | "input_image" | "computer_screenshot" | "image_generation_call" => {
            match text("/detail").or_else(|| text("/image_url/detail")) {
                Some("original") => Media::OriginalImage,
                _ => Media::Image,
            }
        }
        "input_audio" if AUDIO_PREFIXES.iter().any(|it| data().starts_with(it)) => Media::Audio,
        "document" if matches!(text("/source/type"), Some("text" | "content")) => return None,
        "file" | "input_file" if data().starts_with("data:text/plain") => return None,
        "audio_url" | "container_upload" | "document" | "file" | "input_audio" | "input_file"
        | "input_video" | "video_url" => Media::Other,
        _ => return None,
    };
    Some((kind, data()))
}

impl Input {
    /// `bytes` is the size of the body that `fields` came from.
    pub fn of(fields: &Map<String, Value>, bytes: u64, features: &Features) -> Self {
        let set = |name: &str| fields.get(name).filter(|value| !value.is_null());
        let compacts =
            set("context_management").is_some_and(|edits| edits.to_string().contains("compact"));
        let mut input = Self {
            text_bytes: bytes,
            template_tokens: TEMPLATE_TOKENS
                + set("tools").map_or(0, |_| TOOL_TEMPLATE_TOKENS)
                + features.built_in_tools * BUILT_IN_TOOL_TOKENS,
            has_hosted_tool: features.has_hosted_tool
                || TOOL_FIELDS.into_iter().any(|name| set(name).is_some()),
            is_open_ended: compacts || HIDDEN_INPUT.into_iter().any(|name| set(name).is_some()),
            ..Self::default()
        };
        for value in ["messages", "input", "system"].into_iter().filter_map(set) {
            input.visit(value);
        }
        input
    }

    fn visit(&mut self, parts: &Value) {
        for part in each(parts).filter(|part| part.is_object()) {
            self.part(part);
            let of_source = part.get("source").and_then(|source| source.get("content"));
            for parts in [part.get("content"), part.get("output"), of_source]
                .into_iter()
                .flatten()
            {
                self.visit(parts);
            }
        }
    }

    fn part(&mut self, part: &Value) {
        let Some((kind, data)) = media(part) else {
            return;
        };
        match kind {
            Media::Image => self.images += 1,
            Media::OriginalImage => self.original_images += 1,
            Media::Audio => {
                self.audio_tokens += (data.len() as u64).div_ceil(AUDIO_BYTES_PER_TOKEN)
            }
            Media::Other => self.is_open_ended = true,
        }
        self.text_bytes = self.text_bytes.saturating_sub(data.len() as u64);
    }

    /// The most tokens that the model can count for it, apart from open-ended input.
    pub fn bound(&self, provider: &Provider, model: &str) -> u64 {
        let usual = if model.contains("gpt-4o-mini") {
            GPT_4O_MINI_IMAGE_TOKENS
        } else {
            IMAGE_TOKENS
        };
        let image = provider.image_tokens.unwrap_or(usual);
        self.text_bytes
            + self.template_tokens
            + self.audio_tokens
            + self.images * image
            + self.original_images * image.max(ORIGINAL_IMAGE_TOKENS)
    }

    /// By how much the bound exceeds a generous estimate.
    pub const fn slack(&self) -> u64 {
        self.text_bytes - self.text_bytes / BYTES_PER_TOKEN + self.template_tokens
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn media_is_bounded_by_its_tokens_and_text_by_its_bytes() {
        let data = "A".repeat(64_000);
        let wav = format!("UklGR{data}");
        let text = format!("data:text/plain;base64,{data}");
        let image = json!({"type": "image", "source": {"type": "base64", "data": data}});
        #[rustfmt::skip]
        let cases = [
            (json!({"type": "text", "text": data}), 64, false),
            (json!({"type": "image_url", "image_url": {"url": data}}), 5, false),
            (json!({"type": "input_image", "image_url": data, "detail": "original"}), 36, false),
            (json!({"type": "tool_result", "content": [image, image]}), 10, false),
            (json!({"type": "tool_use", "input": image}), 64, false),
            (json!({"type": "input_audio", "input_audio": {"data": wav}}), 2, false),
            (json!({"type": "input_audio", "input_audio": {"data": data}}), 0, true),
            (json!({"type": "input_file", "file_data": data}), 0, true),
            (json!({"type": "input_file", "file_data": text}), 64, false),
            (json!({"type": "document", "source": {"type": "text", "data": data}}), 64, false),
        ];
        let provider = crate::provider::tests::provider("p");
        for (number, (part, thousands, is_open_ended)) in cases.into_iter().enumerate() {
            let body = json!({"messages": [{"content": [part]}]});
            let bytes = body.to_string().len() as u64;
            let input = Input::of(body.as_object().unwrap(), bytes, &Features::default());
            let found = (input.bound(&provider, "m") / 1000, input.is_open_ended);
            assert_eq!(found, (thousands, is_open_ended), "case {number}");
        }
    }
}
