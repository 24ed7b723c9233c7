//! Finds the URLs in a text: with a scheme, without one, and as the targets of Markdown and HTML links.

use std::collections::HashMap;
use std::net::Ipv4Addr;
use std::ops::Range;

use super::{Address, Host, is_name_letter, is_one_of, last_word};

/// A longer login, host and port are not parsed.
const AUTHORITY_BYTES_MAX: usize = 512;
const SCHEME_BYTES_MAX: usize = 32;
const WEB_SCHEMES: &str = "http https ws wss ftp";
/// The schemes of links that open no connection.
const LOCAL_SCHEMES: &str = "mailto tel sms data file";
/// Common endings of file names that are no top-level domain.
const EXTENSIONS: &str = "bak bin cfg conf crt csv css d env gz html ini jpg js json jsonl key lock log out \
                          pdf pem png sql tar tmp toml ts tsx txt xml yaml yml";
/// The punctuation of languages that put no space after a URL.
const WIDE_PUNCTUATION: &str = "，。、；：！？（）「」";
/// The punctuation of a sentence or of code that can follow a host.
const TRAILING: [char; 13] = [
    '.', ',', ';', ':', '!', ')', ']', '}', '>', '*', '"', '\'', '\\',
];

/// What ends a URL, by the text before it.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum End {
    Space,
    /// This quote, or a space.
    Quote(char),
    /// Only this character, as in an HTML attribute.
    Closer(char),
    /// The parenthesis that closes a Markdown link, or a space.
    Parenthesis,
}

impl End {
    fn after(before: &str) -> Self {
        let trimmed = before.trim_end();
        let quote = trimmed.chars().next_back();
        let opens = |quote: &char| {
            let rest = trimmed.strip_suffix(*quote).unwrap_or_default();
            rest.trim_end().ends_with(['=', '('])
        };
        if let Some(quote) = quote.filter(|own| matches!(own, '"' | '\'')).filter(opens) {
            return Self::Closer(quote);
        }
        match before.chars().next_back() {
            Some(quote @ ('"' | '\'' | '`')) => Self::Quote(quote),
            Some('<') => Self::Quote('>'),
            _ if trimmed.ends_with("](") => Self::Parenthesis,
            _ => Self::Space,
        }
    }

    /// Returns the length of the URL at the start of `text`.
    fn length(self, text: &str, is_code: bool) -> usize {
        let mut depth = 0_usize;
        let mut is_escaped = false;
        for (offset, letter) in text.char_indices() {
            let is_break = || {
                let rest = text.get(offset..).unwrap_or_default();
                letter.is_ascii_whitespace() || (is_code && rest.starts_with("\\n"))
            };
            let is_end = match self {
                Self::Closer(closer) => letter == closer,
                Self::Quote(quote) => letter == quote || is_break(),
                Self::Parenthesis => {
                    letter.is_ascii_whitespace() || (letter == ')' && depth == 0 && !is_escaped)
                }
                Self::Space => {
                    is_break()
                        || letter == '<'
                        || (is_code && letter == '"')
                        || (!letter.is_ascii() && WIDE_PUNCTUATION.contains(letter))
                }
            };
            if is_end {
                return offset;
            }
            match letter {
                '(' if !is_escaped => depth += 1,
                ')' if !is_escaped => depth = depth.saturating_sub(1),
                _ => {}
            }
            is_escaped = letter == '\\' && !is_escaped;
        }
        text.len()
    }
}

/// Where a URL begins.
struct Start {
    offset: usize,
    end: End,
    is_link: bool,
}

