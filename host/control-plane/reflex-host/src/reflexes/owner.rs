//! The owner of a reflex, which determines when it runs and which agents it may affect.

use kgents_directory::Agent;
use serde::{Deserialize, Serialize};

/// The place where a reflex was declared. All variants except [`Owner::Tenant`] are the operator.
///
/// It is sent to sidecars in postcard encoding, so new variants must be added at the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Owner {
    /// The mesh folder, or the mesh itself. Such a reflex may deny without a policy.
    Folder,
    /// An application in `reflexes.elsewhere`.
    Application,
    /// The mesh's own Kubernetes namespace.
    MeshNamespace,
    /// A tenant's Kubernetes namespace.
    Tenant(String),
}

impl Owner {
    /// The tenant's namespace; `None` for the operator, which therefore sorts first.
    pub fn tenant(&self) -> Option<&str> {
        match self {
            Self::Tenant(namespace) => Some(namespace),
            Self::Folder | Self::Application | Self::MeshNamespace => None,
        }
    }

    /// Whether its reflexes can act on this agent at all. Policies decide the rest.
    pub(super) fn governs(&self, agent: &Agent) -> bool {
        self.tenant()
            .is_none_or(|tenant| agent.origin.namespace() == Some(tenant))
    }
}
