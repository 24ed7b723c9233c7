//! Metrics of model calls, by caller, model and provider.

use std::collections::HashSet;
use std::sync::atomic::AtomicU64;

use kgents_exchange::Interaction;
use kgents_ports::ownership::caller;
use parking_lot::Mutex;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::Registry;

/// The most combinations of caller, model and provider that get series of their own.
const SPENDERS_MAX: usize = 1000;
/// The caller and model of further combinations.
const OTHERS: &str = "(others)";

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Spender {
    caller: String,
    model: String,
    provider: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Tokens {
    kind: &'static str,
    #[prometheus(flatten)]
    spender: Spender,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Calls {
    outcome: &'static str,
    #[prometheus(flatten)]
    spender: Spender,
}

pub(crate) struct Metrics {
    spenders: Mutex<HashSet<Spender>>,
    calls: Family<Calls, Counter>,
    tokens: Family<Tokens, Counter>,
    cost: Family<Spender, Counter<f64, AtomicU64>>,
    first_token: Family<[(&'static str, String); 2], Histogram>,
    ejections: Family<[(&'static str, String); 1], Counter>,
}

impl Metrics {
    pub fn new(registry: &mut Registry) -> Self {
        let metrics = Self {
            spenders: Mutex::default(),
            calls: Family::default(),
            tokens: Family::default(),
            cost: Family::default(),
            first_token: Family::new_with_constructor(|| {
                Histogram::new(exponential_buckets(0.025, 2.0, 13))
            }),
            ejections: Family::default(),
        };
        let m = &metrics;
        registry.register(
            "kgents_model_calls",
            "Model calls that were sent to a provider, by outcome: ALLOWED or FAILED",
            m.calls.clone(),
        );
        registry.register(
            "kgents_model_tokens",
            "Tokens charged for model calls, by kind: input (not cached), cached_input or \
             output",
            m.tokens.clone(),
        );
        registry.register(
            "kgents_model_cost",
            "Money charged for model calls, in the currency of the prices",
            m.cost.clone(),
        );
        registry.register(
            "kgents_model_first_token_seconds",
            "Time from a streamed request's arrival to its first token",
            m.first_token.clone(),
        );
        registry.register(
            "kgents_provider_ejections",
            "Times that a provider's faults ejected one of its models, for one caller or for all",
            m.ejections.clone(),
        );
        metrics
    }

    /// Counts a call that has ended, from the facts of its audit event.
    pub fn count(&self, interaction: &Interaction, has_succeeded: bool) {
        let context = interaction.context();
        let (Some(call), Some(principal)) =
            (&context.processing.inference, &context.caller.principal)
        else {
            return;
        };
        let Some(provider) = call.provider.clone() else {
            return;
        };
        let [input, cached, output] = [
            call.input_tokens,
            call.cached_input_tokens,
            call.output_tokens,
        ]
        .map(|tokens| tokens.unwrap_or(0));
        let spender = Spender {
            caller: label(&caller(principal)),
            model: label(&call.model),
            provider,
        };
        let spender = self.bounded(spender, has_succeeded || call.first_token_ms.is_some());
        let outcome = if has_succeeded { "ALLOWED" } else { "FAILED" };
        self.calls
            .get_or_create(&Calls {
                outcome,
                spender: spender.clone(),
            })
            .inc();
        for (kind, tokens) in [
            ("input", input.saturating_sub(cached)),
            ("cached_input", cached),
            ("output", output),
        ] {
            self.tokens
                .get_or_create(&Tokens {
                    kind,
                    spender: spender.clone(),
                })
                .inc_by(tokens);
        }
        if let Some(micros) = call.cost_micros {
            self.cost
                .get_or_create(&spender)
                .inc_by(micros as f64 / 1e6);
        }
        if let Some(ms) = call.first_token_ms {
            let labels = [("model", spender.model), ("provider", spender.provider)];
            self.first_token
                .get_or_create(&labels)
                .observe(ms as f64 / 1000.0);
        }
    }

    pub fn count_ejection(&self, provider: &str) {
        self.ejections
            .get_or_create(&[("provider", provider.to_owned())])
            .inc();
    }

    /// Bounds the labels. Only a call that a model answered may add some, since any text can match
    /// a provider's patterns.
    fn bounded(&self, spender: Spender, is_answered: bool) -> Spender {
        let mut known = self.spenders.lock();
        if known.contains(&spender)
            || (is_answered && known.len() < SPENDERS_MAX && known.insert(spender.clone()))
        {
            return spender;
        }
        Spender {
            caller: OTHERS.to_owned(),
            model: OTHERS.to_owned(),
            ..spender
        }
    }
}

/// Replaces the characters that would end a label's value, which the encoder does not escape.
fn label(text: &str) -> String {
    text.replace(['"', '\\', '\n'], "_")
}
