//! Metrics that are read from the history, the route cache and the trainer at each scrape.

mod history;
mod routing;

pub use history::HistoryMetrics;
pub use routing::RoutingMetrics;
