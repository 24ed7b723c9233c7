//! Detects values that a name marks as secret: in assignments, name/value pairs, XML elements,
//! connection strings and command lines.

use crate::detect::{BLANK, Class, MARGIN_BYTES_MAX, Range, Reader, strip_colour};
use crate::detect_diff as diff;
use crate::detect_name::{Kind, is_constant, kind, may_be_secret, strip_any, trim_end};
use crate::detect_value::{
    SAMPLE_BYTES_MAX, SCHEMES, contains, is_code, is_random, is_secret, may_be_value,
};

const QUOTE: Class = Class::NONE.and(b"\"'`");
const WORDS: Class = Class::ALPHANUMERIC.and(b"_-.");
const NAME: Class = WORDS.and(b"/");

/// The terminator of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    /// This quote, after this many backslashes. JSON within JSON has one.
    Quote(u8, usize),
    /// An XML tag.
    Tag,
    /// White space, or punctuation that continues a list. The byte always ends it.
    Word(u8),
    /// White space, on a line of a settings file.
    Setting,
    /// The end of such a line, or a comment.
    Line,
}

/// How a value is written.
#[derive(Clone, Copy)]
struct Syntax {
    end: End,
    /// Whether a plain word there is a value, and not a variable.
    is_literal: bool,
}

impl End {
    const fn literal(self, is_literal: bool) -> Syntax {
        Syntax {
            end: self,
            is_literal,
        }
    }
}

/// An unquoted word that may be code.
const WORD: Syntax = End::Word(0).literal(false);

/// Whether all of `value` is secret when structured data holds it under `name`.
pub(crate) fn is_named(name: &[u8], value: &[u8]) -> bool {
    kind(trim_name(name)).is_some_and(|kind| {
        let strip = |scheme: &&str| value.strip_prefix(scheme.as_bytes());
        match SCHEMES.iter().find_map(strip) {
            Some(rest) => is_secret(Kind::Pass, rest, true),
            None => is_secret(kind, value, true),
        }
    })
}

/// Returns `text` without the quotes, blanks and colour codes between a name and its operator.
fn trim_name(text: &[u8]) -> &[u8] {
    const AROUND: Class = QUOTE.and(b" \t\\]");
    let mut name = trim_end(text, AROUND);
    while let Some(before) = strip_colour(name) {
        name = trim_end(before, AROUND);
    }
    name
}

/// Returns the secret after the `=`, `:` or `>` at `at`.
pub(crate) fn assignment(text: &Reader, at: usize) -> Option<Range> {
    let behind = text.behind(at);
    let operator = text.byte(at);
    let name = trim_name(behind);
    if matches!(name, [.., b'v' | b'V', b'a', b'l', b'u', b'e']) {
        return replaced_value(text, at);
    }
    if !may_be_secret(name) {
        return None;
    }
    if operator == b'>' && !trim_end(name, const { WORDS.and(b":") }).ends_with(b"<") {
        return None;
    }
    // The signature of an Azure shared access URL.
    let is_signature = matches!(name, [.., b'?' | b'&' | b';', b's', b'i', b'g']);
    let Some(kind) = kind(name).or(is_signature.then_some(Kind::Token(20))) else {
        return strip_any(name, &["name", "key"]).and_then(|_| pair(text, at));
    };
    // The `=` pads Base64.
    if trim_end(behind, const { Class::ALPHANUMERIC.and(b"+/") }).is_empty()
        && text.follows_base64(at)
    {
        return None;
    }
    let before = trim_end(name, WORDS);
    let is_literal = is_constant(name) && !behind.ends_with(b" ");
    let indent = before.strip_suffix(b"export ").unwrap_or(before);
    let word = at - behind.len() + indent.len();
    let bare = match (before, operator) {
        ([.., b'?' | b'&'] | [.., b'&', b'a', b'm', b'p', b';'], b'=') => {
            End::Word(b'&').literal(true)
        }
        // In a connection string, `Pwd` has one meaning.
        ([.., b';'], b'=') if matches!(kind, Kind::Pass | Kind::Phrase) => {
            return assigned(text, at, Kind::Password, End::Word(b';').literal(true));
        }
        ([.., b';'], b'=') => End::Word(b';').literal(true),
        _ if !text.starts_line((word, at)) => End::Word(0).literal(is_literal),
        // In `PASSWORD=x command`, a space ends the value.
        _ if kind == Kind::Password && text.byte(at + 1) == b' ' => End::Line.literal(is_literal),
        _ => End::Setting.literal(is_literal),
    };
    assigned(text, at, kind, bare)
}

