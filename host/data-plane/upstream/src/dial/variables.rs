//! Expands `${NAME}` in configured values, in the forms that MCP clients' settings use.

/// Replaces `${NAME}`, `${env:NAME}` and `${NAME:-default}` by what `lookup` gives. `$${` is a
/// literal `${`.
///
/// # Errors
/// A message that names a variable without a value; it never repeats the rest of `text`.
pub fn expand(text: &str, lookup: impl Fn(&str) -> Option<String>) -> Result<String, String> {
    let mut expanded = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("${") {
        let reference = after.split_once('}').filter(|_| !before.ends_with('$'));
        let Some((reference, after)) = reference else {
            expanded.push_str(before.strip_suffix('$').unwrap_or(before));
            expanded.push_str("${");
            rest = after;
            continue;
        };
        let reference = reference.strip_prefix("env:").unwrap_or(reference);
        let (name, default) = match reference.split_once(":-") {
            Some((name, default)) => (name, Some(default.to_owned())),
            None => (reference, None),
        };
        let value = lookup(name).filter(|value| !value.is_empty() || default.is_none());
        let unset = || format!("the variable `{name:.64}` is not set");
        expanded.push_str(before);
        expanded.push_str(&value.or(default).ok_or_else(unset)?);
        rest = after;
    }
    Ok(expanded + rest)
}

/// [`expand`] with this process's environment.
pub(super) fn from_environment(text: &str) -> Result<String, String> {
    let expanded = expand(text, |name| std::env::var(name).ok());
    expanded.map_err(|why| format!("{why} in the environment of `kgents up`"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn lookup(name: &str) -> Option<String> {
        (name == "KEY").then(|| "${secret}".to_owned())
    }

    #[test]
    fn references_are_replaced_once() {
        for (text, expected) in [
            ("Bearer ${KEY}", Ok("Bearer ${secret}")),
            ("${env:KEY}/${OTHER:-x}", Ok("${secret}/x")),
            ("$KEY $${KEY} ${", Ok("$KEY ${KEY} ${")),
            ("hunter2${OTHER}", Err("the variable `OTHER` is not set")),
        ] {
            assert_eq!(
                expand(text, lookup).as_deref().map_err(String::as_str),
                expected
            );
        }
    }

    proptest! {
        #[test]
        fn escaped_text_comes_back_unchanged(text in "(\\$|\\{|\\}|KEY|:-|é){0,12}") {
            prop_assert_eq!(expand(&text.replace("${", "$${"), lookup), Ok(text));
        }
    }
}
