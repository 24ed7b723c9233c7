//! Metrics of the route cache and the trainer, read from their source at each scrape so that
//! they are never stale.

use kgents_learning::{State, Trainer};
use kgents_routing::model::TrainedModel;
use kgents_routing::route_cache::{Counts, RouteCache};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use std::fmt::{Debug, Error, Formatter};
use std::sync::{Arc, Weak};

/// Collects the metrics of the route cache and the active model. It holds weak references, and
/// reports nothing after the mesh has stopped.
pub struct RoutingMetrics {
    decisions: Weak<RouteCache>,
    trainer: Weak<Trainer>,
}

impl RoutingMetrics {
    /// Adds the collector to a metrics registry.
    pub fn register(decisions: &Arc<RouteCache>, trainer: &Arc<Trainer>, registry: &mut Registry) {
        registry.register_collector(Box::new(Self {
            decisions: Arc::downgrade(decisions),
            trainer: Arc::downgrade(trainer),
        }));
    }
}

impl Debug for RoutingMetrics {
    fn fmt(&self, formatter: &mut Formatter<'_>) -> Result<(), Error> {
        formatter.write_str("RoutingMetrics")
    }
}

impl Collector for RoutingMetrics {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let mut page = Scrape(encoder);
        if let Some(decisions) = self.decisions.upgrade() {
            page.route_cache(&decisions.counts())?;
        }
        if let Some(trainer) = self.trainer.upgrade() {
            page.model(trainer.active_model().as_deref())?;
            page.state(trainer.training_status().state)?;
        }
        Ok(())
    }
}

/// Encodes the metrics of one scrape.
struct Scrape<'a>(DescriptorEncoder<'a>);

