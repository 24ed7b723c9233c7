//! The admin listener: probes and metrics for anyone, and with a token the status pages that
//! `kgents check` reads. Those quote programs' output and upstreams' errors.

use crate::layers::Layers;
use crate::problems::Inspector;
use crate::reflexes::ReflexLoader;
use crate::remote_reflexes::Problems;
use http::{Response, StatusCode};
use kgents_admin::context::{ADMINISTRATOR, AdminContext};
use kgents_authorization::PolicyStore;
use kgents_config::run::ADMIN_READER;
use kgents_directory::without_successor;
use kgents_exchange::Exchange;
use kgents_learning::Trainer;
use kgents_listener::http_handler::{self, Body, HttpHandler};
use kgents_ports::principal::Principal;
use kgents_ports::{Action, Catalog, PolicyRequest, Resource};
use kgents_reflex_host::reflexes::Reflexes;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind};
use prometheus_client::registry::Registry as Metrics;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The pages that hold no error text, and so need only the action `observe`.
const OBSERVED_PAGES: [&str; 3] = ["/federation", "/model", "/sidecars"];
/// The pages for administrators.
const DIAGNOSTIC_PAGES: [&str; 6] = [
    "/failures",
    "/policies",
    "/problems",
    "/reflexes",
    "/routing",
    "/servers",
];

/// Returns the token of a request for a page. Fails if there is no such page, or no token.
pub(super) fn page_token(path: &str, headers: &http::HeaderMap) -> Result<String, Failure> {
    if !OBSERVED_PAGES.contains(&path) && !DIAGNOSTIC_PAGES.contains(&path) {
        return Err(no_page());
    }
    kgents_codecs::ingress::bearer(headers).ok_or_else(|| {
        let message = format!("`{path}` needs a token");
        Failure::new(FailureKind::Unauthenticated, message)
            .hint("send `Authorization: Bearer $(kgents token)`")
    })
}

/// Whether the caller is a command that has the mesh's signing key.
pub(super) fn is_local_command(caller: &Principal) -> bool {
    caller.kind() == PrincipalKind::Gateway && caller.entity() == ADMIN_READER
}

pub(super) fn no_page() -> Failure {
    let pages = [OBSERVED_PAGES.join(", "), DIAGNOSTIC_PAGES.join(", ")].join(", ");
    Failure::new(FailureKind::UnknownMethod, "no such page").hint(format!(
        "the paths are /healthz, /readyz, /metrics, {pages}"
    ))
}

/// The handler of the admin listener.
pub(super) struct Admin {
    metrics: Metrics,
    /// That of the main listener, for its readiness.
    handler: HttpHandler,
    catalog: Arc<dyn Catalog>,
    exchange: Exchange,
    context: AdminContext,
    trainer: Arc<Trainer>,
    reflexes: Arc<Reflexes>,
    policies: Arc<PolicyStore>,
    reflex_loader: Arc<ReflexLoader>,
    remote_reflex_problems: Problems,
    sidecars: Arc<kgents_sidecar_api::Sidecars>,
    federation: Option<Arc<kgents_federation::Federation>>,
    inspector: Inspector,
    /// Serves `/v1/` in Kubernetes.
    cluster: Option<Arc<kgents_nucleus_kubernetes::Cluster>>,
}

impl Admin {
    pub fn new(
        layers: &Layers,
        handler: HttpHandler,
        metrics: Metrics,
        inspector: Inspector,
    ) -> Self {
        let nucleus = &layers.nucleus;
        Self {
            metrics,
            handler,
            catalog: Arc::clone(&nucleus.exchange.catalog),
            exchange: nucleus.exchange.clone(),
            context: layers.governance.context().clone(),
            trainer: Arc::clone(&nucleus.trainer),
            reflexes: Arc::clone(&nucleus.reflexes),
            policies: Arc::clone(&nucleus.policies),
            reflex_loader: Arc::clone(&layers.reflex_loader),
            remote_reflex_problems: Arc::clone(&layers.remote_reflex_problems),
            sidecars: Arc::clone(&layers.sidecars),
            federation: layers.federation.clone(),
            inspector,
            cluster: layers.cluster.clone(),
        }
    }

    pub async fn answer(&self, request: http::Request<hyper::body::Incoming>) -> Response<Body> {
        match &self.cluster {
            Some(cluster) if request.uri().path().starts_with("/v1/") => {
                cluster.answer(request).await
            }
            _ => self.respond(request.uri(), request.headers()),
        }
    }

    fn respond(&self, uri: &http::Uri, headers: &http::HeaderMap) -> Response<Body> {
        match uri.path() {
            "/metrics" => {
                // Scripts poll the model's state until it is trained. `kgents check` only looks.
                if uri.query() != Some("train=false") {
                    self.trainer.need_model();
                }
                http_handler::metrics(&self.metrics, headers)
            }
            "/healthz" => http_handler::text(StatusCode::OK, "ok\n"),
            "/readyz" => self.handler.ready(),
            path => match self.requested_page(path, headers) {
                Ok(page) => http_handler::json(&page),
                Err(failure) => http_handler::refused(&failure),
            },
        }
    }

