//! Starts inference, and the operations for status, compliance, policies and proposals.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use kgents_admin_context::{AdminContext, Peer, Peers};
use kgents_engine::Agents;
use kgents_engine::deciders::agents::Inquiry;
use kgents_exchange::exchange::Interaction;
use kgents_exchange::ports::{Answer, CallContext};
use kgents_exchange::principal::Principal;
use kgents_federation::Federation;
use kgents_governance::Governance;
use kgents_inference::{Gateway, Price, Provider, Surcharge};
use kgents_nucleus::nucleus::{HISTORY, Nucleus};
use kgents_reflex_compiler::Example;
use kgents_review::MeshFolder;
use kgents_store::journal::Journal;
use kgents_types::{AdminCall, Operation, Payload};

use crate::Failure;
use crate::reflexes::ReflexLoader;
use crate::reload::Reloader;
use kgents_config::providers::{CapField, Feature};
use kgents_config::{Config, MeshFile, folder};

const OUTPUT_TOKENS_MAX: u32 = 4096;
const CONTEXT_TOKENS: u32 = 128_000;
/// As in OpenAI's clients.
const TIMEOUT: Duration = Duration::from_secs(600);

struct Folder {
    dir: PathBuf,
    mesh: MeshFile,
    reloader: Arc<Reloader>,
    reflex_loader: Arc<ReflexLoader>,
}

impl MeshFolder for Folder {
    fn dir(&self) -> &Path {
        &self.dir
    }

    fn try_reflex(&self, text: &str, others: &[Example]) -> Result<Vec<bool>, String> {
        self.reflex_loader.try_out(text, others)
    }

    fn reload(&self) -> Vec<String> {
        self.reloader.reload(&self.dir, &self.mesh, None);
        self.reflex_loader.reload(&self.dir);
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

    fn answer<'a>(
        self: Arc<Self>,
        interaction: &'a mut Interaction,
        principal: &'a Principal,
        inquiry: Inquiry,
    ) -> BoxFuture<'a, Result<(String, serde_json::Value), kgents_types::Failure>> {
        Box::pin(async move { self.0.answer(interaction, principal, inquiry).await })
    }
}

/// Fails for an invalid setting, or a stored proposal that cannot be read.
pub async fn start(
    config: &Config,
    nucleus: &Nucleus,
    risk_decider: Agents,
    reloader: &Arc<Reloader>,
    reflex_loader: &Arc<ReflexLoader>,
    federation: Option<Arc<Federation>>,
) -> anyhow::Result<Governance> {
    let folder = config.mesh_dir.clone().map(|dir| {
        Arc::new(Folder {
            mesh: folder::read_mesh(&dir).unwrap_or_default(),
            dir,
            reloader: Arc::clone(reloader),
            reflex_loader: Arc::clone(reflex_loader),
        }) as _
    });
    Ok(open(config, nucleus, federation, folder, risk_decider)
        .await
        .map_err(|message| Failure::new("UP", message))?)
}

/// Hands each part of governance the subsystems that it uses.
async fn open(
    config: &Config,
    nucleus: &Nucleus,
    federation: Option<Arc<Federation>>,
    folder: Option<Arc<dyn MeshFolder>>,
    risk_decider: Agents,
) -> Result<Governance, String> {
    let context = AdminContext::new(
        nucleus.exchange.clone(),
        nucleus.authority.trust_domain(),
        federation.map(|federation| Arc::new(FederationPeers(federation)) as _),
    );
    let monitor = kgents_monitor::Handles {
        context: context.clone(),
        log: nucleus.log.clone(),
        journal: Arc::clone(&nucleus.journal),
        registry: Arc::clone(&nucleus.registry),
        policies: Arc::clone(&nucleus.policies),
        reflexes: Arc::clone(&nucleus.reflexes),
        pheromones: Arc::clone(&nucleus.pheromones),
        subjects: nucleus.subjects.clone(),
        data_dir: config.data_dir.clone(),
        warn_of_anomalies: config.mesh.audit.warn_of_anomalies,
    };
    let retention = kgents_retention::Handles {
        context: context.clone(),
        log: nucleus.log.clone(),
        journal: Arc::clone(&nucleus.journal),
        registry: Arc::clone(&nucleus.registry),
        subjects: nucleus.subjects.clone(),
        trainer: Arc::clone(&nucleus.trainer),
        pheromones: Arc::clone(&nucleus.pheromones),
        push: Arc::clone(&nucleus.push),
        reflexes: Arc::clone(&nucleus.reflexes),
        routing: Arc::clone(&nucleus.routing),
        store: Arc::clone(&nucleus.store),
        data_dir: config.data_dir.clone(),
        history_dir: config.data_dir.join(HISTORY),
        audit: config.mesh.audit.clone(),
    };
    let review = kgents_review::Handles {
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
        data_dir: config.data_dir.clone(),
        kubernetes: config.mesh.kubernetes.clone(),
        folder,
    };
    Governance::open(monitor, retention, review).await
}

/// Builds the proxy to the language model providers in mesh.yaml.
pub fn inference(config: &Config, journal: Arc<Journal>) -> anyhow::Result<Arc<Gateway>> {
    Ok(Arc::new(Gateway::new(providers(config), journal)?))
}

fn providers(config: &Config) -> Vec<Provider> {
    let mut all: Vec<_> = config.mesh.providers.iter().collect();
    all.sort_by_key(|(_, provider)| provider.priority);
    let dir = config.mesh_dir.as_deref().unwrap_or(Path::new("."));
    let convert = |(name, provider): (
        &kgents_config::values::Label,
        &kgents_config::providers::Provider,
    )| {
        let is_openai = ["openai.com", "azure.com"]
            .iter()
            .any(|host| provider.url.get().contains(host));
        Provider {
            name: name.get().to_owned(),
            url: provider.url.get().to_owned(),
            models: provider.models.clone(),
            key_file: provider.key_file.as_ref().map(|file| dir.join(file)),
            prices: provider
                .prices
                .iter()
                .map(|(model, price)| {
                    (
                        model.clone(),
                        Price {
                            input: price.input,
                            output: price.output,
                            fee_micros: 0,
                        },
                    )
                })
                .collect(),
            output_tokens_max: provider
                .max_output_tokens
                .unwrap_or(OUTPUT_TOKENS_MAX)
                .into(),
            cap_field: if provider
                .cap_field
                .map_or(is_openai, |field| field == CapField::MaxCompletionTokens)
            {
                "max_completion_tokens"
            } else {
                "max_tokens"
            },
            context_tokens: provider.context_tokens.unwrap_or(CONTEXT_TOKENS).into(),
            timeout: provider.timeout.map_or(TIMEOUT, |span| span.get()),
            features: provider.features.iter().map(surcharge).collect(),
            shared_ids: provider.shared_ids.clone(),
        }
    };
    all.into_iter().map(convert).collect()
}

fn surcharge((name, feature): (&String, &Feature)) -> (String, Surcharge) {
    let surcharge = Surcharge {
        price_factor: feature.price_factor.unwrap_or(1.0),
        fee_micros: (feature.fee * 1e6).round() as u64,
    };
    (name.clone(), surcharge)
}
