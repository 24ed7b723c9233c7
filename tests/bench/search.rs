//! Latency of lexical, vector and hybrid search over cards, and of an index update.

pub mod cards;

use std::hint::black_box;

use anyhow::{Context as _, Result};
use kgents_encoder::{Embedding, Encoder, Quantized, Query};
use kgents_search::{AgentDoc, AgentKey, Index};

use crate::Settings;
use crate::encoder;
use crate::table::{Cell, Table};
use crate::timing::{Times, microseconds};
use cards::Cards;

/// Number of candidates in the router's first batch.
const CANDIDATES: usize = 32;
/// Skills of all cards together.
const SKILLS: [usize; 3] = [1_000, 10_000, 100_000];

/// Measures each size. `--quick` skips the largest.
pub fn run(settings: &Settings) -> Result<Vec<Table>> {
    let mut table = Table::new(
        "Search for candidates, one thread",
        &["", "vectors", "median µs", "p99 µs"],
    );
    let (sizes, times) = if settings.quick { (2, 50) } else { (3, 1_000) };
    for skills in SKILLS.into_iter().take(sizes) {
        Fixture::new(skills, times)?.measure(&mut table)?;
    }
    table.note(
        "A card has one to five skills, with a vector each. Questions have up to a dozen words. \
         Cards and questions are generated. Their \
         vectors are random, which does not affect the scan time.",
    );
    Ok(vec![table])
}

/// An index and its queries.
struct Fixture {
    skills: usize,
    times: usize,
    index: Index,
    /// The skills' vectors, outside the index.
    vectors: Vec<Quantized>,
    questions: Vec<(String, Embedding)>,
    cards: Cards,
}

impl Fixture {
    fn new(skills: usize, times: usize) -> Result<Self> {
        let mut cards = Cards::new(skills as u64);
        let agents = cards.agents(skills);
        let of_agent = |agent: &AgentDoc| agent.skills.clone();
        let vectors = agents.iter().flat_map(of_agent);
        Ok(Self {
            skills,
            times,
            vectors: vectors.flat_map(|skill| skill.vectors).collect(),
            index: Index::build(agents)?,
            questions: (0..times)
                .map(|_| (cards.question(), cards.vector()))
                .collect(),
            cards,
        })
    }

    fn measure(mut self, table: &mut Table) -> Result<()> {
        let skills = self.skills;
        let vectors = self.vectors.len();
        let mut row = |name: &str, vectors: usize, times: Times| {
            table.row([
                Cell::text(format!("{skills} skills: {name}")),
                Cell::Number(vectors as f64, 0),
                microseconds(times.median(), 0),
                microseconds(times.quantile(0.99), 0),
            ]);
        };
        row(
            "baseline: reading the vectors once",
            vectors,
            Times::measure(self.times, || read(black_box(&self.vectors))),
        );
        row("vector scan", vectors, self.scan());
        row("lexical search", 0, self.search(false));
        row("hybrid search, top 32", vectors, self.search(true));
        if let Ok(encoder) = encoder::open() {
            let times = self.encoded(&encoder)?;
            row("encoding and hybrid search", vectors, times);
        }
        row("index update for one card", 0, self.change()?);
        Ok(())
    }

    /// Times a scan of contiguous vectors.
    fn scan(&self) -> Times {
        let mut scores = Vec::new();
        let mut questions = self.questions.iter().cycle();
        Times::measure(self.times, || {
            if let Some((_, vector)) = questions.next() {
                Query::new(vector).scores(&self.vectors, &mut scores);
            }
            black_box(scores.len())
        })
    }

    /// Times a lexical search, or a hybrid one if `is_hybrid`.
    fn search(&self, is_hybrid: bool) -> Times {
        let mut questions = self.questions.iter().cycle();
        Times::measure(self.times, || {
            let (text, vector) = questions.next()?;
            let vector = is_hybrid.then_some(vector);
            Some(self.index.search(text, vector, CANDIDATES))
        })
    }

    /// Times encoding and hybrid search together.
    fn encoded(&self, encoder: &Encoder) -> Result<Times> {
        let mut questions = self.questions.iter().cycle();
        Times::try_measure(self.times, || {
            let (text, _) = questions.next().context("no questions")?;
            let vector = encoder.encode(text)?;
            Ok(self.index.search(text, Some(&vector), CANDIDATES))
        })
    }

    /// Times an index update for one changed card.
    fn change(&mut self) -> Result<Times> {
        let keys: Vec<AgentKey> = self.index.agents().cloned().collect();
        let picked = |cards: &mut Cards| {
            let key = keys.get(cards.below(keys.len()));
            key.map(|key| cards.agent(key)).into_iter().collect()
        };
        let mut next: Vec<Vec<AgentDoc>> =
            (0..=self.times).map(|_| picked(&mut self.cards)).collect();
        Ok(Times::try_measure(self.times, || {
            let add = next.pop().unwrap_or_default();
            let changed = self.index.change(&[], add)?;
            Ok::<_, kgents_search::Error>(std::mem::replace(&mut self.index, changed))
        })?)
    }
}

/// Sums all bytes, as a baseline for memory bandwidth.
fn read(vectors: &[Quantized]) -> u64 {
    let sum = |vector: &Quantized| {
        let (words, _) = vector.values.as_chunks::<8>();
        words
            .iter()
            .map(|word| u64::from_ne_bytes(word.map(i8::cast_unsigned)))
            .fold(0, u64::wrapping_add)
    };
    vectors.iter().map(sum).fold(0, u64::wrapping_add)
}
