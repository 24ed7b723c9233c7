//! Detects credentials: tokens by their vendors' prefixes, JWTs, private keys, and values that
//! their surroundings mark as secret. A token with a known prefix needs no entropy or checksum.

use crate::detect::{Class, Range, Reader};

const ALPHANUMERIC: Class = Class::ALPHANUMERIC;
const HEX: Class = Class::DIGIT.and(b"abcdefABCDEF");
const BASE64: Class = ALPHANUMERIC.and(b"+/=");
const BASE64_URL: Class = ALPHANUMERIC.and(b"-_");
/// The characters of a bearer token (RFC 6750), and the separators that vendors add.
const VALUE: Class = BASE64.and(b"-_.~:|%");
const PASSWORD: Class = VALUE.and(b"!@#$^*");
/// The characters of a user name in a URL (RFC 3986), and some that people fail to escape.
const USER: Class = ALPHANUMERIC.and(b"-._~%!$&*+=^#;()@");

/// The format of a token after its prefix. The numbers are minimum lengths.
#[derive(Clone, Copy)]
enum Body {
    /// Letters and digits.
    Plain(u8),
    /// Hexadecimal digits.
    Hex(u8),
    /// Letters, digits, `-` and `_`.
    Url(u8),
    /// As `Url`, in segments that dots separate.
    Dotted(u8),
    /// Base64 in either alphabet.
    Base64(u8),
    /// The rest of an AWS access key id.
    AwsId,
    Jwt,
    PrivateKey,
    Bearer,
    Basic,
}

use Body::{AwsId, Base64, Dotted, Hex, Plain, Url};

