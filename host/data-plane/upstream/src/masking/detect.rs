//! Finds the credentials in URLs, headers, environment variables and arguments, by name or by form.
//!
//! Most such values are settings that results rightly contain: a folder, a host, a project's ID.

use kgents_types::cause::mask_credentials;
use std::path::Path;

/// The shortest run of letters and digits that can count as random.
pub(super) const RANDOM_BYTES_MIN: usize = 16;
/// From this length on, one group of digits makes a run random. Names such as `ProductionCluster01`
/// are shorter.
const LONG_RUN_BYTES: usize = 24;
/// How the name of a credential ends.
#[rustfmt::skip]
const SECRET_ENDINGS: [&str; 11] = [
    "key", "token", "secret", "password", "passwd", "passphrase", "credential", "credentials",
    "authorization", "cookie", "signature",
];
/// The last words of further such names. They also end other words.
const SECRET_WORDS: [&str; 5] = ["pass", "pwd", "pat", "auth", "sig"];
/// How the names of keys that are no secrets end.
const OTHER_KEYS: [&str; 3] = ["projectkey", "spacekey", "publickey"];
/// The last words of the names of identifiers, which look random too.
#[rustfmt::skip]
const IDENTIFIER_WORDS: [&str; 12] = [
    "id", "ids", "sid", "ref", "sha", "commit", "revision", "account", "project", "workspace",
    "bucket", "host",
];
/// Parts of the names of headers that say what a call is about.
const SCOPE_WORDS: [&str; 5] = ["project", "workspace", "account", "organization", "tenant"];
/// These separate the words of JSON and of a shell command.
const SEPARATORS: &str = "\"'`,{}[]()<>";

/// The credentials that a named value is or contains.
pub(super) fn in_setting(name: &str, value: &str) -> Vec<String> {
    if is_url(value) {
        return in_url(value);
    }
    let mut found = in_text(name, value);
    if is_credential(name, value) {
        found.push(value.to_owned());
        // The lines of a private key, also within JSON.
        let lines = value.lines().flat_map(|line| line.split("\\n"));
        let lines = lines.filter(|line| line.len() >= RANDOM_BYTES_MIN && !line.contains(' '));
        found.extend(lines.map(str::to_owned));
    }
    found
}

/// Whether a header has a URL or an ID that results are expected to repeat.
pub(super) fn is_setting(name: &str, value: &str) -> bool {
    let lower = name.to_ascii_lowercase();
    let is_scope = SCOPE_WORDS.iter().any(|word| lower.contains(word));
    !is_secret_name(name) && (is_url(value) || is_scope)
}

/// The credentials in a program's arguments.
pub(super) fn in_arguments(arguments: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    let mut flag = "";
    for argument in arguments {
        match argument.split_once('=') {
            Some((name, value)) if is_name(name) && !is_secret_name(flag) => {
                found.extend(in_setting(name, value));
                // It may be a shell command that begins with a variable.
                found.extend(in_text("", argument));
            }
            _ if argument.starts_with("--") => {}
            _ => found.extend(in_setting(flag, argument)),
        }
        let takes_value = is_name(argument) && !argument.starts_with("--no-");
        flag = if takes_value && argument.starts_with('-') {
            argument
        } else {
            ""
        };
    }
    found
}

/// The credentials in a URL's userinfo, path and query.
pub(super) fn in_url(url: &str) -> Vec<String> {
    let Some((_, rest)) = url.split_once("://") else {
        return Vec::new();
    };
    let (address, query) = rest.split_once('?').unwrap_or((rest, ""));
    let (authority, path) = address.split_once('/').unwrap_or((address, ""));
    let mut found = Vec::new();
    let userinfo = authority.rsplit_once('@').map_or("", |(before, _)| before);
    match userinfo.split_once(':') {
        Some((_, password)) if !password.is_empty() => found.extend([userinfo, password]),
        _ if looks_random(userinfo) => found.push(userinfo),
        _ => {}
    }
    found.extend(path.split('/').filter(|segment| looks_random(segment)));
    // A UUID may be a key, or an ID that results have. So it is masked only with the whole path.
    if path.split('/').any(is_uuid) && path.contains('/') {
        found.push(path);
    }
    // JDBC separates its parameters by semicolons.
    let parameters = query.split('&').chain(address.split(';').skip(1));
    let parameters = parameters.filter_map(|parameter| parameter.split_once('='));
    found
        .extend(parameters.filter_map(|(name, value)| is_credential(name, value).then_some(value)));
    let spellings = |encoded: &str| [encoded.to_owned(), percent_decoded(encoded)];
    found.into_iter().flat_map(spellings).collect()
}

