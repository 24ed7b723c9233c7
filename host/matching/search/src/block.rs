//! An immutable block of adjacent agents with their postings and vectors. An update replaces
//! the block it affects and shares all others.

use crate::document::{AgentDoc, AgentKey, Availability};
use crate::postings::{Builder, ForwardIndex, Postings, Renumbered};
use crate::top_k::greatest;
use kgents_encoder::{Quantized, Query, Sketch};
use std::ops::Range;
use std::sync::Arc;

/// Maximum block weight, unless a single agent exceeds it. Measured: smaller blocks slow down
/// queries (each word is looked up in every block), larger ones slow down updates.
#[cfg(not(test))]
pub(crate) const WEIGHT_MAX: usize = 4096;
/// Small in unit tests, so that blocks split and merge with few agents.
#[cfg(test)]
pub(crate) const WEIGHT_MAX: usize = 64;

/// Target weight when splitting a block, which leaves room to grow.
const WEIGHT_TARGET: usize = WEIGHT_MAX * 3 / 4;

/// A changed block below this weight is merged with its neighbour.
pub(crate) const WEIGHT_MIN: usize = WEIGHT_MAX / 4;

/// Returns an agent's contribution to the cost of rebuilding a block.
pub(crate) fn weight(skills: usize, vectors: usize) -> usize {
    1 + skills + vectors
}

/// An indexed agent, shared across rebuilds of its block.
#[derive(Debug)]
pub(crate) struct Agent {
    pub(crate) key: AgentKey,
    pub(crate) availability: Arc<dyn Availability>,
    /// Names of its skills, in the order of its card.
    pub(crate) skills: Vec<String>,
}

/// A non-empty run of agents that are adjacent in key order.
#[derive(Debug)]
pub(crate) struct Block {
    /// In the order of their keys.
    agents: Vec<Arc<Agent>>,
    /// Offset of each agent's first text, followed by the total number of texts.
    first_documents: Vec<u32>,
    /// Offset of each text's first row, followed by the total number of rows.
    first_rows: Vec<u32>,
    rows: Vec<Quantized>,
    /// One sketch per row.
    sketches: Vec<Sketch>,
    pub(crate) postings: Postings,
}

/// An input to a new block: an agent from an old block, or a new agent.
pub(crate) enum Source<'a> {
    Kept { old: &'a OldBlock<'a>, agent: usize },
    New(AgentDoc),
}

/// An old block with its forward index, for rebuilding.
pub(crate) struct OldBlock<'a> {
    block: &'a Block,
    words: ForwardIndex<'a>,
}

impl<'a> OldBlock<'a> {
    pub(crate) fn new(block: &'a Block) -> Self {
        Self {
            block,
            words: block.postings.forward_index(),
        }
    }

    /// Its agents, with their keys.
    pub(crate) fn agents(&'a self) -> impl Iterator<Item = (&'a AgentKey, Source<'a>)> {
        let kept = move |(agent, known): (usize, &'a Arc<Agent>)| {
            (&known.key, Source::Kept { old: self, agent })
        };
        self.block.agents.iter().enumerate().map(kept)
    }
}

impl Source<'_> {
    fn weight(&self) -> usize {
        match self {
            Source::Kept { old, agent } => old.block.agent_weight(*agent),
            Source::New(doc) => weight(doc.skills.len(), doc.vectors()),
        }
    }
}

/// Builds blocks from agents in key order.
pub(crate) fn build(sources: Vec<Source<'_>>) -> Vec<Arc<Block>> {
    let total: usize = sources.iter().map(Source::weight).sum();
    let share = if total <= WEIGHT_MAX {
        WEIGHT_MAX
    } else {
        total.div_ceil(total.div_ceil(WEIGHT_TARGET))
    };
    let mut blocks = Vec::new();
    let mut builder = BlockBuilder::default();
    let mut so_far = 0;
    for source in sources {
        let more = source.weight();
        if so_far > 0 && so_far + more > share {
            blocks.push(std::mem::take(&mut builder).finish());
            so_far = 0;
        }
        so_far += more;
        builder.add(source);
    }
    if so_far > 0 {
        blocks.push(builder.finish());
    }
    blocks
}

/// Builds a block agent by agent.
#[derive(Default)]
struct BlockBuilder<'a> {
    agents: Vec<Arc<Agent>>,
    first_documents: Vec<u32>,
    first_rows: Vec<u32>,
    rows: Vec<Quantized>,
    sketches: Vec<Sketch>,
    words: Builder,
    /// For each old block, the mapping from its word numbers to this block's.
    renumbered: Vec<(&'a Block, Renumbered)>,
}

