//! The controller's settings.

use std::path::PathBuf;

use crate::tenancy::MeshLocation;

/// What the controller is started with.
#[derive(Clone)]
pub struct Settings {
    /// The mesh's namespace.
    pub namespace: String,
    /// The cluster's DNS domain.
    pub domain: String,
    /// The URL of the nucleus's admin listener.
    pub nucleus: String,
    /// A ServiceAccount token for the mesh. It is read for each request, since it is rotated.
    pub token_file: PathBuf,
    /// This replica's name in the Lease.
    pub identity: String,
    /// A folder for compiled reflexes; it may be lost.
    pub cache_dir: PathBuf,
    /// The ConfigMap with the SpinKube settings; `None` where SpinKube is not used.
    pub spinkube: Option<String>,
    /// The HTTP adapters of reflex applications.
    pub adapters: kgents_reflex_compiler::spin::HttpAdapters,
}

impl Settings {
    pub(crate) fn mesh(&self) -> MeshLocation<'_> {
        MeshLocation {
            namespace: &self.namespace,
            domain: &self.domain,
        }
    }
}
