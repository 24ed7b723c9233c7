//! Expands `${NAME}` in configured values, in the forms that MCP clients' settings use.

/// A variable has no value. The message never repeats the text around the reference.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the variable `{name:.64}` is not set")]
pub struct UnsetVariable {
    /// The variable's name.
    pub name: String,
}

/// A variable has no value in this process's environment.
#[derive(Debug, thiserror::Error)]
#[error("{0} in the environment of `kgents up`")]
pub struct UnsetInEnvironment(UnsetVariable);

/// Replaces `${NAME}`, `${env:NAME}` and `${NAME:-default}` by what `lookup` gives. `$${` is a
/// literal `${`.
///
/// # Errors
/// If a variable has neither a value nor a default.
pub fn expand(
    text: &str,
    lookup: impl Fn(&str) -> Option<String>,
) -> Result<String, UnsetVariable> {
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
        let unset = || UnsetVariable {
            name: name.to_owned(),
        };
        expanded.push_str(before);
        expanded.push_str(&value.or(default).ok_or_else(unset)?);
        rest = after;
    }
    Ok(expanded + rest)
}

/// [`expand`] with this process's environment.
pub(super) fn from_environment(text: &str) -> Result<String, UnsetInEnvironment> {
    expand(text, |name| std::env::var(name).ok()).map_err(UnsetInEnvironment)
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
            let expanded = expand(text, lookup).map_err(|error| error.to_string());
            assert_eq!(expanded.as_deref().map_err(String::as_str), expected);
        }
    }

    proptest! {
        #[test]
        fn escaped_text_comes_back_unchanged(text in "(\\$|\\{|\\}|KEY|:-|é){0,12}") {
            prop_assert_eq!(expand(&text.replace("${", "$${"), lookup), Ok(text));
        }
    }
}
