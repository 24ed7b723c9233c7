//! Joins the chunks of an A2A artifact. An agent that streams appends one part for each chunk, which
//! can end within a word. Source: A2A 1.0.1 §4.2.2.

/// A part of an artifact, or a run of its text parts.
#[derive(Debug, PartialEq, Eq)]
pub enum Content<'a, P> {
    /// Consecutive text parts, joined without a separator.
    Text(String),
    /// A data or file part.
    Other(&'a P),
}

/// The content of one artifact, in order. `text_of` returns the text of a text part.
pub fn content<'a, P>(
    parts: impl IntoIterator<Item = &'a P>,
    text_of: impl Fn(&'a P) -> Option<&'a str>,
) -> Vec<Content<'a, P>> {
    let mut content = Vec::new();
    for part in parts {
        match (text_of(part), content.last_mut()) {
            (Some(chunk), Some(Content::Text(text))) => text.push_str(chunk),
            (Some(chunk), _) => content.push(Content::Text(chunk.to_owned())),
            (None, _) => content.push(Content::Other(part)),
        }
    }
    content
}

/// The whole text of one artifact, for a reader that leaves out the other parts. `None` if it has no
/// text part.
pub fn text<'a, P: 'a>(
    parts: impl IntoIterator<Item = &'a P>,
    text_of: impl Fn(&'a P) -> Option<&'a str>,
) -> Option<String> {
    let mut chunks = parts.into_iter().filter_map(text_of).peekable();
    chunks.peek()?;
    Some(chunks.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_are_joined_and_other_parts_keep_their_place() {
        let parts = [Some("The to"), Some("tal: 1"), Some("250"), None, Some(".")];
        let expected = [
            Content::Text("The total: 1250".to_owned()),
            Content::Other(&None),
            Content::Text(".".to_owned()),
        ];
        assert_eq!(content(&parts, |part| *part), expected);
        assert_eq!(text(&parts, |part| *part).unwrap(), "The total: 1250.");
        assert_eq!(text(&parts[3..4], |part| *part), None);
    }
}
