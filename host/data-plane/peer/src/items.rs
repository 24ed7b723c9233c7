//! The state that sidecars replicate, by key. Most values are JSON, to which fields may be added.
//! Large values use postcard, so changing their format requires a new key.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use kgents_card_signing::{Algorithm, Form, Verified};
use kgents_classifier::Tables;
use kgents_codecs::Interface;
use kgents_codecs::card::{CallSettings, InputModes, PortableCard};
use kgents_directory::{Agent, Example, Origin, Quantized, SignatureStatus};
use kgents_engine::reflexes::Precompiled;
use kgents_types::{Failure, Payload};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// [`Settings`].
pub const SETTINGS: &str = "settings";
/// The trusted CAs in DER; postcard.
pub const BUNDLE: &str = "bundle";
/// The `Revocations`.
pub const REVOKED: &str = "revoked";
/// The time of each stop, by request.
pub const STOPPED: &str = "stopped";
/// The bytes of the sidecar's `ReceiptKey`.
pub const RECEIPT_KEY: &str = "receipt-key";
/// The `LogLevel`.
pub const LOG_LEVEL: &str = "log-level";
/// The number of processes that share a rate limit.
pub const PROCESSES: &str = "processes";
/// Key prefix for a namespace's `PolicySources`. The mesh folder has an empty suffix.
pub const POLICIES: &str = "policies/";
/// Key prefix for an [`AgentItem`], followed by the agent's name.
pub const AGENT: &str = "agent/";
/// Key prefix for an [`EndpointItem`], followed by the name of an agent with a sidecar.
pub const ENDPOINT: &str = "endpoint/";
/// The health state of each agent that is `failed` or `degraded`.
pub const HEALTH: &str = "health";
/// The part of the `steering::Table` that applies to the sidecar's identity.
pub const STEERING: &str = "steering";
/// The names of the paused agents. [`HEALTH`] lists them as `failed`.
pub const PAUSED: &str = "paused";
/// The bytes of the encoder's whitening, if it has one.
pub const WHITENING: &str = "whitening";
/// [`ModelItem`]; postcard.
pub const MODEL: &str = "model/tables";
/// The model's fine-tuned embeddings, which change less often; postcard.
pub const MODEL_EMBEDDINGS: &str = "model/embeddings";
/// [`ModelState`].
pub const MODEL_STATE: &str = "model/state";
/// The routing overrides, with each text replaced by its digest.
pub const OVERRIDES: &str = "overrides";
/// Key prefix for a request reflex, by name: its [`ReflexItem`], then its owner; postcard.
pub const REFLEX: &str = "reflex/";
/// Key prefix for a `CompiledReplacement`, followed by one of [`DECIDERS_OF_SIDECAR`]; postcard.
pub const DECIDER: &str = "decider/";
/// The rate limits that other reflexes have set, as a list of `LimitSpec`.
pub const LIMITS: &str = "limits";

/// The deciders that a sidecar runs.
pub const DECIDERS_OF_SIDECAR: [&str; 2] = ["router", "policy"];

/// Replaces every URL in a replicated card, since the real ones may hold secrets.
pub const NOWHERE: &str = "http://agent.invalid";

/// The settings of mesh.yaml that sidecars follow.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Settings {
    /// `cluster`.
    pub cluster: String,
    /// `thresholds.accept`.
    pub accept: f32,
    /// `region`, and the thresholds for other clusters.
    #[serde(default)]
    pub locality: kgents_routing::pipeline::Locality,
    /// `fallback`.
    pub fallback: Option<String>,
    /// `audit.strict`.
    pub strict: bool,
    /// `limits.body`.
    pub body_bytes_max: usize,
    /// `limits.claim_tokens`; absent if the nucleus has no such limit.
    #[serde(default)]
    pub claim_tokens_max: Option<u64>,
    /// `upstreams.timeout`.
    pub timeout_ms: u64,
    /// `sidecars.max_age`.
    pub age_ms_max: u64,
    /// `sidecars.accept_pod_ids`.
    #[serde(default)]
    pub accepts_pod_ids: bool,
    /// `kubernetes.namespace`. A nucleus that sends it relays the calls that leave a tenant.
    #[serde(default)]
    pub mesh_namespace: Option<String>,
    /// Whether the nucleus publishes the callers' [credit](crate::credit). Earlier releases do not.
    #[serde(default)]
    pub has_credit: bool,
    /// The name of the nucleus's encoder, if it has one.
    pub encoder: Option<String>,
    /// `delegation`.
    #[serde(default)]
    pub delegation: kgents_ports::delegation::Settings,
}

