//! The digest by which copies of a card are recognised.

use kgents_codecs::card::Card;
use sha2::{Digest, Sha256};

/// The SHA-256 of the texts of a card that routing scores.
pub type Content = [u8; 32];

/// Hashes a card's description and skills, without names and ids.
pub(crate) fn content(card: &Card, is_builtin: bool) -> Content {
    let mut hash = Sha256::new();
    hash.update([u8::from(is_builtin), u8::from(card.is_server())]);
    let mut list = |texts: &mut dyn Iterator<Item = &String>| {
        for text in texts {
            hash.update((text.len() as u64).to_le_bytes());
            hash.update(text);
        }
        hash.update(u64::MAX.to_le_bytes());
    };
    list(&mut std::iter::once(&card.description));
    for skill in &card.skills {
        list(
            &mut [&skill.name, &skill.description]
                .into_iter()
                .chain(&skill.tags),
        );
        list(&mut skill.examples.iter());
    }
    hash.finalize().into()
}
