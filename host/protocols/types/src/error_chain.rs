//! Writes an error together with its sources.

use std::error::Error;

/// Joins the messages of an error and its sources: `cannot read mesh.yaml: permission denied`.
/// A source is left out if the text so far has its message, as some libraries' errors do.
pub fn error_chain(error: &(dyn Error + '_)) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        let message = cause.to_string();
        if !text.contains(&message) {
            text.push_str(": ");
            text.push_str(&message);
        }
        source = cause.source();
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, thiserror::Error)]
    #[error("{0}")]
    struct Layer(&'static str, #[source] Option<Box<dyn Error>>);

    #[test]
    fn each_source_is_written_once() {
        let denied = Layer("denied", None);
        let repeating = Layer("open: denied", Some(Box::new(denied)));
        let outer = Layer("cannot read", Some(Box::new(repeating)));
        assert_eq!(error_chain(&outer), "cannot read: open: denied");
    }
}