/// Returns the URLs of a text. One that is inside another counts too, since a server may redirect to it.
pub(super) fn find(text: &str, is_code: bool, released: usize) -> Vec<Address> {
    // The last end of each kind, so that nested URLs take linear time.
    let mut ends = HashMap::new();
    let mut all = Vec::new();
    for (mark, sign) in text.match_indices([':', '/', '?', '#', '(', '=']) {
        let slashes = if sign == ":" { "//".len() } else { 0 };
        if mark + slashes < released {
            continue;
        }
        let Some(start) = start_at(text, mark) else {
            continue;
        };
        let from = start.offset.max(mark);
        let end = ends.entry(start.end).or_insert(0);
        if *end <= from {
            let rest = text.get(from..).unwrap_or_default();
            *end = from + start.end.length(rest, is_code);
        }
        let url = text.get(start.offset..*end).unwrap_or_default();
        let host = if start.is_link {
            link_host(url.trim_start())
        } else {
            host(url)
        };
        all.push(Address {
            range: start.offset.min(mark)..*end,
            hosts: Vec::from_iter(host),
        });
    }
    all
}

/// Returns the start of the URL that the character at `mark` belongs to or introduces.
fn start_at(text: &str, mark: usize) -> Option<Start> {
    let (before, rest) = text.split_at_checked(mark)?;
    let (sign, after) = rest.split_at_checked(1)?;
    let word = |text| last_word(text, SCHEME_BYTES_MAX, is_scheme_letter);
    let name = match sign {
        "(" | ":" if before.ends_with(']') => return Some(link_start(text, mark)),
        "=" if is_one_of(word(before.trim_end()), "src srcset href") => {
            return Some(link_start(text, mark));
        }
        ":" => {
            let scheme = word(before);
            // A browser needs no slashes after these.
            let is_web = is_one_of(scheme, "http https")
                && after.starts_with(|next: char| next.is_alphanumeric() || "/\\%&".contains(next));
            Some(scheme).filter(|own| is_web || (!own.is_empty() && after.starts_with("//")))?
        }
        "/" | "?" | "#" => {
            let is_letter = |letter| is_name_letter(letter) || letter == ':';
            let name = last_word(before, AUTHORITY_BYTES_MAX, is_letter);
            let lead = before.strip_suffix(name)?;
            let is_relative_to_scheme = lead.ends_with("//") && !lead.ends_with("://");
            let is_inner = lead.ends_with(['/', '@']) && !is_relative_to_scheme;
            Some(name).filter(|own| !is_inner && is_domain(without_port(own)))?
        }
        _ => return None,
    };
    let lead = before.strip_suffix(name)?;
    Some(Start {
        offset: lead.len(),
        end: End::after(lead.strip_suffix("//").unwrap_or(lead)),
        is_link: false,
    })
}

/// Returns the start of the target that follows `](`, `]:` or `src=`, whose last character is at `mark`.
fn link_start(text: &str, mark: usize) -> Start {
    let rest = text.get(mark..).unwrap_or_default();
    let target = rest.get(1..).unwrap_or_default().trim_ascii_start();
    let end = match (rest.chars().next(), target.chars().next()) {
        (Some('='), Some(quote @ ('"' | '\''))) => End::Closer(quote),
        (Some('(' | ':'), Some('<')) => End::Closer('>'),
        (Some('('), _) => End::Parenthesis,
        _ => End::Quote(' '),
    };
    Start {
        offset: text.len() - target.len() + usize::from(matches!(end, End::Closer(_))),
        end,
        is_link: true,
    }
}

const fn is_scheme_letter(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '+'
}

/// Splits a URL after its scheme, which may be empty.
fn split_scheme(url: &str) -> (&str, &str) {
    let colon = url
        .bytes()
        .take(SCHEME_BYTES_MAX + 1)
        .position(|byte| byte == b':');
    let split = colon.and_then(|colon| url.get(..colon).zip(url.get(colon + 1..)));
    let is_scheme = |(scheme, rest): &(&str, &str)| {
        scheme.chars().all(is_scheme_letter)
            && (rest.starts_with("//")
                || is_one_of(scheme, WEB_SCHEMES)
                || is_one_of(scheme, LOCAL_SCHEMES))
    };
    split.filter(is_scheme).unwrap_or(("", url))
}

