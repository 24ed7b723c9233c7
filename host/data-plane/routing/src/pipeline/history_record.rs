//! The history record of a routing request: the router's input and result, so that it can be
//! replayed under other settings. The text is recorded only if the operator enables that, and
//! is then encrypted with the caller's key.

use kgents_engine::deciders::router::{Candidate, Classified, Context, Evidence, Found, Turn};
use kgents_history::{Record, Sealed};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// A routing request's inputs and outcome.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteRecord {
    /// Name of the audit event of the first such request.
    pub event: String,
    /// The caller's SPIFFE id, for policy evaluation; empty if anonymous.
    pub who: String,
    /// Whether the request had any text.
    pub has_words: bool,
    /// The length of the routed text, up to 256. `None` in the records of earlier releases.
    #[serde(default)]
    pub text_bytes: Option<usize>,
    /// The routing context of the decision. `None` in the records of earlier releases.
    #[serde(default)]
    pub context: Option<Context>,
    /// The request as a turn of its conversation, if it has one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub turn: Option<Turn>,
    /// The threshold, 0.0 to 1.0.
    pub accept: f32,
    /// The outcome.
    pub led: RouteOutcome,
    /// The evidence of every stage, among the eligible agents. The writer verified that it
    /// reproduces the outcome.
    #[serde(deserialize_with = "complete_evidence")]
    pub evidence: Evidence,
    /// The evidence that differs without the chosen agent; `None` if no agent was chosen.
    pub without: Option<EvidenceWithoutAgent>,
    /// Close candidates that were not eligible, and why.
    pub left_out: BTreeMap<String, IneligibleReason>,
    /// The successor, for this caller, of each deprecated agent in the evidence. Also the copy that
    /// got the call in place of the chosen agent.
    pub successors: BTreeMap<String, String>,
    /// The versions that the decision used.
    pub revisions: Revisions,
    /// The encrypted text, if texts are recorded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub text: Option<Sealed>,
}

impl Record for RouteRecord {
    const KIND: &'static str = "question/1";
}

/// Reads `null` as "found nothing" rather than "not gathered": JSON cannot tell them apart, and every
/// stage was gathered. A stage that is missing from an older record is read the same way.
fn complete_evidence<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Evidence, D::Error> {
    let mut evidence = Evidence::deserialize(deserializer)?;
    evidence.rule.get_or_insert(None);
    evidence.conversation.get_or_insert(None);
    evidence.cache.get_or_insert(None);
    evidence.similar.get_or_insert(None);
    evidence.classifier.get_or_insert(None);
    evidence.fallback.get_or_insert(None);
    Ok(evidence)
}

/// The outcome of a routing request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RouteOutcome {
    /// The agent that answered, after any redirect to a successor; `None` if none matched.
    pub agent: Option<String>,
    /// The stage that decided the first such request.
    pub method: String,
    /// Calibrated probability, 0.0 to 1.0.
    pub confidence: f32,
}

/// The evidence that differs without the chosen agent. Deleting its name from a list is not enough,
/// because the classifier's confidences depend on which agents are present.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct EvidenceWithoutAgent {
    /// The chosen agent, as the router named it.
    pub agent: String,
    /// The classifier's result for the other agents.
    pub classifier: Option<Classified>,
    /// The new search results, if the chosen agent was the only hit or has a copy. Otherwise the other hits stand.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub search: Option<Found>,
}

/// Why an agent was not eligible.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum IneligibleReason {
    /// It failed its probes.
    Failing,
    /// Feedback or an example file excludes it for this text.
    Refuted,
    /// Policies denied listing, routing to or invoking it.
    Policy,
    /// It is deprecated, and its successor is excluded for this text.
    Deprecated,
}

/// The versions of a decision's inputs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Revisions {
    /// The registry revision.
    pub registry: u64,
    /// Version of the model's last full training; `None` without a model.
    pub model: Option<String>,
    /// Digest of the policies' files; see [`policies`].
    pub policies: String,
    /// Name of the sentence encoder; none without one.
    pub encoder: Option<String>,
}

impl EvidenceWithoutAgent {
    /// Yields every agent name in it, possibly with duplicates.
    pub fn agents(&self) -> impl Iterator<Item = &str> {
        classified_agents(self.classifier.as_ref()).chain(found(self.search.as_ref()))
    }
}

/// Yields every agent name in the evidence, possibly with duplicates.
pub fn agents(evidence: &Evidence) -> impl Iterator<Item = &str> {
    let exact = evidence.exact.iter().flatten().map(|entry| &*entry.agent);
    let ruled = evidence.rule.iter().flatten();
    let holder = evidence.conversation.iter().flatten();
    let similar = evidence.similar.iter().flatten();
    let fallback = evidence.fallback.iter().flatten();
    exact
        .chain(ruled.map(|entry| &*entry.agent))
        .chain(holder.map(|entry| &*entry.agent))
        .chain(similar.map(|entry| &*entry.agent))
        .chain(classified_agents(
            evidence.classifier.iter().flatten().next(),
        ))
        .chain(found(evidence.search.as_ref()))
        .chain(fallback.map(|name| &**name))
}

/// Yields the agents that the search matched, all of them eligible. The other candidates are listed
/// only for a question about the mesh.
pub fn scored(found: &Found) -> impl Iterator<Item = &Candidate> {
    let candidates = found.candidates.iter();
    candidates.filter(|one| one.lexical != 0.0 || one.vector.is_some_and(|cosine| cosine != 0.0))
}

/// Whether the request is the agent's name or display name. It then answers even if deprecated.
pub fn is_named(evidence: &Evidence, agent: &str) -> bool {
    let mut exact = evidence.exact.iter().flatten();
    exact.any(|entry| entry.agent == agent && matches!(&*entry.via, "name" | "alias"))
}

fn classified_agents(classified: Option<&Classified>) -> impl Iterator<Item = &str> {
    let agents = classified.into_iter().flat_map(|all| &all.agents);
    agents.map(|entry| &*entry.agent)
}

fn found(found: Option<&Found>) -> impl Iterator<Item = &str> {
    let candidates = found.into_iter().flat_map(|found| &found.candidates);
    candidates.map(|entry| &*entry.agent)
}

/// Formats a [`kgents_ports::Policy::digest`] for [`Revisions::policies`].
pub fn policies(digest: &[u8; 32]) -> String {
    hex::encode(digest)
}
