//! Finds the model calls in the audit trail that lacked a price, for the alert `UsageUnpriced`.
//!
//! The trail also has the calls of standbys, and those from before a restart. What they lacked is
//! compared with the current mesh.yaml, so the alert ends as soon as the mesh runs with the price.

use std::collections::BTreeMap;

use kgents_audit::AgentAuditEvent;
use kgents_audit::event::read_timestamp;
use kgents_inference::Gateway;

/// How long a call counts. Usage that has stopped needs no price.
const RECENT_MS: u64 = 24 * 3_600_000;
/// Callers choose the names of models, so only the latest gaps are kept.
const GAPS_MAX: usize = 256;

/// A price that a call lacked.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Gap {
    provider: String,
    model: String,
    /// As in the event's `unpriced`; `None` if the model had no prices at all.
    name: Option<String>,
}

/// The prices that calls have lacked, each with the time of its latest call.
#[derive(Default)]
pub(crate) struct Unpriced(BTreeMap<Gap, u64>);

impl Unpriced {
    /// Takes an event of the audit trail.
    pub fn add(&mut self, event: &AgentAuditEvent) {
        let Some(call) = &event.spec.processing.inference else {
            return;
        };
        // No sidecar calls a provider, so such a record of one proves nothing.
        let provider = call.provider.as_ref();
        let Some(provider) = provider.filter(|_| event.metadata.recorded_by.is_none()) else {
            return;
        };
        let has_tokens = call.input_tokens.max(call.output_tokens) > Some(0);
        let whole = (has_tokens && call.cost_micros.is_none()).then_some(None);
        for name in call.unpriced.iter().cloned().map(Some).chain(whole) {
            let gap = Gap {
                provider: provider.clone(),
                model: call.model.clone(),
                name,
            };
            let at_ms = read_timestamp(&event.spec.timestamp).unwrap_or(0);
            self.0.insert(gap, at_ms);
            if self.0.len() > GAPS_MAX {
                let oldest = self.0.iter().min_by_key(|(_, at_ms)| **at_ms);
                if let Some(oldest) = oldest.map(|(gap, _)| gap.clone()) {
                    self.0.remove(&oldest);
                }
            }
        }
    }

    /// Describes the recent gaps that mesh.yaml still has. A mesh without any price or cost limit
    /// counts no money, and lacks nothing.
    pub fn missing(&self, models: &Gateway, has_cost_limit: bool, now_ms: u64) -> Vec<String> {
        if !has_cost_limit && !models.has_prices() {
            return Vec::new();
        }
        let gaps = self.0.iter();
        gaps.filter(|(_, at_ms)| now_ms.saturating_sub(**at_ms) < RECENT_MS)
            .map(|(gap, _)| gap)
            .filter(|gap| models.lacks_price(&gap.provider, &gap.model, gap.name.as_deref()))
            .map(|gap| {
                let name = gap.name.as_deref().unwrap_or("all tokens");
                format!("{name} of {} at {}", gap.model, gap.provider)
            })
            .collect()
    }
}
