//! Answers "who handles X?": extracts the task, and chooses the agents to list.

use super::text::is_in;
use crate::bindings::answering::{Candidate, Reply};
use crate::phrase;

/// The router's agents fit from this confidence, if together they reach [`TOGETHER_MIN`]. It also
/// reports near misses, however far off they are.
const ROUTED_MIN: f32 = 0.2;
const TOGETHER_MIN: f32 = 0.7;

/// Any other agent needs this confidence without rivals, and this share of the best similarity.
/// The second keeps the agent for flights out of the list for hotel bookings.
const ALONE_MIN: f32 = 0.8;
const SHARE_OF_BEST_MIN: f32 = 0.7;

/// It also needs this similarity, or the higher one if the router found no agent, as among many that
/// tie. A card on another subject reaches about 0.35.
const SIMILARITY_MIN: f32 = 0.4;
const SIMILARITY_UNROUTED_MIN: f32 = 0.55;

/// The words that can stand between the subject of a lookup and its task.
const LINKS: &str = "can could handles handle covers that for of with about after to";

/// Returns the task of a lookup: "X" in "who is in charge of X". The opening would match every card
/// that says "Handles …".
pub(super) fn task(question: &str) -> &str {
    let has = |list, word: &str| is_in(list, &word.to_ascii_lowercase());
    let is_subject = |word| has("who who's who’s agent agents anyone someone", word);
    let mut words = question.split_inclusive(' ').peekable();
    words.find(|word| is_subject(word.trim()));
    words.find(|word| has(LINKS, word.trim()));
    let is_filler = |word: &&str| has(LINKS, word.trim()) || has("help me us", word.trim());
    while words.next_if(is_filler).is_some() {}
    let task_bytes: usize = words.map(str::len).sum();
    let task = question.get(question.len() - task_bytes..);
    task.filter(|task| !task.is_empty()).unwrap_or(question)
}

/// Lists the candidates that fit: the best first, and those that cannot answer last.
pub fn list_matches(candidates: Vec<Candidate>) -> Reply {
    let is_routed = |one: &Candidate| one.routed >= ROUTED_MIN;
    let cards = candidates.iter().filter(|one| !one.is_copy);
    let together: f32 = cards
        .filter(|one| is_routed(one))
        .map(|one| one.routed)
        .sum();
    let is_found = together >= TOGETHER_MIN;
    let best = candidates.iter().map(similarity).fold(0.0, f32::max);
    let similarity_min = if is_found {
        SIMILARITY_MIN
    } else {
        SIMILARITY_UNROUTED_MIN
    };
    let similarity_min = similarity_min.max(SHARE_OF_BEST_MIN * best);
    let is_similar = |one: &Candidate| one.alone >= ALONE_MIN && similarity(one) >= similarity_min;
    let mut fitting = candidates;
    fitting.retain(|one| is_found && is_routed(one) || is_similar(one));
    let confidence = |one: &Candidate| {
        if is_similar(one) {
            one.routed.max(one.alone)
        } else {
            one.routed
        }
    };
    let is_down = |one: &Candidate| matches!(one.listing.health.as_str(), "failed" | "paused");
    fitting.sort_by(|one, other| {
        is_down(one)
            .cmp(&is_down(other))
            .then(confidence(other).total_cmp(&confidence(one)))
            .then(similarity(other).total_cmp(&similarity(one)))
    });
    for one in &mut fitting {
        one.listing.confidence = Some(confidence(one));
    }
    let located = fitting
        .iter()
        .map(|one| (&one.listing, Some(&*one.cluster)));
    let (text, data) = phrase::found(&located.collect::<Vec<_>>());
    Reply {
        text,
        data: data.finish(),
    }
}

/// How alike the task and the agent's best skill are, 0.0 to 1.0.
fn similarity(candidate: &Candidate) -> f32 {
    match candidate.cosine {
        Some(cosine) => kgents_fusion::normalized_score(cosine, candidate.coverage),
        None => candidate.coverage,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Listing;

    #[test]
    fn the_task_is_what_follows_the_opening() {
        for (question, expected) in [
            ("Who handles GDPR compliance?", "GDPR compliance?"),
            ("who's in charge of care plans", "care plans"),
            ("can you tell me who can help me with tax?", "tax?"),
            ("who do I talk to about Büromöbel?", "Büromöbel?"),
            (
                "is there an agent that handles bills of sale",
                "bills of sale",
            ),
            ("who can", "who can"),
        ] {
            assert_eq!(task(question), expected);
        }
    }

    /// Lists agents that are given as name, routed confidence and coverage.
    fn listed(agents: &[(&str, f32, f32)]) -> String {
        let candidate = |&(name, routed, coverage): &(&str, f32, f32)| Candidate {
            listing: Listing {
                name: name.into(),
                description: String::new(),
                skills: Vec::new(),
                health: if name == "down" { "failed" } else { "healthy" }.into(),
                confidence: None,
            },
            cluster: "eu".into(),
            is_copy: name == "copy",
            routed,
            alone: 0.9,
            cosine: None,
            coverage,
        };
        let data = list_matches(agents.iter().map(candidate).collect()).data;
        let names = data.split(r#""name":""#).skip(1);
        let names = names.filter_map(|rest| rest.split('"').next());
        names.collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn agents_that_fit_about_as_well_as_the_best_are_listed() {
        let related = ("related", 0.01, 0.35);
        assert_eq!(listed(&[("a", 0.9, 1.0), ("b", 0.05, 0.9), related]), "a b");
        assert_eq!(listed(&[("a", 0.1, 0.9), ("b", 0.1, 1.0), related]), "b a");
        assert_eq!(listed(&[("taught", 0.9, 0.0), related]), "taught");
        assert_eq!(listed(&[("a", 0.4, 0.3), ("copy", 0.4, 0.3)]), "");
        assert_eq!(listed(&[("down", 0.99, 1.0), ("b", 0.0, 0.9)]), "b down");
    }
}
