//! Selects the examples from files and feedback that the search indexes.
//!
//! A caller's example is disputed if another agent fits it better, by the cards and files alone.
//! Only her first one against each agent counts in a skill. If the other agent fits it much better,
//! it counts only once a second caller has given such an example too.

use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of one caller's examples for a skill; the newest count.
const OF_CALLER_MAX: usize = 20;
/// Maximum number of a skill's examples from files, and again from callers; the newest count.
const OF_SKILL_MAX: usize = 64;
/// The words of a caller's example are indexed up to here. A pasted page would match any query.
const INDEXED_BYTES_MAX: u32 = 200;
/// A caller's shorter example, such as "yes please", could be a follow-up in any conversation.
const WORDS_MIN: u32 = 3;
/// An agent with a lower score has no claim to a request.
const CLAIM_MIN: f32 = 0.25;
/// The lead from which a request clearly belongs to another agent. With it, that agent scores 0.4,
/// at which the search of a small mesh begins to accept it.
const CLEAR_LEAD: f32 = 0.15;
/// The same between two tools. The tool search lists five, so a close one displaces no other.
const CLEAR_LEAD_OF_TOOL: f32 = 0.3;

/// An example for an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Offer {
    /// The caller who gave it; `None` for a file.
    pub caller: Option<String>,
    /// The id of the skill that it names.
    pub skill: Option<String>,
    /// Whether that skill is a tool.
    pub is_tool: bool,
    /// The same for examples with the same text.
    pub text_id: u32,
    /// The number of words in its text.
    pub words: u32,
}

/// Returns how many bytes of each example are indexed. Drops repeated and short examples, and the
/// oldest beyond the limits. The examples that name no skill count as those of one.
#[must_use]
pub fn limit(offers: &[Offer]) -> Vec<Option<u32>> {
    let mut seen = BTreeSet::new();
    let mut of_author = BTreeMap::new();
    let mut of_skill = BTreeMap::new();
    let mut limits = Vec::with_capacity(offers.len());
    for offer in offers.iter().rev() {
        let is_file = offer.caller.is_none();
        let by_author: &mut usize = of_author.entry((&offer.skill, &offer.caller)).or_default();
        let by_all: &mut usize = of_skill.entry((&offer.skill, is_file)).or_default();
        let is_kept = (is_file || *by_author < OF_CALLER_MAX)
            && *by_all < OF_SKILL_MAX
            && (is_file || offer.is_tool || offer.words >= WORDS_MIN)
            && seen.insert((&offer.caller, offer.text_id));
        *by_author += usize::from(is_kept);
        *by_all += usize::from(is_kept);
        limits.push(is_kept.then_some(if is_file { u32::MAX } else { INDEXED_BYTES_MAX }));
    }
    limits.reverse();
    limits
}

/// An agent that the search finds for a caller's example.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Claim {
    /// The agent's name.
    pub agent: String,
    /// Whether it is the example's agent, or a copy of that.
    pub is_own: bool,
    /// Whether it is an MCP server.
    pub is_server: bool,
    /// Share of the example's words that its best skill has, 0.0 to 1.0.
    pub coverage: f32,
    /// Cosine of the example and that skill.
    pub vector: Option<f32>,
}

impl Claim {
    fn score(&self) -> f32 {
        match self.vector {
            Some(cosine) => kgents_fusion::score(cosine, self.coverage),
            None => self.coverage,
        }
    }
}

/// Another agent that fits an example better than its own.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rival {
    /// The agent's name.
    pub agent: String,
    /// Whether it fits much better.
    pub is_clear: bool,
}

/// Returns the other agent that fits an example best, if it leads the example's own.
#[must_use]
pub fn find_rival(is_tool: bool, claims: &[Claim]) -> Option<Rival> {
    let own = claims.iter().filter(|claim| claim.is_own);
    let fit = own.map(Claim::score).fold(CLAIM_MIN, f32::max);
    let others = claims.iter().filter(|claim| !claim.is_own);
    let leads = others.map(|other| (other, other.score() - fit));
    let (other, lead) = leads.max_by(|(_, one), (_, other)| one.total_cmp(other))?;
    let clear_lead = if is_tool && other.is_server {
        CLEAR_LEAD_OF_TOOL
    } else {
        CLEAR_LEAD
    };
    (lead > 0.0).then(|| Rival {
        agent: other.agent.clone(),
        is_clear: lead >= clear_lead,
    })
}

/// A caller's example that has a rival.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Dispute {
    /// The caller who gave it.
    pub caller: String,
    /// The id of the skill that would get it.
    pub skill: String,
    /// The agent that fits it better.
    pub rival: Rival,
}

/// Returns whether each of one agent's disputed examples counts.
#[must_use]
pub fn settle(disputes: &[Dispute]) -> Vec<bool> {
    let mut callers: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for dispute in disputes.iter().filter(|dispute| dispute.rival.is_clear) {
        let against = callers.entry(&dispute.rival.agent).or_default();
        against.insert(&dispute.caller);
    }
    let mut seen = BTreeSet::new();
    let counts = disputes.iter().map(|dispute| {
        let rival = dispute.rival.agent.as_str();
        let is_seconded = callers.get(rival).is_some_and(|all| all.len() > 1);
        (!dispute.rival.is_clear || is_seconded)
            && seen.insert((&dispute.caller, &dispute.skill, rival))
    });
    counts.collect()
}