/// Returns the value after the operator at `at`, if it is secret.
fn assigned(text: &Reader, at: usize, kind: Kind, bare: Syntax) -> Option<Range> {
    match (text.byte(at), text.byte(at + 1)) {
        (b'>', _) => {
            let start = text.literal(at + 1, "<![CDATA[").unwrap_or(at + 1);
            let found = judge(text, start, kind, End::Tag.literal(true))?;
            let is_closed = |end| text.literal(found.1, end).is_some();
            (is_closed("</") || is_closed("]]>")).then_some(found)
        }
        (b':', b':') => None,
        (_, b'=' | b'>') => value(text, at + 2, kind, WORD),
        (b':', b' ' | b'\r' | b'\n') => {
            yaml(text, at, kind, bare).or_else(|| value(text, at + 1, kind, bare))
        }
        _ => value(text, at + 1, kind, bare),
    }
}

/// Returns the secret of the YAML key that ends at `at`: after an anchor or a tag, or on the next
/// line.
fn yaml(text: &Reader, at: usize, kind: Kind, bare: Syntax) -> Option<Range> {
    let first = text.run(at + 1, 24, BLANK);
    let skip_property = |at| {
        let end = text.run(text.any_literal(at, &["&", "!!"])?, 32, WORDS);
        (text.byte(end) <= b' ' && !matches!(text.slice((at, end)), b"&mut" | b"&dyn"))
            .then(|| text.run(end, 24, BLANK))
    };
    let start = skip_property(first).map_or(first, |at| skip_property(at).unwrap_or(at));
    let block = text.any_literal(start, &["|", ">"]);
    let block = block.map(|at| text.run(at, 2, const { Class::DIGIT.and(b"+-") }));
    let Some(line) = text.next_line(block.unwrap_or(start)) else {
        return (start > first).then(|| value(text, start, kind, bare.end.literal(true)))?;
    };
    let key = at - text.behind(at).len() + trim_end(text.behind(at), WORDS).len();
    let starts = text.margins(line, MARGIN_BYTES_MAX).filter_map(|end| {
        let start = Some(text.run(end, MARGIN_BYTES_MAX, BLANK)).filter(|start| *start > end)?;
        // Both lines have the same margin, but for a digit or the mark of a diff.
        let is_alike = |margin: usize| margin.abs_diff(end - line) <= 1;
        let mut indents = text.indents((key, at));
        let is_deeper =
            indents.any(|(margin, width)| margin.is_none_or(is_alike) && start - end > width);
        is_deeper.then_some(start)
    });
    let start = starts
        .last()
        .filter(|start| text.literal(*start, "-----").is_none())?;
    if block.is_some() {
        return judge(text, start, kind, End::Line.literal(true));
    }
    // A nested mapping, a list, a sentence or code has more on its line.
    let found = value(text, start, kind, End::Setting.literal(bare.is_literal))?;
    let after = text.run(found.1 + usize::from(found.0 > start), 24, BLANK);
    let is_alone = matches!(text.byte(after), 0 | b'\r' | b'\n' | b'#');
    (is_alone && text.byte(start) != b'#' && text.byte(after - 1) != b':').then_some(found)
}

/// Returns the kind and the end of the secret name after the operator at `at`.
fn pair_name(text: &Reader, at: usize) -> Option<(Kind, usize)> {
    let start = text.run(at + 1, 6, const { QUOTE.and(b" \\") });
    let end = text.run(start, SAMPLE_BYTES_MAX, NAME);
    Some((kind(text.slice((start, end)))?, end))
}

/// Returns the value after the operator at `at`, if a diff adds it to a pair with a secret name.
fn replaced_value(text: &Reader, at: usize) -> Option<Range> {
    let operator = diff::name_operator(text, at)?;
    strip_any(trim_name(text.behind(operator)), &["name", "key"])?;
    let (kind, end) = pair_name(text, operator)?;
    diff::line_after_name(text, end)?;
    assigned(text, at, kind, End::Word(0).literal(true))
}

