//! The settings that the embedding program chooses.

use kgents_ports::clock::{Clock, SystemClock};
use std::sync::Arc;

/// The settings of a mesh that are not in its mesh folder.
#[derive(Clone)]
pub struct Options {
    /// The source of time and timers. The default is the system's clock.
    pub clock: Arc<dyn Clock>,
    /// Whether the listener serves only gateways.
    pub gateway_only: bool,
    /// Whether to install the trace exporter that the `OTEL_*` variables configure. It is global to
    /// the process, so enable it for at most one mesh.
    pub export_traces: bool,
    /// The database that holds the state. Without one, the data folder holds it or names a database.
    pub database: Option<kgents_storage_backend::postgres::Settings>,
    /// The address at which other replicas reach this one. The default is that of its listener, or
    /// else the one from which it reaches the database.
    pub advertise: Option<std::net::IpAddr>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            gateway_only: false,
            export_traces: false,
            database: None,
            advertise: None,
        }
    }
}
