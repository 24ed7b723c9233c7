//! Refuses drafts that are too large, or that a reviewer could misread.

use kgents_types::Failure;
use kgents_types::validate::invalid;

use crate::proposal::Draft;

const CONTENT_BYTES_MAX: usize = 256 * 1024;
pub(crate) const REASON_BYTES_MAX: usize = 2000;

pub(crate) fn validate(draft: &Draft) -> Result<(), Failure> {
    if draft.content.is_some() == draft.delete {
        return Err(invalid("give either `content` or `delete`"));
    }
    let texts = || draft.content.iter().chain(&draft.tests);
    if texts().any(|text| text.len() > CONTENT_BYTES_MAX)
        || draft.reason.trim().is_empty()
        || draft.reason.len() > REASON_BYTES_MAX
    {
        return Err(invalid(format!(
            "`content` has at most {CONTENT_BYTES_MAX} bytes, and `reason` 1 to {REASON_BYTES_MAX}"
        )));
    }
    if texts().any(|text| hides_text(text)) {
        let message = "the content has a control character or a lone carriage return, which a diff would hide";
        return Err(invalid(message).hint("save it with LF or CRLF line ends"));
    }
    Ok(())
}

/// Whether a reviewer could read the text differently from its parser.
fn hides_text(text: &str) -> bool {
    text.lines().flat_map(str::chars).any(|letter| {
        (letter.is_control() && letter != '\t')
            || matches!(letter, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
    })
}