/// Returns the value of a pair such as `name: DB_PASSWORD, value: …`, from its first operator.
fn pair(text: &Reader, at: usize) -> Option<Range> {
    const GAP: Class = QUOTE.and(b" \t\r\\,:=</>");
    /// Room for the indentation of nested JSON.
    const GAP_BYTES_MAX: usize = 96;
    const CLOSING: Class = QUOTE.and(b" \\");
    let (kind, mut end) = pair_name(text, at)?;
    if text.is_open {
        diff::await_added_line(text, end);
    }
    let is_field = |at| {
        let start = text.run(at, 4, GAP);
        let end = text.run(start, 16, Class::LETTER);
        strip_any(text.slice((start, end)), &["value", "type", "string"]).is_some()
            && matches!(text.byte(text.run(end, 4, CLOSING)), b':' | b'=' | b'>')
    };
    // Passes over line breaks, a closing tag and a `type` field.
    for _ in 0..10 {
        let start = text.run(end, GAP_BYTES_MAX, GAP);
        let is_escape = text.behind(start).ends_with(b"\\");
        if text.byte(start) == b'\n' || (is_escape && text.byte(start) == b'n') {
            end = text.skip_margin(start + 1, is_field).unwrap_or(start + 1);
            continue;
        }
        end = text.run(start, if is_escape { 1 } else { 16 }, Class::LETTER);
        let is_any = |words| strip_any(text.slice((start, end)), words).is_some();
        let operator = text.run(end, 4, CLOSING);
        let is_value = match text.byte(operator) {
            b'>' => is_any(&["value", "string"]),
            after => is_any(&["value"]) && matches!(after, b':' | b'='),
        };
        if is_value {
            return assigned(text, operator, kind, End::Word(0).literal(true));
        }
        if !is_escape && !is_any(&["name", "key", "type", "string"]) {
            break;
        }
    }
    None
}

/// Returns the secret after the flag at `at`, such as `--password X` or `-u user:X`.
pub(crate) fn flag(text: &Reader, at: usize) -> Option<Range> {
    const BEFORE: Class = QUOTE.and(b" \t\n");
    let behind = text.behind(at);
    let is_long = || text.byte(at + 1) == b'-' && text.byte(at + 2).is_ascii_lowercase();
    let is_joined = behind.last().is_some_and(|byte| !BEFORE.has(*byte));
    if is_joined && !(is_long() && text.starts_line((at, at))) {
        return None;
    }
    let end = text.run(at, 40, const { Class::ALPHANUMERIC.and(b"_-") });
    let is_after = |commands: &[&str]| {
        let line = behind.rsplit(|byte| *byte == b'\n').take(1);
        let words = line.flat_map(|line| line.split(|byte| *byte == b' '));
        let mut words = words.filter(|word| word.len() >= 4);
        words.any(|word| strip_any(word, commands).is_some())
    };
    let flag =
        Some(text.slice((at, end))).filter(|flag| flag.len() > 1 && !flag.starts_with(b"---"))?;
    // The arguments may be a list in JSON or YAML.
    let next = || {
        let quote = text.run(end, 2, const { QUOTE.and(b"\\") });
        let below = |at, is_content: &dyn Fn(usize) -> bool| {
            text.skip_margin(text.next_line(at)?, is_content)
        };
        let is_item = |at| text.literal(at, "- ").is_some() && text.byte(at + 2) != b' ';
        let item = behind.ends_with(b"- ").then(|| below(quote, &is_item));
        let item = item.flatten().map(|item| item + 2);
        let comma = text.literal(quote, ",").filter(|_| quote > end);
        let comma = comma.map(|comma| {
            let quoted = below(comma, &|at| QUOTE.has(text.byte(at)));
            quoted.unwrap_or_else(|| text.run(comma, 40, const { BLANK.and(b"\r\n") }))
        });
        item.or(comma).or_else(|| text.literal(end, " "))
    };
    let (start, kind) = match flag {
        b"-u" | b"-U" | b"--user" | b"--proxy-user" => {
            let start = next().or_else(|| text.literal(end, "="))?;
            let user = text.run(start, 2, const { QUOTE.and(b"\\") });
            let user_end = text.run(user, 64, const { Class::ALPHANUMERIC.and(b"_-.@+/${}") });
            let password = text.literal(user_end, ":")?;
            let is_curl = is_after(&["curl"]);
            let kind = if is_curl { Kind::Password } else { Kind::Pass };
            let end = quote(text, start).map_or(End::Word(0), |(_, end)| end);
            return judge(text, password, kind, end.literal(is_curl));
        }
        [b'-', b'p', _, ..] if is_after(&["mysql", "mysqldump", "mariadb"]) => (at + 2, Kind::Pass),
        b"-p" if is_after(&["login", "sshpass"]) => (next()?, Kind::Pass),
        b"-a" if is_after(&["rediscli"]) => (next()?, Kind::Pass),
        [b'-', b'-', b'k', b'e', b'y'] => return None,
        _ => (kind(flag).and_then(|kind| Some((next()?, kind))))?,
    };
    value(text, start, kind, WORD).filter(|found| text.byte(found.0) != b'-')
}

