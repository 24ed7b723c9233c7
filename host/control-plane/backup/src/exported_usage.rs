//! Sums the usage in audit exports that a backup lacks.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};
use std::path::Path;
use std::sync::Arc;

use kgents_audit::event::read_timestamp;
use kgents_audit::{ActionType, AgentAuditEvent, FsDisk, Position, Record};
use kgents_records::journal::{Spender, Spending};
use kgents_types::caller::PrincipalKind;

/// Exported usage is summed over such periods. Each window begins with one, in every time zone.
const PERIOD_MS: u64 = 15 * 60 * 1000;

/// The records of a trail from an index on, up to the first damage. The comparison of the trails
/// warns of that.
pub(crate) fn records(data_dir: &Path, from: u64) -> impl Iterator<Item = (Position, Record)> {
    let disk = Arc::new(FsDisk::read_only(&data_dir.join("audit")));
    let trail = kgents_audit::replay(disk, Position::at(from)).ok();
    trail.into_iter().flatten().map_while(Result::ok)
}

/// The usage in exported events that a backup lacks.
#[derive(Debug, Default)]
pub(crate) struct ExportedUsage {
    /// The backup has the events before this time, except those of `running`.
    since_ms: u64,
    /// The calls that were running at the backup.
    running: HashSet<String>,
    /// The hashes of the later events that are counted, here or in the backup.
    counted: HashSet<u64>,
    hasher: RandomState,
    /// The tokens of model calls, by the event of the agent's call that they were made for.
    model_tokens: HashMap<String, u64>,
    /// Tokens and cost in millionths, by the start of their period.
    sums: BTreeMap<(u64, Spender), (u64, u64)>,
}

impl ExportedUsage {
    /// Prepares for the events that follow the extracted `backup`, which has those before `since_ms`.
    pub fn after(backup: &Path, since_ms: u64) -> Self {
        let mut usage = Self {
            since_ms,
            ..Self::default()
        };
        for (_, record) in records(backup, 0) {
            let Record::Outcome(outcome) = &record else {
                usage.running.insert(record.event().to_owned());
                continue;
            };
            usage.running.remove(record.event());
            if read_timestamp(&outcome.event.spec.timestamp) >= Some(since_ms) {
                usage.counted.insert(usage.hasher.hash_one(record.event()));
            }
        }
        usage
    }

    /// Counts an event of the mesh's own cluster, unless it is counted already. A sidecar's own events
    /// do not count, since the nucleus records its reports.
    pub fn add(&mut self, event: &AgentAuditEvent, at_ms: u64) {
        let name = event.metadata.name.as_str();
        let spec = &event.spec;
        let inference = spec.processing.inference.as_ref();
        let cost_micros = inference.and_then(|call| call.cost_micros).unwrap_or(0);
        let of_call = spec.processing.tokens.map(|tokens| (tokens, cost_micros));
        let reported = reported_usage(event);
        let Some((mut tokens, cost_micros)) = reported.or(of_call) else {
            return;
        };
        if event.metadata.recorded_by.is_some()
            || (at_ms < self.since_ms && !self.running.contains(name))
            || !self.counted.insert(self.hasher.hash_one(name))
        {
            return;
        }
        let chain = event.metadata.chain.as_deref();
        let origin = chain.and_then(|chain| chain.on_behalf_of.as_ref());
        // An agent's report includes its model calls, which a user has paid for already.
        let first = origin.unwrap_or(&spec.agent).id();
        if first.is_some_and(|caller| caller.kind() == PrincipalKind::User) {
            let known_as = event.metadata.caller_event.as_deref().unwrap_or(name);
            tokens = tokens.saturating_sub(self.model_tokens.remove(known_as).unwrap_or(0));
            if let Some(parent) = inference.and(chain).and_then(|chain| chain.parent.clone()) {
                let sum = self.model_tokens.entry(parent).or_default();
                *sum = sum.saturating_add(tokens);
            }
        }
        let spender = Spender {
            caller: spec.agent.svid.to_string(),
            origin: origin.map(|origin| origin.svid.to_string()),
            sidecar: reported
                .and(spec.action.target.strip_prefix("sidecar:"))
                .map(str::to_owned),
        };
        let sum = self
            .sums
            .entry((at_ms - at_ms % PERIOD_MS, spender))
            .or_default();
        *sum = (
            sum.0.saturating_add(tokens),
            sum.1.saturating_add(cost_micros),
        );
    }

    /// All its tokens.
    pub fn tokens(&self) -> u64 {
        let tokens = self.sums.values().map(|(tokens, _)| *tokens);
        tokens.fold(0, u64::saturating_add)
    }

    /// The sums, oldest first.
    pub fn spending(&self) -> impl Iterator<Item = Spending> {
        self.sums
            .iter()
            .map(|((at_ms, spender), (tokens, cost_micros))| Spending {
                at_ms: *at_ms,
                spender: spender.clone(),
                tokens: *tokens,
                cost_micros: *cost_micros,
            })
    }
}

/// The tokens and the cost in the event of a lease. A sidecar's has them as `spent N, returned M`,
/// and another cluster's as `spent N tokens and a cost of C`.
fn reported_usage(event: &AgentAuditEvent) -> Option<(u64, u64)> {
    let action = &event.spec.action;
    let operation = action
        .operation
        .as_deref()
        .filter(|_| action.kind == ActionType::Lease)?;
    let spent = |entry: &str| {
        entry
            .strip_prefix("spent ")?
            .split([',', ' '])
            .next()?
            .parse()
            .ok()
    };
    let tokens = operation
        .split("; ")
        .filter_map(spent)
        .reduce(u64::saturating_add)?;
    let cost = operation
        .split_once(" a cost of ")
        .and_then(|(_, cost)| cost.parse::<f64>().ok());
    Some((tokens, (cost.unwrap_or(0.0) * 1e6).round() as u64))
}
