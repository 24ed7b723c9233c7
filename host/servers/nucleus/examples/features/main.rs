//! Writes the search features of labelled questions, used to fit the router's calibration.
//!
//! ```text
//! cargo run --release --example features -- CARDS QUERIES OUT [WHITENING]
//! ```
//!
//! `CARDS` and `QUERIES` are the labelled set (`components/router/calibration/`). Each question
//! is searched with and without the encoder, in the full mesh and in smaller ones. Each output
//! line is `{"query", "route": name or null, "encoder": name or null, "one_in", "candidates":
//! [{"agent", "lexical", "coverage", "vector"}]}`.
//!
//! Each smaller mesh gets its own index instead of filtered results, because a word's inverse
//! document frequency depends on all cards of the mesh.
//!
//! With `WHITENING`, the cards are a set without examples: see [`thin`]. The whitening fitted
//! on them is written to that file.
//!
//! The output is deterministic.

mod thin;

use kgents_codecs::card::{Card, Skill};
use kgents_codecs::{BuiltinAgentInfo, builtin_card};
use kgents_directory::Directory;
use kgents_encoder::{Embedding, Encoder};
use kgents_records::store::Store;
use kgents_registry::{Embedder, Registry, Step};
use kgents_routing::pipeline::CANDIDATES;
use kgents_search::words::clip;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};
use std::error::Error;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Sampling ratios for the smaller meshes. With ratio `n`, each agent other than the correct one is
/// kept with probability 1/`n`. The sizes range from a company's catalogue to a few agents.
const ONE_IN: [u64; 5] = [2, 4, 8, 16, 32];

/// The correct agent is removed from a smaller mesh for one in this many questions. This provides
/// near misses as negative examples, while most questions still have an answer.
const MISSING_ONE_IN: u64 = 8;

const USAGE: &str = "usage: features CARDS QUERIES OUT [WHITENING]";

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct AgentDescription {
    name: String,
    description: String,
    #[serde(default)]
    skills: Vec<Skill>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Labelled {
    query: String,
    /// The correct agent; `None` if the question is out of scope.
    route: Option<String>,
}

/// One question in one mesh.
#[derive(Serialize)]
struct Line<'a> {
    query: &'a str,
    route: Option<&'a str>,
    encoder: Option<&'a str>,
    one_in: u64,
    candidates: Vec<Candidate>,
}

#[derive(Serialize)]
struct Candidate {
    agent: String,
    lexical: f32,
    coverage: f32,
    vector: Option<f32>,
}

/// All cards, with the store and embedder for indexing a subset.
struct Catalogue {
    cards: Vec<(String, Card)>,
    store: Arc<Store>,
    embedder: Embedder,
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<PathBuf> = std::env::args_os().skip(1).map(PathBuf::from).collect();
    let (cards, queries, out, whitening) = match arguments.as_slice() {
        [cards, queries, out] => (cards, queries, out, None),
        [cards, queries, out, whitening] => (cards, queries, out, Some(whitening)),
        _ => return Err(USAGE.into()),
    };
    let encoder = Arc::new(encoder()?);
    // A temporary store that only caches the cards' vectors.
    let folder = tempfile::tempdir()?;
    let store = Arc::new(Store::open(&folder.path().join("state.redb"))?);
    let catalogue = Catalogue {
        cards: read(cards)?
            .into_iter()
            .map(card)
            .collect::<Result<_, _>>()?,
        embedder: Embedder::new(Some(encoder.clone()), Arc::clone(&store)),
        store,
    };
    let questions: Vec<Labelled> = read(queries)?;
    let mut lines = BufWriter::new(File::create(out)?);
    if let Some(path) = whitening {
        let fitted = thin::write(catalogue, &encoder, &questions, &mut lines)?;
        lines.flush()?;
        std::fs::write(path, fitted.to_bytes())?;
        println!("wrote {} and {}", out.display(), path.display());
        return Ok(());
    }
    let full_mesh = catalogue.mesh(|_| true)?;
    for question in &questions {
        let vector = catalogue.embedder.question(query_text(question)).vector;
        catalogue.write(&mut lines, question, 1, &full_mesh, vector.as_ref())?;
        for one_in in ONE_IN {
            let smaller = catalogue.mesh(|agent| exists(agent, question, one_in))?;
            catalogue.write(&mut lines, question, one_in, &smaller, vector.as_ref())?;
        }
    }
    lines.flush()?;
    let agents = catalogue.cards.len();
    let questions = questions.len();
    println!(
        "{questions} questions to {agents} agents: wrote {}",
        out.display()
    );
    Ok(())
}

impl Catalogue {
    /// Indexes the agents that `exists` accepts, as the nucleus does.
    fn mesh(&self, exists: impl Fn(&str) -> bool) -> Result<Arc<Directory>, Box<dyn Error>> {
        let cards = self.cards.iter().filter(|(name, _)| exists(name)).cloned();
        let store = Arc::clone(&self.store);
        let embedder = self.embedder.clone();
        let registry = Registry::open(store, embedder, "local", cards.collect())?;
        while registry.step() == Step::More {}
        Ok(registry.directory())
    }

