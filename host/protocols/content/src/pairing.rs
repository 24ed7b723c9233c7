//! Decides whether a request has paired a masked value with a host.
//!
//! A prompt injection can name any host somewhere in a request. So a host counts only where it stands
//! with the value, and not in a text that the model has written.

use std::collections::HashMap;
use std::ops::Range;

use kgents_types::Call;

use crate::address::{Addresses, Host, is_name_letter, last_word, starts_with_client};
use crate::{Error, Redaction, Role, Section, Source, placeholder, request};

/// How far around a value its URL, its command and its neighbouring settings are looked for.
const WINDOW_BYTES: usize = 2048;
/// How far from a value a host on its line may be. A tool's whole result can be one line.
const LINE_BYTES: usize = 200;
/// How many lines from a value a setting may be whose name begins alike, as `DB_HOST` and `DB_PASSWORD` do.
const NAMED_LINES: usize = 12;
/// The same for a setting that is only called `host` or `url`.
const UNNAMED_LINES: usize = 4;
/// The most places of one value that are examined.
const PLACES_MAX: usize = 256;
const NAME_BYTES_MAX: usize = 128;
/// The words in the names of settings that hold a host.
const HOST_WORDS: &str = "hostname host url uri endpoint server address addr domain base registry";
/// The endings of names that no stranger can register.
const PRIVATE_DOMAINS: [&str; 4] = [".internal", ".local", ".localhost", ".svc"];

/// A request as a rule got it, and the redactions that masked it, in order.
#[derive(Clone, PartialEq)]
pub(crate) struct MaskedRequest {
    pub call: Call,
    pub redactions: Vec<Redaction>,
}

/// A text of the request with its placeholders, in lower case.
struct MaskedText {
    text: String,
    role: Role,
    source: Source,
}

/// The texts of a request, and the places of its masked values.
#[derive(Default)]
pub(crate) struct Pairings {
    texts: Vec<MaskedText>,
    /// By the placeholder's key: the index of a text, and the range in it. Not in the model's texts.
    places: HashMap<String, Vec<(usize, Range<usize>)>>,
}

impl Pairings {
    pub fn of(requests: &[MaskedRequest]) -> Result<Self, Error> {
        let mut pairings = Self::default();
        for request in requests {
            let whole = request::request_text(&request.call)?;
            let slice = |start: u32, end: u32| whole.text.get(start as usize..end as usize);
            let mut redactions = request.redactions.iter().peekable();
            for (part, source) in whole.parts.iter().zip(&whole.sources) {
                let mut text = String::new();
                let mut from = part.start;
                while let Some(own) = redactions.next_if(|own| own.end <= part.end) {
                    text.extend(slice(from, own.start));
                    let key = placeholder::key(&own.replacement);
                    let range = text.len()..text.len() + key.len();
                    text.push_str(&key);
                    from = own.end;
                    let places = pairings.places.entry(key).or_default();
                    if !source.is_from_model() && places.len() < PLACES_MAX {
                        places.push((pairings.texts.len(), range));
                    }
                }
                text.extend(slice(from, part.end));
                text.make_ascii_lowercase();
                pairings.texts.push(MaskedText {
                    text,
                    role: part.role,
                    source: source.clone(),
                });
            }
        }
        Ok(pairings)
    }

    /// Whether the value of the placeholder with this key may go to `host`. An edit of a file may repeat
    /// any address that the value stood in.
    pub fn pairs(&self, key: &str, host: &Host, is_edit: bool) -> bool {
        let places = self.places.get(key).into_iter().flatten();
        let mut places = places.filter_map(|(index, range)| Some((self.texts.get(*index)?, range)));
        let is_requested = host.is_connection && self.is_named_by_user(host);
        places.any(|(text, range)| {
            let place = Place::of(&text.text, range);
            let is_moved = is_requested && place.hosts().any(|own| are_siblings(&own, host));
            let is_repeated = is_edit && place.hosts().any(|own| own.name == host.name);
            is_moved || is_repeated || (place.pairs(&host.name) && !self.is_echo(text, host))
        })
    }

    /// Whether a user's message has the host as a word, as in "use the host db2".
    fn is_named_by_user(&self, host: &Host) -> bool {
        let texts = self.texts.iter();
        let mut texts = texts.filter(|own| own.role == Role::User && !own.source.is_from_model());
        texts.any(|own| mentions(&own.text, &host.name).any(|before| !before.ends_with(['/', '@'])))
    }

    /// Whether a tool's result may have the host from the model, which can make a tool print or store it.
    fn is_echo(&self, result: &MaskedText, host: &Host) -> bool {
        // The mesh has restored the login of such a connection string, so that was paired.
        let is_restored = |before: &str| {
            let login = before.strip_suffix('@').filter(|_| host.is_connection);
            let login = login.map(|own| last_word(own, NAME_BYTES_MAX, is_name_letter));
            login.is_some_and(|key| self.places.contains_key(key))
        };
        let mut calls = self.texts.iter().filter(|own| {
            matches!(own.source.section, Section::ToolCall(_))
                && own.source.turn < result.source.turn
        });
        result.role == Role::Tool
            && !is_private(&host.name)
            && calls.any(|call| mentions(&call.text, &host.name).any(|before| !is_restored(before)))
    }
}

/// A value in the text around it.
struct Place<'a> {
    window: &'a str,
    range: Range<usize>,
}

impl<'a> Place<'a> {
    fn of(text: &'a str, range: &Range<usize>) -> Self {
        let start = text.ceil_char_boundary(range.start.saturating_sub(WINDOW_BYTES));
        let end = text.floor_char_boundary(range.end + WINDOW_BYTES);
        Self {
            window: text.get(start..end).unwrap_or_default(),
            range: range.start - start..range.end - start,
        }
    }