/// Returns the host of a link's target, unless the target is plainly relative. A renderer undoes
/// entities and backslashes first.
fn link_host(target: &str) -> Option<Host> {
    let head = target.get(..target.floor_char_boundary(AUTHORITY_BYTES_MAX))?;
    let is_relative = match head.strip_prefix('/') {
        Some(path) => path.is_empty() || path.starts_with(is_name_letter),
        None => {
            let first = head.split(['/', '?', '#']).next()?;
            !first.contains([':', '&', '\\'])
        }
    };
    if is_relative { None } else { host(target) }
}

/// Returns the host of a text that is one URL, with or without a scheme.
pub(super) fn host(url: &str) -> Option<Host> {
    let (scheme, rest) = split_scheme(url);
    if is_one_of(scheme, LOCAL_SCHEMES) {
        return None;
    }
    let is_connection = !scheme.is_empty() && !is_one_of(scheme, WEB_SCHEMES);
    let rest = if is_connection {
        rest.strip_prefix("//")?
    } else {
        rest.trim_start_matches(['/', '\\'])
    };
    let head = rest.get(..rest.floor_char_boundary(AUTHORITY_BYTES_MAX))?;
    let authority = match head.split_once(['/', '?', '#']) {
        Some((authority, _)) => authority,
        None if head.len() < rest.len() => return Some(Host::web(&format!("{head}…"))),
        None => head.trim_end_matches(TRAILING),
    };
    // A browser ends the host at a backslash, and curl does not.
    if authority.contains('\\') {
        return Some(Host::web(authority));
    }
    let name = authority.rsplit('@').next()?;
    let name = name.split(|own| is_connection && own == ';').next()?;
    let name = without_port(name).trim_end_matches('.');
    (!name.is_empty()).then(|| Host {
        is_connection,
        ..Host::web(name)
    })
}

fn without_port(name: &str) -> &str {
    let is_port = |port: &str| port.len() <= 5 && port.bytes().all(|byte| byte.is_ascii_digit());
    let split = name.rsplit_once(':').filter(|(_, port)| is_port(port));
    split.map_or(name, |(name, _)| name)
}

/// Whether a word is an IPv4 address, or a name with a top-level domain.
pub(super) fn is_domain(name: &str) -> bool {
    let Some((labels, last)) = name.trim_end_matches('.').rsplit_once('.') else {
        return false;
    };
    let is_top_level = last.len() >= 2
        && (last.starts_with("xn--") || last.bytes().all(|byte| byte.is_ascii_alphabetic()))
        && !is_one_of(last, EXTENSIONS);
    let is_name = labels.starts_with(char::is_alphanumeric) && labels.chars().all(is_name_letter);
    (is_name && is_top_level) || name.parse::<Ipv4Addr>().is_ok()
}

/// Returns the rest of a login or of a host's name, from `offset`.
pub(super) fn word_after(text: &str, offset: usize) -> &str {
    let rest = text.get(offset..).unwrap_or_default();
    let is_letter = |byte: &u8| is_name_letter(char::from(*byte)) || b":@%".contains(byte);
    let bytes = rest.bytes().take(AUTHORITY_BYTES_MAX);
    let length = bytes.take_while(is_letter).count();
    rest.get(..length).unwrap_or_default()
}

/// Returns the host of a value at `range` that is a login or a subdomain, as in `VALUE@db` and
/// `VALUE.example.com`. Those need neither a scheme nor a path.
pub(super) fn host_after(text: &str, range: &Range<usize>) -> Option<Host> {
    let word = word_after(text, range.end);
    if let Some((_, name)) = word.rsplit_once('@') {
        let name = name.split(':').next()?.trim_end_matches('.');
        return (!name.is_empty()).then(|| Host {
            is_connection: true,
            ..Host::web(name)
        });
    }
    let labels = word.split(':').next()?.trim_end_matches('.');
    let (_, domain) = labels.split_once('.')?;
    let name = text.get(range.start..range.end + labels.len())?;
    is_domain(domain).then(|| Host::web(name))
}