    /// Writes the question's search results, with and without the encoder.
    fn write(
        &self,
        lines: &mut impl Write,
        question: &Labelled,
        one_in: u64,
        mesh: &Directory,
        vector: Option<&Embedding>,
    ) -> Result<(), Box<dyn Error>> {
        let route = question.route.as_deref();
        for vector in [vector, None] {
            let line = Line {
                query: &question.query,
                route: route.filter(|right| mesh.agent(right).is_some()),
                encoder: vector.and(self.embedder.name()),
                one_in,
                candidates: candidates(mesh, query_text(question), vector),
            };
            serde_json::to_writer(&mut *lines, &line)?;
            lines.write_all(b"\n")?;
        }
        Ok(())
    }
}

/// The query text, trimmed and clipped as the exchange does.
fn query_text(question: &Labelled) -> &str {
    clip(question.query.trim())
}

/// The search results that the router would receive.
fn candidates(mesh: &Directory, text: &str, vector: Option<&Embedding>) -> Vec<Candidate> {
    let hits = mesh.search(text, vector, CANDIDATES).into_iter();
    hits.map(|(agent, hit)| Candidate {
        agent: agent.name.clone(),
        lexical: hit.lexical,
        coverage: hit.coverage,
        vector: hit.vector,
    })
    .collect()
}

/// Whether the agent is in this question's sampled mesh for the ratio `one_in`.
fn exists(agent: &str, question: &Labelled, one_in: u64) -> bool {
    let size = one_in.to_string();
    if question.route.as_deref() == Some(agent) {
        !stable_hash(&["gone", &size, &question.query]).is_multiple_of(MISSING_ONE_IN)
    } else {
        stable_hash(&["exists", &size, &question.query, agent]).is_multiple_of(one_in)
    }
}

/// Hashes the texts to a deterministic pseudorandom number.
fn stable_hash(texts: &[&str]) -> u64 {
    let mut hash = Sha256::new();
    for text in texts {
        hash.update(text.as_bytes());
        hash.update([0]);
    }
    hash.finalize()
        .iter()
        .take(8)
        .fold(0, |number, byte| number << 8 | u64::from(*byte))
}

fn encoder() -> Result<Encoder, Box<dyn Error>> {
    let cache = std::env::var_os("XDG_CACHE_HOME");
    let home = std::env::var_os("HOME");
    let path = kgents_encoder::default_path(cache.as_deref(), home.as_deref())
        .ok_or("neither XDG_CACHE_HOME nor HOME is set")?;
    let multilingual = path.with_file_name(kgents_encoder::MULTILINGUAL.packed_file);
    let path = if multilingual.is_file() {
        multilingual
    } else {
        path
    };
    Encoder::open(&path).map_err(|error| {
        let path = path.display();
        format!("{path}: {error}; install the sentence encoder: kgents encoder install").into()
    })
}

/// Builds and parses a card for an agent description.
fn card(agent: AgentDescription) -> Result<(String, Card), Box<dyn Error>> {
    let AgentDescription {
        name,
        description,
        mut skills,
    } = agent;
    if skills.is_empty() {
        // The same skill that `kgents router eval --cards` gives such an agent.
        skills.push(Skill {
            id: name.clone(),
            name: name.replace(['_', '-', '.', '/'], " "),
            ..Skill::default()
        });
    }
    let payload = builtin_card(
        &format!("http://mesh.invalid/agents/{name}"),
        &BuiltinAgentInfo {
            name: &name,
            description: &description,
            version: "",
            skills: &skills,
        },
    );
    let card = Card::parse(payload).map_err(|failure| format!("{name}: {}", failure.message))?;
    Ok((name, card))
}

/// Reads a JSON Lines file.
fn read<T: DeserializeOwned>(path: &Path) -> Result<Vec<T>, String> {
    let name = path.display();
    let text = std::fs::read_to_string(path).map_err(|error| format!("{name}: {error}"))?;
    let lines = (1..)
        .zip(text.lines())
        .filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(number, line)| {
            serde_json::from_str(line).map_err(|error| format!("{name}:{number}: {error}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn question(number: u32) -> Labelled {
        Labelled {
            query: format!("question {number}"),
            route: Some("right".to_owned()),
        }
    }

    #[test]
    fn a_mesh_of_one_in_four_has_a_quarter_of_the_others() {
        let others = (0..4_000).filter(|n| exists(&format!("agent-{n}"), &question(1), 4));
        let count = others.count();
        assert!((850..1_150).contains(&count), "{count}");
    }

    #[test]
    fn the_right_agent_is_missing_for_one_question_in_eight() {
        let gone = (0..4_000).filter(|n| !exists("right", &question(*n), 32));
        let count = gone.count();
        assert!((400..600).contains(&count), "{count}");
    }
}
