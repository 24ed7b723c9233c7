//! The `/v1/` routes of the admin listener: resources, pods and gateway tokens for the
//! controller, and logins for Kubernetes users.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::{Method, Request, Response};
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use kgents_client::sync::{self, AdminTrust, Inventory, Login, LoginRequest, Token};
use kgents_config::kubernetes::Kubernetes;
use kgents_identity::Grant;
use kgents_identity::kubernetes::user_id;
use kgents_kubernetes_api::{Client, injection, login};
use kgents_listener::http_handler::{self, Body};
use kgents_ports::blocking;

use kgents_reflex_host::cluster::ClusterActions;
use kgents_types::caller::{self, CallerId, KUBERNETES_PREFIX, PrincipalKind};
use kgents_types::{Failure, FailureKind, error_chain};
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::{Semaphore, watch};

use crate::actions::Actions;
use crate::keys::Keys;
use crate::pods::Pods;
use crate::resources::{Folder, Resources};
use crate::services::Services;

/// A user keeps access for this long after losing it in Kubernetes.
const LOGIN_TTL: Duration = Duration::from_secs(3600);
/// Logins need no token and each calls the API server, so few run at once.
const LOGINS_AT_ONCE: usize = 4;
const LOGIN_BYTES_MAX: usize = 1024;
const BODY_TIMEOUT: Duration = Duration::from_secs(20);
/// How often SpinApps are probed, and the state of reflexes is reported.
const PROBE_EVERY: Duration = Duration::from_secs(5);
/// How soon after their expiry pods are dropped.
const EXPIRE_EVERY: Duration = Duration::from_secs(1);

/// The nucleus's connection to its cluster.
pub struct Cluster {
    resources: Arc<Mutex<Resources>>,
    pods: Arc<Pods>,
    services: Arc<Services>,
    client: Client,
    settings: Kubernetes,
    keys: Keys,
    gateway_only: bool,
    logins: Semaphore,
    started_ms: u64,
}

impl Cluster {
    /// Copies the stored resources into `folder`, for a backup. Blocks.
    ///
    /// # Errors
    /// When the copy cannot be written.
    pub fn copy_resources_into(&self, folder: &Path) -> Result<(), crate::store::Error> {
        self.resources.lock().stored.store.copy_into(folder)
    }

    /// Connects to the API server and loads its token keys. An unreachable server is not an error.
    ///
    /// # Errors
    /// When the process has no credentials for a cluster.
    pub async fn connect(
        services: Arc<Services>,
        resources: Resources,
        settings: Kubernetes,
        state: &kgents_storage_backend::State,
        gateway_only: bool,
    ) -> Result<Self, kgents_kubernetes_api::Error> {
        let client = kgents_kubernetes_api::connect(None).await?;
        let keys = Keys {
            documents: state.documents(),
        };
        if !keys.restore(&services)
            && let Err(error) = keys.refresh(&client, &services).await
        {
            tracing::warn!(why = error_chain(&error), "pods cannot authenticate yet");
        }
        Ok(Self {
            resources: Arc::new(Mutex::new(resources)),
            pods: Arc::new(Pods::open(
                Arc::clone(&services),
                settings.clone(),
                state.data_dir(),
            )),
            started_ms: services.clock.now_ms(),
            services,
            client,
            settings,
            keys,
            gateway_only,
            logins: Semaphore::new(LOGINS_AT_ONCE),
        })
    }

    /// Returns the executor for the Kubernetes actions of reflexes.
    pub fn actions(&self) -> Arc<dyn ClusterActions> {
        Arc::new(Actions::new(self.client.clone()))
    }

    /// Changes what the mesh folder contributes. Blocks.
    pub fn update_folder(&self, update: impl FnOnce(&mut Folder)) {
        self.resources.lock().update_folder(update);
    }

    /// Waits up to 10 s for the controller, if the pods that the last process knew have expired.
    /// The admin listener must be serving.
    pub async fn wait_for_pods(&self) {
        self.pods.wait().await;
    }

    /// Publishes what sidecars and the controller verify the nucleus with, until the future is dropped.
    pub async fn publish_keys(&self, mesh_key: &str, admin: watch::Receiver<Option<AdminTrust>>) {
        let namespace = self.settings.namespace.get();
        injection::publish_keys(&self.client, namespace, mesh_key, admin, |error| {
            tracing::warn!(
                error.message,
                "cannot publish the mesh key for injected sidecars and the controller"
            );
        })
        .await;
    }

    /// Refreshes the token keys, probes SpinApps and expires pods until the future is dropped.
    pub async fn run(&self) {
        let clock = &self.services.clock;
        let probe = async {
            loop {
                let resources = Arc::clone(&self.resources);
                let _ = tokio::task::spawn_blocking(move || {
                    let offloaded = resources.lock().offloaded();
                    offloaded.iter().for_each(|reflex| reflex.probe());
                })
                .await;
                clock.sleep(PROBE_EVERY).await;
            }
        };
        let expire = async {
            loop {
                clock.sleep(EXPIRE_EVERY).await;
                let pods = Arc::clone(&self.pods);
                let _ = tokio::task::spawn_blocking(move || pods.refresh()).await;
            }
        };
        tokio::join!(
            self.keys.refresh_loop(&self.client, &self.services),
            probe,
            expire
        );
    }

    /// Answers a request for a path below `/v1/`.
    pub async fn answer(&self, request: Request<Incoming>) -> Response<Body> {
        match self.route(request).await {
            Ok(value) => http_handler::json(&value),
            Err(failure) => http_handler::refused(&failure),
        }
    }

