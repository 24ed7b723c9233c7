//! Compares a training set with the previous one.

use kgents_classifier_training::TrainingSet;
use std::collections::{BTreeMap, HashSet};

/// Returns the share of routes, 0.0 to 1.0, that were added, removed or changed.
pub fn share_changed(before: &TrainingSet, now: &TrainingSet) -> f32 {
    let before = by_key(before);
    let now = by_key(now);
    let changed = now
        .iter()
        .filter(|(key, lines)| before.get(*key) != Some(lines));
    let gone = before.keys().filter(|key| !now.contains_key(*key));
    let count = changed.count() + gone.count();
    count as f32 / before.len().max(now.len()).max(1) as f32
}

/// Agent, cluster and skill of a route.
pub type Key<'a> = (&'a str, &'a str, &'a str);

/// Counts the removed lines of each route that still exists.
pub fn removed_lines<'a>(before: &'a TrainingSet, now: &TrainingSet) -> BTreeMap<Key<'a>, usize> {
    let now = by_key(now);
    let lost = |(key, lines): (Key<'a>, Vec<(&str, u32)>)| {
        let left: HashSet<&str> = now.get(&key)?.iter().map(|(text, _)| *text).collect();
        let lost = lines.iter().filter(|(text, _)| !left.contains(text));
        Some((key, lost.count())).filter(|(_, count)| *count > 0)
    };
    by_key(before).into_iter().filter_map(lost).collect()
}

/// Returns the agent and text of each new line. Ignores routes without examples, which the
/// classifier never chooses.
pub fn added<'a>(before: &TrainingSet, now: &'a TrainingSet) -> Vec<(&'a str, &'a str)> {
    let known: HashSet<(Key<'_>, &str)> = example_lines(before).collect();
    let new = example_lines(now).filter(|line| !known.contains(line));
    new.map(|((agent, ..), text)| (agent, text)).collect()
}

fn example_lines(set: &TrainingSet) -> impl Iterator<Item = (Key<'_>, &str)> {
    set.lines.iter().filter_map(move |line| {
        let route = set.routes.get(line.route as usize)?;
        let key = (&*route.agent, &*route.cluster, &*route.skill);
        route.is_taught.then_some((key, line.text.as_str()))
    })
}

fn by_key(set: &TrainingSet) -> BTreeMap<Key<'_>, Vec<(&str, u32)>> {
    let keys: Vec<Key<'_>> = set
        .routes
        .iter()
        .map(|route| (&*route.agent, &*route.cluster, &*route.skill))
        .collect();
    let mut lines: BTreeMap<Key<'_>, Vec<(&str, u32)>> =
        keys.iter().map(|key| (*key, Vec::new())).collect();
    for line in &set.lines {
        let route_lines = keys
            .get(line.route as usize)
            .and_then(|key| lines.get_mut(key));
        if let Some(route_lines) = route_lines {
            route_lines.push((&line.text, line.weight.to_bits()));
        }
    }
    lines
}
