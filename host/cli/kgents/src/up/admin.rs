//! The admin listener: metrics, and the status pages that `kgents check` reads.

use super::problems::Inspector;
use super::reflexes::ReflexLoader;
use super::remote_reflexes::Problems;
use http::{Response, StatusCode};
use kgents_authorization::PolicyStore;
use kgents_directory::heirless;
use kgents_exchange::exchange::Exchange;
use kgents_listener::http_handler::{self as front, Body};
use kgents_nucleus::admin::Services;
use prometheus_client::registry::Registry as Metrics;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// What the listener tells of.
pub(super) struct Admin {
    pub metrics: Metrics,
    pub exchange: Exchange,
    /// The trainer and the reflexes, for their status.
    pub services: Services,
    pub policies: Arc<PolicyStore>,
    pub rules: Arc<ReflexLoader>,
    /// Of the applications that `reflexes.elsewhere` names.
    pub elsewhere: Problems,
    pub sidecars: Arc<kgents_sidecar_api::Sidecars>,
    pub federation: Option<Arc<kgents_federation::Federation>>,
    pub inspector: Inspector,
    /// Serves `/v1/` in Kubernetes.
    pub cluster: Option<Arc<kgents_nucleus_kubernetes::Cluster>>,
}

impl Admin {
    /// Answers a request.
    pub async fn answer(&self, request: http::Request<hyper::body::Incoming>) -> Response<Body> {
        match &self.cluster {
            Some(cluster) if request.uri().path().starts_with("/v1/") => {
                cluster.answer(request).await
            }
            _ => self.page(request.uri().path(), request.headers()),
        }
    }

    fn page(&self, path: &str, headers: &http::HeaderMap) -> Response<Body> {
        match path {
            "/metrics" => front::metrics(&self.metrics, headers),
            "/model" => front::json(&self.model()),
            "/policies" => front::json(&self.policies()),
            "/problems" => front::json(&json!(tokio::task::block_in_place(|| self
                .inspector
                .problems()))),
            "/servers" => front::json(&json!(self.inspector.servers())),
            "/reflexes" => front::json(&self.reflexes()),
            "/sidecars" => front::json(&json!({ "sidecars": self.sidecars.list() })),
            "/federation" => front::json(&json!(self.federation.as_ref().map(|it| it.status()))),
            "/routing" => front::json(&self.routing()),
            "/healthz" => front::text(StatusCode::OK, "ok\n"),
            _ => front::text(
                StatusCode::NOT_FOUND,
                "not found; the endpoints are /federation, /metrics, /model, /policies, /problems, \
                 /reflexes, /routing, /servers, /sidecars and /healthz\n",
            ),
        }
    }

    fn model(&self) -> Value {
        let trainer = &self.services.trainer;
        let standing = trainer.standing();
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

    /// `problems`: of files; `troubles`: of reflexes that are deployed; `faults`: what had no
    /// value for these lately; `elsewhere`: of applications.
    fn reflexes(&self) -> Value {
        let told = |(url, problem): (&String, &String)| format!("{url}: {problem}");
        let elsewhere: Vec<String> = self.elsewhere.lock().iter().map(told).collect();
        json!({
            "problems": self.rules.problems(),
            "troubles": self.services.reflexes.troubles(),
            "faults": self.services.reflexes.faults(),
            "elsewhere": elsewhere,
        })
    }

    /// `fallback`: the name in mesh.yaml, where no agent has it; `unknown`: what files of
    /// examples name that is not there; `heirless`: deprecated agents from whom nobody
    /// takes over, with the successors that they name; `refused`: why the newest cards of these
    /// agents are not in force; `encoder`: whether there is one.
    fn routing(&self) -> Value {
        let evidence = &self.exchange.evidence;
        let directory = evidence.directory();
        let is_gone = |name: &&str| directory.agent(name).is_none();
        let unknown = self.services.trainer.standing().unknown;
        let heirless: BTreeMap<&str, &str> = heirless(&directory).collect();
        let refused: BTreeMap<&str, String> = directory
            .agents()
            .filter_map(|agent| Some((agent.name.as_str(), agent.renewal.refused()?)))
            .collect();
        json!({
            "fallback": evidence.fallback().filter(is_gone),
            "unknown": unknown.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "heirless": heirless,
            "refused": refused,
            "encoder": evidence.has_encoder(),
        })
    }
}
