//! Masks credentials in text that an upstream or a program wrote.

const MASK: &str = "***";
/// A shorter value is a setting such as `true` or a placeholder, and may be an ordinary word.
const SECRET_BYTES_MIN: usize = 6;
/// The shortest text that counts as a key because of its prefix.
const KEY_BYTES_MIN: usize = 16;
/// How keys begin: a JWT, the mesh's API keys, and those of well-known vendors.
#[rustfmt::skip]
const KEY_PREFIXES: [&str; 22] = [
    "eyJ", "kgk_", "sk-", "sk_", "rk_live_", "gsk_", "xai-", "hf_", "AIza", "ya29.", "AKIA", "ASIA",
    "ghp_", "gho_", "ghs_", "ghu_", "github_pat_", "glpat-", "npm_", "xoxb-", "xoxp-", "xapp-",
];
/// How the name of a password ends. Its value may be any word.
const PASSWORD_NAMES: [&str; 4] = ["password", "passwd", "pwd", "passphrase"];
/// How the names of other credentials end.
#[rustfmt::skip]
const SECRET_NAMES: [&str; 8] = [
    "secret", "token", "key", "authorization", "cookie", "signature", "credential", "assertion",
];
const QUOTES: [char; 3] = ['"', '\'', '`'];

/// Replaces each of `secrets` by `***`, also where JSON has escaped its slashes.
#[must_use]
pub fn mask_secrets(text: &str, secrets: &[impl AsRef<str>]) -> String {
    let mut secrets: Vec<&str> = secrets.iter().map(AsRef::as_ref).collect();
    secrets.retain(|secret| secret.len() >= SECRET_BYTES_MIN);
    // Masking a part of a longer secret first would leave the rest of it.
    secrets.sort_by_key(|secret| std::cmp::Reverse(secret.len()));
    secrets.iter().fold(text.to_owned(), |text, secret| {
        text.replace(secret, MASK)
            .replace(&secret.replace('/', "\\/"), MASK)
    })
}

/// Replaces whatever looks like a credential by `***`, and removes terminal control sequences. Line
/// breaks stay. The time can be quadratic, so truncate a long text first.
#[must_use]
pub fn mask_credentials(text: &str) -> String {
    let text = without_controls(text);
    let mut masked = String::with_capacity(text.len());
    let mut rest = text.as_str();
    while let Some(first) = rest.chars().next() {
        let word = prefix(rest, is_word_char);
        let found = userinfo(rest)
            .or_else(|| query_value(rest))
            .or_else(|| private_key(rest))
            .or_else(|| known_key(rest))
            .or_else(|| scheme_value(word, rest))
            .or_else(|| named_value(word, rest));
        // Hints have commands such as `Bearer $(kgents token)`.
        let found = found.filter(|(_, secret)| !secret.is_empty() && !secret.starts_with("$("));
        let (kept_bytes, secret_bytes) = match found {
            Some((tail, secret)) => (rest.len() - tail.len(), secret.len()),
            None => (word.len().max(first.len_utf8()), 0),
        };
        masked.push_str(rest.get(..kept_bytes).unwrap_or_default());
        masked.push_str(found.map_or("", |_| MASK));
        rest = rest.get(kept_bytes + secret_bytes..).unwrap_or_default();
    }
    masked
}

/// The text from a secret on, and the secret.
type Found<'a> = Option<(&'a str, &'a str)>;

fn without_controls(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            // A control sequence, such as a colour. Source: ECMA-48 §5.4.
            '\x1b' if chars.next_if_eq(&'[').is_some() => {
                while chars.next_if(|char| (' '..='?').contains(char)).is_some() {}
                chars.next_if(|char| ('@'..='~').contains(char));
            }
            '\t' => plain.push(' '),
            _ if char.is_control() && char != '\n' => {}
            _ => plain.push(char),
        }
    }
    plain
}

fn prefix(text: &str, is_part: impl Fn(char) -> bool) -> &str {
    text.split(|char| !is_part(char)).next().unwrap_or_default()
}

fn is_word_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || char == '_' || char == '-'
}

fn is_value_char(char: char) -> bool {
    !char.is_whitespace() && !QUOTES.contains(&char) && !"<>".contains(char)
}

/// Whether a value reads as prose, as in "invalid token: expired".
fn is_prose(value: &str) -> bool {
    let word = value.trim_end_matches(['.', ',', ':', ';', ')']);
    word.len() < KEY_BYTES_MIN && word.chars().skip(1).all(|char| char.is_ascii_lowercase())
}

/// `://user:password@`
fn userinfo(text: &str) -> Found<'_> {
    let tail = text.strip_prefix("://")?;
    let url = prefix(tail, is_value_char);
    let authority = prefix(url, |char| !"/?#".contains(char));
    let is_port = |port: &str| port.bytes().all(|byte| byte.is_ascii_digit());
    // A password that was not percent-encoded can contain a slash.
    let is_cut = authority
        .rsplit_once(':')
        .is_some_and(|(_, port)| !is_port(port));
    let (secret, _) = if is_cut { url } else { authority }.rsplit_once('@')?;
    Some((tail, secret))
}

