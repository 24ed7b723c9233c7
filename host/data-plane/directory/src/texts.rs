//! The texts of a card that the search reads.

use kgents_codecs::card::{Card, Skill};

/// The most of a card's description that is repeated in each of its skills' texts. More would
/// outweigh the skill, or fill the encoder's window.
const SHARED_BYTES_MAX: usize = 300;

/// The most of a tool's description that is embedded. The rest is usually about its arguments.
const TOOL_BYTES_MAX: usize = 300;

/// Returns every text of a card that is embedded: each skill's summary and examples.
pub fn all_texts(card: &Card) -> impl Iterator<Item = String> {
    card.skills.iter().flat_map(|skill| embedded(card, skill))
}

/// Returns the texts of a skill that are embedded: a summary, then each example.
pub(crate) fn embedded(card: &Card, skill: &Skill) -> Vec<String> {
    let summary = if card.is_server() {
        tool_summary(skill)
    } else {
        lexical(card, skill)
    };
    std::iter::once(summary)
        .chain(skill.examples.iter().cloned())
        .collect()
}

/// Returns all fields of a skill as one text, after the card's description.
pub(crate) fn lexical(card: &Card, skill: &Skill) -> String {
    // A repeated description would outweigh the skill's name in the embedding.
    let is_repeated = skill.description.trim() == card.description.trim();
    let own = if is_repeated { "" } else { &skill.description };
    let shared = if own.is_empty() {
        &card.description
    } else {
        start(&card.description, SHARED_BYTES_MAX)
    };
    let tags = skill.tags.join(" ");
    let examples = skill.examples.join(". ");
    format!("{shared}. {}. {own}. {tags}. {examples}", skill.name)
}

/// A tool's name and the first paragraph of its description. The server's description is left
/// out, since it says the same of every tool.
fn tool_summary(tool: &Skill) -> String {
    let mut name = String::with_capacity(tool.name.len());
    for letter in tool.name.chars() {
        if letter.is_uppercase() && name.ends_with(char::is_lowercase) {
            name.push(' ');
        }
        name.push(if matches!(letter, '_' | '-') {
            ' '
        } else {
            letter
        });
    }
    let lines = tool.description.trim().lines().map(str::trim);
    let paragraph: Vec<&str> = lines.take_while(|line| !line.is_empty()).collect();
    format!("{name}. {}", start(&paragraph.join(" "), TOOL_BYTES_MAX))
}

/// At most `bytes_max` bytes of a text, cut at a space if there is one.
fn start(text: &str, bytes_max: usize) -> &str {
    if text.len() <= bytes_max {
        return text;
    }
    let cut = text
        .get(..text.floor_char_boundary(bytes_max))
        .unwrap_or_default();
    cut.rsplit_once(' ').map_or(cut, |(words, _)| words)
}
