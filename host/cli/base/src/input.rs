//! Reads text from an argument or from stdin.

use crate::exit::{Exit, Failure};

/// A message's words: as given, or from stdin for `-`.
///
/// # Errors
/// When stdin cannot be read, or there are no words.
pub fn words(given: &str) -> Result<String, Failure> {
    let text = if given == "-" {
        std::io::read_to_string(std::io::stdin()).map_err(|error| {
            Failure::new(Exit::Usage, "STDIN", format!("cannot read stdin: {error}"))
        })?
    } else {
        given.to_owned()
    };
    let text = text.trim();
    if text.is_empty() {
        return Err(Failure::new(Exit::Usage, "EMPTY", "the message is empty")
            .hint("pass the text in quotes, like \"who can translate?\""));
    }
    Ok(text.to_owned())
}
