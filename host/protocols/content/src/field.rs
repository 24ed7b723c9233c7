//! Walks a document by the table in `places`, and writes edited fields back.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};
use std::ops::Range;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};

use crate::json::{self, Node};
use crate::places::{Object, Place};
use crate::source::{self, Section, Source};
use crate::splice::{self, Splice};
use crate::{Error, Role};

/// Media types that are not decoded.
const BINARY_TYPES: [&str; 4] = ["image/", "audio/", "video/", "application/pdf"];

/// Stands for the key of a model request's messages. A key in a document that equals it is harmless.
const TURNS: &str = "\0";

/// The most fields of one scan. Each needs about 300 bytes, and `[1,1,…]` has one in two bytes.
pub(crate) const FIELDS_MAX: usize = 500_000;

/// The order of texts for a rule.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Rank {
    Prose,
    Data,
    Metadata,
    Key,
}

enum Encoding {
    String,
    Number,
    /// A key of the object that starts at this offset.
    Key(usize),
    /// A string with the start of a `data:` URL, if any, and then these bytes in base64.
    Base64(String, Vec<u8>),
    /// The same for this text in UTF-16, with the function that gives the bytes of a code unit.
    Utf16(String, String, fn(u16) -> [u8; 2]),
}

/// A string, number or key that holds text.
pub(crate) struct Field {
    pub span: Range<usize>,
    encoding: Encoding,
    pub role: Role,
    pub rank: Rank,
    pub source: Source,
    /// Whether the text should be JSON.
    pub is_json: bool,
    pub text: String,
    /// Splices of the text, in any order.
    pub edits: Vec<Splice>,
}

/// The fields of a document, in source order.
#[derive(Default)]
pub(crate) struct Fields {
    pub all: Vec<Field>,
    /// The splices that empty every `logprobs`.
    pub logprobs: Vec<Splice>,
    /// Whether roles in the document are ignored.
    has_one_author: bool,
    /// Where the walk is.
    at: Source,
}

impl Fields {
    pub fn of(root: Node<'_>, place: Place, role: Role) -> Result<Self, Error> {
        let mut fields = Self {
            // An A2A request is the caller's text, whichever role it claims.
            has_one_author: (place, role) == (Place::A2a, Role::User),
            ..Self::default()
        };
        fields.walk(root, "", place, role);
        check_count(fields.all.len()).map(|()| fields)
    }

    /// Adds the fields of the member `key`.
    fn walk(&mut self, node: Node<'_>, key: &str, place: Place, role: Role) {
        let is_data = matches!(
            place,
            Place::Data | Place::Metadata | Place::Arguments | Place::Login
        );
        match (node.raw().as_bytes().first(), place) {
            (_, Place::Skip) => {}
            (Some(b'{'), Place::Logprobs) => self.logprobs.push(Splice::new(node.span(), "null")),
            // The Responses API requires an array.
            (Some(b'['), Place::Logprobs) => self.logprobs.push(Splice::new(node.span(), "[]")),
            (Some(b'['), _) => self.walk_array(node, key, place, role),
            (Some(b'{'), _) if is_data => {
                let place = if place == Place::Arguments {
                    Place::Data
                } else {
                    place
                };
                let outer = std::mem::take(&mut self.at.names);
                let mut pair = None;
                for (key, value) in node.members() {
                    self.at.names = Default::default();
                    self.add(key, Encoding::Key(node.span().start), place, role);
                    // In `{"password": {"value": …}}` the outer key is the pair's name.
                    let find = || source::pair_name(node).or_else(|| outer.first()?.clone());
                    let is_value = source::is_pair_value(&key.text());
                    let label = is_value.then(|| pair.get_or_insert_with(find).clone());
                    self.at.names = [source::name(Some(key)), label.flatten()];
                    self.walk(value, "", place, role);
                }
                self.at.names = outer;
            }
            (Some(b'{'), _) => self.walk_object(node, key, place, role),
            (Some(b'"'), Place::Url) if node.raw().starts_with("\"data:") => {
                self.add_base64(node, "", role);
            }
            (Some(b'"'), Place::Setting) if !node.raw().contains(' ') => {}
            (Some(b'"'), Place::Data | Place::Metadata | Place::Other) if is_data_url(node) => {
                self.add_base64(node, "", role);
            }
            (Some(b'"'), _) if node.raw().len() > 2 => {
                self.add(node, Encoding::String, place, role)
            }
            (Some(b'-' | b'0'..=b'9'), _) if is_data => {
                self.add(node, Encoding::Number, place, role)
            }
            _ => {}
        }
    }

