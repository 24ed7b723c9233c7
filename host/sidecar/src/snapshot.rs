//! The snapshot: what a sidecar knows of its mesh.

use anyhow::{Context as _, anyhow, ensure};
use kgents_a2a::card::Card;
use kgents_directory::{Agent, Directory, KeywordsOnly, Origin, SignatureStatus};
use kgents_types::Payload;
use serde::Deserialize;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

/// A snapshot never changes, so it has one revision.
const REVISION: u64 = 1;

/// The contents of a snapshot file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Snapshot {
    /// The SPIFFE trust domain.
    pub trust_domain: String,
    /// The name of this cluster.
    pub cluster: String,
    /// The agent beside this sidecar, which makes every call.
    pub agent: String,
    /// Agent cards by name.
    pub cards: BTreeMap<String, Payload>,
    /// Cedar policies by file name.
    pub policies: BTreeMap<String, String>,
    /// Address ranges that may be called besides public ones, as in `upstreams.allow`.
    #[serde(default = "loopback")]
    pub allow: Vec<String>,
}

fn loopback() -> Vec<String> {
    vec!["loopback".to_owned()]
}

impl Snapshot {
    /// Reads a snapshot file.
    pub fn read(path: &Path) -> anyhow::Result<Self> {
        let read = || -> anyhow::Result<Self> {
            let bytes = std::fs::read(path)?;
            let text =
                kgents_config_yaml::decode(&bytes).map_err(|error| anyhow!(error.message))?;
            Ok(serde_json::from_str(&text)?)
        };
        read().with_context(|| format!("cannot read the snapshot `{}`", path.display()))
    }

    /// Indexes the cards. Their signatures are not verified, so all count as unsigned.
    pub fn directory(&self) -> anyhow::Result<Directory> {
        let cluster = Arc::from(self.cluster.as_str());
        let mut agents = Vec::new();
        for (name, card) in &self.cards {
            ensure!(
                kgents_types::is_label(name),
                "`cards`: `{name}` is not an RFC 1123 label"
            );
            let card =
                Card::parse(card.clone()).with_context(|| format!("`cards.{name}` is invalid"))?;
            // A snapshot must not be able to run programs here or send this machine's secrets.
            ensure!(
                card.program.is_none() && card.credentials.is_empty(),
                "`cards.{name}` names a program or credentials, which a snapshot may not; remove them"
            );
            let origin = Origin::Registered {
                source: "snapshot".to_owned(),
            };
            agents.push(Arc::new(Agent::new(
                name.clone(),
                card,
                (origin, SignatureStatus::Unsigned),
                REVISION,
                &cluster,
            )));
        }
        Ok(Directory::build(REVISION, agents, &KeywordsOnly)?.directory)
    }
}
