//! Runs a query: scores each block by words and by vectors, and keeps the top agents of each.

use crate::block::Block;
use crate::document::AgentKey;
use crate::postings::{Corpus, Span};
use crate::query::QueryTerms;
use crate::top_k::{TopK, first_above, greatest};
use kgents_encoder::{Embedding, Quantized, Query};
use std::cell::Cell;
use std::sync::Arc;

/// Added to a reranked score. Whitened cosines are lower than raw ones by about this much, so
/// one calibration serves encoders with and without token vectors.
const RERANKED_OFFSET: f32 = 0.08;

/// The best token's weight is zero up to this many tokens, and full from twice as many.
const SHORT_TOKENS: f32 = 10.0;

/// Maximum weight of the best token's cosine. On MetaTool, 0.3 and 0.7 both gave less coverage.
const TOKEN_WEIGHT_MAX: f32 = 0.5;

/// The scores of one agent's best skills.
#[derive(Clone, Debug, PartialEq)]
pub struct Hit {
    /// The agent.
    pub agent: AgentKey,
    /// Name of the skill that fits best: by its vectors where there are any, else
    /// by its words.
    pub skill: String,
    /// BM25, 0.0 or more: the best of the agent's skills.
    pub lexical: f32,
    /// Rarity-weighted share of the question's words that this skill has, 0.0 to 1.0.
    pub coverage: f32,
    /// Best cosine, -1.0 to 1.0; `None` without a query vector, and for an agent
    /// without vectors. Reranked when the query has token vectors: a weighted mean of this
    /// cosine and the best token's, plus 0.08.
    pub vector: Option<f32>,
}

/// Per-thread score buffers, reused across queries.
#[derive(Default)]
struct Buffers {
    spans: Vec<Span>,
    lexical: Vec<f32>,
    cosines: Vec<f32>,
}

thread_local! {
    // Taken out while in use, so that a reentrant search gets fresh buffers.
    static BUFFERS: Cell<Buffers> = const { Cell::new(Buffers::new()) };
}

impl Buffers {
    const fn new() -> Self {
        Self {
            spans: Vec::new(),
            lexical: Vec::new(),
            cosines: Vec::new(),
        }
    }
}

/// The blocks to search and their statistics.
pub(crate) struct SearchInput<'a> {
    pub(crate) blocks: &'a [Arc<Block>],
    pub(crate) corpus: Corpus,
    /// Whether the available agents are searched, or the others.
    pub(crate) is_available: bool,
}

impl SearchInput<'_> {
    /// The best `limit` agents by words and the best `limit` by their vectors, each
    /// once, in the order of their keys.
    pub(crate) fn search(&self, text: &str, query: Option<&Embedding>, limit: usize) -> Vec<Hit> {
        if limit == 0 {
            return Vec::new();
        }
        let mut buffers = BUFFERS.take();
        let spans = std::mem::take(&mut buffers.spans);
        let mut question = QueryTerms::new(text, self.blocks, self.corpus, spans);
        let tokens = query.map_or(&[][..], Embedding::tokens);
        let query = query.map(Query::new);
        let mut found = TopHits::new(limit, self.is_available);
        for (number, block) in self.blocks.iter().enumerate() {
            question.leave_out(found.by_words.threshold());
            question.score(number, block, &mut buffers.lexical);
            match &query {
                Some(query) => {
                    let threshold = found.by_meaning.threshold();
                    block.cosines_above(threshold, query, &mut buffers.cosines);
                }
                None => buffers.cosines.clear(),
            }
            found.take(&Scores {
                number,
                block,
                question: &question,
                lexical: &buffers.lexical,
                cosines: &buffers.cosines,
            });
        }
        let hit = |candidate: &Candidate| self.hit(candidate, &question, query.as_ref(), tokens);
        let hits = found.best().iter().filter_map(hit).collect();
        buffers.spans = question.into_spans();
        BUFFERS.set(buffers);
        hits
    }

    fn hit(
        &self,
        found: &Candidate,
        question: &QueryTerms,
        query: Option<&Query>,
        tokens: &[Quantized],
    ) -> Option<Hit> {
        let block = self.blocks.get(found.block)?;
        let agent = block.agents().get(found.agent)?;
        let by_words = found.by_words.map(|(document, _)| document);
        let nearest = found.by_meaning;
        let nearest = nearest.or_else(|| block.nearest(found.agent, query?));
        let by_meaning = nearest.map(|(row, _)| block.document_of(row));
        let skill = block.skill_of(found.agent, by_meaning.or(by_words)?);
        let coverage = |document| question.coverage(found.block, block, document);
        Some(Hit {
            agent: Arc::clone(&agent.key),
            skill: agent.skills.get(skill)?.clone(),
            lexical: found.by_words.map_or(0.0, |(_, score)| score),
            coverage: by_words.map_or(0.0, coverage),
            vector: nearest
                .and_then(|(row, cosine)| Some(reranked(cosine, block.row(row)?, tokens))),
        })
    }
}

