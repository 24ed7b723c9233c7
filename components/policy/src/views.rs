//! Validates the uses of `path_of`, `host_of`, `domain_of` and `lowercase`.

use serde_json::Value;

use crate::comparison::{Test, View};
use crate::condition::Condition;
use crate::expression::{argument_paths, context_path, of_call};
use crate::logic::Logic;
use crate::problem::Mistake;
use crate::spelling::is_absolute;

/// Refuses a use that cannot be rewritten, since no request has these attributes, and a comparison
/// that no value can pass.
pub(crate) fn check(condition: &Condition) -> Result<(), Mistake> {
    for (atom, _) in condition.atoms() {
        let has_view = argument_paths(atom).iter().any(|it| it.0 != View::Written);
        let tested = atom.get("has").and_then(|_| context_path(atom));
        if !has_view || tested.is_some_and(|path| path.len() > 1) {
            continue;
        }
        let comparison = of_call(&Logic::Atom(atom.clone()), true).ok_or_else(misused)?;
        for (test, _) in comparison.signed_tests() {
            match test {
                Test::Like(parts) => check_text(comparison.view, &parts.join("*"), true)?,
                Test::OneOf(literals) => {
                    for text in literals.iter().map(Value::as_str) {
                        check_text(comparison.view, text.ok_or_else(misused)?, false)?;
                    }
                }
                Test::Order(..) => return Err(misused()),
            }
        }
    }
    Ok(())
}

fn misused() -> Mistake {
    (
        "`path_of`, `host_of`, `domain_of` and `lowercase` can only be compared with strings"
            .to_owned(),
        "name an argument and use `like`, `==` or `contains`, as in `context.host_of.url == \"a.example\"`",
    )
}

fn check_text(view: View, text: &str, is_pattern: bool) -> Result<(), Mistake> {
    let is_name = text
        .chars()
        .all(|c| c.is_ascii_alphanumeric() || "*-_.".contains(c));
    let is_ipv6 = text
        .chars()
        .all(|c| c.is_ascii_hexdigit() || "*:".contains(c));
    let hint = match view {
        View::Written | View::Lowercase => return Ok(()),
        _ if !is_pattern && text.contains('*') => "`*` is a wildcard only with `like`",
        View::Host | View::Domain if text.ends_with('.') || !(is_name || is_ipv6) => {
            "write only the name, such as `a.example`, without `@`, a scheme, a port or a path; use Punycode for other letters"
        }
        View::Path if !is_absolute(text) && !text.starts_with('*') => {
            "paths are absolute; begin with `/`, or with `*/` for any folder"
        }
        View::Path if text.len() > 1 && text.ends_with(['/', '\\']) => {
            "for a folder and all that is in it, use `like` and end with `/*`"
        }
        _ => return Ok(()),
    };
    Err((format!("no value can match {text:?}"), hint))
}