impl<'a> BlockBuilder<'a> {
    fn add(&mut self, source: Source<'a>) {
        self.first_documents.push(self.first_rows.len() as u32);
        match source {
            Source::Kept { old, agent } => self.keep(old, agent),
            Source::New(doc) => self.add_new(doc),
        }
    }

    fn add_new(&mut self, doc: AgentDoc) {
        let mut names = Vec::with_capacity(doc.skills.len());
        for skill in doc.skills {
            self.first_rows.push(self.rows.len() as u32);
            self.words.add(&skill.text, &skill.taught);
            self.sketches.extend(skill.vectors.iter().map(Sketch::of));
            self.rows.extend(skill.vectors);
            names.push(skill.name);
        }
        self.agents.push(Arc::new(Agent {
            key: doc.agent,
            availability: doc.availability,
            skills: names,
        }));
    }

    fn keep(&mut self, old: &'a OldBlock<'a>, agent: usize) {
        let Some(known) = old.block.agents.get(agent) else {
            return;
        };
        self.agents.push(Arc::clone(known));
        let same = |(block, _): &(&Block, _)| std::ptr::eq(*block, old.block);
        if !self.renumbered.iter().any(same) {
            self.renumbered.push((old.block, old.words.renumbered()));
        }
        let Some((_, renumbered)) = self.renumbered.iter_mut().find(|known| same(known)) else {
            return;
        };
        for document in old.block.documents(agent) {
            self.first_rows.push(self.rows.len() as u32);
            self.words.keep(&old.words, document, renumbered);
            let range = old.block.document_rows(document);
            let rows = old.block.rows.get(range.clone()).unwrap_or_default();
            self.rows.extend_from_slice(rows);
            let sketches = old.block.sketches.get(range).unwrap_or_default();
            self.sketches.extend_from_slice(sketches);
        }
    }

    fn finish(mut self) -> Arc<Block> {
        self.first_documents.push(self.first_rows.len() as u32);
        self.first_rows.push(self.rows.len() as u32);
        self.agents.shrink_to_fit();
        self.first_documents.shrink_to_fit();
        self.first_rows.shrink_to_fit();
        self.rows.shrink_to_fit();
        self.sketches.shrink_to_fit();
        Arc::new(Block {
            agents: self.agents,
            first_documents: self.first_documents,
            first_rows: self.first_rows,
            rows: self.rows,
            sketches: self.sketches,
            postings: self.words.finish(),
        })
    }
}

impl Block {
    /// Returns the first agent's key, which is the block's lower bound.
    pub(crate) fn first_key(&self) -> &str {
        self.agents.first().map_or("", |agent| &agent.key)
    }

    /// Its agents, in the order of their keys.
    pub(crate) fn agents(&self) -> &[Arc<Agent>] {
        &self.agents
    }

    /// An agent by its key.
    pub(crate) fn find(&self, key: &str) -> Option<usize> {
        let found = self.agents.binary_search_by(|agent| (*agent.key).cmp(key));
        found.ok()
    }

    /// Number of texts, one for each skill.
    pub(crate) fn document_count(&self) -> usize {
        self.first_rows.len().saturating_sub(1)
    }

    /// Number of vectors.
    pub(crate) fn row_count(&self) -> usize {
        self.rows.len()
    }

    /// Computes each row's cosine, exactly if it exceeds the threshold. Other rows get some value
    /// at or below the threshold.
    pub(crate) fn cosines_above(&self, threshold: f32, query: &Query, cosines: &mut Vec<f32>) {
        query.scores_above(threshold, &self.rows, &self.sketches, cosines);
    }

    /// Returns an agent's nearest row and its cosine; `None` if the agent has no rows.
    pub(crate) fn nearest(&self, agent: usize, query: &Query) -> Option<(usize, f32)> {
        let rows = self.agent_rows(agent);
        let first = rows.start;
        let mut cosines = Vec::new();
        query.scores(self.rows.get(rows).unwrap_or_default(), &mut cosines);
        greatest(&cosines, f32::NEG_INFINITY).map(|(at, cosine)| (first + at, cosine))
    }

    /// The vector in a row.
    pub(crate) fn row(&self, row: usize) -> Option<&Quantized> {
        self.rows.get(row)
    }

    /// A text's vectors.
    pub(crate) fn vectors(&self, document: usize) -> &[Quantized] {
        let rows = self.rows.get(self.document_rows(document));
        rows.unwrap_or_default()
    }

    /// Returns the cost of rebuilding the block.
    pub(crate) fn weight(&self) -> usize {
        self.agents.len() + self.document_count() + self.rows.len()
    }