/// Prefixes of at least three bytes, by vendor.
#[rustfmt::skip]
const PREFIXES: &[(&str, Body)] = &[
    ("eyJ", Body::Jwt), ("-----BEGIN ", Body::PrivateKey),
    ("Bearer ", Body::Bearer), ("bearer ", Body::Bearer), ("Basic ", Body::Basic),
    // kgents.
    ("kgk_", Url(20)),
    // OpenAI, Anthropic, OpenRouter, DeepSeek and others.
    ("sk-", Url(20)),
    // Groq, xAI, Hugging Face, Replicate, Perplexity, NVIDIA, Cerebras.
    ("gsk_", Plain(20)), ("xai-", Plain(20)), ("hf_", Plain(30)), ("r8_", Plain(30)),
    ("pplx-", Plain(30)), ("nvapi-", Url(30)), ("csk-", Plain(30)),
    // LangSmith, Pinecone, Tavily, Jina.
    ("lsv2_", Url(30)), ("pcsk_", Url(30)), ("tvly-", Url(24)), ("jina_", Url(50)),
    // AWS.
    ("AKIA", AwsId), ("ASIA", AwsId), ("ABIA", AwsId), ("ACCA", AwsId), ("ABSK", Base64(60)),
    // Google.
    ("AIza", Url(30)), ("ya29.", Dotted(20)), ("GOCSPX-", Url(20)), ("1//0", Url(40)),
    // GitHub.
    ("ghp_", Plain(20)), ("gho_", Plain(20)), ("ghu_", Plain(20)), ("ghs_", Dotted(20)),
    ("ghr_", Plain(20)), ("github_pat_", Url(22)),
    // GitLab.
    ("glpat-", Dotted(20)), ("gldt-", Dotted(20)), ("glrt-", Dotted(20)), ("glptt-", Url(20)),
    ("glcbt-", Url(20)), ("gloas-", Url(20)), ("glagent-", Url(20)), ("GR1348941", Url(20)),
    // Slack, Discord.
    ("xoxb-", Url(10)), ("xoxp-", Url(10)), ("xoxa-", Url(10)), ("xoxr-", Url(10)),
    ("xoxs-", Url(10)), ("xoxc-", Url(10)), ("xoxe-", Url(10)), ("xapp-", Url(20)),
    ("hooks.slack.com/", Base64(30)), ("discord.com/api/webhooks/", Base64(30)),
    // Stripe, Square, Shopify.
    ("sk_live_", Plain(10)), ("sk_test_", Plain(10)), ("rk_live_", Plain(10)),
    ("rk_test_", Plain(10)), ("whsec_", Base64(24)), ("sq0atp-", Url(22)), ("sq0csp-", Url(40)),
    ("shpat_", Plain(30)), ("shpca_", Plain(30)), ("shppa_", Plain(30)), ("shpss_", Plain(30)),
    // npm, PyPI, RubyGems, NuGet, Docker Hub, JFrog.
    ("npm_", Plain(30)), ("pypi-", Url(50)), ("rubygems_", Hex(40)), ("oy2", Plain(43)),
    ("dckr_pat_", Url(20)), ("dckr_oat_", Url(20)), ("AKCp", Plain(60)),
    // SendGrid, Brevo, Mailgun.
    ("SG.", Dotted(40)), ("xkeysib-", Url(60)), ("key-", Hex(32)),
    // DigitalOcean, Fly.io, Netlify, Heroku, Tailscale, Supabase, PlanetScale.
    ("dop_v1_", Plain(40)), ("doo_v1_", Plain(40)), ("dor_v1_", Plain(40)), ("fo1_", Url(40)),
    ("nfp_", Plain(30)), ("HRKU-", Url(30)), ("tskey-", Url(20)), ("sbp_", Plain(40)),
    ("sb_secret_", Url(20)), ("pscale_tkn_", Dotted(30)), ("pscale_pw_", Dotted(30)),
    // Vault, Doppler, age, Pulumi, Databricks.
    ("hvs.", Url(20)), ("hvb.", Url(20)), ("hvr.", Url(20)), ("dp.pt.", Dotted(40)),
    ("dp.st.", Dotted(40)), ("dp.ct.", Dotted(40)), ("dp.sa.", Dotted(40)),
    ("dp.scim.", Dotted(40)), ("dp.audit.", Dotted(40)),
    ("AGE-SECRET-KEY-1", Plain(50)), ("pul-", Hex(40)), ("dapi", Hex(32)),
    // Grafana, New Relic, Sentry, Dynatrace, SonarQube.
    ("glsa_", Url(32)), ("glc_", Base64(32)), ("NRAK-", Plain(27)), ("sntrys_", Base64(40)),
    ("sntryu_", Plain(40)), ("dt0c01.", Dotted(80)), ("squ_", Hex(40)), ("sqp_", Hex(40)),
    ("sqa_", Hex(40)), ("NRAA-", Hex(27)), ("NRII-", Url(30)), ("NRIQ-", Url(30)),
    // Atlassian, Linear, Notion, Figma, Postman.
    ("ATATT", Base64(60)), ("lin_api_", Plain(30)), ("ntn_", Plain(40)), ("figd_", Url(30)),
    ("PMAK-", Url(50)),
];

/// The endings of names whose values are secret, in lower case and without `_` and `-`; each
/// with the minimum length of a value.
///
/// INVARIANT: [`secret_name`] lists the last two letters of each.
const NAMES: [(&str, usize); 11] = [
    ("secretaccesskey", AWS_SECRET_BYTES),
    ("secret", 16),
    ("token", 16),
    ("apikey", 16),
    ("accesskey", 16),
    ("accountkey", 16),
    ("secretkey", 16),
    ("privatekey", 16),
    ("password", PASSWORD_BYTES_MIN),
    ("passwd", PASSWORD_BYTES_MIN),
    ("passphrase", PASSWORD_BYTES_MIN),
];
const AWS_SECRET_BYTES: usize = 40;
const PASSWORD_BYTES_MIN: usize = 8;

/// A hash table of the prefixes, by their first three bytes. Entries count from 1; 0 is none.
struct Index {
    first: [u8; 4096],
    next: [u8; PREFIXES.len()],
    /// By byte: 1 if a prefix starts with it, 2 if it is an anchor by itself.
    leads: [u8; 256],
}

