//! Gives the decider the outcomes of calls, and passes its ejections to routing.

use super::{AgentHealth, Health, from_wit};
use kgents_directory::{Agent, Status};
use kgents_engine::deciders::health::{self as wit, Assessment, Call};
use kgents_ports::lineage::Lineage;
use kgents_ports::steering::{EVERYONE, Ejection};
use std::collections::{BTreeMap, HashMap};

/// Older calls are dropped. Source: `assess` in `wit/health`.
const WINDOW_MS: u64 = 600_000;

/// The outcome of one call.
pub struct CallOutcome<Name> {
    /// The agent's name.
    pub agent: Name,
    /// The caller for whom it counts.
    pub caller: Name,
    /// When and how it ended.
    pub call: Call,
}

impl Health {
    /// Adds calls in the order of the audit trail, and has their agents assessed. Blocks.
    pub fn record_calls(&self, outcomes: &[CallOutcome<impl AsRef<str>>]) {
        let directory = self.registry.directory();
        let mut touched = HashMap::new();
        let mut all = self.known.lock();
        for CallOutcome {
            agent,
            caller,
            call,
        } in outcomes
        {
            if let Some(agent) = directory.agent(agent.as_ref()) {
                AgentHealth::of(&mut all, agent)
                    .outcomes
                    .add(caller.as_ref(), *call);
                touched.insert(agent.number(), agent);
            }
        }
        drop(all);
        touched.into_values().for_each(|agent| self.review(agent));
    }

    /// Asks the decider how many seconds each 429 makes its agent scarce, given its `Retry-After`.
    pub fn scarce_seconds(
        &self,
        retry_after: &[Option<u32>],
    ) -> Result<Vec<u32>, kgents_engine::Error> {
        self.decider.scarce_seconds(retry_after)
    }

    /// Forgets an agent's calls, which ends its ejections.
    pub fn forget_calls(&self, agent: &Agent) {
        AgentHealth::of(&mut self.known.lock(), agent).outcomes = Default::default();
        self.review(agent);
    }

    /// Whether the decider reports that the agent's calls fail.
    pub fn has_failing_calls(&self, agent: &Agent) -> bool {
        self.failing.lock().contains_key(&agent.number())
    }

    /// Assesses an agent's calls, and updates its status.
    pub(super) fn review(&self, agent: &Agent) {
        let mut all = self.known.lock();
        let known = AgentHealth::of(&mut all, agent);
        let before = known.assessed.clone();
        self.assess(agent, known);
        let is_changed = known.assessed != before;
        let change = is_changed.then(|| self.update_status(agent, known, Lineage::default()));
        drop(all);
        self.notify(change.flatten());
    }

    /// Stores the decider's assessment, and publishes its ejections. If the decider fails, they stay.
    pub(super) fn assess(&self, agent: &Agent, known: &mut AgentHealth) {
        let now_ms = self.clock.now_ms();
        known
            .outcomes
            .keep_between(now_ms.saturating_sub(WINDOW_MS), now_ms);
        let assessment = match self.ask_decider(known, now_ms) {
            Ok(assessment) => assessment,
            Err(error) => {
                return tracing::error!(code = error.code(), %error, "the health decider failed");
            }
        };
        let (verdict, failing, ejections) = match assessment {
            Some(it) => (it.verdict, it.failing, it.ejections),
            None => Default::default(),
        };
        if let Some(reason) = failing.as_ref().filter(|_| !self.has_failing_calls(agent)) {
            tracing::warn!(agent = agent.name, reason, "an agent's calls fail");
        }
        known.assessed = verdict.map(|verdict| (from_wit(verdict.status), verdict.reason));
        match failing {
            Some(reason) => self.failing.lock().insert(agent.number(), reason),
            None => self.failing.lock().remove(&agent.number()),
        };
        let entry = |wit::Ejection {
                         caller,
                         until_ms,
                         pause_ms,
                     }| {
            let caller = match caller {
                Some(index) => known.outcomes.callers.get(index as usize)?,
                None => EVERYONE,
            };
            Some((caller.to_owned(), Ejection { until_ms, pause_ms }))
        };
        let entries: BTreeMap<_, _> = ejections.into_iter().filter_map(entry).collect();
        self.steering.update(|table| {
            if entries.is_empty() {
                table.ejections.remove(&agent.name).is_some()
            } else {
                table.ejections.insert(agent.name.clone(), entries.clone()) != Some(entries)
            }
        });
    }

    /// Returns `None` if the calls cannot change anything, as for most agents.
    fn ask_decider(
        &self,
        known: &mut AgentHealth,
        now_ms: u64,
    ) -> Result<Option<Assessment>, kgents_engine::Error> {
        let (status, reason) = known
            .verdict
            .as_ref()
            .map_or((Status::Unknown, ""), |it| (it.0, &it.1));
        let outcomes = &known.outcomes;
        let is_failed = status == Status::Failed;
        if outcomes.calls.is_empty() || !(is_failed || outcomes.has_faults()) {
            return Ok(None);
        }
        let probed = wit::Verdict {
            status: match status {
                Status::Unknown => wit::Status::Unknown,
                Status::Healthy => wit::Status::Healthy,
                Status::Degraded => wit::Status::Degraded,
                Status::Failed => wit::Status::Failed,
            },
            reason: reason.to_owned(),
        };
        self.decider.assess(
            &probed,
            known.probes.make_contiguous(),
            &outcomes.calls,
            now_ms,
        )
    }
}
