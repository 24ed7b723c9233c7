//! Routing latency with very many skills, including the sentence encoder and exact search.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

use anyhow::Result;
use kgents_codecs::Skill;
use kgents_encoder::Embedding;
use kgents_evaluation::lines::Described;
use kgents_evaluation::{Tier, fleet};
use kgents_registry::{Encode, EncodeError};

use super::Mesh;
use crate::Settings;
use crate::search::cards::Cards;
use crate::table::{Cell, Table};
use crate::timing::{Times, milliseconds, nanoseconds};

/// Skills of all agents together.
const SKILLS: usize = 100_000;
/// Longest query, in bytes. Skill descriptions are longer.
const QUESTION_BYTES_MAX: usize = 160;

/// Routes 1,000 queries, or 100 with `--quick`.
pub fn run(settings: &Settings, mesh: &Mesh) -> Result<Table> {
    let mut table = Table::new(
        format!("Full search among {SKILLS} skills, one question at a time"),
        &["", "questions", "median ms", "p99 ms"],
    );
    let Some(encoder) = mesh.encoder.clone() else {
        table.note("skipped: no sentence encoder is installed.");
        return Ok(table);
    };
    let mut cards = Cards::new(1);
    let agents: Vec<Described> = cards.agents(SKILLS).iter().map(described).collect();
    let trial = Mesh {
        encoder: Some(Arc::new(RandomSkillVectors(encoder))),
        router: mesh.router.clone(),
        policy: Arc::clone(&mesh.policy),
    };
    let trial = trial.trial(fleet::of_descriptions(&agents)?, Tier::Search, &[])?;
    let questions = if settings.quick { 100 } else { 1_000 };
    let mut total_ns = Vec::new();
    let mut without_encoder_ns = Vec::new();
    trial.decide(&cards.question())?;
    for _ in 0..questions {
        let (_, times) = trial.decide(&cards.question())?;
        total_ns.push(nanoseconds(times.whole));
        without_encoder_ns.push(nanoseconds(times.outside_encoder()));
    }
    for (name, times) in [
        ("from query text to decision", total_ns),
        ("excluding the encoder", without_encoder_ns),
    ] {
        let times = Times::of(times);
        table.row([
            Cell::text(name),
            Cell::Number(f64::from(questions), 0),
            milliseconds(times.median(), 2),
            milliseconds(times.quantile(0.99), 2),
        ]);
    }
    table.note(
        "Cards and queries are generated; a query has 2 to 20 words. Skill vectors are random, \
         which does not affect the scan time.",
    );
    Ok(table)
}

fn described(agent: &kgents_search::AgentDoc) -> Described {
    let skill = |(number, skill): (usize, &kgents_search::SkillDoc)| Skill {
        id: format!("s{number}"),
        name: skill.name.clone(),
        description: skill.text.clone(),
        ..Skill::default()
    };
    Described {
        name: agent.agent.to_string(),
        description: String::new(),
        skills: agent.skills.iter().enumerate().map(skill).collect(),
        line: 0,
    }
}

/// Encodes queries with the model and skills as random vectors. Encoding 100,000 skills would take
/// minutes and not change the search time.
struct RandomSkillVectors(Arc<dyn Encode>);

impl Encode for RandomSkillVectors {
    fn name(&self) -> Option<&str> {
        self.0.name()
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        if texts.iter().all(|text| text.len() <= QUESTION_BYTES_MAX) {
            return self.0.encode(texts);
        }
        let random_vector = |text: &&str| {
            let mut hasher = DefaultHasher::new();
            text.hash(&mut hasher);
            Cards::new(hasher.finish()).vector()
        };
        Ok(texts.iter().map(random_vector).collect())
    }
}