#[expect(clippy::indexing_slicing, reason = "evaluated at compile time")]
static INDEX: Index = {
    let (mut first, mut next) = ([0; 4096], [0; PREFIXES.len()]);
    let mut leads = [0; 256];
    (leads[b':' as usize], leads[b'=' as usize]) = (2, 2);
    assert!(PREFIXES.len() < 256);
    let mut entry = 0;
    while entry < PREFIXES.len() {
        let prefix = PREFIXES[entry].0.as_bytes();
        let slot = slot(u32::from_le_bytes([prefix[0], prefix[1], prefix[2], 0]));
        leads[prefix[0] as usize] = 1;
        next[entry] = first[slot];
        entry += 1;
        first[slot] = entry as u8;
    }
    Index { first, next, leads }
};

/// Hashes the three low bytes of `word`.
#[inline(always)]
const fn slot(word: u32) -> usize {
    (word.wrapping_mul(0x3779_b100) >> 20) as usize
}

/// Whether a secret can be anchored at the low byte of `word`.
#[inline(always)]
fn is_candidate(word: u64) -> bool {
    let lead = INDEX.leads.get(usize::from(word as u8));
    match (lead, INDEX.first.get(slot(word as u32))) {
        (Some(lead), Some(entry)) => lead + u8::from(*entry != 0) >= 2,
        _ => true,
    }
}

/// Returns the next offset at which a secret can be anchored. Tests six offsets at a time.
pub(crate) fn skip(bytes: &[u8], mut at: usize) -> usize {
    while let Some(word) = bytes.get(at..).and_then(<[u8]>::first_chunk) {
        let word = u64::from_le_bytes(*word);
        // Unrolled, because each turn of a loop checks the run's time limit.
        macro_rules! test {
            ($($offset:literal)*) => {$(
                if is_candidate(word >> (8 * $offset)) {
                    return at + $offset;
                }
            )*};
        }
        test!(0 1 2 3 4 5);
        at += 6;
    }
    at
}

/// Returns the secret that is anchored at `at`.
pub(crate) fn secret(text: &Reader, at: usize) -> Option<Range> {
    if matches!(text.byte(at), b':' | b'=') {
        return url_password(text, at).or_else(|| assignment(text, at));
    }
    let with_prefix = |&(prefix, body): &(&str, Body)| {
        let is_anchor = matches!(body, Body::PrivateKey) || text.starts_word(at);
        let after = is_anchor.then(|| text.literal(at, prefix))??;
        token(text, (at, after), body)
    };
    let [a, b, c, ..] = *text.arrived(at) else {
        let first = text.byte(at);
        let prefixes = PREFIXES.iter();
        let mut prefixes = prefixes.filter(|entry| entry.0.as_bytes().first() == Some(&first));
        return prefixes.find_map(with_prefix);
    };
    let mut entry = *INDEX.first.get(slot(u32::from_le_bytes([a, b, c, 0])))?;
    loop {
        let index = usize::from(entry.checked_sub(1)?);
        let prefix = PREFIXES.get(index)?;
        let is_likely = matches!(prefix.0.as_bytes(), [x, y, ..] if *x == a && *y == b);
        if let Some(found) = is_likely.then(|| with_prefix(prefix)).flatten() {
            return Some(found);
        }
        entry = *INDEX.next.get(index)?;
    }
}

/// Returns the secret whose prefix is at `start..after`.
fn token(text: &Reader, (start, after): Range, body: Body) -> Option<Range> {
    let run = |class| text.run(after, usize::MAX, class);
    let (end, length_min) = match body {
        Plain(length) => (run(ALPHANUMERIC), length),
        Hex(length) => (run(HEX), length),
        Url(length) => (run(BASE64_URL), length),
        Dotted(length) => (dotted(text, after), length),
        Base64(length) => (run(const { BASE64.and(b"-_") }), length),
        AwsId => {
            let end = text.run(after, 21, Class::UPPER_OR_DIGIT);
            (
                Some(end).filter(|end| !ALPHANUMERIC.has(text.byte(*end)))?,
                16,
            )
        }
        Body::Jwt => (jwt(text, start)?, 0),
        Body::PrivateKey => (private_key(text, after)?, 0),
        Body::Bearer => return bearer(text, after),
        Body::Basic => return basic(text, (start, after)),
    };
    (end - after >= usize::from(length_min)).then_some((start, end))
}