    /// The hosts that an answer would send the value to if it repeated this text.
    fn hosts(&self) -> impl Iterator<Item = Host> {
        let hosts = |is_code| Addresses::of(self.window, is_code, 0).hosts(&self.range);
        [true, false].into_iter().flat_map(hosts)
    }

    fn pairs(&self, host: &str) -> bool {
        // A doubtful host, such as the `&` of `&#104;ttp://…`, can be on a line by chance.
        let is_letter = |letter: char| letter.is_alphanumeric() || ".-_[:]".contains(letter);
        let is_name = host.chars().all(is_letter);
        !host.is_empty()
            && self.window.contains(host)
            && ((is_name && self.has_neighbour(host)) || self.hosts().any(|own| own.name == host))
    }

    /// Whether the host is on the value's line, in a related setting, or in a command that uses the
    /// value's variable.
    fn has_neighbour(&self, host: &str) -> bool {
        // A tool's result may be a JSON string. The replacement keeps the offsets.
        let text = self.window.replace("\\n", " \n");
        let mut earlier = text
            .get(..self.range.start)
            .unwrap_or_default()
            .rsplit('\n');
        let mut later = text.get(self.range.end..).unwrap_or_default().split('\n');
        let before = earlier.next().unwrap_or_default();
        let after = later.next().unwrap_or_default();
        let mut near = mentions(before, host)
            .filter(|lead| before.len() - lead.len() - host.len() <= LINE_BYTES)
            .chain(mentions(after, host).filter(|lead| lead.len() <= LINE_BYTES));
        let Some(name) = setting_name(before) else {
            return near.next().is_some();
        };
        let is_related = |lead, distance| match host_setting_prefix(lead) {
            Some("") => distance <= UNNAMED_LINES,
            Some(prefix) => name.starts_with(prefix),
            None => false,
        };
        // A document can be one line, with a stranger's URL in the next field.
        if near.any(|lead| is_related(lead, 0) || follows_option(lead) || starts_with_client(after))
        {
            return true;
        }
        let variables = [format!("${name}"), format!("${{{name}}}")];
        let lines = earlier
            .zip(1..=NAMED_LINES)
            .chain(later.zip(1..=NAMED_LINES));
        lines.into_iter().any(|(line, distance)| {
            let has_variable = variables.iter().any(|own| line.contains(own));
            mentions(line, host).any(|lead| has_variable || is_related(lead, distance))
        })
    }
}

/// Returns the text before each occurrence of a host that is no part of a longer name.
fn mentions<'a>(text: &'a str, host: &'a str) -> impl Iterator<Item = &'a str> {
    text.match_indices(host).filter_map(move |(start, _)| {
        let before = text.get(..start)?;
        let after = text.get(start + host.len()..)?.trim_start_matches('.');
        let starts_word = !before.ends_with(is_name_letter) || before.ends_with("\\n");
        (starts_word && !after.starts_with(is_name_letter)).then_some(before)
    })
}

/// Whether the host after `lead` is the value of an option, as in `--url https://HOST`.
fn follows_option(lead: &str) -> bool {
    let mut last_words = lead.rsplit(' ').take(2);
    last_words.any(|word| word.starts_with('-') && word.len() > 1)
}

/// Returns the name of the setting whose value follows `lead`, the start of a line.
fn setting_name(lead: &str) -> Option<&str> {
    const PADDING: [char; 5] = [' ', '\t', '"', '\'', '\\'];
    let lead = lead
        .trim_end_matches(PADDING)
        .strip_suffix(['=', ':', '>'])?;
    let lead = lead.trim_end_matches(PADDING);
    let name = last_word(lead, NAME_BYTES_MAX, is_name_letter);
    let margin = lead.strip_suffix(name)?.trim_end_matches(PADDING);
    let word = last_word(margin, NAME_BYTES_MAX, char::is_alphabetic);
    let is_sentence = !matches!(
        word,
        "" | "export" | "set" | "env" | "const" | "let" | "var"
    );
    (!name.is_empty() && !is_sentence).then_some(name)
}

/// Returns the first word of a setting that holds the host after `lead`: `db` for `DB_HOST`, `pg` for
/// `PGHOST`, and nothing for `base_url`.
fn host_setting_prefix(lead: &str) -> Option<&str> {
    let url = lead
        .rsplit_once("://")
        .filter(|(_, login)| !login.contains(' '));
    let lead = url.map_or(lead, |(start, _)| {
        start.trim_end_matches(char::is_alphanumeric)
    });
    let name = setting_name(lead.strip_suffix("jdbc:").unwrap_or(lead))?;
    let words = || HOST_WORDS.split(' ');
    let first = name.split(['_', '.', '-']).find(|word| !word.is_empty())?;
    let prefix = words().fold(first, |rest, word| rest.strip_suffix(word).unwrap_or(rest));
    words().any(|word| name.ends_with(word)).then_some(prefix)
}

fn is_private(host: &str) -> bool {
    let is_name = host.starts_with(char::is_alphabetic) && host.chars().all(is_name_letter);
    is_name && (!host.contains('.') || PRIVATE_DOMAINS.iter().any(|own| host.ends_with(own)))
}

/// Whether the hosts of two connection strings differ only in their first label, below a domain.
fn are_siblings(first: &Host, second: &Host) -> bool {
    let [domain, other] = [first, second].map(|own| own.name.split_once('.').map(|(_, rest)| rest));
    first.is_connection
        && domain == other
        && (is_private(&second.name) || domain.is_some_and(|own| own.contains('.')))
}
