//! Usage examples, and the replies to unclear messages that include them.

use crate::operation::Unclear;

/// Example messages for b-gent.
pub const BUDGET_EXAMPLES: [&str; 4] = [
    "how many tokens does the translation team have left?",
    "allocate 2000 tokens to translation",
    "translation used 300 tokens, settle it",
    "top 5 consumers",
];

/// Example messages for l-gent.
pub const LIBRARY_EXAMPLES: [&str; 3] = [
    "who can translate legal documents?",
    "list all agents",
    "describe b-gent",
];

/// Builds an [`Unclear`] error with b-gent's examples.
#[inline(never)]
pub(crate) fn unclear_to_budget_agent(message: &str) -> Unclear {
    unclear(message.to_owned(), &BUDGET_EXAMPLES)
}

#[inline(never)]
pub(crate) fn unclear(message: String, examples: &[&str]) -> Unclear {
    Unclear {
        message,
        examples: examples.iter().map(|&example| example.to_owned()).collect(),
    }
}
