//! A digest of all feedback and example files. It is part of the route cache key, so any change
//! to them invalidates cached decisions.

use super::feedback::FeedbackEntry;
use super::operator_examples::ExampleFile;
use sha2::{Digest, Sha256};

/// Hashes the operators' files and the feedback, in order.
pub(super) fn feedback_digest(files: &[ExampleFile], given: &[FeedbackEntry]) -> [u8; 32] {
    let mut digest = Sha256::new();
    let mut update = |text: &str| {
        digest.update(u64::try_from(text.len()).unwrap_or(u64::MAX).to_le_bytes());
        digest.update(text.as_bytes());
    };
    for file in files {
        update("file");
        update(&file.agent);
        update(file.skill.as_deref().unwrap_or_default());
        file.examples.iter().for_each(|text| update(text));
        update("counter-examples");
        file.counter_examples.iter().for_each(|text| update(text));
    }
    for given in given {
        update("feedback");
        update(&given.id);
    }
    digest.finalize().into()
}
