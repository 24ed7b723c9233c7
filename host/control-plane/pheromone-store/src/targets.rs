//! Finds pheromones by their target.

use crate::rows::Row;
use crate::{ALL, Pheromones, ShownPheromone};
use kgents_engine::deciders::pheromone::Filter;
use kgents_types::{Failure, Payload};

/// The most pheromones in an agent's description.
const ABOUT_MAX: usize = 20;

impl Pheromones {
    /// Returns the types of the stored pheromones that target `agent`, including expired ones.
    pub fn kinds_about(&self, agent: &str) -> Vec<String> {
        let rows = self.rows.read();
        let kinds = rows.kinds.iter();
        let found = kinds.filter(|(_, kind)| kind.rows.iter().any(|row| is_about(row, agent)));
        found.map(|(name, _)| name.clone()).collect()
    }

    /// Returns the strongest active pheromones of these types that target `agent`, each as a
    /// [`ShownPheromone`]. Broadcasts are left out.
    ///
    /// # Errors
    /// `Unavailable` if the decider fails.
    pub fn about(&self, agent: &str, kinds: &[&str], now_ms: u64) -> Result<Vec<Payload>, Failure> {
        let filter = Filter {
            target: Some(agent.to_owned()),
            ..ALL
        };
        let rows = self.rows.read();
        let mut found = Vec::new();
        for kind in kinds.iter().filter_map(|name| rows.kinds.get(*name)) {
            let sensed = self.sense_kind(kind, &filter, now_ms)?;
            found.extend(sensed.filter(|(row, _)| is_about(row, agent)));
        }
        found.sort_by(|a, b| b.1.total_cmp(&a.1));
        found.truncate(ABOUT_MAX);
        let shown = found
            .into_iter()
            .map(|((number, row), intensity)| ShownPheromone::new(*number, row, intensity));
        Ok(shown.map(|pheromone| Payload::of(&pheromone)).collect())
    }

    /// Returns the source and the target of each declared pheromone that has a target.
    pub fn declared_targets(&self) -> Vec<(String, String)> {
        let declared = self.declared.lock();
        let targets = declared.iter().filter_map(|(_, pheromone, _)| {
            Some((pheromone.source.clone(), pheromone.draft.target.clone()?))
        });
        targets.collect()
    }
}

fn is_about((_, row): &(u64, Row), agent: &str) -> bool {
    row.target.as_deref() == Some(agent)
}
