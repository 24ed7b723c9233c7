//! `federation` in mesh.yaml.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::values::{Address, Label, Span};

/// The next port after those of sidecars.
const PORT: u16 = 8425;
/// Ten gossip rounds, so that a few lost rounds do not matter.
const STALE_AFTER: Duration = Duration::from_secs(10);
/// Longer than a typical outage takes to fix.
const EXPIRE_AFTER: Duration = Duration::from_secs(24 * 3600);

/// The connection to other clusters. Each needs its own `cluster` and `trust_domain`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct Federation {
    /// The IP address and port that other clusters connect to.
    pub listen: Address,
    /// The `HOST:PORT` at which they reach it; by default `listen`.
    pub advertise: Option<String>,
    /// A file with a token of `kgents federation invite`. It is used until it has worked once.
    pub join_file: Option<String>,
    /// The cluster that authorizes and records the API's registrations of agents in the other
    /// clusters with this setting. An agent stays in the cluster where it is added.
    pub primary: Option<Label>,
    /// The agents of a cluster that has not answered for this long are stale, and after twice as
    /// long unavailable; at least `1s`.
    pub stale_after: Span,
    /// After this long they are removed, until the cluster answers again.
    pub expire_after: Span,
}

impl Default for Federation {
    fn default() -> Self {
        Self {
            listen: Address::of(SocketAddr::from((Ipv4Addr::LOCALHOST, PORT))),
            advertise: None,
            join_file: None,
            primary: None,
            stale_after: Span::of(STALE_AFTER),
            expire_after: Span::of(EXPIRE_AFTER),
        }
    }
}
