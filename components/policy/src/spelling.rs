//! Reads a string as a path, a URL or mail addresses, in each way that a server might.
//!
//! Servers use different parsers. So these accept only the forms on which all agree, and return
//! `None` for any other.

use std::net::{Ipv4Addr, Ipv6Addr};

use unicode_normalization::UnicodeNormalization as _;

/// Cedar's `like`. A pattern is its literal parts, with a wildcard between each two.
pub(crate) fn is_like(text: &str, parts: &[String]) -> bool {
    kgents_wildcard::matches_literals(parts.iter().map(String::as_str), text)
}

/// Like [`is_like`], and a pattern such as `/data/*` also matches its folder.
pub(crate) fn is_path_like(path: &str, parts: &[String]) -> bool {
    let names_folder = matches!(parts, [.., folder, last]
        if last.is_empty() && folder.len() > 1 && folder.ends_with('/'));
    is_like(path, parts) || (names_folder && is_like(&format!("{path}/"), parts))
}

/// The text, and what a server may take it for. The pattern says whether it is a path or an address.
pub(crate) fn readings(text: &str, pattern: &[String]) -> Vec<String> {
    let has = |character| pattern.iter().any(|part| part.contains(character));
    let mut readings = vec![text.to_owned()];
    if has('/') {
        readings.push(normalized(text));
    } else if has('\\') {
        readings.push(normalized(text).replace('/', "\\"));
    }
    if has('@') {
        let words = text.split(|c: char| c.is_whitespace() || ",;<>()".contains(c));
        // A list entry without a domain is a local mailbox.
        for address in words.filter(|word| word.contains('@')).chain(entries(text)) {
            readings.push(address.to_owned());
            if pattern.iter().all(|part| *part == part.to_lowercase()) {
                readings.push(address.to_lowercase());
            }
        }
    }
    readings
}

/// Whether the text may be another spelling of one that a denylist's pattern matches.
pub(crate) fn may_be_like(text: &str, pattern: &[String]) -> bool {
    let first = pattern.first().map_or("", String::as_str);
    let trimmed = text.trim();
    // The server resolves a relative path against a folder that the mesh does not know. A pattern
    // with one slash can be a chat command.
    if is_absolute(first) && first.matches(['/', '\\']).count() > 1 && !is_absolute(trimmed) {
        return true;
    }
    let mut spellings = readings(trimmed, pattern);
    spellings.push(text.to_owned());
    let is_web = |text: &str| {
        text.get(..4)
            .is_some_and(|it| it.eq_ignore_ascii_case("http"))
    };
    if is_web(first) && first.contains("://") && is_web(trimmed) {
        let Some(Url { scheme, host, rest }) = Url::parse(trimmed) else {
            return true;
        };
        let slash = if rest.starts_with('/') { "" } else { "/" };
        spellings.push(normalized(&format!("{scheme}://{host}{slash}{rest}")));
    }
    if Uri::parse(first).is_some() {
        spellings.extend(uri_spellings(trimmed));
    }
    let has_fixed_end = pattern.last().is_some_and(|last| !last.is_empty());
    if has_fixed_end && trimmed.contains(['/', '\\']) {
        spellings.push(normalized(trimmed).trim_end_matches('/').to_owned());
    }
    spellings.iter().any(|text| is_path_like(text, pattern))
}

/// A URI of any scheme, split after its scheme and its authority.
struct Uri<'a>(&'a str, &'a str, &'a str);

impl<'a> Uri<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once(':')?;
        let is_plain = |c: char| c.is_ascii_alphanumeric() || "+.-".contains(c);
        let end = rest
            .strip_prefix("//")
            .map_or(0, |it| 2 + it.find('/').unwrap_or(it.len()));
        let (authority, path) = rest.split_at(end);
        (scheme.len() > 1 && scheme.chars().all(is_plain)).then_some(Self(scheme, authority, path))
    }
}

