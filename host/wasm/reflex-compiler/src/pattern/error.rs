//! Why a regular expression cannot be compiled.

/// POSIX class names, as in `[[:digit:]]`. Source: RE2's syntax.
pub(super) const CLASS_NAMES: [&str; 14] = [
    "alnum", "alpha", "ascii", "blank", "cntrl", "digit", "graph", "lower", "print", "punct",
    "space", "upper", "word", "xdigit",
];

/// A regular expression cannot be compiled. The message is for its author.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// The pattern or its table is too large. An NFA may still fit where a DFA does not.
    #[error("pattern is too complex to compile; make it shorter or more specific")]
    TooLarge,
    /// Matching would take too many steps for each byte.
    #[error(
        "pattern is too complex to compile; use smaller counts, such as `{{50,}}` in place of \
         `{{50,1000}}`, or split it into several patterns"
    )]
    TooSlow,
    /// A range in brackets ends with a class, as in `[a-\d]`.
    #[error("a range must end with a character, not a class; write `\\-` for a literal dash")]
    RangeToClass,
    /// A POSIX class with this name does not exist.
    #[error(
        "unknown character class `[:{0}:]`; expected one of {known}",
        known = CLASS_NAMES.join(", ")
    )]
    UnknownClass(String),
    /// The regex library's reason, without its quotation of the pattern, which is a translated one.
    #[error("{0}")]
    Syntax(String),
}

impl PatternError {
    /// Converts an error of the regex library.
    pub(super) fn from_library(error: &dyn std::error::Error, is_too_large: bool) -> Self {
        if is_too_large {
            return Self::TooLarge;
        }
        let mut root = error;
        while let Some(source) = root.source() {
            root = source;
        }
        let message = root.to_string();
        let reason = message.rsplit("error: ").next().unwrap_or_default();
        Self::Syntax(reason.trim().to_owned())
    }
}
