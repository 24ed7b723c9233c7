//! The history record of a routing request: the router's input and result, so that it can be
//! replayed under other settings. The text is recorded only if the operator enables that, and
//! is then encrypted with the caller's key.

use kgents_engine::deciders::router::{Classified, Evidence, Found};
use kgents_history::{Record, Sealed};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// What was asked, without its words, and what decided it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteRecord {
    /// Name of the audit event of the first that asked it.
    pub event: String,
    /// SPIFFE id of the caller, which policies go by; empty for the anonymous one.
    pub who: String,
    /// Whether it had words at all.
    pub has_words: bool,
    /// The threshold, 0.0 to 1.0.
    pub accept: f32,
    /// Where it was led.
    pub led: Led,
    /// Everything the router can ask for, among the agents that the caller could be
    /// led to. Decides the question as it was decided: that was tried.
    #[serde(deserialize_with = "whole")]
    pub evidence: Evidence,
    /// What would be different in it if the chosen agent had not been there; none
    /// where nobody was chosen.
    pub without: Option<Without>,
    /// Agents that came near and that the caller could not be led to, and why.
    pub left_out: BTreeMap<String, Why>,
    /// Of deprecated agents in the evidence, who takes over for this caller.
    pub successors: BTreeMap<String, String>,
    /// What it was decided with.
    pub revisions: Revisions,
    /// The words, where they are kept.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<Sealed>,
}

impl Record for RouteRecord {
    const KIND: &'static str = "question/1";
}

/// Every rung was asked: what is nothing was asked in vain, which JSON does not tell
/// from what was not asked. So is a rung that there was not yet.
fn whole<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Evidence, D::Error> {
    let mut evidence = Evidence::deserialize(deserializer)?;
    evidence.rule.get_or_insert(None);
    evidence.conversation.get_or_insert(None);
    evidence.cache.get_or_insert(None);
    evidence.similar.get_or_insert(None);
    evidence.classifier.get_or_insert(None);
    evidence.fallback.get_or_insert(None);
    Ok(evidence)
}

/// Where a question was led.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Led {
    /// To whom, successors counted; none when nobody was found.
    pub agent: Option<String>,
    /// The rung that decided; that of the first time, where it was decided again.
    pub method: String,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
}

/// What is different in the evidence without the chosen agent. Removing a name from
/// a list would not do: what the model makes of the others depends on who is there.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Without {
    /// The chosen agent, as the router named it.
    pub agent: String,
    /// What the model makes of the others.
    pub classifier: Option<Classified>,
    /// What the search finds then, where it had found nobody else; otherwise it finds
    /// the others as before.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<Found>,
}

/// Why a caller could not be led to an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Why {
    /// It failed its probes.
    Failing,
    /// Somebody who may teach said that these words are not for it.
    Refuted,
    /// Policies did not let the caller see it, be led to it or call it.
    Policy,
    /// It is deprecated, and the words were refuted for who takes over.
    Deprecated,
}

/// Revisions of what a decision rests on.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revisions {
    /// Of the registry.
    pub registry: u64,
    /// Version of the training that the model goes back to; none without a model.
    pub model: Option<String>,
    /// Digest of the policies' files; see [`policies`].
    pub policies: String,
    /// Name of the sentence encoder; none without one.
    pub encoder: Option<String>,
}

impl Without {
    /// Everybody it names, some more than once.
    pub fn agents(&self) -> impl Iterator<Item = &str> {
        classed(self.classifier.as_ref()).chain(found(self.search.as_ref()))
    }
}

/// Everybody that evidence names, some more than once.
pub fn agents(evidence: &Evidence) -> impl Iterator<Item = &str> {
    let exact = evidence.exact.iter().flatten().map(|one| &*one.agent);
    let ruled = evidence.rule.iter().flatten();
    let holder = evidence.conversation.iter().flatten();
    let similar = evidence.similar.iter().flatten();
    let fallback = evidence.fallback.iter().flatten();
    exact
        .chain(ruled.map(|one| &*one.agent))
        .chain(holder.map(|one| &*one.agent))
        .chain(similar.map(|one| &*one.agent))
        .chain(classed(evidence.classifier.iter().flatten().next()))
        .chain(found(evidence.search.as_ref()))
        .chain(fallback.map(|name| &**name))
}

/// Whether the very words are this agent's name, or the one on its card: then it answers
/// itself, deprecated or not.
pub fn is_named(evidence: &Evidence, agent: &str) -> bool {
    let mut exact = evidence.exact.iter().flatten();
    exact.any(|one| one.agent == agent && matches!(&*one.via, "name" | "alias"))
}

fn classed(classified: Option<&Classified>) -> impl Iterator<Item = &str> {
    let agents = classified.into_iter().flat_map(|all| &all.agents);
    agents.map(|one| &*one.agent)
}

fn found(found: Option<&Found>) -> impl Iterator<Item = &str> {
    let candidates = found.into_iter().flat_map(|found| &found.candidates);
    candidates.map(|one| &*one.agent)
}

/// How [`Revisions::policies`] writes what [`kgents_exchange::ports::Policy::digest`] gives.
pub fn policies(digest: &[u8; 32]) -> String {
    hex::encode(digest)
}
