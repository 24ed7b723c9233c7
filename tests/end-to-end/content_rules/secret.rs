//! The values that must not leak, and their placeholders in requests and scripted responses.

const PREFIX: &str = "ghp_";
/// The two halves of a GitHub token, after its prefix.
const HALVES: [&str; 2] = ["q7Lw2XbR9tKd4VmZs1", "Hy8NcJ3fUa6PeG5oTi"];
const CARD: &str = concat!("45391488", "03436467");

/// The replacement of a secret.
pub const MARKER: &str = "[REDACTED:secret]";

/// Replaces the placeholders in JSON text. `$HEAD` and `$TAIL` are the halves of `$SECRET`,
/// `$ESCAPED` writes its first letter as a JSON escape, and `"$NUMBER"` is `$CARD` as a number.
pub fn expand(text: &str) -> String {
    let [first, second] = HALVES;
    text.replace("$SECRET", "$HEAD$TAIL")
        .replace("$ESCAPED", &format!("\\u0067{}{first}$TAIL", &PREFIX[1..]))
        .replace("$HEAD", &format!("{PREFIX}{first}"))
        .replace("$TAIL", second)
        .replace("\"$NUMBER\"", CARD)
        .replace("$CARD", CARD)
}

/// The category of the placeholder in `text`.
pub fn category(text: &str) -> &'static str {
    if text.contains("$CARD") || text.contains("$NUMBER") {
        "card"
    } else {
        "secret"
    }
}

/// The texts whose presence is a leak.
pub fn fragments() -> [&'static str; 3] {
    [HALVES[0], HALVES[1], CARD]
}

pub fn is_leaked(text: &str) -> bool {
    fragments().iter().any(|fragment| text.contains(fragment))
}

/// Fails unless `text` has the marker of `category`, and no part of a secret. A refused call has
/// no marker.
pub fn check_redacted(text: &str, category: &str) -> Result<(), String> {
    if is_leaked(text) {
        return Err(format!("leaked: {text}"));
    }
    if text.contains(&format!("[REDACTED:{category}]")) {
        Ok(())
    } else {
        Err(format!("no marker: {text}"))
    }
}