/// An agent, without its credentials, program or addresses.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct AgentItem {
    card: Payload,
    /// See [`PortableCard::whole`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    whole_card: Option<Payload>,
    /// The rewritten card of an AgentCard resource does not show these.
    #[serde(default, skip_serializing_if = "InputModes::is_unrestricted")]
    input_modes: InputModes,
    interfaces: Vec<Interface>,
    labels: BTreeMap<String, String>,
    /// `None` for a built-in agent.
    source: Option<String>,
    /// Its cluster and region, if it is remote.
    #[serde(default)]
    remote: Option<(String, Option<String>)>,
    signature: Option<(String, Form, Algorithm, String)>,
    /// See [`Agent::is_usage_trusted`].
    #[serde(default)]
    is_usage_trusted: bool,
    /// The revision of its card at the nucleus.
    pub revision: u64,
    /// One base64 vector per text of `kgents_directory::all_texts`. It is empty if the text will
    /// get no vector, and `None` if the vector is not computed yet.
    vectors: Vec<Option<String>>,
    /// Its catalog, if it is an MCP server.
    pub offer: Option<Payload>,
    #[serde(default, skip_serializing_if = "CallSettings::is_default")]
    call_settings: CallSettings,
    /// The skill id, words and base64 vector of each taught example.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    examples: Vec<(String, String, Option<String>)>,
}

impl AgentItem {
    /// The item of an agent, with the stored form of its vectors.
    pub fn of(
        agent: &Agent,
        vectors: impl Iterator<Item = Option<Vec<u8>>>,
        offer: Option<Payload>,
    ) -> Self {
        let nowhere = |interface: &Interface| Interface {
            url: NOWHERE.to_owned(),
            ..interface.clone()
        };
        let source = match &agent.origin {
            Origin::Own => None,
            Origin::Registered { source } if agent.origin.is_sidecar() || agent.is_remote() => {
                Some(source.clone())
            }
            origin => Some(
                origin
                    .namespace()
                    .map_or_else(|| "api".to_owned(), Origin::source_in),
            ),
        };
        let signature = match &agent.signature_status {
            SignatureStatus::Verified(verified) => Some((
                verified.signer.to_string(),
                verified.form,
                verified.algorithm,
                verified.key_id.clone(),
            )),
            _ => None,
        };
        let portable = PortableCard::of(agent.card.rewrite(NOWHERE), agent.card.skills.len());
        Self {
            card: portable.card,
            whole_card: portable.whole,
            input_modes: agent.card.input_modes.clone(),
            interfaces: agent.card.interfaces.iter().map(nowhere).collect(),
            labels: agent.card.labels.clone(),
            source,
            remote: agent
                .is_remote()
                .then(|| (agent.cluster.to_string(), agent.region.clone())),
            signature,
            is_usage_trusted: agent.is_usage_trusted,
            revision: agent.revision,
            vectors: vectors.map(|one| Some(STANDARD.encode(one?))).collect(),
            offer,
            call_settings: agent.card.call_settings.clone(),
            examples: Vec::new(),
        }
    }

    /// Adds the agent's taught examples, without callers' words. Only sidecars may get them.
    #[must_use]
    pub fn with_examples(mut self, examples: &[Example]) -> Self {
        let item = |example: &Example| {
            let text = if example.is_private {
                ""
            } else {
                &example.text
            };
            let vector = example.vector.as_ref().map(Quantized::to_bytes);
            let vector = vector.map(|bytes| STANDARD.encode(bytes));
            (example.skill.clone(), text.to_owned(), vector)
        };
        self.examples = examples.iter().map(item).collect();
        self
    }

    /// The agent's taught examples.
    pub fn examples(&self) -> Arc<[Example]> {
        let decode = |text: &String| Quantized::from_bytes(&STANDARD.decode(text).ok()?).ok();
        let example = |(skill, text, vector): &(String, String, Option<String>)| Example {
            skill: skill.clone(),
            text: text.clone(),
            is_private: false,
            vector: vector.as_ref().and_then(decode),
        };
        self.examples.iter().map(example).collect()
    }

    /// The stored form of its vectors.
    pub fn vectors(&self) -> impl Iterator<Item = Option<Vec<u8>>> {
        self.vectors
            .iter()
            .map(|one| STANDARD.decode(one.as_ref()?).ok())
    }

