//! Refuses an email address where a rule needs a caller's name. Rules see addresses escaped and after
//! their issuer's prefix, so it would match nobody.

use kgents_types::caller::{
    CallerName, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, escape_name, is_spiffe_id,
};

use super::doubtful::Doubt;
use crate::program::{Expr, Field, Function, Kind};

/// Checks the name of a caller, or a part of one.
pub fn in_name(name: &str) -> Option<Doubt> {
    name.contains('@').then(|| {
        // A caller of another trust domain is known by its SPIFFE ID.
        let id = is_spiffe_id(name).then(|| name.parse::<CallerName>().ok()?.id("", &[]).ok());
        let escaped = id.flatten().map_or_else(|| escape_name(name), String::from);
        let starts = ["@", OAUTH_PREFIX_DEFAULT, KUBERNETES_PREFIX];
        let hint = if is_spiffe_id(name) || starts.iter().any(|start| name.starts_with(start)) {
            format!("write `{escaped}`; rules see an address escaped")
        } else {
            format!(
                "write `{escaped}` for an API key, and `{OAUTH_PREFIX_DEFAULT}{escaped}` for single \
                 sign-on; `kgents audit search --output json` shows her name"
            )
        };
        (format!("no caller's name contains `{name}`"), hint)
    })
}

/// Checks `text.matches(pattern)`.
pub(super) fn in_pattern(text: &Expr, pattern: &str) -> Option<Doubt> {
    // In a class, as in `[^@]`, the character need not match anything.
    (is_caller(text) && pattern.contains('@') && !pattern.contains('[')).then(|| {
        let message = "no caller's name contains `@`".to_owned();
        let at = escape_name("@");
        let hint = format!("write `{at}` for `@`; rules see an email address escaped");
        (message, hint)
    })
}

/// Checks all comparisons of a caller's name in an expression.
pub fn in_comparisons(value: &Expr) -> Option<Doubt> {
    use Function as F;
    let own = match &value.kind {
        Kind::Call(
            F::Equal | F::NotEqual | F::Contains | F::StartsWith | F::EndsWith | F::In | F::Index,
            operands,
        ) if operands.iter().any(is_caller) => operands.iter().find_map(in_literals),
        // `["a@b", "c@d"].exists(x, request.caller == x)`
        Kind::Over(each) => {
            let is_compared = |test: &&Expr| compares_caller_with(test, each.local);
            let test = each.test.as_ref().filter(is_compared);
            test.and_then(|_| in_literals(&each.over))
        }
        _ => None,
    };
    own.or_else(|| value.parts().into_iter().find_map(in_comparisons))
}

/// Checks a string, the items of a list or the keys of a map.
fn in_literals(value: &Expr) -> Option<Doubt> {
    match &value.kind {
        Kind::List(items) => items.iter().find_map(in_literals),
        Kind::Map(entries) => entries.iter().find_map(|(key, _)| in_literals(key)),
        _ => in_name(value.literal_text()?),
    }
}

fn compares_caller_with(test: &Expr, local: u32) -> bool {
    let parts = test.parts();
    let has_local = parts.iter().any(|part| part.kind == Kind::Local(local));
    (has_local && parts.iter().copied().any(is_caller))
        || parts
            .into_iter()
            .any(|part| compares_caller_with(part, local))
}

/// Whether the value is a caller's name, as it is or in lower case.
fn is_caller(value: &Expr) -> bool {
    match &value.kind {
        Kind::Field(_, Field::RequestCaller | Field::CallOrigin) => true,
        Kind::Call(Function::LowerAscii | Function::Trim, operands) => {
            operands.first().is_some_and(is_caller)
        }
        _ => false,
    }
}
