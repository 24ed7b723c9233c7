//! Builds the exact-text routing overrides: agents that feedback or example files exclude for a
//! text, and agents they assign to it. Texts match exactly, apart from case, spaces and outer
//! punctuation; similar texts are left to the model.
//!
//! Each caller has one vote per text and agent, and the router counts the votes.

use super::feedback::FeedbackEntry;
use super::operator_examples::ExampleFile;
use kgents_directory::Directory;
use kgents_engine::deciders::router::Vote;
use kgents_engine::{Error, Router};
use kgents_routing::model::{ExcludedAgents, Overrides, Own};
use kgents_search::words::normalise;
use kgents_types::Verdict;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap, HashSet};

fn exclude(all: &mut ExcludedAgents, text: &str, agent: &str) {
    let agents = all.entry(text.into()).or_default();
    if !agents.iter().any(|name| **name == *agent) {
        agents.push(agent.into());
    }
}

/// A caller's latest verdict on one text and agent.
#[derive(Clone, Copy)]
struct LatestVerdict<'a> {
    /// The time and audit event, for ordering.
    when: (u64, &'a str),
    is_wrong: bool,
}

/// The latest verdicts on one agent, by normalised text and caller.
type Verdicts<'a> = BTreeMap<(String, &'a str), LatestVerdict<'a>>;

/// Builds the overrides. Operators' files outrank all feedback.
///
/// # Errors
/// When the router fails.
pub fn rejections(
    router: &Router,
    directory: &Directory,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
) -> Result<Overrides, Error> {
    let mut excluded = Vec::new();
    for (agent, verdicts) in latest_verdicts(given) {
        let texts = tally(router, &card_examples(directory, agent), &verdicts)?;
        excluded.extend(texts.into_iter().map(|text| (text.to_owned(), agent)));
    }
    Ok(overrides(excluded, files, given))
}

/// Builds the overrides without the router. Feedback excludes an agent only if it did in `earlier`,
/// and a caller still rejects it.
pub(super) fn still_rejected(
    earlier: &Overrides,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
) -> Overrides {
    let mut excluded = Vec::new();
    for (agent, verdicts) in latest_verdicts(given) {
        for ((text, _), verdict) in verdicts {
            if verdict.is_wrong && earlier.rejects(&text, agent) {
                excluded.push((text, agent));
            }
        }
    }
    overrides(excluded, files, given)
}

fn latest_verdicts(given: &[FeedbackEntry]) -> BTreeMap<&str, Verdicts<'_>> {
    let mut verdicts: BTreeMap<&str, Verdicts<'_>> = BTreeMap::new();
    for given in given {
        let text = normalise(&given.text);
        let wrong = (given.agent.as_deref(), given.verdict == Verdict::Wrong);
        let right = (given.should_be.as_deref(), false);
        for (agent, is_wrong) in [wrong, right] {
            let Some(agent) = agent else { continue };
            let when = (given.when_ms, given.id.as_str());
            let verdict = LatestVerdict { when, is_wrong };
            let on_agent = verdicts.entry(agent).or_default();
            let known = on_agent
                .entry((text.clone(), given.who.as_str()))
                .or_insert(verdict);
            if known.when <= verdict.when {
                *known = verdict;
            }
        }
    }
    verdicts
}

/// Returns the normalised examples on an agent's card.
fn card_examples(directory: &Directory, agent: &str) -> HashSet<String> {
    let agent = directory.agent(agent).into_iter();
    let skills = agent.flat_map(|agent| &agent.card.skills);
    let examples = skills.flat_map(|skill| &skill.examples);
    examples.map(|text| normalise(text)).collect()
}

/// Returns the texts for which the router excludes an agent that has `examples` on its card.
fn tally<'a>(
    router: &Router,
    examples: &HashSet<String>,
    verdicts: &'a Verdicts<'_>,
) -> Result<Vec<&'a str>, Error> {
    let mut newest_first: Vec<_> = verdicts.iter().collect();
    newest_first.sort_by_key(|(_, verdict)| Reverse(verdict.when));
    let mut callers = HashMap::new();
    let mut text_ids = HashMap::new();
    let votes = (0..)
        .zip(newest_first)
        .map(|(id, ((text, caller), verdict))| Vote {
            caller: *callers.entry(*caller).or_insert(id),
            text_id: *text_ids.entry(text.as_str()).or_insert(id),
            is_wrong: verdict.is_wrong,
            is_on_card: examples.contains(text),
        });
    let votes: Vec<Vote> = votes.collect();
    let excluded = router.tally_votes(&votes, u32::try_from(examples.len()).unwrap_or(u32::MAX))?;
    text_ids.retain(|_, id| excluded.contains(id));
    Ok(text_ids.into_keys().collect())
}

/// Joins the files with the texts and agents that feedback has `excluded`.
fn overrides(
    excluded: Vec<(String, &str)>,
    files: &[ExampleFile],
    given: &[FeedbackEntry],
) -> Overrides {
    let mut rejections = Overrides {
        settled: settled(files),
        own: own(given),
        ..Overrides::default()
    };
    let mut settled: HashSet<(String, &str)> = HashSet::new();
    for file in files {
        let of = |text: &String| (normalise(text), file.agent.as_str());
        settled.extend(file.examples.iter().chain(&file.counter_examples).map(of));
    }
    for key in excluded {
        if !settled.contains(&key) {
            exclude(&mut rejections.refuted, &key.0, key.1);
        }
    }
    for file in files {
        for text in &file.counter_examples {
            let text = normalise(text);
            exclude(&mut rejections.refuted, &text, &file.agent);
            exclude(&mut rejections.by_files, &text, &file.agent);
        }
    }
    rejections
}

