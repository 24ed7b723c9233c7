//! Starts the operations for status, compliance, policies and proposals.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kgents_admin::context::{AdminContext, Peer, Peers, user_prefixes};
use kgents_admin::governance::Governance;
use kgents_admin::monitor::ListComponents;
use kgents_admin::review::{FolderError, MeshFolder};
use kgents_engine::Agents;
use kgents_engine::deciders::agents::Inquiry;
use kgents_exchange::Interaction;
use kgents_federation::Federation;
use kgents_nucleus::{HISTORY, Nucleus};
use kgents_ports::principal::Principal;
use kgents_ports::{Answer, CallContext};
use kgents_reflex_compiler::Example;
use kgents_types::error_chain;
use kgents_types::{AdminCall, Operation, Payload};

use crate::Failure;
use crate::reflexes::ReflexLoader;
use crate::reload::Reloader;
use crate::sidecar_identities::Identities;
use kgents_config::{Config, MeshFile, folder};

struct Folder {
    dir: PathBuf,
    data_dir: PathBuf,
    mesh: MeshFile,
    reloader: Arc<Reloader>,
    reflex_loader: Arc<ReflexLoader>,
}

impl MeshFolder for Folder {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn temp_dir(&self) -> PathBuf {
        kgents_config::paths::private_temp_dir(&self.data_dir)
    }

    fn try_reflex(&self, text: &str, others: &[Example]) -> Result<Vec<bool>, FolderError> {
        Ok(self.reflex_loader.test_specification(text, others)?)
    }

    fn refresh(&self, file: &Path) -> Result<(), FolderError> {
        let Some(shared) = &self.reloader.shared else {
            return Ok(());
        };
        Ok(shared.replica.lock().refresh(&file.to_string_lossy())?)
    }

    fn reload_cards(&self) {
        let _unchanging = self
            .reloader
            .shared
            .as_ref()
            .map(|shared| shared.replica.lock());
        self.reloader.reload_cards(&self.dir, &self.mesh);
    }

    fn reload(&self) -> Vec<String> {
        self.reloader.reload(&self.dir, &self.mesh, None, || ());
        self.reflex_loader.reload(&self.reloader.rules_dir);
        self.reflex_loader.problems()
    }
}

/// Adapts the federation to the port that governance calls.
struct FederationPeers(Arc<Federation>);

impl Peers for FederationPeers {
    fn members(&self) -> Vec<Peer> {
        let peers = self.0.status().peers.into_iter();
        peers
            .filter(|peer| peer.key.is_some())
            .map(|peer| Peer {
                cluster: peer.cluster,
                state: peer.state,
                heard_ms_ago: peer.heard_ms_ago,
            })
            .collect()
    }

    fn trust_domains(&self) -> Vec<String> {
        self.0.trust_domains()
    }

    fn has_former_members(&self) -> bool {
        self.0.has_former_members()
    }

    fn call<'a>(
        &'a self,
        cluster: &'a str,
        operation: &'a Operation,
        context: &'a CallContext<'a>,
    ) -> BoxFuture<'a, Result<Answer, kgents_types::Failure>> {
        Box::pin(self.0.ask(cluster, operation, context))
    }
}

/// Adapts governance to the port that the nucleus calls.
pub struct GovernancePort(pub Governance);

impl kgents_nucleus::admin::Governance for GovernancePort {
    fn perform<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        call: &'a AdminCall,
    ) -> BoxFuture<'a, Result<Payload, kgents_types::Failure>> {
        Box::pin(async move { self.0.perform(interaction, principal, call).await })
    }

    fn calls_of(&self, agent: &str) -> Option<kgents_status::AgentCalls> {
        self.0.calls_of(agent)
    }

    fn names(&self) -> Arc<kgents_admin::governance::NameService> {
        self.0.names()
    }

    fn answer<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        inquiry: Inquiry,
    ) -> BoxFuture<'a, Result<(String, serde_json::Value), kgents_types::Failure>> {
        Box::pin(async move { self.0.answer(interaction, principal, inquiry).await })
    }

    fn recent_events<'a>(
        self: Arc<Self>,
        principal: &'a Principal,
        query: kgents_nucleus::admin::EventQuery,
    ) -> BoxFuture<'a, Result<(Vec<kgents_audit::AgentAuditEvent>, bool), kgents_types::Failure>>
    {
        Box::pin(async move {
            self.0
                .recent_events(
                    principal,
                    query.target,
                    query.outcome,
                    query.actions,
                    query.search,
                )
                .await
        })
    }

    fn user_prefixes(&self) -> &[String] {
        self.0.user_prefixes()
    }
}

