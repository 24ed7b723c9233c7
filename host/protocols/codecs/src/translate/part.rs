//! Translates parts. A2A 0.3 nests a file in its own object and requires data to be an object.

use super::form::{Direction, Form, PLAIN, Record, Translation, Value, converted};

/// The metadata key with which the official SDKs mark non-object data, which they wrap in
/// `value`. Source: a2a-sdk 1.4 for Python, `compat/v0_3/conversions.py`.
const WRAPPED: &str = "data_part_compat";

/// A part in JSON of 0.3.
pub(super) static PART: Form = Form {
    at: "message.parts[]",
    custom: Some(json),
    ..PLAIN
};

/// A part in ProtoJSON of 0.3.
pub(super) static PART_REST: Form = Form {
    at: "message.content[]",
    members: &[converted("file", Value::One(&FILE_REST))],
    only: Some(&["text", "file", "data", "metadata"]),
    custom: Some(rest),
    ..PLAIN
};

/// The file of a part in ProtoJSON of 0.3.
static FILE_REST: Form = Form {
    at: "message.content[].file",
    only: Some(&["fileWithUri", "fileWithBytes", "mimeType", "name"]),
    ..PLAIN
};

/// The names of a file's members: in 0.3 JSON, in 0.3 ProtoJSON, and in a 1.0 part.
const FILE: [(&str, &str, &str); 4] = [
    ("uri", "fileWithUri", "url"),
    ("bytes", "fileWithBytes", "raw"),
    ("mimeType", "mimeType", "mediaType"),
    ("name", "name", "filename"),
];

fn json(translation: &mut Translation, part: &mut Record<'_>) {
    part.take("kind");
    if translation.direction == Direction::Current {
        flatten(part, |(json, _, new)| (json, new));
        unwrap(part);
        return;
    }
    let kind = if nest_file(part, |(json, _, new)| (json, new)) {
        "file"
    } else if part.get("text").is_some() {
        "text"
    } else {
        wrap(part);
        "data"
    };
    part.prepend("kind", format!("\"{kind}\""));
}

fn rest(translation: &mut Translation, part: &mut Record<'_>) {
    if translation.direction == Direction::Current {
        flatten(part, |(_, rest, new)| (rest, new));
        let inner = part.get("data").and_then(Record::of);
        if let Some(data) = inner.and_then(|mut data| data.take("data").map(String::from)) {
            part.take("data");
            part.put("data", data);
        }
        unwrap(part);
    } else if !nest_file(part, |(_, rest, new)| (rest, new)) && part.get("text").is_none() {
        wrap(part);
        if let Some(data) = part.take("data") {
            part.put("data", format!("{{\"data\":{data}}}"));
        }
    }
}

type Names = (&'static str, &'static str, &'static str);

/// Moves a file's known members up into its part. Unknown ones stay in `file`.
fn flatten(part: &mut Record<'_>, names: fn(Names) -> (&'static str, &'static str)) {
    let Some(text) = part.take("file") else {
        return;
    };
    let Some(mut file) = Record::of(&text) else {
        part.put("file", text);
        return;
    };
    for (old, new) in FILE.map(names) {
        part.put_some(new, file.take(old).map(String::from));
    }
    if !file.is_empty() {
        part.put("file", file.text());
    }
}

/// Moves a part's file members into a nested `file`. Returns whether the part is a file.
fn nest_file(part: &mut Record<'_>, names: fn(Names) -> (&'static str, &'static str)) -> bool {
    if part.get("url").is_none() && part.get("raw").is_none() {
        return false;
    }
    let rest = part.take("file").map(String::from);
    let mut file = Record::default();
    for (old, new) in FILE.map(names) {
        // The content may be empty; other empty members are omitted.
        let is_content = matches!(new, "url" | "raw");
        let value = part.take(new);
        file.put_some(old, value.filter(|text| is_content || text != "\"\""));
    }
    if let Some(rest) = rest.as_deref().and_then(Record::of) {
        file.extend(rest);
    }
    part.put("file", file.text());
    true
}

/// Wraps non-object data in an object.
fn wrap(part: &mut Record<'_>) {
    // `null` is data too.
    let data = part.take_any("data");
    let data = data.map_or_else(|| "{}".to_owned(), String::from);
    if data.starts_with('{') {
        part.put("data", data);
        return;
    }
    part.put("data", format!("{{\"value\":{data}}}"));
    let metadata = part.take("metadata").map(String::from);
    let mut metadata = metadata.as_deref().and_then(Record::of).unwrap_or_default();
    metadata.put(WRAPPED, "true");
    let metadata = metadata.text();
    part.put("metadata", metadata);
}

/// Reverses [`wrap`].
fn unwrap(part: &mut Record<'_>) {
    let Some(mut metadata) = part.get("metadata").and_then(Record::of) else {
        return;
    };
    if metadata.take(WRAPPED).as_deref() != Some("true") {
        return;
    }
    let data = part.get("data").and_then(Record::of);
    let Some(value) = data.and_then(|mut data| data.take_any("value").map(String::from)) else {
        return;
    };
    let rest = (!metadata.is_empty()).then(|| metadata.text());
    part.split_off(&["data", "metadata"]);
    part.put("data", value);
    part.put_some("metadata", rest);
}
