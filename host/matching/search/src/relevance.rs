//! Scores a given list of tools against a query, by words and by meaning. Together they find more
//! tools than BM25 or cosine alone.
//!
//! The vectors come from the index. The words come with the candidates, because the index lacks
//! the tools that do not fit on a card, and its word statistics include hidden tools.

use crate::block::{self, Source};
use crate::document::{AgentDoc, AgentKey, SkillDoc};
use crate::index::Index;
use crate::postings::Corpus;
use crate::query::QueryTerms;
use crate::search::reranked;
use crate::top_k::greatest;
use crate::words::words;
use kgents_encoder::{Embedding, Quantized, Query};
use std::sync::Arc;

/// About the cosine of unrelated texts. The estimate for a tool without a vector starts here.
const COSINE_UNRELATED: f32 = 0.1;
/// A longer word also counts by its first letters, so that "translating" finds "translation".
const STEM_CHARS: usize = 6;
/// Words of requests that are rare in descriptions, so that BM25 would overrate them.
const STOP_WORDS: &str = "a about an and any are as at be by can could do for from have how i if \
    in is it me my need of or please some that the this to want what which with would you your";

/// A tool to score.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// Its name, description and parameters.
    pub text: &'a str,
    /// Its agent, and its position among that agent's skills; `None` if it is on no card.
    pub skill: Option<(&'a str, usize)>,
}

impl Index {
    /// Returns each candidate's relevance, from 0.0 (no match) to 1.0. It is not a probability.
    /// Takes time in proportion to the candidates' texts.
    pub fn relevance(
        &self,
        text: &str,
        query: Option<&Embedding>,
        candidates: &[Candidate<'_>],
    ) -> Vec<f32> {
        let (by_words, only_match) = lexical(text, candidates);
        let cosines = query.map_or_else(Vec::new, |query| self.cosines(query, candidates));
        let fused = |(words, cosine): (f32, Option<f32>)| {
            let cosine = match cosine {
                Some(cosine) => cosine.max(0.0),
                None if words > 0.0 => COSINE_UNRELATED + (1.0 - COSINE_UNRELATED) * words,
                None => 0.0,
            };
            kgents_fusion::normalized_score(cosine, words)
        };
        let mut scores = if cosines.iter().all(Option::is_none) {
            by_words
        } else {
            by_words.into_iter().zip(cosines).map(fused).collect()
        };
        if let Some(only_match) = only_match {
            put_first(&mut scores, only_match);
        }
        scores
    }

    /// Returns the vectors of a skill, given by its agent and its position there: that of its text,
    /// and then those of its examples.
    pub fn vectors(&self, (agent, position): (&str, usize)) -> Option<&[Quantized]> {
        let (block, agent) = self.locate(agent)?;
        Some(block.vectors(block.documents(agent).nth(position)?))
    }

    /// The reranked cosine of each candidate that has vectors.
    fn cosines(&self, query: &Embedding, candidates: &[Candidate<'_>]) -> Vec<Option<f32>> {
        let prepared = Query::new(query);
        let mut cosines = Vec::new();
        let cosine = |candidate: &Candidate<'_>| {
            let rows = self.vectors(candidate.skill?)?;
            prepared.scores(rows, &mut cosines);
            let (row, cosine) = greatest(&cosines, f32::NEG_INFINITY)?;
            Some(reranked(cosine, rows.get(row)?, query.tokens()))
        };
        candidates.iter().map(cosine).collect()
    }
}

/// Raises a score just above the highest.
fn put_first(scores: &mut [f32], index: usize) {
    let Some((best, highest)) = greatest(scores, f32::NEG_INFINITY) else {
        return;
    };
    if let Some(score) = scores.get_mut(index).filter(|_| best != index) {
        *score = highest.next_up().min(1.0);
    }
}

/// Returns BM25 among the candidates, scaled so that the best score is the highest coverage of the
/// query. Also returns the index of the candidate with all words of the query, if only one has them.
fn lexical(text: &str, candidates: &[Candidate<'_>]) -> (Vec<f32>, Option<usize>) {
    let document = |candidate: &Candidate<'_>| {
        Source::New(AgentDoc {
            agent: AgentKey::from(""),
            availability: Arc::new(true),
            skills: vec![SkillDoc {
                name: String::new(),
                taught: String::new(),
                text: terms(candidate.text),
                vectors: Vec::new(),
            }],
        })
    };
    let blocks = block::build(candidates.iter().map(document).collect());
    let lengths = blocks.iter().map(|block| block.postings.length_total());
    let corpus = Corpus::new(candidates.len() as u64, lengths.sum());
    let query = QueryTerms::new(&terms(text), &blocks, corpus, Vec::new());
    let mut all = Vec::new();
    let mut scores = Vec::new();
    let mut coverages = Vec::new();
    for (number, block) in blocks.iter().enumerate() {
        let texts = 0..block.document_count();
        query.score_within(number, block, texts.clone(), &mut scores);
        all.extend_from_slice(&scores);
        coverages.extend(texts.map(|text| query.coverage(number, block, text)));
    }
    let coverage_max = coverages.iter().copied().fold(0.0, f32::max);
    let mut complete = (0..)
        .zip(&coverages)
        .filter(|(_, coverage)| **coverage >= 1.0);
    let only_match = match (complete.next(), complete.next()) {
        (Some((index, _)), None) => Some(index),
        _ => None,
    };
    let best = all.iter().copied().fold(f32::MIN_POSITIVE, f32::max);
    let scaled = |score: f32| score / best * coverage_max;
    (all.into_iter().map(scaled).collect(), only_match)
}

/// The words of a text without stop words. `camelCase` words and long ones are followed by their
/// parts and stems.
fn terms(text: &str) -> String {
    let mut spaced = String::with_capacity(text.len());
    for word in text.split_inclusive(|c: char| !c.is_alphanumeric()) {
        spaced.push_str(word);
        if let Some(parts) = split_camel_case(word) {
            spaced.extend([" ", parts.as_str(), " "]);
        }
    }
    let stop_words: Vec<&str> = STOP_WORDS.split(' ').collect();
    let mut terms = String::with_capacity(spaced.len());
    for word in words(&spaced) {
        let word: &str = &word;
        if stop_words.contains(&word) {
            continue;
        }
        terms.extend([word, " "]);
        if word.len() > STEM_CHARS && word.bytes().all(|byte| byte.is_ascii_lowercase()) {
            terms.extend([word.get(..STEM_CHARS).unwrap_or_default(), " "]);
        }
    }
    terms
}

/// Puts a space before each capital that follows a lower-case letter; `None` if there is none.
fn split_camel_case(word: &str) -> Option<String> {
    let mut parts = String::new();
    let mut is_after_lower = false;
    for c in word.chars() {
        if is_after_lower && c.is_uppercase() {
            parts.push(' ');
        }
        parts.push(c);
        is_after_lower = c.is_lowercase();
    }
    (parts.len() > word.len()).then_some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;
    use kgents_encoder::DIMENSIONS;

    fn unindexed(text: &str) -> Candidate<'_> {
        Candidate { text, skill: None }
    }