/// Normalizes a URI as MCP's SDKs do, with and without its query and fragment.
fn uri_spellings(text: &str) -> Vec<String> {
    let text = text
        .trim_matches(char::is_control)
        .replace(['\t', '\n', '\r'], "");
    let bare = text.split(['?', '#']).next().unwrap_or_default();
    let mut spellings = Vec::new();
    for Uri(scheme, authority, path) in [text.as_str(), bare].into_iter().filter_map(Uri::parse) {
        let scheme = scheme.to_lowercase();
        let host = authority.to_lowercase();
        spellings.push(format!("{scheme}:{authority}{path}"));
        spellings.push(format!("{scheme}:{host}{path}"));
        spellings.extend((scheme == "file" && host.is_empty()).then(|| format!("file:///{path}")));
    }
    let resolved = spellings.iter().map(|it| normalized(it));
    let resolved = Vec::from_iter(resolved.map(|it| without_final_slash(&it)));
    [spellings, resolved].concat()
}

/// The form in which texts that differ only in case or in their Unicode encoding are equal.
pub(crate) fn folded(text: &str) -> String {
    let upper = text.nfkc().flat_map(char::to_uppercase);
    upper.flat_map(char::to_lowercase).collect()
}

pub(crate) fn is_absolute(path: &str) -> bool {
    matches!(
        path.as_bytes(),
        [b'/', ..] | [b'A'..=b'Z' | b'a'..=b'z', b':', b'/' | b'\\', ..]
    )
}

/// The files that an absolute path can name, without a final `/`.
pub(crate) fn paths(text: &str) -> Option<Vec<String>> {
    let decoded = normalized(text);
    if !is_absolute(text) || text.contains(char::is_control) || decoded.contains('\0') {
        return None;
    }
    let literal = text.starts_with('/').then(|| resolved(text));
    let paths = literal.into_iter().chain([decoded]);
    Some(paths.map(|path| without_final_slash(&path)).collect())
}

fn without_final_slash(path: &str) -> String {
    let trimmed = path.strip_suffix('/').filter(|rest| !rest.is_empty());
    trimmed.unwrap_or(path).to_owned()
}

/// Resolves `.`, `..` and repeated separators in a path or URL, also if they are percent-encoded.
fn normalized(text: &str) -> String {
    // URL parsers drop tabs and line breaks.
    let text = percent_decoded(text)
        .replace(['\t', '\n', '\r'], "")
        .replace('\\', "/");
    let text = text.replacen("file://localhost/", "file:///", 1);
    let path_start = match text.split_once("://") {
        _ if is_absolute(&text) => text.find('/').unwrap_or_default(),
        Some((scheme, rest)) if !scheme.contains('/') => {
            scheme.len() + "://".len() + rest.find('/').unwrap_or(rest.len())
        }
        _ => 0,
    };
    let (origin, path) = text.split_at(path_start);
    format!("{origin}{}", resolved(path))
}

fn resolved(path: &str) -> String {
    let is_absolute = path.starts_with('/');
    let mut segments = Vec::new();
    for segment in path.split('/').filter(|one| !matches!(*one, "" | ".")) {
        match (segment, segments.last()) {
            ("..", None) if is_absolute => {}
            ("..", Some(last)) if *last != ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    if path.ends_with('/') && !segments.is_empty() {
        segments.push("");
    }
    let root = if is_absolute { "/" } else { "" };
    format!("{root}{}", segments.join("/"))
}

fn percent_decoded(text: &str) -> String {
    let mut parts = text.split('%');
    let mut bytes = parts.next().unwrap_or_default().as_bytes().to_vec();
    for part in parts {
        let decoded = part
            .split_at_checked(2)
            .and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest)));
        let (byte, rest) = decoded.unwrap_or((b'%', part));
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// A URL of the web, without credentials. Its scheme and host are in lower case.
pub(crate) struct Url<'a> {
    scheme: String,
    pub host: String,
    /// The path, query and fragment.
    rest: &'a str,
}

impl<'a> Url<'a> {
    pub fn parse(text: &'a str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://")?;
        let scheme = scheme.to_ascii_lowercase();
        let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
        let host = match authority.rsplit_once(':') {
            Some((host, port)) if port.bytes().all(|byte| byte.is_ascii_digit()) => host,
            _ => authority,
        };
        let host = match host.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().ok()?.to_canonical().to_string(),
            None => host_name(host)?,
        };
        let is_plain = matches!(scheme.as_str(), "http" | "https" | "ws" | "wss")
            && !rest.contains(|c: char| c.is_whitespace() || c.is_control());
        is_plain.then_some(Self { scheme, host, rest })
    }
}

