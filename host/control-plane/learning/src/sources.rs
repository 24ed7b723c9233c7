//! Digests of what a model was trained on, to tell later whether any of it has changed or is gone.

use super::feedback::FeedbackEntry;
use super::operator_examples::ExampleFile;
use kgents_directory::Directory;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// A SHA-256.
pub(super) type Digest = [u8; 32];

/// The cards, example files and feedback of a training.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sources {
    /// By agent: the digest of its card's texts, and whether it is in another cluster.
    cards: BTreeMap<String, (Digest, bool)>,
    /// One for each example and counter-example in a file.
    examples: BTreeSet<Digest>,
    pub feedback: BTreeSet<Digest>,
}

impl Sources {
    pub(super) fn of(
        directory: &Directory,
        files: &[ExampleFile],
        feedback: &[FeedbackEntry],
    ) -> Self {
        let mut examples = BTreeSet::new();
        for file in files {
            let skill = file.skill.as_deref().unwrap_or_default();
            for (kind, texts) in [("for", &file.examples), ("not", &file.counter_examples)] {
                examples.extend(
                    texts
                        .iter()
                        .map(|text| digest(&[kind, &file.agent, skill, text])),
                );
            }
        }
        let cards = directory.agents();
        Self {
            cards: cards
                .map(|agent| (agent.name.clone(), (*agent.content(), agent.is_remote())))
                .collect(),
            examples,
            feedback: feedback_digests(feedback),
        }
    }

    /// Returns why a model of these sources would route wrongly `now`. Additions do no harm. Nor do
    /// missing agents of other clusters, which are imported after the start.
    pub(super) fn misfit(&self, now: &Self) -> Option<String> {
        let changed = self.cards.iter().find(|(name, card)| {
            let (_, is_remote) = card;
            now.cards
                .get(*name)
                .map_or(!is_remote, |found| found != *card)
        });
        if let Some((name, _)) = changed {
            return Some(format!("the card of `{name}` was changed or removed"));
        }
        let is_kept =
            self.examples.is_subset(&now.examples) && self.feedback.is_subset(&now.feedback);
        (!is_kept).then(|| "examples or feedback were removed".to_owned())
    }

    /// Returns the latest revision of `directory` before its first agent that these sources lack.
    pub(super) fn revision(&self, directory: &Directory) -> u64 {
        let added = directory
            .agents()
            .filter(|agent| !self.cards.contains_key(&agent.name));
        let first = added.map(|agent| agent.revision).min();
        first.map_or(directory.revision, |first| first.saturating_sub(1))
    }
}

/// Omits the ids and times, so that repeated feedback does not count as a removal.
pub(super) fn feedback_digests(feedback: &[FeedbackEntry]) -> BTreeSet<Digest> {
    let of = |entry: &FeedbackEntry| {
        let [agent, correct, skill] = [
            entry.agent.as_deref(),
            entry.correct_agent(),
            entry.skill.as_deref(),
        ]
        .map(Option::unwrap_or_default);
        digest(&[&entry.who, &entry.text, agent, correct, skill])
    };
    feedback.iter().map(of).collect()
}

fn digest(texts: &[&str]) -> Digest {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update((text.len() as u64).to_le_bytes());
        hash.update(text);
    }
    hash.finalize().into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_model_fits_unless_something_that_it_was_trained_on_has_changed() {
        let trained = Sources {
            cards: [
                ("a".into(), ([1; 32], false)),
                ("b.eu".into(), ([2; 32], true)),
            ]
            .into(),
            examples: [[3; 32]].into(),
            feedback: [[4; 32]].into(),
        };
        let fits = |change: fn(&mut Sources)| {
            let mut now = trained.clone();
            change(&mut now);
            trained.misfit(&now).is_none()
        };
        assert!(fits(|_| {}));
        assert!(fits(
            |now| _ = now.cards.insert("c".into(), ([5; 32], false))
        ));
        assert!(fits(|now| _ = now.examples.insert([5; 32])));
        assert!(fits(|now| _ = now.feedback.insert([5; 32])));
        assert!(fits(|now| _ = now.cards.remove("b.eu")));
        assert!(!fits(
            |now| _ = now.cards.insert("b.eu".into(), ([5; 32], true))
        ));
        assert!(!fits(
            |now| _ = now.cards.insert("a".into(), ([5; 32], false))
        ));
        assert!(!fits(|now| _ = now.cards.remove("a")));
        assert!(!fits(|now| now.examples.clear()));
        assert!(!fits(|now| now.feedback.clear()));
    }
}
