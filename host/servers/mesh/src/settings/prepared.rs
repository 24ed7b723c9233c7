//! Converts the settings of mesh.yaml that can fail a leader's start, and reads their files.
//!
//! A leader starts from a [`Prepared`], and a standby builds one to learn whether it could lead. So
//! convert each such setting here, and not while the subsystems open.

use std::sync::Arc;

use kgents_config::{Config, MeshFile};
use kgents_identity::IssuerSettings;
use kgents_login::single_sign_on;
use kgents_registry::Encode;
use kgents_sidecar_api::PemFiles;
use kgents_types::error_chain;

use crate::listener::Addresses;
use crate::{Failure, inference, settings};

/// The inputs of a leader's start that need no stored state.
#[derive(Clone)]
pub(crate) struct Prepared {
    /// The settings that the other fields were made from.
    pub mesh: MeshFile,
    pub federation: Option<kgents_federation::Settings>,
    /// The client of `encoder`.
    pub endpoint: Option<Arc<dyn Encode>>,
    pub issuer: Option<IssuerSettings>,
    pub sign_on: Option<single_sign_on::Settings>,
    pub cards: kgents_registry::cards::Settings,
    pub sidecars: kgents_sidecar_api::Settings,
    pub pem_files: PemFiles,
    pub catalog: kgents_inference::Catalog,
}

impl Prepared {
    /// Opens no connection. An error names the setting. Blocks, and needs a Tokio runtime.
    pub fn open(config: &Config, addresses: Addresses) -> anyhow::Result<Self> {
        let mesh = &config.mesh;
        let endpoint = match &mesh.encoder {
            Some(file) => {
                let endpoint = settings::encoder::open_endpoint(file, config.mesh_dir.as_deref())?;
                Some(Arc::new(endpoint) as Arc<dyn Encode>)
            }
            None => None,
        };
        let sidecars = settings::sidecars::settings(config, addresses.listen)?;
        let prepared = Self {
            mesh: mesh.clone(),
            federation: settings::federation::settings(config, addresses.federation)?,
            endpoint,
            issuer: settings::oauth::settings(config, addresses.public)?,
            sign_on: settings::oauth::sign_on(config)?,
            cards: settings::cards::settings(config, addresses.public)?,
            pem_files: settings::sidecars::pem_files(&sidecars)?,
            sidecars,
            catalog: inference::catalog(config)?,
        };
        // These two clients depend on the environment, and their subsystems make their own.
        if let Some(url) = &mesh.audit.archive {
            kgents_admin::retention::check_archive(url)
                .map_err(|error| Failure::new("UP", error_chain(&error)))?;
        }
        if mesh.kubernetes.is_some() {
            tokio::runtime::Handle::current().block_on(kgents_kubernetes_api::connect(None))?;
        }
        Ok(prepared)
    }
}
