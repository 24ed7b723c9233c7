//! Recognizes the name of a language model, for the router and the built-in agents. Neither gets
//! the mesh's models.

const FAMILIES: &str = "gpt claude gemini gemma llama mistral deepseek qwen grok";

/// Whether `word` is a known family's name with a version, such as `gpt-5`.
pub(crate) fn is_model_name(word: &str) -> bool {
    let head = word.split(|letter: char| !letter.is_alphabetic()).next();
    let is_family = |head: &str| {
        FAMILIES
            .split(' ')
            .any(|one| one.eq_ignore_ascii_case(head))
    };
    word.contains(|letter: char| letter.is_ascii_digit())
        && !word.contains('@')
        && head.is_some_and(is_family)
}