    /// Returns one agent's part of the block's weight.
    pub(crate) fn agent_weight(&self, agent: usize) -> usize {
        weight(self.documents(agent).len(), self.agent_rows(agent).len())
    }

    /// An agent's texts.
    pub(crate) fn documents(&self, agent: usize) -> Range<usize> {
        range(&self.first_documents, agent)
    }

    /// A text's rows.
    pub(crate) fn document_rows(&self, document: usize) -> Range<usize> {
        range(&self.first_rows, document)
    }

    /// An agent's rows.
    pub(crate) fn agent_rows(&self, agent: usize) -> Range<usize> {
        let documents = self.documents(agent);
        let at = |document| self.first_rows.get(document).map_or(0, |row| *row as usize);
        at(documents.start)..at(documents.end)
    }

    /// Returns the agent that owns a text.
    pub(crate) fn agent_of(&self, document: usize) -> usize {
        owner(&self.first_documents, document)
    }

    /// Returns the text that owns a row.
    pub(crate) fn document_of(&self, row: usize) -> usize {
        owner(&self.first_rows, row)
    }

    /// Returns a text's index among its agent's skills.
    pub(crate) fn skill_of(&self, agent: usize, document: usize) -> usize {
        document.saturating_sub(self.documents(agent).start)
    }

    /// Bytes on the heap, names included.
    pub(crate) fn bytes(&self) -> usize {
        let named = |agent: &Arc<Agent>| {
            let names: usize = agent.skills.iter().map(String::capacity).sum();
            // Each `Arc` allocation also holds two reference counts.
            let shared = size_of::<Agent>() + agent.key.len() + 4 * size_of::<usize>();
            shared + names + agent.skills.capacity() * size_of::<String>()
        };
        self.agents.iter().map(named).sum::<usize>()
            + self.agents.capacity() * size_of::<Arc<Agent>>()
            + (self.first_documents.capacity() + self.first_rows.capacity()) * size_of::<u32>()
            + self.rows.capacity() * size_of::<Quantized>()
            + self.sketches.capacity() * size_of::<Sketch>()
            + self.postings.bytes()
            + size_of::<Self>()
    }
}

/// Returns the range of entry `at` in an offset table.
fn range(firsts: &[u32], at: usize) -> Range<usize> {
    match (firsts.get(at), firsts.get(at + 1)) {
        (Some(start), Some(end)) => *start as usize..*end as usize,
        _ => 0..0,
    }
}

/// Returns the entry of an offset table whose range contains `part`, skipping empty ranges.
fn owner(firsts: &[u32], part: usize) -> usize {
    firsts
        .partition_point(|first| *first as usize <= part)
        .saturating_sub(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::SkillDoc;

    fn agent(key: &str, skills: usize) -> AgentDoc {
        let skill = |number| SkillDoc {
            name: format!("s{number}"),
            taught: String::new(),
            text: format!("{key} does {number}"),
            vectors: Vec::new(),
        };
        AgentDoc {
            agent: key.into(),
            availability: Arc::new(true),
            skills: (0..skills).map(skill).collect(),
        }
    }

    #[test]
    fn an_agent_without_skills_owns_no_text() {
        let docs = [agent("a", 0), agent("b", 2), agent("c", 0), agent("d", 1)];
        let blocks = build(docs.into_iter().map(Source::New).collect());
        let block = &blocks[0];
        assert_eq!((blocks.len(), block.document_count()), (1, 3));
        let owners: Vec<usize> = (0..3).map(|document| block.agent_of(document)).collect();
        assert_eq!(owners, [1, 1, 3]);
        assert_eq!((block.find("c"), block.documents(2)), (Some(2), 2..2));
    }

    #[test]
    fn a_heavy_agent_has_a_block_of_its_own() {
        let docs = [
            agent("a", 1),
            agent("b", WEIGHT_MAX * 2),
            agent("c", 1),
            agent("d", 1),
        ];
        let blocks = build(docs.into_iter().map(Source::New).collect());
        let keys: Vec<&str> = blocks.iter().map(|block| block.first_key()).collect();
        assert_eq!(keys, ["a", "b", "c"]);
    }

    #[test]
    fn blocks_are_cut_evenly_with_room_for_more() {
        let docs = (0..5000).map(|number| agent(&format!("{number:05}"), 1));
        let blocks = build(docs.map(Source::New).collect());
        for block in &blocks {
            assert!((WEIGHT_MIN..=WEIGHT_MAX).contains(&block.weight()));
        }
        let agents: usize = blocks.iter().map(|block| block.agents().len()).sum();
        assert_eq!(agents, 5000);
    }
}