    fn walk_array(&mut self, node: Node<'_>, key: &str, place: Place, role: Role) {
        let has_turns = key == TURNS;
        let outer = self.at.names.clone();
        // A schema's `["password", "user"]` lists properties.
        let is_pair = role != Role::Definition && node.elements().take(3).count() == 2;
        let mut previous: Option<Node<'_>> = None;
        for element in node.elements() {
            if has_turns {
                self.at.turn = source::next_turn(self.at.turn, element);
                self.at.message += 1;
            }
            // As in `["--password", …]` and `["Authorization", …]`.
            let label = previous.filter(|node| is_pair || node.raw().starts_with("\"-"));
            let [_, own] = &mut self.at.names;
            let [_, inherited] = &outer;
            *own = source::name(label).or_else(|| inherited.clone());
            self.walk(element, if has_turns { "" } else { key }, place, role);
            previous = Some(element);
        }
        self.at.names = outer;
    }

    fn walk_object(&mut self, node: Node<'_>, key: &str, place: Place, role: Role) {
        let object = Object {
            place,
            kind: &node.word("type"),
            role: &node.word("role"),
            has_action: place == Place::Mcp && node.get("action").is_some(),
        };
        let is_unknown = matches!(place, Place::Other | Place::Prose | Place::McpMeta);
        let author = object.author();
        let author = author.filter(|_| !is_unknown && !self.has_one_author);
        let mut media_type = None;
        let mut pair = None;
        let outer = self.at.clone();
        if matches!(place, Place::Model | Place::ModelItem)
            && let Some(section) = Section::of(node, key, object.kind)
        {
            self.at.section = section;
            self.at.call = node.span().start as u32;
        }
        for (key, value) in node.members() {
            let mut name = &*key.text();
            let (inner, inner_author) = object.member(name, value);
            self.at.turn = outer.turn;
            if place == Place::Model && matches!(name, "messages" | "input" | "prompt") {
                self.at.turn = 1;
                name = TURNS;
            }
            let is_named = matches!(inner, Place::Other | Place::Metadata);
            let label = (is_named && source::is_pair_value(name))
                .then(|| pair.get_or_insert_with(|| source::pair_name(node)).clone());
            self.at.names = [source::name(is_named.then_some(key)), label.flatten()];
            let role = inner_author.or(author).unwrap_or(role);
            if (place, inner) == (Place::McpMeta, Place::Metadata) {
                self.add(key, Encoding::Key(node.span().start), inner, role);
            }
            if inner == Place::Base64 && value.is_string() {
                let media_type = media_type.get_or_insert_with(|| {
                    let named = node.get("mediaType").or_else(|| node.get("mimeType"));
                    named.map(Node::text).unwrap_or_default()
                });
                self.add_base64(value, media_type, role);
            } else {
                self.walk(value, name, inner, role);
            }
        }
        self.at = outer;
    }

    fn add(&mut self, node: Node<'_>, encoding: Encoding, place: Place, role: Role) {
        if self.all.len() > FIELDS_MAX {
            return;
        }
        let rank = match (&encoding, place) {
            (Encoding::Key(_), _) => Rank::Key,
            (_, Place::Data | Place::Arguments | Place::Login) => Rank::Data,
            (_, Place::Metadata | Place::Other | Place::Url | Place::Setting) => Rank::Metadata,
            _ => Rank::Prose,
        };
        let text = match &encoding {
            Encoding::Base64(_, bytes) => same_length_text(bytes),
            Encoding::Utf16(_, text, _) => text.clone(),
            _ => node.text().into_owned(),
        };
        let mut source = self.at.clone();
        if place == Place::Login {
            let [_, label] = &mut source.names;
            *label = Some(source::LOGIN_NAME.into());
        }
        self.all.push(Field {
            span: node.span(),
            encoding,
            role,
            rank,
            source,
            is_json: place == Place::Arguments,
            text,
            edits: Vec::new(),
        });
    }

    /// Adds base64 or a `data:` URL, unless it is binary. Invalid base64 is scanned as text.
    fn add_base64(&mut self, node: Node<'_>, media_type: &str, role: Role) {
        let text = node.text();
        let (header, digits) = match text.split_once(";base64,") {
            Some((header, digits)) if header.starts_with("data:") => (Some(header), digits),
            _ if text.starts_with("data:") => {
                return self.add(node, Encoding::String, Place::Url, role);
            }
            _ => (None, &*text),
        };
        let media_type = header.map_or(media_type, |header| header.trim_start_matches("data:"));
        // RFC 6838 allows 255 characters.
        let media_type = media_type
            .chars()
            .take(255)
            .collect::<String>()
            .to_ascii_lowercase();
        let is_json = media_type.contains("json");
        let is_text = is_json || media_type.starts_with("text/") || media_type.ends_with("xml");
        if !is_text
            && BINARY_TYPES
                .iter()
                .any(|prefix| media_type.starts_with(prefix))
        {
            return;
        }
        let Some(bytes) = decode_base64(digits) else {
            return self.add(node, Encoding::String, Place::Other, role);
        };
        let header = header.map(|header| format!("{header};base64,"));
        let header = header.unwrap_or_default();
        if let Some(encoding) = utf16(&header, &bytes) {
            self.add(node, encoding, Place::Data, role);
        } else if is_text || std::str::from_utf8(&bytes).is_ok() {
            let encoding = Encoding::Base64(header, bytes);
            let place = if is_json {
                Place::Arguments
            } else {
                Place::Data
            };
            self.add(node, encoding, place, role);
        }
    }

