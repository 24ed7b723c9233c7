//! Property test: an entry that survives registry changes matches a fresh decision.

use super::*;

/// Words of equal length, none of them a stop word.
fn vocabulary(number: u8) -> String {
    format!("word{:02}", number % 24)
}

fn text(words: &[u8]) -> String {
    let words: Vec<String> = words.iter().map(|word| vocabulary(*word)).collect();
    words.join(" ")
}

/// Decides lexically, with a confidence that grows with the lead over the runner-up.
fn decide(directory: &Directory, question: &str) -> Option<Decided> {
    let mut found: Vec<(f32, String)> = directory
        .search(question, None, 64)
        .into_iter()
        .map(|(agent, hit)| (hit.lexical, agent.name.clone()))
        .filter(|(score, _)| *score > 0.0)
        .collect();
    found.sort_by(|a, b| b.0.total_cmp(&a.0));
    let (best, agent) = found.first()?.clone();
    let second = found.get(1).map_or(0.0, |(score, _)| *score);
    let alternative = |(score, agent): &(f32, String)| Next {
        agent: agent.into(),
        cluster: "local".into(),
        confidence: score / (best + second),
    };
    (best > second).then(|| Decided {
        confidence: best / (best + second),
        basis: Basis::Search,
        by_words_alone: true,
        encoder: None,
        alternatives: found.iter().skip(1).take(5).map(alternative).collect(),
        ..decided(&agent, &[])
    })
}

/// Whether every word of the question is in at most half of the texts. More common words have
/// almost no weight, so they cannot separate agents.
fn is_distinctive(fleet: &HashMap<String, Vec<u8>>, question: &[u8]) -> bool {
    question.iter().all(|word| {
        let word = vocabulary(*word);
        let has = |words: &&Vec<u8>| words.iter().any(|known| vocabulary(*known) == word);
        2 * fleet.values().filter(has).count() <= fleet.len()
    })
}

fn words_of_card() -> impl Strategy<Value = Vec<u8>> {
    prop::collection::vec(0_u8..24, 4)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]
    #[test]
    fn a_surviving_entry_matches_a_fresh_decision(
        cards in prop::collection::vec(words_of_card(), 4..12),
        questions in prop::collection::vec(prop::collection::vec(0_u8..24, 1..4), 12),
        changes in prop::collection::vec((0_u8..14, prop::option::of(words_of_card())), 1..4),
    ) {
        let world = World::new();
        let name = |number: usize| format!("agent{number:02}");
        let mut fleet: HashMap<String, Vec<u8>> =
            cards.iter().enumerate().map(|(number, words)| (name(number), words.clone())).collect();
        let put = fleet.iter().map(|(name, words)| entry(name, &text(words)));
        world.registry.put(put.collect()).unwrap();
        let cache = RouteCache::new(64, &world.directory(), None, None);
        let mut cached = Vec::new();
        for words in questions {
            let question = text(&words);
            let is_new = cached_agent(&cache, &world, &question).is_none();
            let Some(decided) = decide(&world.directory(), &question).filter(|_| is_new) else {
                continue;
            };
            if is_distinctive(&fleet, &words) {
                keep(&cache, &world, &question, decided.clone());
                cached.push((words, question));
            }
        }
        for (number, to) in changes {
            let name = name(usize::from(number));
            match to {
                Some(words) => {
                    world.put(&name, &text(&words));
                    fleet.insert(name, words);
                }
                None if fleet.remove(&name).is_some() => {
                    world.registry.remove(&name).unwrap();
                }
                None => continue,
            }
            let directory = world.directory();
            cached.retain(|(words, _)| is_distinctive(&fleet, words));
            for (_, question) in &cached {
                if let Some(agent) = cached_agent(&cache, &world, question) {
                    let fresh = decide(&directory, question).map(|decided| decided.agent.to_string());
                    prop_assert_eq!(Some(agent), fresh, "{}", question);
                }
            }
        }
    }
}