impl Scrape<'_> {
    fn route_cache(&mut self, counts: &Counts) -> Result<(), Error> {
        self.gauge(
            "kgents_decisions_remembered",
            "Entries in the route cache",
            counts.entries,
        )?;
        self.counters(
            "kgents_decisions_lookups",
            "Route cache lookups, by outcome: hit, shared (a hit in Redis) or miss. A question \
             that takes the slow path counts twice",
            "outcome",
            &[
                ("hit", counts.hits),
                ("shared", counts.shared_hits),
                ("miss", counts.misses),
            ],
        )?;
        self.counter(
            "kgents_decisions_waited",
            "Cache hits that waited for an identical request in flight",
            counts.waited,
        )?;
        self.counter(
            "kgents_decisions_similar",
            "Questions for which the cache had a similar text, whether or not its decision was \
             used",
            counts.similar,
        )?;
        self.counter(
            "kgents_decisions_invalidated",
            "Cached decisions invalidated by a change",
            counts.invalidated,
        )?;
        self.counter(
            "kgents_decisions_shared_failures",
            "Requests to the shared cache (Redis) that failed or timed out",
            counts.shared.failures,
        )?;
        self.counter(
            "kgents_decisions_shared_dropped",
            "Decisions that were not written to the shared cache",
            counts.shared.dropped,
        )
    }

    fn model(&mut self, trained: Option<&TrainedModel>) -> Result<(), Error> {
        let report = trained.map(|trained| &trained.model.report);
        self.gauge(
            "kgents_router_model_number",
            "Sequence number of the active routing model since startup, 0 if there is none",
            trained.map_or(0, |trained| trained.number),
        )?;
        self.gauge(
            "kgents_router_model_routes",
            "Skills that the active routing model knows",
            report.map_or(0, |report| report.routes),
        )?;
        self.gauge(
            "kgents_router_model_lines",
            "Examples that the active routing model was trained on",
            report.map_or(0, |report| report.lines),
        )?;
        let words = report.and_then(|report| report.words.accuracy);
        let sentences = report.and_then(|report| report.sentences.as_ref()?.accuracy);
        let tiers = [("words", words), ("sentences", sentences)];
        let measured = tiers
            .iter()
            .filter_map(|(tier, share)| Some((*tier, (*share)?)));
        self.gauges(
            "kgents_router_model_accuracy",
            "Share of held-out examples routed correctly at the last full training, by tier: \
             words (static encoder) or sentences (sentence encoder)",
            "tier",
            measured,
        )
    }

    fn state(&mut self, now: State) -> Result<(), Error> {
        let states = State::ALL.map(|state| (state.name(), u64::from(state == now)));
        self.gauges(
            "kgents_router_model_state",
            "1 for the current state of training: waiting, learning, learnt, kept (the new \
             model was rejected), too-large or failed",
            "state",
            states.into_iter(),
        )
    }

    fn gauge<N>(&mut self, name: &str, help: &str, value: N) -> Result<(), Error>
    where
        ConstGauge<N>: EncodeMetric,
    {
        let metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Gauge)?;
        ConstGauge::new(value).encode(metric)
    }

    fn counter(&mut self, name: &str, help: &str, value: u64) -> Result<(), Error> {
        let metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Counter)?;
        ConstCounter::new(value).encode(metric)
    }

    fn gauges<'v, N>(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl Iterator<Item = (&'v str, N)>,
    ) -> Result<(), Error>
    where
        ConstGauge<N>: EncodeMetric,
    {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (label_value, value) in values {
            let labels = [(label, label_value)];
            ConstGauge::new(value).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn counters(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: &[(&str, u64)],
    ) -> Result<(), Error> {
        let mut metric = self
            .0
            .encode_descriptor(name, help, None, MetricType::Counter)?;
        for (label_value, value) in values {
            let labels = [(label, *label_value)];
            ConstCounter::new(*value).encode(metric.encode_family(&labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_routing::route_cache::SharedCounts;
    use prometheus_client::encoding::text::encode;

    #[derive(Debug)]
    struct Fixed(Counts);

    impl Collector for Fixed {
        fn encode(&self, encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
            let mut page = Scrape(encoder);
            page.route_cache(&self.0)?;
            page.model(None)?;
            page.state(State::Learning)
        }
    }

    fn page(collector: Box<dyn Collector>) -> String {
        let mut registry = Registry::default();
        registry.register_collector(collector);
        let mut page = String::new();
        encode(&mut page, &registry).unwrap();
        page
    }

    #[test]
    fn counts_and_the_state_are_shown_under_their_names() {
        let counts = Counts {
            entries: 3,
            hits: 5,
            shared_hits: 2,
            misses: 7,
            waited: 1,
            invalidated: 4,
            shared: SharedCounts {
                failures: 6,
                dropped: 8,
            },
            ..Counts::default()
        };
        let page = page(Box::new(Fixed(counts)));
        for line in [
            "kgents_decisions_remembered 3",
            "kgents_decisions_lookups_total{outcome=\"hit\"} 5",
            "kgents_decisions_lookups_total{outcome=\"shared\"} 2",
            "kgents_decisions_lookups_total{outcome=\"miss\"} 7",
            "kgents_decisions_waited_total 1",
            "kgents_decisions_similar_total 0",
            "kgents_decisions_invalidated_total 4",
            "kgents_decisions_shared_failures_total 6",
            "kgents_decisions_shared_dropped_total 8",
            "kgents_router_model_number 0",
            "kgents_router_model_state{state=\"learning\"} 1",
            "kgents_router_model_state{state=\"learnt\"} 0",
        ] {
            assert!(page.lines().any(|known| known == line), "{line} in\n{page}");
        }
    }

    #[test]
    fn unmeasured_accuracy_is_omitted() {
        let page = page(Box::new(Fixed(Counts::default())));
        assert!(!page.contains("accuracy{"), "{page}");
    }

    #[test]
    fn a_stopped_mesh_reports_no_metrics() {
        let page = page(Box::new(RoutingMetrics {
            decisions: Weak::new(),
            trainer: Weak::new(),
        }));
        assert_eq!(page, "# EOF\n");
    }
}