/// Returns the password after a keyword at `at..start`: in `.netrc`, SQL or a Dockerfile.
pub(crate) fn after_keyword(text: &Reader, (at, start): Range) -> Option<Range> {
    let behind = text.behind(at);
    let is_line = text.starts_line((at, at));
    let line = behind.iter().rposition(|byte| is_line && *byte == b'\n');
    let before = line.and_then(|line| behind.get(..line));
    let before = before.unwrap_or(behind).trim_ascii_end();
    let before = trim_end(before, const { NAME.and(b"@+") }).trim_ascii_end();
    let is_netrc = before.ends_with(b"login") && contains(before, "machine ");
    let is_quoted = text.byte(start) == b'\'';
    let is_prose = text.byte(at) == b'p' && !is_line && !is_quoted && !before.ends_with(b"login");
    let kind = if is_netrc { Kind::Password } else { Kind::Pass };
    // A long margin puts `machine` out of sight.
    let is_last = || {
        matches!(
            text.byte(value_end(text, start, End::Setting, true)),
            0 | b'\r' | b'\n'
        )
    };
    let is_alone = is_line && is_last();
    let end = if is_alone { End::Setting } else { End::Word(0) };
    (!is_prose).then(|| value(text, start, kind, end.literal(is_netrc || is_alone)))?
}

/// Returns the end of the quote that opens at `at`, and what closes it.
fn quote(text: &Reader, at: usize) -> Option<(usize, End)> {
    let quote = text.run(at, 3, const { Class::NONE.and(b"\\") });
    let byte = text.byte(quote);
    QUOTE
        .has(byte)
        .then_some((quote + 1, End::Quote(byte, quote - at)))
}

/// Returns the value at `at`, if it is secret. `bare` applies if it has no quotes.
fn value(text: &Reader, at: usize, kind: Kind, bare: Syntax) -> Option<Range> {
    let at = text.run(text.skip_colours(at), 24, BLANK);
    let at = text.skip_colours(at);
    // A prefix of a string literal, as in `b"…"`.
    let quoted = quote(text, at + usize::from(text.byte(at) == b'b'));
    let (start, syntax) = quoted.map_or((at, bare), |(start, end)| (start, end.literal(true)));
    match text.any_literal(start, &SCHEMES) {
        Some(start) => judge(text, start, Kind::Pass, quoted.map_or(WORD, |_| syntax)),
        None => judge(text, start, kind, syntax),
    }
}

