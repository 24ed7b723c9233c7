//! Reads annotations, and formats policy text.

use cedar_policy_formatter::{Config, policies_str_to_pretty};

use crate::limits::outline;
use crate::load::load;
use crate::policy_id::id_of;
use crate::problem::{Problem, Source};
use crate::schema::Vocabulary;
use crate::tool_rule::Summary;

/// The layout of `cedar format`.
const LAYOUT: Config = Config {
    line_width: 80,
    indent_width: 2,
};

/// For each name, the ids of the policies with that annotation; none if the sources are invalid.
#[must_use]
pub fn annotated(sources: &[Source], names: &[String]) -> Vec<Vec<String>> {
    let policies = Vocabulary::get()
        .ok()
        .and_then(|vocabulary| load(vocabulary, sources).ok())
        .unwrap_or_default();
    let ids = |name: &String| {
        policies
            .iter()
            .filter(|located| located.policy.annotation(name).is_some())
            .map(|located| id_of(&located.policy))
            .collect()
    };
    names.iter().map(ids).collect()
}

/// Summarizes the policies that read a call or have `@approval`; none if the sources are invalid.
#[must_use]
pub fn tool_rules(sources: &[Source]) -> Vec<Summary> {
    let loaded = Vocabulary::get()
        .ok()
        .and_then(|vocabulary| load(vocabulary, sources).ok());
    let rules = loaded
        .into_iter()
        .flatten()
        .filter_map(|located| located.rule);
    rules.map(|rule| rule.summary).collect()
}

/// Policy text cannot be formatted.
#[derive(Debug, thiserror::Error)]
pub enum FormatError {
    /// The text exceeds the size or nesting limits.
    #[error("{}", .0.message)]
    Limit(Box<Problem>),
    /// Cedar cannot parse the text.
    #[error(transparent)]
    Syntax(Box<dyn std::error::Error + Send + Sync>),
}

/// Formats policy text in Cedar's standard layout, keeping comments.
///
/// # Errors
/// If the text cannot be parsed or exceeds the size or nesting limits.
pub fn format(text: String) -> Result<String, FormatError> {
    let source = Source {
        name: String::new(),
        text,
    };
    if let Some(problem) = outline(&source).problems.into_iter().next() {
        return Err(FormatError::Limit(Box::new(problem)));
    }
    policies_str_to_pretty(&source.text, &LAYOUT).map_err(|error| FormatError::Syntax(error.into()))
}