    async fn route(&self, request: Request<Incoming>) -> Result<Value, Failure> {
        let (head, body) = request.into_parts();
        if (&head.method, head.uri.path()) == (&Method::POST, sync::LOGIN_PATH) {
            return Ok(json!(self.login(read(body, LOGIN_BYTES_MAX).await?).await?));
        }
        self.admit_controller(&head.headers)?;
        let resources = Arc::clone(&self.resources);
        let pods = Arc::clone(&self.pods);
        match (&head.method, head.uri.path()) {
            (&Method::GET, sync::RESOURCES_PATH) => {
                let since = head.uri.query().and_then(|all| all.strip_prefix("since="));
                let since = since.map(str::to_owned);
                let key_id = self.services.authority.key_id().to_owned();
                let period = self.now_ms() / 1000 / PROBE_EVERY.as_secs();
                let started_ms = self.started_ms;
                blocking(move || {
                    let mut resources = resources.lock();
                    let version = format!("{started_ms}-{}-{period}", resources.version());
                    let is_known = since.as_ref() == Some(&version);
                    Ok(json!(Inventory {
                        resources: (!is_known).then(|| resources.observe()),
                        version,
                        key_id,
                    }))
                })
                .await
            }
            (&Method::POST, sync::RESOURCES_PATH) => {
                let changes = read(body, sync::BODY_BYTES_MAX).await?;
                blocking(move || {
                    let applied = resources.lock().apply(changes);
                    pods.refresh();
                    applied
                        .map(|()| json!({}))
                        .map_err(|error| Failure::new(FailureKind::Unavailable, error.to_string()))
                })
                .await
            }
            (&Method::POST, sync::PODS_PATH) => {
                let cards = read(body, sync::BODY_BYTES_MAX).await?;
                blocking(move || {
                    pods.confirm(cards);
                    Ok(json!({}))
                })
                .await
            }
            (&Method::POST, sync::GATEWAY_TOKEN_PATH) => {
                let ttl = kgents_identity::TTL_MAX;
                Ok(json!(self.issue_to_gateway("spinkube", ttl)?))
            }
            _ => Err(Failure::new(FailureKind::UnknownMethod, "no such route")),
        }
    }

    fn admit_controller(&self, headers: &http::HeaderMap) -> Result<(), Failure> {
        let token = kgents_codecs::ingress::bearer(headers);
        let identity = &self.services.identity;
        let principal = identity.identify(token.as_deref(), self.now_ms())?;
        let controller = format!("{}.{}", self.settings.controller, self.settings.namespace);
        if principal.kind() == PrincipalKind::Agent && principal.entity() == controller {
            return Ok(());
        }
        let message = format!(
            "`{}` is not the controller, `{controller}`",
            principal.display_name()
        );
        Err(Failure::new(FailureKind::Denied, message))
    }

    async fn login(&self, request: LoginRequest) -> Result<Login, Failure> {
        let _permit = self.logins.acquire().await;
        let namespace = self.settings.namespace.get();
        let user = login::finish(&self.client, &request.secret, namespace, self.now_ms()).await;
        let user = user.map_err(|error| Failure::new(FailureKind::Unavailable, error.message))?;
        let user = user.ok_or_else(|| {
            let message = "the login request does not exist, was used, or is too old";
            Failure::new(FailureKind::Unauthenticated, message)
        })?;
        tracing::info!(user = user.name, user.is_admin, "login");
        let groups = user
            .groups
            .iter()
            .map(|group| format!("{KUBERNETES_PREFIX}{group}"));
        let groups = groups.chain(user.is_admin.then(|| login::ADMINS.to_owned()));
        let gateway = self
            .gateway_only
            .then(|| self.issue_to_gateway("cli", LOGIN_TTL));
        let trust_domain = self.services.authority.trust_domain();
        let id = user_id(trust_domain, &user.name).map_err(invalid_subject)?;
        Ok(Login {
            user: self.issue(id, groups.collect(), LOGIN_TTL)?,
            gateway: gateway.transpose()?.map(|issued| issued.token),
            trust_domain: trust_domain.to_owned(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
        })
    }

    fn issue_to_gateway(&self, name: &str, ttl: Duration) -> Result<Token, Failure> {
        let trust_domain = self.services.authority.trust_domain();
        let id =
            CallerId::new(trust_domain, PrincipalKind::Gateway, name).map_err(invalid_subject)?;
        self.issue(id, Vec::new(), ttl)
    }

    fn issue(
        &self,
        subject: CallerId,
        groups: Vec<String>,
        ttl: Duration,
    ) -> Result<Token, Failure> {
        let authority = &self.services.authority;
        let grant = Grant {
            subject,
            audience: authority.trust_domain().to_owned(),
            ttl,
        };
        let now_ms = self.now_ms();
        let token = authority.issue_in_groups(&grant, groups, now_ms);
        Ok(Token {
            token: token.map_err(|error| Failure::new(FailureKind::Refused, error.to_string()))?,
            subject: grant.subject.into(),
            expires_ms: now_ms.saturating_add(ttl.as_secs().saturating_mul(1000)),
        })
    }

    fn now_ms(&self) -> u64 {
        self.services.clock.now_ms()
    }
}

fn invalid_subject(error: caller::Error) -> Failure {
    Failure::new(FailureKind::Refused, error.to_string())
}

async fn read<T: DeserializeOwned>(body: Incoming, bytes_max: usize) -> Result<T, Failure> {
    let malformed = |why: &dyn std::fmt::Display| {
        Failure::new(
            FailureKind::Malformed,
            format!("invalid request body: {why}"),
        )
    };
    let body = tokio::time::timeout(BODY_TIMEOUT, Limited::new(body, bytes_max).collect()).await;
    let body = body.map_err(|error| malformed(&error))?;
    let body = body.map_err(|error| malformed(&error))?;
    serde_json::from_slice(&body.to_bytes()).map_err(|error| malformed(&error))
}
