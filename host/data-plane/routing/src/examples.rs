//! Operators' example files, as the mesh folder provides them and training reads them.

/// Longest example or feedback text, in bytes.
pub const TEXT_BYTES_MAX: usize = 2_048;

/// A validated example file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExampleFile {
    /// Its path, relative to the mesh folder. It counts as the examples' author.
    pub file: String,
    /// The agent that the examples are for, which need not be registered yet.
    pub agent: String,
    /// The skill id. If `None`, each example goes to the skill that shares most of its words.
    pub skill: Option<String>,
    /// Requests that belong to the agent.
    pub examples: Vec<String>,
    /// Requests that do not belong to it.
    pub counter_examples: Vec<String>,
}

/// Normalises a text as training does, where equal results count as one example. Empty if the text
/// has no word.
pub fn normalise_example(text: &str) -> String {
    kgents_search::words::normalise(text)
}
