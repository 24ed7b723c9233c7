//! A card as it is stored and sent to other processes. Release 0.1.0 rejects a card with over 256
//! skills or 256 KiB, so it gets such a card with only its first skills.

use kgents_types::{Failure, Payload};

use crate::card::Card;

const OLD_SKILLS_MAX: usize = 256;
const OLD_BYTES_MAX: usize = 256 * 1024;
/// Leaves room for the defaults that are added when a card is converted or rewritten.
const ABRIDGED_BYTES_MAX: usize = OLD_BYTES_MAX - 32 * 1024;

/// The two fields under which a card is serialized.
#[derive(Debug)]
pub struct PortableCard {
    /// The field that every release reads.
    pub card: Payload,
    /// The whole card, if `card` lacks some of its skills.
    pub whole: Option<Payload>,
}

impl PortableCard {
    /// Splits the JSON of an A2A card or an AgentCard resource that has this many skills.
    #[must_use]
    pub fn of(card: Payload, skills: usize) -> Self {
        if skills <= OLD_SKILLS_MAX && card.as_bytes().len() <= OLD_BYTES_MAX {
            return Self { card, whole: None };
        }
        let mut kept = OLD_SKILLS_MAX;
        loop {
            let abridged = abridge(&card, kept);
            if kept == 0 || abridged.as_bytes().len() <= ABRIDGED_BYTES_MAX {
                return Self {
                    card: abridged,
                    whole: Some(card),
                };
            }
            kept /= 2;
        }
    }

    /// Parses the whole card.
    ///
    /// # Errors
    /// Those of [`Card::parse_stored`].
    pub fn parse(self) -> Result<Card, Failure> {
        Card::parse_stored(self.whole.unwrap_or(self.card))
    }
}

fn abridge(card: &Payload, kept: usize) -> Payload {
    let first_skills = |owner: &Payload| {
        let skills = owner.member("skills");
        let mut skills = skills.map(|skills| skills.elements()).unwrap_or_default();
        skills.truncate(kept);
        ("skills", Some(Payload::of(&skills)))
    };
    match card.member("apiVersion").and_then(|_| card.member("spec")) {
        Some(spec) => {
            let spec = spec.amended(&[first_skills(&spec), ("capabilities", None)]);
            card.amended(&[("spec", Some(spec))])
        }
        None => card.amended(&[first_skills(card)]),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_large_card_stays_whole_and_within_the_limits_of_the_previous_release() {
        for (count, bytes, kept) in [(256, 10, 256), (1_000, 10, 256), (200, 2_000, 64)] {
            let skill =
                |id: usize| json!({ "id": id.to_string(), "description": "a".repeat(bytes) });
            let skills: Vec<_> = (0..count).map(skill).collect();
            let card = json!({ "name": "a", "url": "http://a.example/", "skills": skills });
            let resource = json!({
                "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": "a" },
                "spec": { "description": "d", "interfaces": [{ "url": "http://a.example/" }], "skills": skills },
            });
            for whole in [card, resource].map(|card| Payload::of(&card)) {
                let portable = PortableCard::of(whole.clone(), count);
                assert_eq!(portable.whole.is_some(), kept < count);
                assert!(portable.card.as_bytes().len() <= OLD_BYTES_MAX);
                let old = Card::parse_stored(portable.card.clone()).unwrap();
                assert_eq!(old.skills.len(), kept);
                assert_eq!(*portable.parse().unwrap().raw(), whole);
            }
        }
    }
}