/// Returns the end of segments that dots separate. A full stop after them is not included.
fn dotted(text: &Reader, mut at: usize) -> usize {
    loop {
        at = text.run(at, usize::MAX, BASE64_URL);
        if text.byte(at) != b'.' || !BASE64_URL.has(text.byte(at + 1)) {
            return at;
        }
        at += 1;
    }
}

/// Returns the end of a JSON Web Token (RFC 7519), signed or encrypted.
fn jwt(text: &Reader, start: usize) -> Option<usize> {
    // `eyJ-eyJ-…` would otherwise be read again from each `eyJ`.
    if matches!(text.behind(start), [.., b'-' | b'_']) {
        return None;
    }
    let header = text.run(start, usize::MAX, BASE64_URL);
    let payload = Some(header).filter(|header| header - start >= 10)?;
    let payload = text.run(text.literal(payload, ".")?, usize::MAX, BASE64_URL);
    text.literal(payload, ".")?;
    Some(dotted(text, payload))
}

/// Returns the end of a PEM private key (RFC 7468) whose label is at `label`. A key without its
/// `END` line ends after its last line of Base64.
fn private_key(text: &Reader, label: usize) -> Option<usize> {
    const LABEL: Class = Class::UPPER_OR_DIGIT.and(b" ");
    /// Line separators of a key in source code, a quotation or a comment.
    const GAP: Class = Class::NONE.and(b" \t\r\n\"',>#");
    const HEADER: Class = ALPHANUMERIC.and(b" ,-.:/()@");
    /// Shorter words belong to the key only if a longer one, or the `END` line, follows soon.
    const LINE_BYTES_MIN: usize = 16;
    const SHORT_BYTES_MAX: usize = 128;
    let label_end = text.run(label, 40, LABEL);
    (label..label_end).find_map(|at| text.literal(at, "PRIVATE KEY"))?;
    let mut end = text.literal(label_end, "-----")?;
    let (mut at, mut is_after_line) = (end, false);
    while at - end <= SHORT_BYTES_MAX {
        if let Some(label) = text.literal(at, "-----END ") {
            let label_end = text.run(label, 40, LABEL);
            return Some(text.run(label_end, 5, const { Class::NONE.and(b"-") }));
        }
        let word = text.run(at, usize::MAX, BASE64);
        let headers = ["Proc-Type:", "DEK-Info:", "Version:", "Comment:"];
        if let Some(value) = headers.iter().find_map(|name| text.literal(at, name)) {
            at = text.run(value, 80, HEADER);
            end = at;
        } else if word > at {
            let is_line = word - at >= LINE_BYTES_MIN;
            // The line at which a key was cut off can be short.
            let follows_break = matches!(text.behind(at), [.., b'\n'] | [.., b'\\', b'n']);
            if is_line || (is_after_line && follows_break && text.byte(word) != b' ') {
                end = word;
            }
            (at, is_after_line) = (word, is_line);
        } else if text.byte(at) == b'\\' {
            at += 1 + usize::from(matches!(text.byte(at + 1), b'n' | b'r' | b't'));
        } else if GAP.has(text.byte(at)) || text.byte(at) == b'.' {
            at += 1;
        } else {
            break;
        }
    }
    Some(end)
}

/// Returns the end of a value of `class`, without the punctuation of a sentence around it.
fn value_end(text: &Reader, start: usize, class: Class) -> usize {
    let mut end = text.run(start, usize::MAX, class);
    while end > start && matches!(text.byte(end - 1), b'.' | b':') {
        end -= 1;
    }
    end
}

/// Returns the token after `Bearer `. A word such as `authentication` is none.
fn bearer(text: &Reader, start: usize) -> Option<Range> {
    let end = value_end(text, start, VALUE);
    let has_digit = (start..end).any(|at| text.byte(at).is_ascii_digit());
    (end - start >= if has_digit { 12 } else { 24 }).then_some((start, end))
}

