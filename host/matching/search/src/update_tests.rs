//! Tests that results depend only on an index's contents, not on its update history. Blocks are
//! small in tests, so they split and merge often.

use crate::{AgentDoc, AgentKey, Hit, Index, SkillDoc, words};
use proptest::prelude::*;
use reference::Agents;
use texts::{Numbers, VECTORS};

#[path = "../tests/reference/mod.rs"]
mod reference;
#[path = "../tests/reference/texts.rs"]
mod texts;

/// The agents to remove and to add, by number.
type Step = (Vec<u8>, Vec<(u8, u64)>);

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let remove = prop::collection::vec(any::<u8>(), 0..12);
    let add = prop::collection::vec((any::<u8>(), any::<u64>()), 0..24);
    prop::collection::vec((remove, add), 1..16)
}

fn name(number: u8) -> String {
    format!("agent-{}", number % 120)
}

fn after(steps: Vec<Step>) -> (Index, Agents) {
    let mut index = Index::default();
    let mut agents = Agents::new();
    for (remove, add) in steps {
        let remove: Vec<AgentKey> = remove.into_iter().map(|n| name(n).into()).collect();
        let add: Vec<AgentDoc> = add
            .into_iter()
            .map(|(number, seed)| Numbers(seed).agent(&name(number), 5))
            .collect();
        for key in &remove {
            agents.remove(&**key);
        }
        for agent in &add {
            agents.insert(agent.agent.to_string(), agent.clone());
        }
        index = index.change(&remove, add).unwrap();
    }
    (index, agents)
}

/// A hit with the bits of its scores, because `==` treats 0.0 and -0.0 as equal.
type Exactly<'a> = (&'a Hit, u32, u32, Option<u32>);

fn bits(hits: &[Hit]) -> Vec<Exactly<'_>> {
    hits.iter()
        .map(|hit| {
            let lexical = hit.lexical.to_bits();
            let coverage = hit.coverage.to_bits();
            (hit, lexical, coverage, hit.vector.map(f32::to_bits))
        })
        .collect()
}

proptest! {
    #[test]
    fn results_do_not_depend_on_update_history(
        steps in steps(),
        question in any::<u64>(),
        encoded in any::<bool>(),
        limit in 0usize..12,
    ) {
        let (index, agents) = after(steps);
        let fresh = Index::build(agents.values().cloned().collect()).unwrap();
        let mut numbers = Numbers(question);
        let text = numbers.text(8);
        let query = encoded.then(|| &VECTORS[numbers.below(VECTORS.len())]);
        let hits = index.search(&text, query, limit);
        let from_fresh = fresh.search(&text, query, limit);
        let expected = reference::search(&agents, &text, query, limit);
        prop_assert_eq!(bits(&hits), bits(&from_fresh));
        prop_assert_eq!(bits(&hits), bits(&expected));
    }

    #[test]
    fn an_index_holds_the_agents_added_and_not_removed(steps in steps()) {
        let (index, agents) = after(steps);
        let held: Vec<&str> = index.agents().map(|key| &**key).collect();
        let expected: Vec<&str> = agents.keys().map(String::as_str).collect();
        prop_assert_eq!(held, expected);
        for number in 0..=u8::MAX {
            let name = name(number);
            prop_assert_eq!(index.contains(&name), agents.contains_key(&name));
        }
        let stats = index.stats();
        let skills: usize = agents.values().map(|agent| agent.skills.len()).sum();
        let rows: usize = agents.values().map(AgentDoc::vectors).sum();
        prop_assert_eq!((stats.agents, stats.skills, stats.rows), (agents.len(), skills, rows));
    }

    #[test]
    fn an_older_snapshot_answers_as_before(steps in steps(), later in steps()) {
        let (index, _) = after(steps);
        let before = index.search("the report", Some(&VECTORS[0]), 5);
        let all: Vec<AgentKey> = index.agents().cloned().collect();
        let changed = index.change(&all, Vec::new()).unwrap();
        prop_assert!(changed.is_empty());
        drop(after(later));
        prop_assert_eq!(index.search("the report", Some(&VECTORS[0]), 5), before);
    }
}
