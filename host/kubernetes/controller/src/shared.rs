//! The state that the controller's loops share during one term as the leader.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use kgents_client::sync::{Desired, Key, Observed};
use kgents_kubernetes_api::{CONTROLLER, Client, Error, request};
use kube::Api;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams};
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::{Notify, watch};

use crate::cache::Cache;
use crate::nucleus::Nucleus;
use crate::problems::Problems;
use crate::settings::Settings;

/// Changes that come together, like those of one `kubectl apply`, are handled together.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// The nucleus's side.
#[derive(Clone, Default)]
pub(crate) struct Mesh {
    /// `None` until the nucleus has answered.
    pub resources: Option<Arc<BTreeMap<Key, Observed>>>,
    pub key_id: String,
    /// Why the last request failed.
    pub failure: Option<String>,
}

pub(crate) struct Shared {
    pub client: Client,
    pub settings: Settings,
    pub problems: Arc<Problems>,
    pub cache: Mutex<Cache>,
    pub mesh: Mutex<Mesh>,
    /// Reflexes that are compiled, or failed to, and that the nucleus may not have yet.
    pub built: Mutex<BTreeMap<Key, Desired>>,
    /// Wakes only the loop `pods`, since slices change far more often than anything else.
    pub slices_changed: Notify,
    /// Whether the nucleus may be a new process, which lacks the pods.
    pub needs_pods: AtomicBool,
    /// `None` until the nucleus has published how to verify it.
    nucleus: watch::Sender<Option<kgents_client::Client>>,
    changed: watch::Sender<()>,
}

/// Wakes one loop.
pub(crate) struct Changes(watch::Receiver<()>);

impl Changes {
    /// Waits for a change of the shared state, or at most this long.
    pub async fn wait(&mut self, longest: Duration) {
        if tokio::time::timeout(longest, self.0.changed())
            .await
            .is_ok()
        {
            tokio::time::sleep(DEBOUNCE).await;
            self.0.mark_unchanged();
        }
    }
}

/// Runs a pass over all objects, then sleeps twice as long as the pass took, so that a stream of
/// changes to thousands of objects does not keep a core busy.
pub(crate) async fn paced<T>(pass: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = pass();
    tokio::time::sleep(began.elapsed() * 2).await;
    result
}

impl Shared {
    pub fn new(client: Client, settings: Settings, problems: Arc<Problems>) -> Self {
        Self {
            nucleus: watch::Sender::default(),
            client,
            settings,
            problems,
            cache: Mutex::default(),
            mesh: Mutex::default(),
            built: Mutex::default(),
            slices_changed: Notify::new(),
            needs_pods: AtomicBool::new(false),
            changed: watch::Sender::new(()),
        }
    }

    pub fn changes(&self) -> Changes {
        Changes(self.changed.subscribe())
    }

    pub fn notify(&self) {
        self.changed.send_replace(());
    }

    /// Resends pod addresses; a new leader needs them to serve.
    pub fn resend_pods(&self) {
        self.needs_pods.store(true, Ordering::Relaxed);
        self.slices_changed.notify_one();
    }

    pub fn set_nucleus(&self, client: kgents_client::Client) {
        self.nucleus.send_replace(Some(client));
    }

    /// Resolves once there is a client of the nucleus.
    pub async fn nucleus_known(&self) {
        let _ = self.nucleus.subscribe().wait_for(Option::is_some).await;
    }

    /// A client of the nucleus with the current token.
    pub fn nucleus(&self) -> Result<Nucleus, Error> {
        let client = self.nucleus.borrow().clone().ok_or_else(|| Error {
            reason: MESH_UNAVAILABLE,
            message:
                "cannot verify the nucleus without its keys in the ConfigMap `kgents-sidecar`; \
                      check that the nucleus runs, and that the controller may watch that ConfigMap"
                    .to_owned(),
        })?;
        let file = &self.settings.token_file;
        let token = std::fs::read_to_string(file).map_err(|error| Error {
            reason: MESH_UNAVAILABLE,
            message: format!("cannot read the token `{}`: {error}", file.display()),
        })?;
        let token = Some(token.trim().to_owned());
        Ok(Nucleus(client.with_token(token)))
    }

    pub fn api(&self, resource: &ApiResource, namespace: &str) -> Api<DynamicObject> {
        Api::namespaced_with(self.client.clone(), namespace, resource)
    }

    /// Creates or updates an object by server-side apply.
    pub async fn apply(
        &self,
        resource: &ApiResource,
        namespace: &str,
        object: &Value,
    ) -> Result<DynamicObject, Error> {
        let name = object.pointer("/metadata/name").and_then(Value::as_str);
        let name = name.unwrap_or_default();
        let what = format!("apply the {} {namespace}/{name}", resource.kind);
        tracing::debug!(kind = resource.kind, namespace, name, "applying an object");
        let api = self.api(resource, namespace);
        let parameters = PatchParams::apply(CONTROLLER);
        request(
            &what,
            api.patch(name, &parameters.force(), &Patch::Apply(object)),
        )
        .await
    }

    /// Deletes an object, if it exists.
    pub async fn delete(
        &self,
        resource: &ApiResource,
        namespace: &str,
        name: &str,
    ) -> Result<(), Error> {
        let what = format!("delete the {} {namespace}/{name}", resource.kind);
        tracing::debug!(kind = resource.kind, namespace, name, "deleting an object");
        let api = self.api(resource, namespace);
        let parameters = Default::default();
        request(&what, api.delete_opt(name, &parameters))
            .await
            .map(drop)
    }
}

pub(crate) const MESH_UNAVAILABLE: &str = "MeshUnavailable";

/// A failed request to the nucleus.
pub(crate) fn unavailable(error: &kgents_client::Error) -> Error {
    Error {
        reason: MESH_UNAVAILABLE,
        message: format!("the nucleus failed: {}", kgents_types::error_chain(error)),
    }
}
