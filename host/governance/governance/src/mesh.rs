//! The settings, and access to the nucleus and the other clusters.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kgents_audit::DecisionOutcome;
use kgents_config::audit::Audit;
use kgents_config::kubernetes::Kubernetes;
use kgents_exchange::exchange::{Interaction, Notice, bug};
use kgents_exchange::ports::{Action, Answer, CallContext, Effects, PolicyRequest, Resource};
use kgents_exchange::principal::Principal;
use kgents_federation::Federation;
use kgents_nucleus::nucleus::Nucleus;
use kgents_reflex_compiler::Example;
use kgents_types::validate::invalid;
use kgents_types::{AdminCall, Failure, FailureKind, Operation, Payload};
use serde::de::DeserializeOwned;

/// The mesh folder, and the process that loads it. All methods block.
pub trait MeshFolder: Send + Sync {
    /// Its path.
    fn dir(&self) -> &std::path::Path;

    /// Compiles a reflex and runs its examples. Returns which of `others` it passes.
    ///
    /// # Errors
    /// Its mistakes.
    fn try_reflex(&self, text: &str, others: &[Example]) -> Result<Vec<bool>, String>;

    /// Loads it again. Returns the problems of its reflexes.
    fn reload(&self) -> Vec<String>;
}

/// The parts of the configuration that this crate needs.
pub struct Settings {
    /// Rates the risk of proposals.
    pub risk_decider: kgents_engine::Agents,
    /// The data folder.
    pub data_dir: PathBuf,
    /// `audit` of mesh.yaml.
    pub audit: Audit,
    /// `kubernetes` of mesh.yaml.
    pub kubernetes: Option<Kubernetes>,
    /// The mesh folder, if there is one.
    pub folder: Option<Arc<dyn MeshFolder>>,
}

/// The mesh, as the parts of this crate see it.
pub(crate) struct Mesh {
    pub nucleus: Arc<Nucleus>,
    pub federation: Option<Arc<Federation>>,
    pub settings: Settings,
}

impl Mesh {
    pub fn now_ms(&self) -> u64 {
        self.nucleus.exchange.clock.now_ms()
    }

    pub fn trust_domain(&self) -> &str {
        self.nucleus.authority.trust_domain()
    }

    /// The namespace as a tenant; `None` for the mesh's own, and outside Kubernetes.
    pub fn tenant(&self, namespace: &str) -> Option<String> {
        let own = self.settings.kubernetes.as_ref()?.namespace.get();
        (namespace != own).then(|| namespace.to_owned())
    }

    pub fn authorize(
        &self,
        it: &mut Interaction,
        who: &Principal,
        action: Action,
    ) -> Result<(), Failure> {
        self.nucleus.exchange.authorize(
            it,
            who,
            PolicyRequest::new(action, Resource::Mesh),
            "the mesh",
        )
    }

    pub fn may(&self, who: &Principal, ask: PolicyRequest<'_>) -> Result<bool, Failure> {
        Ok(self
            .nucleus
            .exchange
            .evaluate_all(who, &[ask])?
            .iter()
            .any(|decision| decision.allowed))
    }

    /// Records an event of the mesh durably, and returns its name. Without `by`, the nucleus acted.
    pub async fn record(
        &self,
        (method, kind): (&str, &'static str),
        by: Option<&str>,
        (target, operation): (&str, &str),
    ) -> Result<String, Failure> {
        let (exchange, own) = (
            &self.nucleus.exchange,
            format!("spiffe://{}/nucleus", self.trust_domain()),
        );
        let mut event = exchange.event(Notice {
            kind,
            svid: by.unwrap_or(&own),
            target,
            operation,
            outcome: DecisionOutcome::Allowed,
            reason: None,
        });
        method.clone_into(&mut event.spec.action.method);
        let name = event.metadata.name.clone();
        exchange
            .audit
            .durable(exchange.audit.conclude(event, Effects::default())?)
            .await
            .map(|()| name)
    }

    /// The names of the other members of the federation.
    pub fn peers(&self) -> Vec<String> {
        let peers = self
            .federation
            .iter()
            .flat_map(|federation| federation.status().peers);
        peers
            .filter(|peer| peer.key.is_some())
            .map(|peer| peer.cluster)
            .collect()
    }

    /// Has another cluster perform an operation for the caller.
    pub async fn ask(
        &self,
        (it, who): (&Interaction, &Principal),
        cluster: &str,
        call: AdminCall,
        timeout: Duration,
    ) -> Result<Payload, Failure> {
        let federation = self
            .federation
            .as_ref()
            .ok_or_else(|| Failure::new(FailureKind::Refused, "this mesh is in no federation"))?;
        let about = CallContext {
            trace: &it.trace,
            extensions: None,
            activated: None,
            who: Some(who),
            deadline: tokio::time::Instant::now() + timeout,
            activity: None,
            is_routed: false,
            origin: None,
        };
        match federation
            .ask(cluster, &Operation::Admin(call), &about)
            .await?
        {
            Answer::Once(payload) => Ok(payload),
            Answer::Events(_) => Err(bug()),
        }
    }
}

/// A request's body.
pub(crate) fn body<T: DeserializeOwned>(call: &AdminCall) -> Result<T, Failure> {
    let bytes = call
        .body
        .as_ref()
        .map_or(&b"{}"[..], |body| body.as_bytes());
    serde_json::from_slice(bytes).map_err(|error| {
        invalid(format!(
            "invalid body: {}",
            kgents_types::json::clip(&error.to_string(), 400)
        ))
    })
}

/// A failure of the disk, or of what is on it.
pub(crate) fn unavailable(error: impl std::fmt::Display) -> Failure {
    Failure::new(FailureKind::Unavailable, error.to_string())
}

/// A failure with its hint, as one sentence.
pub(crate) fn sentence(failure: &Failure) -> String {
    failure.hint.as_ref().map_or_else(
        || failure.message.clone(),
        |hint| format!("{} ({hint})", failure.message),
    )
}
