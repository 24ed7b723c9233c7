//! The index: an immutable snapshot of blocks in key order. An update produces a new snapshot
//! that shares the unchanged blocks.

use crate::block::{self, Block, OldBlock, Source};
use crate::document::{AgentDoc, AgentKey};
use crate::error::Error;
use crate::postings::Corpus;
use crate::search::{Hit, SearchInput};
use kgents_encoder::Embedding;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Agents' skills, searchable. A clone is another handle on the same snapshot.
///
/// Results depend only on the contents, not on the update history: counts are exact and sums
/// have a fixed order.
#[derive(Clone, Debug, Default)]
pub struct Index {
    blocks: Arc<[Arc<Block>]>,
    skills: u64,
    words: u64,
}

/// The size of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// Agents, with or without skills.
    pub agents: usize,
    /// Skills.
    pub skills: usize,
    /// Vectors.
    pub rows: usize,
    /// Blocks: the unit of sharing between snapshots.
    pub blocks: usize,
    /// Bytes on the heap, excluding allocator overhead.
    pub bytes: usize,
}

impl Index {
    /// Builds an index. For duplicate keys the last agent wins.
    ///
    /// # Errors
    /// When an agent is too large; see [`Error`].
    pub fn build(agents: Vec<AgentDoc>) -> Result<Self, Error> {
        Self::default().change(&[], agents)
    }

    /// Returns a new index after applying the removals, then the additions. An addition replaces
    /// the agent with the same key, and the last duplicate wins. Unknown removals are ignored.
    ///
    /// Time is proportional to the change: each changed agent rebuilds at most two blocks, which
    /// takes a few milliseconds.
    ///
    /// # Errors
    /// When an agent is too large; see [`Error`].
    pub fn change(&self, remove: &[AgentKey], add: Vec<AgentDoc>) -> Result<Self, Error> {
        let mut changes: Changes = remove.iter().map(|key| (Arc::clone(key), None)).collect();
        for agent in add {
            agent.check()?;
            changes.insert(Arc::clone(&agent.agent), Some(agent));
        }
        let mut runs: Vec<Run<'_>> = Vec::with_capacity(self.blocks.len());
        for run in self.runs(changes) {
            match runs.last_mut() {
                Some(last) if last.is_short() => last.join(run),
                _ => runs.push(run),
            }
        }
        if runs.last().is_some_and(Run::is_short)
            && let Some(short) = runs.pop()
        {
            match runs.last_mut() {
                Some(last) => last.join(short),
                None => runs.push(short),
            }
        }
        Ok(Self::of(runs.into_iter().flat_map(Run::rebuilt).collect()))
    }

    fn of(blocks: Arc<[Arc<Block>]>) -> Self {
        let skills = |block: &Arc<Block>| block.document_count() as u64;
        let words = |block: &Arc<Block>| block.postings.length_total();
        Self {
            skills: blocks.iter().map(skills).sum(),
            words: blocks.iter().map(words).sum(),
            blocks,
        }
    }

    /// Groups the changes by the block whose key range they fall into.
    fn runs(&self, changes: Changes) -> Vec<Run<'_>> {
        let mut changes = changes.into_iter().peekable();
        if self.blocks.is_empty() {
            let new = changes.filter(|(_, agent)| agent.is_some());
            return vec![Run::new(None, new.collect())];
        }
        let ends = self.blocks.iter().skip(1).map(|block| block.first_key());
        let ends = ends.map(Some).chain([None]);
        let mut runs = Vec::with_capacity(self.blocks.len());
        for (block, end) in self.blocks.iter().zip(ends) {
            let mut here = Vec::new();
            let is_here = |(key, _): &Change| end.is_none_or(|end| &**key < end);
            while let Some((key, agent)) = changes.next_if(is_here) {
                if agent.is_some() || block.find(&key).is_some() {
                    here.push((key, agent));
                }
            }
            runs.push(Run::new(Some(block), here));
        }
        runs
    }

    /// Returns the union of the top `limit` agents by words and, if `query` is given, the top
    /// `limit` by vectors, in key order. Ties go to the smaller key. Unavailable agents are
    /// skipped and do not count towards the limit.
    ///
    /// Reads the first 16 KiB of the text and their first 512 distinct words.
    pub fn search(&self, text: &str, query: Option<&Embedding>, limit: usize) -> Vec<Hit> {
        self.input(true).search(text, query, limit)
    }

    /// Like [`Self::search`], among the agents that it skips.
    pub fn search_unavailable(
        &self,
        text: &str,
        query: Option<&Embedding>,
        limit: usize,
    ) -> Vec<Hit> {
        self.input(false).search(text, query, limit)
    }

    fn input(&self, is_available: bool) -> SearchInput<'_> {
        SearchInput {
            blocks: &self.blocks,
            corpus: Corpus::new(self.skills, self.words),
            is_available,
        }
    }

    /// Whether the index contains the agent.
    pub fn contains(&self, agent: &str) -> bool {
        self.locate(agent).is_some()
    }

    /// An agent's block, and its position there.
    pub(crate) fn locate(&self, agent: &str) -> Option<(&Block, usize)> {
        let after = self
            .blocks
            .partition_point(|block| block.first_key() <= agent);
        let block: &Block = self.blocks.get(after.checked_sub(1)?)?;
        Some((block, block.find(agent)?))
    }

    /// All agents, in order.
    pub fn agents(&self) -> impl Iterator<Item = &AgentKey> {
        let agents = self.blocks.iter().flat_map(|block| block.agents());
        agents.map(|agent| &agent.key)
    }

    /// Whether the index has no agents.
    pub fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the index's size. Walks all agents.
    pub fn stats(&self) -> Stats {
        let mut stats = Stats {
            blocks: self.blocks.len(),
            bytes: self.blocks.len() * size_of::<Arc<Block>>(),
            ..Stats::default()
        };
        for block in self.blocks.iter() {
            stats.agents += block.agents().len();
            stats.skills += block.document_count();
            stats.rows += block.row_count();
            stats.bytes += block.bytes();
        }
        stats
    }
}

