//! Decides when the evidence of a stage is left out.

/// The search's minimum confidence in a card that the classifier lacks. With a lower one,
/// registering an agent would divert other agents' queries.
pub const NEW_CARD_THRESHOLD: f32 = 0.5_f32.next_up();

/// The classifier's best agent for a text that is also a display name.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct NameRival {
    /// The classifier's confidence in it, 0.0 to 1.0.
    pub confidence: f32,
    /// Whether it was trained from examples.
    pub is_taught: bool,
    /// Whether it is built in.
    pub is_builtin: bool,
    /// Whether the text names it.
    pub is_named: bool,
}

/// Whether the text is a question for `rival`, and no name.
#[must_use]
pub fn overrules_name(rival: NameRival, accept: f32) -> bool {
    rival.is_taught && rival.confidence >= accept && !rival.is_builtin && !rival.is_named
}

/// Whether an English encoder matched a text with a card only by their language. A few words do not
/// tell another language from jargon, but together with such a match they do.
#[must_use]
pub const fn is_misread(is_text_doubtful: bool, is_card_foreign: bool) -> bool {
    is_text_doubtful && is_card_foreign
}