/// The mesh folder as governance changes it, if there is one.
pub fn mesh_folder(
    config: &Config,
    reloader: &Arc<Reloader>,
    reflex_loader: &Arc<ReflexLoader>,
) -> Option<Arc<dyn MeshFolder>> {
    let dir = config.mesh_dir.clone()?;
    Some(Arc::new(Folder {
        mesh: folder::read_mesh(&reloader.rules_dir).unwrap_or_default(),
        dir,
        data_dir: config.data_dir.clone(),
        reloader: Arc::clone(reloader),
        reflex_loader: Arc::clone(reflex_loader),
    }))
}

/// The services beside the nucleus that governance uses.
pub struct Servers {
    pub models: Arc<kgents_inference::Gateway>,
    pub federation: Option<Arc<Federation>>,
    pub sidecars: Arc<kgents_sidecar_api::Sidecars>,
}

/// Opens the governance services, passing each the subsystems that it uses. Fails for an invalid
/// setting, or a stored proposal that cannot be read.
pub async fn start(
    config: &Config,
    nucleus: &Nucleus,
    risk_decider: Agents,
    folder: Option<Arc<dyn MeshFolder>>,
    servers: Servers,
    components: ListComponents,
) -> anyhow::Result<Governance> {
    let Servers {
        models,
        federation,
        sidecars,
    } = servers;
    let context = AdminContext::new(
        nucleus.exchange.clone(),
        nucleus.state.clone(),
        nucleus.authority.trust_domain(),
        user_prefixes(&config.mesh),
        federation.map(|federation| Arc::new(FederationPeers(federation)) as _),
    );
    let monitor = kgents_admin::monitor::Handles {
        context: context.clone(),
        log: nucleus.log.clone(),
        journal: Arc::clone(&nucleus.journal),
        registry: Arc::clone(&nucleus.registry),
        health: Arc::clone(&nucleus.health),
        upstream: Arc::clone(&nucleus.upstream),
        policies: Arc::clone(&nucleus.policies),
        reflexes: Arc::clone(&nucleus.reflexes),
        pheromones: Arc::clone(&nucleus.pheromones),
        subjects: nucleus.subjects.clone(),
        store: Arc::clone(&nucleus.store),
        approvals: Arc::clone(&nucleus.approvals),
        components,
        decider: risk_decider.clone(),
        api_keys: Arc::clone(&nucleus.api_keys),
        certificates: crate::settings::sidecars::certificates(config),
        models: Arc::clone(&models),
        currency: config.mesh.currency.to_string(),
        warn_of_anomalies: config.mesh.audit.warn_of_anomalies,
        capacity_bytes: config.mesh.audit.capacity,
        searches: Arc::default(),
    };
    let retention = kgents_admin::retention::Handles {
        context: context.clone(),
        log: nucleus.log.clone(),
        journal: Arc::clone(&nucleus.journal),
        registry: Arc::clone(&nucleus.registry),
        subjects: nucleus.subjects.clone(),
        trainer: Arc::clone(&nucleus.trainer),
        pheromones: Arc::clone(&nucleus.pheromones),
        connections: Arc::clone(&nucleus.connections),
        api_keys: Arc::clone(&nucleus.api_keys),
        approvals: Arc::clone(&nucleus.approvals),
        push: Arc::clone(&nucleus.push),
        reflexes: Arc::clone(&nucleus.reflexes),
        routing: Arc::clone(&nucleus.routing),
        store: Arc::clone(&nucleus.store),
        history_dir: config.data_dir.join(HISTORY),
        audit: config.mesh.audit.clone(),
    };
    let data_dir = config.data_dir.clone();
    let review = kgents_admin::review::Handles {
        context,
        log: nucleus.log.clone(),
        policies: Arc::clone(&nucleus.policies),
        registry: Arc::clone(&nucleus.registry),
        health: Arc::clone(&nucleus.health),
        journal: Arc::clone(&nucleus.journal),
        reflexes: Arc::clone(&nucleus.reflexes),
        trainer: Arc::clone(&nucleus.trainer),
        upstream: Arc::clone(&nucleus.upstream) as _,
        risk_decider,
        load_candidate: Box::new(move |name| {
            crate::deciders::candidate_policy(&data_dir, name).map_err(Into::into)
        }),
        kubernetes: config.mesh.kubernetes.clone(),
        folder,
        models,
        api_keys: Arc::clone(&nucleus.api_keys),
        pins: Arc::clone(&nucleus.pins),
        sidecars: Arc::new(Identities(sidecars)),
        oauth: config.mesh.oauth.clone(),
    };
    let webhook = config.mesh.approvals.webhook.as_ref();
    Governance::open(
        monitor,
        retention,
        review,
        Arc::clone(&nucleus.approvals),
        Arc::clone(&nucleus.api_keys),
        webhook.map(|url| url.get().to_owned()),
    )
    .await
    .map_err(|error| Failure::new("UP", error_chain(&error)).into())
}