/// Late interaction: in a long request a few words name the task, and the mean of all token
/// vectors dilutes them. In a short one, the best token is too often a misleading word.
pub(crate) fn reranked(cosine: f32, row: &Quantized, tokens: &[Quantized]) -> f32 {
    let cosines = tokens.iter().map(|token| token.cosine(row));
    let Some(best) = cosines.reduce(f32::max) else {
        return cosine;
    };
    let length = (tokens.len() as f32 / SHORT_TOKENS - 1.0).clamp(0.0, 1.0);
    (cosine + TOKEN_WEIGHT_MAX * length * (best - cosine) + RERANKED_OFFSET).min(1.0)
}

/// The top agents so far.
struct TopHits {
    /// Every agent that was ever in the top k, in key order.
    candidates: Vec<Candidate>,
    by_words: TopK,
    by_meaning: TopK,
    /// A buffer for one agent's lexical scores, computed without skipping words.
    full: Vec<f32>,
    /// The availability that an agent must have.
    is_available: bool,
}

/// A query's scores in one block.
struct Scores<'a> {
    /// The block's number.
    number: usize,
    block: &'a Block,
    question: &'a QueryTerms,
    /// BM25 of each text, see [`QueryTerms::score`]; empty if no text matches.
    lexical: &'a [f32],
    /// Cosine of each row, see [`Block::cosines_above`]; empty without a query vector.
    cosines: &'a [f32],
}

/// An agent's best matches, each as an index within its block and a score.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    block: usize,
    agent: usize,
    /// A text, and BM25.
    by_words: Option<(usize, f32)>,
    /// A row and its cosine. `None` for a lexical-only match, whose cosine is computed only if
    /// it stays in the top k.
    by_meaning: Option<(usize, f32)>,
}

impl TopHits {
    fn new(limit: usize, is_available: bool) -> Self {
        Self {
            candidates: Vec::new(),
            by_words: TopK::new(limit, 0.0),
            by_meaning: TopK::new(limit, f32::NEG_INFINITY),
            full: Vec::new(),
            is_available,
        }
    }

    /// Scans a block's lexical and vector scores, either of which may be absent. Skips a
    /// stride at a time while no score can enter the top k.
    fn take(&mut self, scores: &Scores<'_>) {
        let block = scores.block;
        let by_words = |from: usize, best: &TopK| {
            let from = block.documents(from).start;
            let threshold = scores.question.partial(best.threshold());
            let document = first_above(scores.lexical, from, threshold)?;
            Some(block.agent_of(document))
        };
        let by_meaning = |from: usize, best: &TopK| {
            let from = block.agent_rows(from).start;
            let row = first_above(scores.cosines, from, best.threshold())?;
            Some(block.agent_of(block.document_of(row)))
        };
        let mut word = by_words(0, &self.by_words);
        let mut meaning = by_meaning(0, &self.by_meaning);
        while let Some(agent) = least(word, meaning) {
            self.consider(scores, agent);
            let next = agent + 1;
            if next >= block.agents().len() {
                break;
            }
            if word.is_some_and(|word| word < next) {
                word = by_words(next, &self.by_words);
            }
            if meaning.is_some_and(|meaning| meaning < next) {
                meaning = by_meaning(next, &self.by_meaning);
            }
        }
    }

    fn consider(&mut self, scores: &Scores<'_>, agent: usize) {
        let block = scores.block;
        let documents = block.documents(agent);
        let rows = block.agent_rows(agent);
        let first_document = documents.start;
        let first_row = rows.start;
        let texts = if scores.question.is_partial() {
            let full = &mut self.full;
            scores
                .question
                .score_within(scores.number, block, documents, full);
            full
        } else {
            scores.lexical.get(documents).unwrap_or_default()
        };
        let by_words = greatest(texts, 0.0).map(|(at, score)| (first_document + at, score));
        let cosines = scores.cosines.get(rows).unwrap_or_default();
        let by_meaning = greatest(cosines, self.by_meaning.threshold());
        let by_meaning = by_meaning.map(|(at, cosine)| (first_row + at, cosine));
        let is_by_words = by_words.is_some_and(|(_, score)| score > self.by_words.threshold());
        if by_meaning.is_none() && !is_by_words {
            return;
        }
        // Checked last, because it costs a memory access.
        let known = block.agents().get(agent);
        if known.is_none_or(|known| known.availability.is_available() != self.is_available) {
            return;
        }
        let at = self.candidates.len();
        if let Some((_, score)) = by_words {
            self.by_words.offer(score, at);
        }
        if let Some((_, score)) = by_meaning {
            self.by_meaning.offer(score, at);
        }
        self.candidates.push(Candidate {
            block: scores.number,
            agent,
            by_words,
            by_meaning,
        });
    }

    /// Returns the final top candidates in key order.
    fn best(&self) -> Vec<Candidate> {
        let both = self.by_words.numbers().chain(self.by_meaning.numbers());
        let mut numbers: Vec<usize> = both.collect();
        numbers.sort_unstable();
        numbers.dedup();
        let candidate = |number: usize| self.candidates.get(number).copied();
        numbers.into_iter().filter_map(candidate).collect()
    }
}

/// Returns the smaller value, ignoring `None`.
fn least(one: Option<usize>, other: Option<usize>) -> Option<usize> {
    match (one, other) {
        (Some(one), Some(other)) => Some(one.min(other)),
        (one, other) => one.or(other),
    }
}