/// The credentials within JSON, a connection string or a shell command. Each word is the name of the
/// next, and `name` that of the first, unless it is a credential's.
fn in_text(name: &str, text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let mut name = if is_secret_name(name) { "" } else { name };
    for chunk in text.split(|char: char| char.is_whitespace() || SEPARATORS.contains(char)) {
        if chunk.contains("://") {
            found.extend(in_url(chunk));
            name = "";
            continue;
        }
        let words = chunk.split(['=', ':', ';', '&']);
        for word in words.filter(|word| !word.is_empty()) {
            let is_scheme = |scheme: &&str| word.eq_ignore_ascii_case(scheme);
            if ["bearer", "basic"].iter().any(is_scheme) {
                name = "authorization";
                continue;
            }
            let is_prose = word.len() < RANDOM_BYTES_MIN && word.chars().all(char::is_alphabetic);
            if !is_prose && !word.starts_with(['-', '$']) && is_credential(name, word) {
                // The padding of Base64 belongs to the value.
                let rest = chunk.rfind(word).and_then(|at| chunk.get(at..));
                let padded = rest.filter(|rest| rest.trim_end_matches('=') == word);
                found.push(padded.unwrap_or(word).to_owned());
            }
            name = word;
        }
    }
    found
}

fn is_credential(name: &str, value: &str) -> bool {
    if is_secret_name(name) {
        return !is_path(value);
    }
    !IDENTIFIER_WORDS.contains(&last_word(name).as_str()) && looks_random(value)
}

fn is_secret_name(name: &str) -> bool {
    let letters = name.replace(['_', '-'], "").to_ascii_lowercase();
    if OTHER_KEYS.iter().any(|end| letters.ends_with(end)) {
        return false;
    }
    let word = last_word(name);
    SECRET_WORDS.contains(&word.as_str()) || SECRET_ENDINGS.iter().any(|end| word.ends_with(end))
}

/// In lower case, and without a number after it: `key` of `API_KEY_2`, `id` of `projectId`.
fn last_word(name: &str) -> String {
    let is_other = |char: char| !char.is_ascii_alphabetic();
    let word = name.trim_end_matches(is_other).rsplit(is_other).next();
    let word = word.unwrap_or_default();
    if word.ends_with("Id") {
        "id".to_owned()
    } else {
        word.to_ascii_lowercase()
    }
}

/// Whether a word has a vendor's key prefix, or a long run of mixed letters and digits.
fn looks_random(word: &str) -> bool {
    let is_part = |char: char| char.is_ascii_alphanumeric() || "-_.~+%=".contains(char);
    if word.len() < RANDOM_BYTES_MIN || !word.chars().all(is_part) {
        return false;
    }
    let is_random = |run: &str| {
        let digits = run.split(|char: char| !char.is_ascii_digit());
        let groups = digits.filter(|group| !group.is_empty()).count();
        let groups_min = if run.len() < LONG_RUN_BYTES { 2 } else { 1 };
        run.len() >= RANDOM_BYTES_MIN
            && groups >= groups_min
            && run.contains(|char: char| char.is_ascii_alphabetic())
    };
    let mut runs = word.split(|char: char| !char.is_ascii_alphanumeric());
    runs.any(is_random) || mask_credentials(word).starts_with("***")
}

fn is_uuid(word: &str) -> bool {
    let is_hex = |char: char| char.is_ascii_hexdigit() || char == '-';
    word.split('-').map(str::len).eq([8, 4, 4, 4, 12]) && word.chars().all(is_hex)
}

/// A key in Base64 can begin with a slash too, but has no dot.
fn is_path(value: &str) -> bool {
    let is_relative = |start: &&str| value.starts_with(start);
    ["./", "../", "~/"].iter().any(is_relative)
        || (value.starts_with('/') && (value.contains('.') || Path::new(value).exists()))
}

fn is_url(value: &str) -> bool {
    let is_scheme = |char: char| char.is_ascii_alphanumeric() || "+:".contains(char);
    let scheme = value.split_once("://").map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| scheme.chars().all(is_scheme)) && !value.contains(' ')
}

fn is_name(text: &str) -> bool {
    let is_part = |char: char| char.is_ascii_alphanumeric() || "-_.".contains(char);
    text.chars().all(is_part) && !looks_random(text)
}

fn percent_decoded(text: &str) -> String {
    percent_encoding::percent_decode_str(text)
        .decode_utf8_lossy()
        .into_owned()
}
