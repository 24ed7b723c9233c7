//! The settings that the embedding program chooses.

use kgents_config::MeshFile;
use kgents_config::deciders::DecidersFile;
use kgents_ports::clock::{Clock, SystemClock};
use std::net::SocketAddr;
use std::sync::Arc;

/// The settings of a mesh that are not in its mesh folder.
#[derive(Clone)]
pub struct Options {
    /// The source of time and timers. The default is the system's clock.
    pub clock: Arc<dyn Clock>,
    /// Whether the listener serves only gateways.
    pub gateway_only: bool,
    /// Set if the caller runs the gateway and the deciders for this mesh.
    pub suite: Option<SuiteAddresses>,
    /// Whether to install the trace exporter that the `OTEL_*` variables configure. It is global to
    /// the process, so enable it for at most one mesh.
    pub export_traces: bool,
    /// The database that holds the state. Without one, the data folder holds it or names a database.
    pub database: Option<kgents_storage_backend::postgres::Settings>,
    /// The address at which other replicas reach this one. The default is that of its listener, or
    /// else the one from which it reaches the database.
    pub advertise: Option<std::net::IpAddr>,
    /// Whether the mesh folder replaces an older stored configuration once this replica leads. It
    /// always does in Kubernetes, where a new pod has the current ConfigMap.
    pub adopts_folder: bool,
    /// Whether the mesh takes over a data folder that belongs to another mesh.
    pub adopts_data: bool,
}

/// The addresses of a mesh whose gateway and deciders run as a Spin application. The caller writes
/// `run.json` once the gateway serves.
#[derive(Clone, Copy, Debug)]
pub struct SuiteAddresses {
    /// Where callers reach the gateway.
    pub gateway: SocketAddr,
    /// Where the nucleus listens, instead of at `listen` of mesh.yaml.
    pub nucleus: SocketAddr,
    /// The deciders, unless mesh.yaml names others.
    pub deciders: Option<SocketAddr>,
}

impl Options {
    /// Returns the remote deciders of a mesh: the suite's, or else those of mesh.yaml.
    pub(crate) fn deciders(&self, mesh: &MeshFile) -> anyhow::Result<Option<DecidersFile>> {
        let Some(address) = self.suite.and_then(|suite| suite.deciders) else {
            return Ok(mesh.deciders.clone());
        };
        let url = format!("http://{address}").parse();
        Ok(Some(DecidersFile::All(url?)))
    }
}

impl Default for Options {
    fn default() -> Self {
        Self {
            clock: Arc::new(SystemClock),
            gateway_only: false,
            suite: None,
            export_traces: false,
            database: None,
            advertise: None,
            adopts_folder: false,
            adopts_data: false,
        }
    }
}