    fn requested_page(&self, path: &str, headers: &http::HeaderMap) -> Result<Value, Failure> {
        let token = page_token(path, headers)?;
        let identity = &self.exchange.identity;
        let caller = identity.identify(Some(&token), self.context.now_ms())?;
        self.page_for(&caller, path)
    }

    /// A page, if the caller may read it.
    pub fn page_for(&self, caller: &Principal, path: &str) -> Result<Value, Failure> {
        let (is_allowed, hint) = if is_local_command(caller) {
            (true, "")
        } else if OBSERVED_PAGES.contains(&path) {
            let request = PolicyRequest::new(Action::Observe, Resource::Mesh);
            (
                self.context.may(caller, request)?,
                "it takes the action `observe`",
            )
        } else {
            (
                self.context.administrator_decision(caller)?.allowed,
                ADMINISTRATOR,
            )
        };
        if !is_allowed {
            let message = format!("`{}` may not read `{path}`", caller.display_name());
            return Err(Failure::new(FailureKind::Denied, message).hint(hint));
        }
        self.page(path).ok_or_else(no_page)
    }

    /// A page about the whole mesh, which standbys serve too. It checks no permission.
    pub fn page(&self, path: &str) -> Option<Value> {
        Some(match path {
            "/model" => self.model(),
            "/policies" => self.policies(),
            "/problems" => json!(tokio::task::block_in_place(|| self.inspector.problems())),
            "/failures" => json!(self.inspector.failures()),
            "/servers" => json!(self.inspector.servers()),
            "/reflexes" => self.reflexes(),
            "/sidecars" => json!({ "sidecars": self.sidecars.list() }),
            "/federation" => json!(self.federation.as_ref().map(|it| it.status())),
            "/routing" => self.routing(),
            _ => return None,
        })
    }

    fn model(&self) -> Value {
        let trainer = &self.trainer;
        let standing = trainer.training_status();
        json!({
            "state": standing.state.name(),
            "problem": standing.problem,
            "model": trainer.report(),
        })
    }

    fn policies(&self) -> Value {
        let ids: Vec<String> = self
            .policies
            .ids()
            .iter()
            .map(ToString::to_string)
            .collect();
        json!({ "ids": ids, "problems": self.policies.status().problems })
    }

    /// Reports load errors of reflex files (`problems`), problems of deployed reflexes (`troubles`),
    /// their recent evaluation errors (`faults`), errors of remote applications (`elsewhere`), and
    /// whether a saved rule is still being compiled (`loading`).
    fn reflexes(&self) -> Value {
        let describe = |(url, problem): (&String, &String)| format!("{url}: {problem}");
        let remote: Vec<String> = self
            .remote_reflex_problems
            .lock()
            .iter()
            .map(describe)
            .collect();
        // Read first: the problems of a rule are known once it has stopped loading.
        let is_loading = self.reflexes.is_loading();
        json!({
            "problems": self.reflex_loader.problems(),
            "troubles": self.reflexes.problem_summaries(),
            "faults": self.reflexes.faults(),
            "elsewhere": remote,
            "loading": is_loading,
        })
    }

    /// Reports routing problems:
    /// - `fallback`: the configured fallback agent, if it is not registered.
    /// - `unknown`: names in example files that do not exist.
    /// - `heirless`: deprecated agents without a usable successor, with the successor that they name.
    /// - `refused`: agents whose updated card was rejected, with the reason.
    /// - `encoder`: whether an encoder is configured.
    /// - `unknown_tools`: tools and arguments that policies name and no server has.
    /// - `other_sidecar_versions`: those of sidecars that differ from the mesh's, if it has policies
    ///   about tools.
    fn routing(&self) -> Value {
        let has_tool_rules = kgents_ports::Policy::has_tool_rules(&*self.policies);
        let unknown_tools = tokio::task::block_in_place(|| {
            if has_tool_rules {
                kgents_admin::review::warnings::unknown_tools(&self.policies, &self.exchange)
            } else {
                Vec::new()
            }
        });
        let other_versions: BTreeSet<String> = self
            .sidecars
            .list()
            .into_iter()
            .filter(|sidecar| !matches!(sidecar.state.as_str(), "stopped" | "lost" | "revoked"))
            .map(|sidecar| sidecar.version)
            .filter(|version| has_tool_rules && version != env!("CARGO_PKG_VERSION"))
            .collect();
        let directory = self.catalog.directory();
        let is_missing = |name: &&str| directory.agent(name).is_none();
        let unknown = self.trainer.training_status().unknown;
        let without_successor: BTreeMap<&str, &str> = without_successor(&directory).collect();
        let refused: BTreeMap<&str, String> = directory
            .agents()
            .filter_map(|agent| Some((agent.name.as_str(), agent.renewal.refused()?)))
            .collect();
        json!({
            "fallback": self.catalog.fallback().filter(is_missing),
            "unknown": unknown.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "heirless": without_successor,
            "refused": refused,
            "encoder": self.catalog.has_encoder(),
            "unknown_tools": unknown_tools,
            "other_sidecar_versions": other_versions,
        })
    }
}