/// An agent to add or remove.
type Change = (AgentKey, Option<AgentDoc>);
type Changes = BTreeMap<AgentKey, Option<AgentDoc>>;

/// Neighbouring blocks that are rebuilt together, or one that stays as it is.
struct Run<'a> {
    blocks: Vec<&'a Arc<Block>>,
    /// In the order of their keys.
    changes: Vec<Change>,
    /// Total weight after the changes.
    weight: usize,
}

impl<'a> Run<'a> {
    /// Every removal in `changes` must name an agent of the block.
    fn new(block: Option<&'a Arc<Block>>, changes: Vec<Change>) -> Self {
        let mut weight = block.map_or(0, |block| block.weight());
        for (key, agent) in &changes {
            let old = block.and_then(|block| Some(block.agent_weight(block.find(key)?)));
            weight = weight.saturating_sub(old.unwrap_or(0));
            if let Some(agent) = agent {
                weight += block::weight(agent.skills.len(), agent.vectors());
            }
        }
        Self {
            blocks: block.into_iter().collect(),
            changes,
            weight,
        }
    }

    fn is_changed(&self) -> bool {
        !self.changes.is_empty() || self.blocks.len() > 1
    }

    /// Whether the resulting block would be too small. Many small blocks slow down queries.
    fn is_short(&self) -> bool {
        self.is_changed() && self.weight < block::WEIGHT_MIN
    }

    /// Merges the next run into this one.
    fn join(&mut self, next: Self) {
        self.blocks.extend(next.blocks);
        self.changes.extend(next.changes);
        self.weight += next.weight;
    }

    fn rebuilt(self) -> Vec<Arc<Block>> {
        if !self.is_changed() {
            return self.blocks.into_iter().cloned().collect();
        }
        let opened: Vec<OldBlock<'_>> = self
            .blocks
            .iter()
            .map(|block| OldBlock::new(block))
            .collect();
        let mut kept = opened.iter().flat_map(OldBlock::agents).peekable();
        let mut sources = Vec::new();
        for (key, agent) in self.changes {
            while let Some((_, source)) = kept.next_if(|(known, _)| **known < key) {
                sources.push(source);
            }
            // Drop the old agent with this key, whether it is replaced or removed.
            kept.next_if(|(known, _)| **known == key);
            sources.extend(agent.map(Source::New));
        }
        sources.extend(kept.map(|(_, source)| source));
        block::build(sources)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::SkillDoc;

    fn agent(number: usize) -> AgentDoc {
        let skill = |at| SkillDoc {
            name: format!("s{at}"),
            taught: String::new(),
            text: format!("agent {number} reports {at}"),
            vectors: Vec::new(),
        };
        AgentDoc {
            agent: format!("a{number:04}").into(),
            availability: Arc::new(true),
            skills: (0..number % 4).map(skill).collect(),
        }
    }

    /// Counts the blocks of `new` that are not shared with `old`.
    fn rebuilt(old: &Index, new: &Index) -> usize {
        let is_shared = |block: &&Arc<Block>| old.blocks.iter().any(|old| Arc::ptr_eq(old, block));
        new.blocks.len() - new.blocks.iter().filter(is_shared).count()
    }

    #[test]
    fn an_update_shares_untouched_blocks_and_leaves_no_tiny_ones() {
        let mut index = Index::build((0..400).map(agent).collect()).unwrap();
        // In an order that empties block after block, then a scattered one.
        let order = (100..200).chain((0..400).map(|n| n * 7 % 400));
        for number in order.chain(0..400) {
            let next = if index.contains(&agent(number).agent) {
                index.change(&[agent(number).agent], Vec::new()).unwrap()
            } else {
                index.change(&[], vec![agent(number)]).unwrap()
            };
            assert!(rebuilt(&index, &next) <= 3);
            let weight: usize = next.blocks.iter().map(|block| block.weight()).sum();
            assert!(next.blocks.len() <= 1 + weight / (block::WEIGHT_MIN / 2));
            index = next;
        }
    }

    #[test]
    fn a_no_op_update_shares_all_blocks() {
        let index = Index::build((0..100).map(agent).collect()).unwrap();
        let same = index.change(&["nobody".into()], Vec::new()).unwrap();
        assert_eq!(rebuilt(&index, &same), 0);
        let empty = Index::default().change(&["nobody".into()], Vec::new());
        assert!(empty.unwrap().is_empty());
    }

    #[test]
    fn the_last_duplicate_wins_and_additions_follow_removals() {
        let mut first = agent(2);
        let mut last = agent(3);
        first.agent = "x".into();
        last.agent = "x".into();
        let index = Index::build(vec![first, last]).unwrap();
        assert_eq!((index.stats().agents, index.stats().skills), (1, 3));
        let mut again = agent(1);
        again.agent = "x".into();
        let index = index.change(&["x".into()], vec![again]).unwrap();
        assert_eq!((index.stats().agents, index.stats().skills), (1, 1));
    }
}