/// Returns the credentials after `Authorization: Basic `.
fn basic(text: &Reader, (scheme, start): Range) -> Option<Range> {
    let mut before = text.behind(scheme).iter().rev();
    let before = before.by_ref().filter(|byte| byte.is_ascii_alphabetic());
    if !before.take(12).eq(b"uthorization".iter().rev()) {
        return None;
    }
    let end = text.run(start, usize::MAX, BASE64);
    (end - start >= 8).then_some((start, end))
}

/// Returns the password of a URL whose `://` is at `at`.
fn url_password(text: &Reader, at: usize) -> Option<Range> {
    /// A user name of this length can be a token itself.
    const TOKEN_BYTES_MIN: usize = 20;
    if !text.behind(at).last()?.is_ascii_alphanumeric() {
        return None;
    }
    let user = text.literal(at, "://")?;
    let password = text.literal(text.run(user, 256, USER), ":")?;
    let host_end = text.run(password, 2048, const { USER.and(b":") });
    let end = (password + 1..host_end).rfind(|at| text.byte(*at) == b'@')?;
    // `$PASSWORD` and `***` are placeholders.
    let is_variable = text.byte(password) == b'$'
        && text.run(password + 1, 64, const { Class::UPPER.and(b"_") }) == end;
    if is_variable || (password..end).all(|at| text.byte(at) == b'*') {
        return None;
    }
    let is_token = password - user > TOKEN_BYTES_MIN;
    Some((if is_token { user } else { password }, end))
}

/// Returns the entry of [`NAMES`] with which `name` ends.
fn secret_name(name: &[u8]) -> Option<&(&str, usize)> {
    let ending = name.last_chunk().map(|[a, b]| [a | 0x20, b | 0x20])?;
    if !matches!(&ending, b"ey" | b"et" | b"en" | b"rd" | b"wd" | b"se") {
        return None;
    }
    NAMES.iter().find(|(ending, _)| {
        let (mut name, mut ending) = (name, ending.as_bytes());
        while let ([name_rest @ .., byte], [ending_rest @ .., letter]) = (name, ending) {
            if byte | 0x20 == *letter {
                ending = ending_rest;
            } else if !matches!(byte, b'_' | b'-') {
                break;
            }
            name = name_rest;
        }
        ending.is_empty()
    })
}

/// Returns the value that the `=` or `:` at `at` gives to a name such as `api_key`.
fn assignment(text: &Reader, at: usize) -> Option<Range> {
    const AROUND: Class = Class::NONE.and(b" \t\"'`\\");
    let mut name = text.behind(at);
    while let [rest @ .., last] = name {
        if !AROUND.has(*last) && *last != b']' {
            break;
        }
        name = rest;
    }
    let &(_, length_min) = secret_name(name)?;
    let operator_end = text.run(at + 1, 1, const { Class::NONE.and(b"=>") });
    let start = text.run(operator_end, 8, AROUND);
    let class = match length_min {
        PASSWORD_BYTES_MIN => PASSWORD,
        _ => VALUE,
    };
    // Identifiers and prose rarely alternate between digits and letters.
    let sample = text.run(start, 48, class);
    let is_digit = |at: usize| text.byte(at).is_ascii_digit();
    let changes = (start + 1..sample).filter(|at| is_digit(at - 1) != is_digit(*at));
    let is_aws = length_min == AWS_SECRET_BYTES;
    let is_random = is_aws || changes.count() >= 3;
    let is_code = sample - start < 48 && text.byte(sample) == b'(';
    let is_long = sample - start >= length_min;
    (is_random && is_long && !is_code && !matches!(text.byte(start), b':' | b'$' | b'.'))
        .then(|| (start, value_end(text, start, class)))
}

/// Whether `value` is secret under `name`.
pub(crate) fn is_named(name: &[u8], value: &[u8]) -> bool {
    secret_name(name).is_some_and(|(_, length_min)| value.len() >= *length_min)
}