/// Returns the value that starts at `start`, if it is secret.
fn judge(text: &Reader, start: usize, kind: Kind, syntax: Syntax) -> Option<Range> {
    let is_bare = !matches!(syntax.end, End::Quote(..) | End::Tag);
    let sampled = if syntax.end == End::Line {
        End::Setting
    } else {
        syntax.end
    };
    let sample_end = value_end(text, start, sampled, true);
    let mut sample = text.slice((start, sample_end));
    if !may_be_value(kind, sample, syntax.is_literal) {
        return None;
    }
    if sampled == End::Setting && !matches!(sample, [b'{' | b'[' | b'%', ..]) {
        // The line may be the last argument of a call.
        sample = trim_end(sample, const { Class::NONE.and(b")]}:.") });
    }
    let is_literal = syntax.is_literal && !(is_bare && text.byte(sample_end) == b',');
    let is_code = || match sample {
        // The quote closed a string, as in `"password=" + value + "&"`.
        [b' ' | b',' | b')', ..] | [b'+', .., b'+'] | [b'.', .., b'.'] => !is_random(sample),
        // Escaped bytes, a lifetime, a list, a raw string or a format string.
        [b'\\', b'x', ..] | [b'&', b'\'', ..] | [b'{', b'"', ..] => true,
        [b'r' | b'f', b'"' | b'\'', ..] => true,
        // The rest of `{ name }` or `<the password>` follows a space.
        [b'{' | b'<' | b'[', ..] if is_bare && text.byte(sample_end) == b' ' => true,
        _ => is_bare && is_code(sample, is_literal),
    };
    (is_secret(kind, sample, is_literal) && !is_code())
        .then(|| (start, value_end(text, start, syntax.end, false)))
}

/// Returns the end of the value at `start`, or of the sample by which it is judged.
fn value_end(text: &Reader, start: usize, end: End, is_sample: bool) -> usize {
    let mut at = start;
    let mut depth = 0;
    let mut operators = 0;
    while !is_sample || (at - start < SAMPLE_BYTES_MAX && operators < 3) {
        let byte = text.byte(at);
        // INVARIANT: each operator can anchor a decision, so a sample passes over few of them.
        operators += usize::from(matches!(byte, b'=' | b':' | b'>'));
        let is_end = match end {
            _ if byte.is_ascii_alphanumeric() => false,
            _ if byte < b' ' => true,
            End::Tag => byte == b'<' || text.literal(at, "]]>").is_some(),
            End::Quote(_, 0) if byte == b'\\' && text.byte(at + 1) >= b' ' => {
                at += 1;
                false
            }
            // YAML and SQL double a quote to escape it.
            End::Quote(b'\'', 0) if at > start && text.literal(at, "''").is_some() => {
                at += 1;
                false
            }
            End::Quote(..) => quote(text, at).is_some_and(|(_, closing)| closing == end),
            End::Word(separator) => byte == separator || ends_word(text, at, &mut depth),
            End::Line if byte == b' ' => matches!(text.byte(at + 1), 0..=b' ' | b'#' | b'/' | b'('),
            End::Setting | End::Line => match byte {
                b';' | b',' | b'&' => {
                    (byte != b'&' && text.byte(at + 1) <= b' ') || is_setting(text, at + 1)
                }
                b'\\' => text.byte(at + 1) == b'n',
                _ => byte == b' ',
            },
        };
        if is_end {
            break;
        }
        at += 1;
    }
    at
}

/// Whether the punctuation at `at` ends an unquoted value. `depth` counts its open brackets.
fn ends_word(text: &Reader, at: usize, depth: &mut usize) -> bool {
    const CLOSING: Class = QUOTE.and(b" \\,;.)]}");
    let is_last = || text.byte(at + 1) < b' ' || CLOSING.has(text.byte(at + 1));
    match text.byte(at) {
        b'(' | b'[' | b'{' => *depth += 1,
        b')' | b']' | b'}' if *depth > 0 => *depth -= 1,
        b')' | b']' | b'}' | b'.' | b':' => return is_last(),
        b'"' | b'\'' | b'`' => return is_last() || matches!(text.byte(at + 1), b'>' | b'/' | b':'),
        b'\\' => return matches!(text.byte(at + 1), b'n' | b'r' | b't' | b'u') || is_last(),
        b'<' => return text.byte(at + 1) == b'/',
        b';' | b',' => return is_last() || is_setting(text, at + 1),
        b'&' => return is_setting(text, at + 1),
        // Latin letters with accents belong to a word; the punctuation of other scripts does not.
        byte => return byte == b' ' || byte >= 0xe0,
    }
    false
}

/// Whether another setting, such as `User Id=`, starts at `at`.
fn is_setting(text: &Reader, at: usize) -> bool {
    let end = text.run(at, 24, const { Class::LETTER.and(b"_ ") });
    end - at >= 3 && text.byte(end) == b'='
}