/// Maps each example in the files to its agent, omitting examples of several agents.
fn settled(files: &[ExampleFile]) -> HashMap<Box<str>, Box<str>> {
    let mut agents: HashMap<String, Option<&str>> = HashMap::new();
    for file in files {
        for text in &file.examples {
            let agent = Some(file.agent.as_str());
            let known = agents.entry(normalise(text)).or_insert(agent);
            if *known != agent {
                *known = None;
            }
        }
    }
    // A text of only punctuation normalises to the empty string.
    agents.remove("");
    let settled = agents.into_iter();
    let settled = settled.filter_map(|(text, agent)| Some((text.into_boxed_str(), agent?.into())));
    settled.collect()
}

/// Collects each caller's latest feedback per text. It applies only to that caller, so anonymous
/// feedback, which has many authors, is skipped.
fn own(given: &[FeedbackEntry]) -> HashMap<Box<str>, Vec<Own>> {
    let mut latest: BTreeMap<(String, &str), &FeedbackEntry> = BTreeMap::new();
    for given in given.iter().filter(|given| !given.who.is_empty()) {
        let key = (normalise(&given.text), given.who.as_str());
        let last = latest.entry(key).or_insert(given);
        if (last.when_ms, &last.id) < (given.when_ms, &given.id) {
            *last = given;
        }
    }
    let mut own: HashMap<Box<str>, Vec<Own>> = HashMap::new();
    for ((text, who), last) in latest {
        let wrong = last.agent.as_deref();
        let wrong = wrong.filter(|_| last.verdict == Verdict::Wrong);
        own.entry(text.into()).or_default().push(Own {
            who: who.into(),
            agent: last.correct_agent().map(Into::into),
            instead_of: wrong.map(Into::into),
        });
    }
    own
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_router::ROUTER;

    fn rejections(
        directory: &Directory,
        files: &[ExampleFile],
        given: &[FeedbackEntry],
    ) -> Overrides {
        super::rejections(&ROUTER, directory, files, given).unwrap()
    }

    fn given(
        when_ms: u64,
        verdict: Verdict,
        agent: &str,
        should_be: Option<&str>,
    ) -> FeedbackEntry {
        FeedbackEntry {
            id: format!("e{when_ms}"),
            decision: "d".into(),
            who: "ada".into(),
            when_ms,
            verdict,
            agent: Some(agent.into()),
            should_be: should_be.map(str::to_owned),
            skill: None,
            text: "Fold a boat!".into(),
        }
    }

    #[test]
    fn a_wrong_agent_is_excluded_for_that_text_only() {
        let overrides = rejections(
            &Directory::default(),
            &[],
            &[given(1, Verdict::Wrong, "a", Some("b"))],
        );
        assert!(overrides.rejects("fold a boat", "a") && overrides.has("fold a boat"));
        assert!(!overrides.rejects("fold a boat", "b"));
        assert!(!overrides.rejects("fold a hat", "a"));
        assert_eq!(overrides.len(), 1);
    }

    #[test]
    fn the_latest_verdict_wins_in_any_input_order() {
        let mut all = [
            given(1, Verdict::Wrong, "a", Some("b")),
            given(2, Verdict::Wrong, "b", Some("a")),
            given(3, Verdict::Right, "a", None),
        ];
        for _ in 0..2 {
            let overrides = rejections(&Directory::default(), &[], &all);
            assert!(!overrides.rejects("fold a boat", "a"));
            assert!(overrides.rejects("fold a boat", "b"));
            all.reverse();
        }
    }

    fn by(who: &str, when_ms: u64, verdict: Verdict, text: &str) -> FeedbackEntry {
        FeedbackEntry {
            who: who.into(),
            text: text.into(),
            ..given(when_ms, verdict, "a", None)
        }
    }

    #[test]
    fn the_votes_of_all_callers_on_a_text_are_counted_together() {
        let directory = Directory::default();
        let mut all = vec![
            by("ada", 1, Verdict::Right, "fold a boat"),
            by("eve", 2, Verdict::Wrong, "fold a boat"),
        ];
        assert!(rejections(&directory, &[], &all).is_empty());
        all.push(by("bob", 3, Verdict::Wrong, "Fold a boat"));
        assert!(rejections(&directory, &[], &all).rejects("fold a boat", "a"));
    }

    #[test]
    fn the_router_gets_the_newest_votes_first() {
        let flood = |n| by("eve", n, Verdict::Wrong, &format!("question {n}"));
        let flood: Vec<FeedbackEntry> = (0..300).map(flood).collect();
        let overrides = rejections(&Directory::default(), &[], &flood);
        assert_eq!(overrides.len(), 20);
        assert!(overrides.rejects("question 299", "a") && !overrides.rejects("question 279", "a"));
    }

    #[test]
    fn an_operators_file_outranks_feedback() {
        let file = |examples: &[&str], counter: &[&str]| ExampleFile {
            file: "routing/a.yaml".into(),
            agent: "a".into(),
            skill: None,
            examples: examples.iter().map(ToString::to_string).collect(),
            counter_examples: counter.iter().map(ToString::to_string).collect(),
        };
        let wrong = [given(9, Verdict::Wrong, "a", None)];
        let overrides = rejections(
            &Directory::default(),
            &[file(&["fold a boat"], &[])],
            &wrong,
        );
        assert!(overrides.is_empty() && overrides.by_files("fold a boat").is_empty());
        let right = [given(9, Verdict::Right, "a", None)];
        let overrides = rejections(
            &Directory::default(),
            &[file(&[], &["fold a boat"])],
            &right,
        );
        assert!(overrides.rejects("fold a boat", "a"));
        assert_eq!(
            overrides.by_files("fold a boat"),
            overrides.of("fold a boat")
        );
    }
}
