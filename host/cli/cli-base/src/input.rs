//! Reads text from an argument or from stdin.

use crate::exit::{Exit, Failure};

/// Returns the trimmed message text, read from stdin if `given` is `-`.
///
/// # Errors
/// When stdin cannot be read, or the text is empty.
pub fn message_text(given: &str) -> Result<String, Failure> {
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