/// An ASCII name in lower case without its final dot, or an IPv4 address in dotted decimal.
fn host_name(text: &str) -> Option<String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let is_label = |label: &str| {
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        !label.is_empty() && label.bytes().all(is_plain)
    };
    // Resolvers read `127.1`, `0x7f.0.0.1` and `2130706433` as addresses.
    let last = name.rsplit('.').next()?;
    let is_number = last.starts_with("0x") || last.bytes().all(|byte| byte.is_ascii_digit());
    let is_valid =
        name.split('.').all(is_label) && (!is_number || name.parse::<Ipv4Addr>().is_ok());
    is_valid.then_some(name)
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    let entries = list.split([',', ';']).map(str::trim);
    entries.filter(|entry| !entry.is_empty())
}

/// The domain of each `address` or `Name <address>` in a list. Source: RFC 5322, 3.4.
pub(crate) fn domains(list: &str) -> Option<Vec<String>> {
    let domain = |entry: &str| {
        let (name, address) = match entry.strip_suffix('>') {
            Some(open) => open.split_once('<')?,
            None => ("", entry),
        };
        let (mailbox, domain) = address.split_once('@')?;
        // `%` and `!` can route a mail onwards.
        let is_plain = |c: char| c.is_alphanumeric() || ".+-_'=#&/".contains(c);
        let is_valid = !name.contains(['@', '>', ':']) && mailbox.chars().all(is_plain);
        host_name(domain).filter(|_| is_valid && !mailbox.is_empty())
    };
    let has_control = list.contains(char::is_control);
    entries(list)
        .map(domain)
        .collect::<Option<_>>()
        .filter(|_| !has_control)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn paths_and_urls_are_normalized() {
        for (text, expected) in [
            ("/data/a.txt", "/data/a.txt"),
            ("/data/", "/data/"),
            ("/data/../../etc//passwd", "/etc/passwd"),
            ("/data/%2E%2e%2fetc", "/etc"),
            ("/data/..\\etc", "/etc"),
            ("C:\\data\\..\\..\\x", "C:/x"),
            ("file://localhost/%70rivate/100%", "file:///private/100%"),
            ("/data/.\t./etc", "/etc"),
            ("data/../../x", "../x"),
            ("file:///data/./a/../b", "file:///data/b"),
            ("https://a.example/x/../../y", "https://a.example/y"),
            ("https://a.example", "https://a.example"),
        ] {
            assert_eq!(normalized(text), expected);
        }
    }

    proptest! {
        #[test]
        fn a_pattern_matches_as_in_cedar(text in "[ab]{0,6}", pattern in "[ab*]{0,5}") {
            use cedar_policy::{Context, Entities, EvalResult, Request, eval_expression};
            let uid = || "A::\"a\"".parse().unwrap();
            let request = Request::new(uid(), uid(), uid(), Context::empty(), None).unwrap();
            let expression = format!("\"{text}\" like \"{pattern}\"").parse().unwrap();
            let expected = eval_expression(&request, &Entities::empty(), &expression).unwrap();
            let parts: Vec<String> = pattern.split('*').map(str::to_owned).collect();
            prop_assert_eq!(EvalResult::Bool(is_like(&text, &parts)), expected);
        }

        #[test]
        fn an_absolute_path_has_no_dot_segment_afterwards(path in "/([a./\\\\]|%2e|%2F|é){0,12}") {
            for path in paths(&path).unwrap() {
                prop_assert!(path.split('/').all(|segment| segment != "." && segment != ".."), "{}", path);
            }
        }

        #[test]
        fn a_host_is_that_of_the_whatwg_parser(url in "[hH]ttps?://([aB1.:/?#@\\\\ ]|0x|%2e|\\[::1\\]|1\\.2\\.3\\.4|。){1,6}") {
            if let (Some(own), Ok(parsed)) = (Url::parse(&url), url::Url::parse(&url)) {
                prop_assert_eq!(own.host, parsed.host_str().unwrap().trim_matches(['.', '[', ']']));
            }
        }

        #[test]
        fn every_address_in_a_list_has_its_domain_reported(list in "([a<>,; \"]|a@b|@){0,8}") {
            if let Some(found) = domains(&list) {
                prop_assert_eq!(found.len(), list.matches('@').count());
            }
        }
    }
}
