//! Sums the WARNING and SCARCITY about each agent, for the callers that they may steer.

use super::{ALL, Pheromones};
use kgents_directory::{Directory, Status};
use kgents_ports::audience::Audience;
use kgents_ports::steering::{ByAgent, EVERYONE, Intensities};
use kgents_types::Failure;

/// Intensities are rounded to hundredths, so that their decay seldom causes an update of sidecars.
const STEPS: f64 = 100.0;

impl Pheromones {
    /// Resolves once a pheromone has been emitted or withdrawn. Only one task may wait.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Returns the current intensities of the pheromones that steer.
    ///
    /// # Errors
    /// `Unavailable` if the decider fails.
    pub fn steering(
        &self,
        directory: &Directory,
        now_ms: u64,
    ) -> Result<ByAgent<Intensities>, Failure> {
        let rows = self.rows.read();
        let mut table = ByAgent::<Intensities>::new();
        for (name, is_warning) in [("WARNING", true), ("SCARCITY", false)] {
            let Some(kind) = rows.kinds.get(name) else {
                continue;
            };
            for ((_, row), intensity) in self.sense_kind(kind, &ALL, now_ms)? {
                let Some(agent) = row.target.as_deref().and_then(|name| directory.agent(name))
                else {
                    continue;
                };
                let callers = match row.audience() {
                    Audience::Callers(callers) => callers.iter().map(String::as_str).collect(),
                    Audience::WhileUnhealthy if agent.health() == Status::Healthy => continue,
                    _ => vec![EVERYONE],
                };
                for caller in callers {
                    let entries = table.entry(agent.name.clone()).or_default();
                    let sum = entries.entry(caller.to_owned()).or_default();
                    *(if is_warning {
                        &mut sum.warning
                    } else {
                        &mut sum.scarcity
                    }) += ((intensity * STEPS).round() / STEPS) as f32;
                }
            }
        }
        Ok(table)
    }
}