    /// Rebuilds the agent, with the replica's `revision`.
    ///
    /// # Errors
    /// When this version cannot read its card.
    pub fn agent(&self, name: &str, revision: u64, cluster: &Arc<str>) -> Result<Agent, Failure> {
        let portable = PortableCard {
            card: self.card.clone(),
            whole: self.whole_card.clone(),
        };
        let mut card = portable.parse()?;
        card.input_modes.clone_from(&self.input_modes);
        card.interfaces.clone_from(&self.interfaces);
        card.labels.clone_from(&self.labels);
        card.call_settings.clone_from(&self.call_settings);
        let signature_status = match self.signature.clone() {
            Some((signer, form, algorithm, key_id)) => SignatureStatus::Verified(Verified {
                signer: signer.into(),
                form,
                algorithm,
                key_id,
                not_covered: Vec::new(),
            }),
            None => SignatureStatus::Unsigned,
        };
        let origin = match self.source.clone() {
            Some(source) => (Origin::Registered { source }, signature_status),
            None => (Origin::Own, SignatureStatus::Own),
        };
        let mut agent = Agent::new(name.to_owned(), card, origin, revision, cluster);
        agent.is_usage_trusted = self.is_usage_trusted;
        if let Some((cluster, region)) = self.remote.clone() {
            agent.cluster = cluster.into();
            agent.region = region;
        }
        Ok(agent)
    }
}

/// Where an agent's sidecars listen.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EndpointItem {
    /// Their identity and addresses.
    pub endpoint: crate::Endpoint,
    /// The path of each of the card's interfaces, for those sidecars.
    pub paths: Vec<String>,
    /// In the nucleus: whether one of them refuses direct calls, because it cannot load a reflex,
    /// or must not get any, because it lacks the replacement of the policy decider.
    #[serde(skip)]
    pub lacks_reflexes: bool,
}

/// The routing model, without its embeddings.
#[derive(Debug, Serialize, Deserialize)]
pub struct ModelItem {
    /// Its weights.
    pub tables: Tables,
    /// Its training report, in JSON.
    pub report: String,
    /// Its sequence number.
    pub number: u64,
    /// The version of its last full training.
    pub base: String,
}

/// The model's metadata that changes between trainings.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ModelState {
    /// The newest card revision that it knows.
    pub revision: u64,
    /// Whether it reflects every change.
    pub is_settled: bool,
    /// The digest of feedback and example files.
    pub says: [u8; 32],
}

/// A reflex that requests trigger.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReflexItem {
    /// The agent that it guards.
    pub to: Option<String>,
    /// The caller that it watches.
    pub from: Option<String>,
    /// `None` if only the nucleus can run it.
    pub code: Option<Precompiled>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_codecs::Card;

    #[test]
    fn another_process_gets_all_skills_and_the_input_modes_of_a_resource() {
        let skill = |id: usize| serde_json::json!({ "id": id.to_string(), "description": "d" });
        for labels in [
            serde_json::json!({}),
            serde_json::json!({ "kgents.io/input-modes": "image/*" }),
        ] {
            let skills: Vec<_> = (0..300).map(skill).collect();
            let resource = serde_json::json!({
                "apiVersion": "a2a.kgents.io/v1", "kind": "AgentCard", "metadata": { "name": "tax" },
                "spec": { "description": "d", "interfaces": [{ "url": NOWHERE }], "skills": skills, "labels": labels },
            });
            let card = Card::parse(Payload::of(&resource)).unwrap();
            let origin = (Origin::Own, SignatureStatus::Own);
            let agent = Agent::new("tax".into(), card, origin, 0, &"local".into());
            let sent =
                serde_json::to_vec(&AgentItem::of(&agent, std::iter::empty(), None)).unwrap();
            let item: AgentItem = serde_json::from_slice(&sent).unwrap();
            assert_eq!(Card::parse(item.card.clone()).unwrap().skills.len(), 256);
            let received = item.agent("tax", 0, &"local".into()).unwrap().card;
            assert_eq!(received.skills, agent.card.skills);
            assert_eq!(received.input_modes, agent.card.input_modes);
        }
    }

    #[test]
    fn a_sidecar_gets_the_vector_of_a_callers_example_but_not_its_words() {
        let card = serde_json::json!({
            "name": "tax", "description": "Files tax returns.", "version": "1", "skills": [],
            "supportedInterfaces": [{ "url": NOWHERE, "protocolBinding": "JSONRPC", "protocolVersion": "1.0" }],
        });
        let card = Card::parse(Payload::of(&card)).unwrap();
        let origin = (Origin::Own, SignatureStatus::Own);
        let agent = Agent::new("tax".into(), card, origin, 0, &"local".into());
        let mut values = [0; 384];
        values[0] = 64;
        let scale = 1.0 / 64.0;
        let example = |text: &str, is_private| Example {
            skill: "file".into(),
            text: text.into(),
            is_private,
            vector: Some(Quantized { values, scale }),
        };
        let examples = [example("of a file", false), example("of a caller", true)];
        let item = AgentItem::of(&agent, std::iter::empty(), None).with_examples(&examples);
        let sent = serde_json::to_string(&item).unwrap();
        assert!(!sent.contains("of a caller"), "{sent}");
        let received: AgentItem = serde_json::from_str(&sent).unwrap();
        let expected = [example("of a file", false), example("", false)];
        assert_eq!(*received.examples(), expected);
    }
}