    /// Turns the fields' edits into splices of `source`, the text of their document.
    pub fn splices(&mut self, source: &str) -> Vec<Splice> {
        let raw = |field: &Field| source.get(field.span.clone()).unwrap_or_default();
        let is_edited_key = |it: &Field| it.rank == Rank::Key && !it.edits.is_empty();
        let mut keys = Keys::default();
        if self.all.iter().any(is_edited_key) {
            for field in self.all.iter().filter(|field| field.edits.is_empty()) {
                if let Encoding::Key(object) = field.encoding {
                    keys.taken.insert((object, json::decode(raw(field))));
                }
            }
        }
        let mut splices = Vec::new();
        for field in self.all.iter_mut().filter(|field| !field.edits.is_empty()) {
            let raw = raw(field);
            let edits = splice::merged(std::mem::take(&mut field.edits));
            let text = match &field.encoding {
                Encoding::String => {
                    splices.extend(splice::escaped(raw, field.span.start, &edits));
                    continue;
                }
                Encoding::Number => splice::apply(raw, &edits),
                Encoding::Key(object) => {
                    keys.unique(*object, splice::apply(&json::decode(raw), &edits))
                }
                Encoding::Base64(header, bytes) => {
                    header.clone() + &STANDARD.encode(splice::apply_bytes(bytes, &edits))
                }
                Encoding::Utf16(header, text, bytes_of) => {
                    let text = format!("\u{feff}{}", splice::apply(text, &edits));
                    let bytes: Vec<_> = text.encode_utf16().flat_map(*bytes_of).collect();
                    header.clone() + &STANDARD.encode(bytes)
                }
            };
            splices.push(Splice::new(field.span.clone(), json::quote(&text)));
        }
        splices
    }
}

pub(crate) const fn check_count(fields: usize) -> Result<(), Error> {
    if fields > FIELDS_MAX {
        return Err(Error::TooManyTexts);
    }
    Ok(())
}

/// The keys of each object, by the object's offset.
#[derive(Default)]
struct Keys<'a> {
    taken: HashSet<(usize, Cow<'a, str>)>,
    counts: HashMap<(usize, String), usize>,
}

impl Keys<'_> {
    /// Returns `key`, or else `key_2`, `key_3` and so on.
    fn unique(&mut self, object: usize, key: String) -> String {
        let count = self.counts.entry((object, key.clone())).or_default();
        loop {
            *count += 1;
            let candidate = match *count {
                1 => key.clone(),
                count => format!("{key}_{count}"),
            };
            if self.taken.insert((object, candidate.clone().into())) {
                return candidate;
            }
        }
    }
}

/// Whether a string is nothing but a `data:` URL in base64.
fn is_data_url(node: Node<'_>) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
    let url = json::unquoted(node.raw()).strip_prefix("data:");
    let url = url.and_then(|rest| rest.split_once(";base64,"));
    url.is_some_and(|(kind, digits)| !kind.contains([' ', '\\']) && digits.bytes().all(is_digit))
}

/// Accepts both alphabets, line breaks and missing padding, as receivers do.
pub(crate) fn decode_base64(text: &str) -> Option<Vec<u8>> {
    STANDARD.decode(text).ok().or_else(|| {
        let digits = text.bytes().filter_map(|byte| match byte {
            b'-' => Some(b'+'),
            b'_' => Some(b'/'),
            b'=' | b' ' | b'\n' | b'\r' => None,
            _ => Some(byte),
        });
        STANDARD_NO_PAD.decode(digits.collect::<Vec<_>>()).ok()
    })
}

/// Decodes a file that begins with UTF-16's byte order mark, as those of Windows PowerShell do.
fn utf16(header: &str, bytes: &[u8]) -> Option<Encoding> {
    let (pairs, []) = bytes.as_chunks::<2>() else {
        return None;
    };
    let (mark, pairs) = pairs.split_first()?;
    let bytes_of: fn(u16) -> [u8; 2] = match mark {
        [0xFF, 0xFE] => u16::to_le_bytes,
        [0xFE, 0xFF] => u16::to_be_bytes,
        _ => return None,
    };
    // Putting a unit's bytes in the file's order a second time undoes that order.
    let unit = |pair: &[u8; 2]| u16::from_ne_bytes(bytes_of(u16::from_ne_bytes(*pair)));
    let text = String::from_utf16(&pairs.iter().map(unit).collect::<Vec<_>>()).ok()?;
    Some(Encoding::Utf16(header.to_owned(), text, bytes_of))
}

/// Replaces each byte that is not UTF-8 with `?`, so that offsets in the text fit the bytes.
fn same_length_text(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().map(|_| '?'));
    }
    text
}