/// `?name=value`
fn query_value(text: &str) -> Found<'_> {
    let name = text.strip_prefix(['?', '&'])?;
    let tail = name.trim_start_matches(is_word_char).strip_prefix('=')?;
    let value = prefix(tail, |char| is_value_char(char) && !"&)".contains(char));
    Some((tail, value))
}

/// The body of a PEM block.
fn private_key(text: &str) -> Found<'_> {
    let tail = text.strip_prefix("PRIVATE KEY-----")?;
    let body = tail.split("KEY-----").next()?;
    Some((tail, body))
}

fn known_key(text: &str) -> Found<'_> {
    KEY_PREFIXES.iter().find(|start| text.starts_with(*start))?;
    let key = prefix(text, |char| is_word_char(char) || char == '.').trim_end_matches('.');
    (key.len() >= KEY_BYTES_MIN).then_some((text, key))
}

/// `Bearer value`
fn scheme_value<'a>(word: &str, text: &'a str) -> Found<'a> {
    let is_scheme = |scheme: &&str| word.eq_ignore_ascii_case(scheme);
    ["bearer", "basic"].into_iter().find(is_scheme)?;
    let tail = text.get(word.len()..)?.strip_prefix(' ')?;
    let value = prefix(tail, is_value_char);
    (!is_prose(value)).then_some((tail, value))
}

/// `password=value`, `"api_key": "value"` or `Authorization: Bearer value`
fn named_value<'a>(word: &str, text: &'a str) -> Found<'a> {
    let name = word.to_ascii_lowercase();
    let ends_with = |ends: &[&str]| ends.iter().any(|end| name.ends_with(end));
    let is_password = ends_with(&PASSWORD_NAMES);
    if !is_password && !ends_with(&SECRET_NAMES) {
        return None;
    }
    let separator = text
        .get(word.len()..)?
        .trim_start_matches(['"', '\'', '\\', ' ']);
    let value = separator
        .strip_prefix(['=', ':'])?
        .trim_start_matches([' ', '\\']);
    if let Some(tail) = value.strip_prefix(QUOTES) {
        let is_inside = |char| char != '\n' && !value.starts_with(char);
        return Some((tail, prefix(tail, is_inside)));
    }
    let schemes = ["Bearer ", "Basic ", "Token "].into_iter();
    let after_scheme = schemes.filter_map(|it| value.strip_prefix(it)).next();
    let tail = after_scheme.unwrap_or(value);
    let secret = prefix(tail, |char| is_value_char(char) && char != ';');
    let is_certain = is_password || after_scheme.is_some() || separator.starts_with('=');
    (is_certain || !is_prose(secret)).then_some((tail, secret))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    /// `#` stands for the secret.
    const LEAKS: [&str; 14] = [
        "GET https://api.example/v1/models?key=#&alt=sse failed",
        "OperationalError: postgres://app:#@db.internal:5432/orders refused",
        "redis://:a/#@cache/0",
        "Server=db;User Id=app;Password=#;Encrypt=true",
        "host=db password=# dbname=orders",
        "unknown credentials Bearer #",
        "Authorization: Basic #",
        r#"{"headers": {"authorization": "Bearer #"}}"#,
        r##"{"message": "{\"api_key\": \"#\"}"}"##,
        "{'X-Api-Key': '#'}",
        "cannot verify eyJhbGciOiJFUzI1NiJ9.#.c2ln",
        "Incorrect API key provided: sk-proj-#.",
        "kgk_0123456789ab_#",
        "-----BEGIN PRIVATE KEY-----\n#\n-----END PRIVATE KEY-----",
    ];

    #[test]
    fn the_text_around_a_credential_stays() {
        for (text, expected) in [
            (
                "http://a:b@host/x?key=c&d=e f",
                "http://***@host/x?key=***&d=*** f",
            ),
            ("\x1b[31merror\x1b[0m:\x07 a\r\n\tb", "error: a\n b"),
            ("DB_PASSWORD: hunter, port: 1", "DB_PASSWORD: *** port: 1"),
        ] {
            assert_eq!(mask_credentials(text), expected);
        }
    }

    #[test]
    fn an_ordinary_error_is_unchanged() {
        for text in [
            "invalid token: expired",
            "Basic authentication is required. Send a Bearer token.",
            "KeyError: 'sabbatical_days'",
            "http://registry.example:8080/@scope/name, or mail ops@example.com",
            "AADSTS7000218: the request must contain 'client_secret'",
            "task-0123456789abcdef was not found",
        ] {
            assert_eq!(mask_credentials(text), text);
        }
    }

    #[test]
    fn a_known_secret_is_masked_whole() {
        let masked = mask_secrets(r"true abcdef\/gh abcdef", &["true", "abcdef", "abcdef/gh"]);
        assert_eq!(masked, "true *** ***");
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn no_credential_or_control_character_survives(
            before in "\\PC{0,20}[\\x00-\\x1f]{0,3}",
            after in any::<String>(),
            secret in "[a-zA-Z0-9]{16,40}",
            leak in proptest::sample::select(&LEAKS[..]),
        ) {
            let text = format!("{before}\n{}\n{after}", leak.replace('#', &secret));
            let masked = mask_credentials(&text);
            prop_assert!(!masked.contains(&secret), "{masked}");
            prop_assert!(!masked.contains(|char: char| char.is_control() && char != '\n'));
        }
    }
}