    fn axis(at: usize) -> Embedding {
        let mut values = [0.0; DIMENSIONS];
        values[at] = 1.0;
        Embedding::normalised(&values).unwrap()
    }

    #[test]
    fn without_an_encoder_tools_are_scored_by_their_words() {
        let filler: Vec<String> = (0..300).map(|n| format!("tool{n} is for you")).collect();
        let texts = filler.iter().map(String::as_str);
        let texts = texts.chain(["getWeather", "Translation of texts"]);
        let candidates: Vec<_> = texts.map(unindexed).collect();
        for (query, expected) in [
            ("what is the weather", vec![300]),
            ("getweather", vec![300]),
            ("translating", vec![301]),
            ("tool299", vec![299]),
            ("is it for you?", vec![]),
        ] {
            let scores = Index::default().relevance(query, None, &candidates);
            assert!(scores.iter().all(|score| (0.0..=1.0).contains(score)));
            let matches = (0..candidates.len()).filter(|at| scores[*at] > 0.0);
            assert_eq!(matches.collect::<Vec<_>>(), expected, "{query}");
        }
    }

    #[test]
    fn each_tool_of_an_agent_is_scored_by_its_own_vector_or_else_by_words() {
        let skill = |at: usize| SkillDoc {
            name: String::new(),
            taught: String::new(),
            text: String::new(),
            vectors: vec![axis(at).quantised()],
        };
        let index = Index::build(vec![AgentDoc {
            agent: "server".into(),
            availability: Arc::new(true),
            skills: vec![skill(0), skill(1)],
        }])
        .unwrap();
        let indexed = |position| Candidate {
            text: "other",
            skill: Some(("server", position)),
        };
        let candidates = [indexed(0), indexed(1), unindexed("rain"), unindexed("tax")];
        let scores = index.relevance("rain", Some(&axis(1)), &candidates);
        assert!(scores[1] > 0.7 && scores[2] > 0.7, "{scores:?}");
        assert!(scores[0] < 0.01 && scores[3] == 0.0, "{scores:?}");
    }
}
