//! Features for small meshes of cards without examples, and the whitening fitted on them.
//!
//! The features are cross-validated across cards: each fold's meshes are searched with a
//! whitening that was fitted on the other folds' cards and requests.

use super::{Catalogue, Labelled, query_text, stable_hash};
use kgents_directory::all_texts;
use kgents_encoder::{Embedding, Encoder, Pair, Whitening};
use kgents_registry::{Embedder, Encode, EncodeError};
use std::collections::BTreeMap;
use std::error::Error;
use std::io::Write;
use std::sync::Arc;

const FOLDS: usize = 4;

/// The number of repeated splits into folds. The result of a single split depends on which similar
/// cards share a fold.
const REPEATS: usize = 10;

/// Meshes drawn from the cards of each fold.
const MESHES: usize = 4;

/// Agents in a mesh.
const AGENTS: usize = 12;

/// The number of cards left out of each mesh. Their requests, a fifth of all, are out of scope.
const ABSENT: usize = 3;

/// The installed model with a refitted whitening transform.
struct Refitted {
    encoder: Arc<Encoder>,
    whitening: Arc<Whitening>,
}

impl Encode for Refitted {
    fn name(&self) -> Option<&str> {
        self.encoder.name()
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        Ok(self.encoder.encode_all(texts)?)
    }

    fn whitening(&self) -> Option<Arc<Whitening>> {
        Some(Arc::clone(&self.whitening))
    }
}

/// Writes the features, and returns the whitening fitted on all cards.
pub fn write(
    mut catalogue: Catalogue,
    encoder: &Arc<Encoder>,
    questions: &[Labelled],
    lines: &mut impl Write,
) -> Result<Whitening, Box<dyn Error>> {
    let mut descriptions: BTreeMap<String, Embedding> = BTreeMap::new();
    for (name, card) in &catalogue.cards {
        if let Some(description) = all_texts(card).next() {
            descriptions.insert(name.clone(), encoder.encode(&description)?);
        }
    }
    let mut requests: Vec<(&str, &Labelled, Embedding)> = Vec::new();
    for question in questions {
        if let Some(route) = question.route.as_deref() {
            let vector = encoder.encode_question(query_text(question))?;
            requests.push((route, question, vector));
        }
    }
    let fit_without = |held_out: &[&str]| {
        let kept = requests
            .iter()
            .filter(|(route, ..)| !held_out.contains(route));
        let pairs = kept.filter_map(|(route, _, request)| {
            let description = descriptions.get(*route)?;
            Some(Pair {
                request,
                description,
            })
        });
        Whitening::fit(&pairs.collect::<Vec<_>>())
    };
    let names: Vec<&str> = descriptions.keys().map(String::as_str).collect();
    for (place, mut fold) in folds(names).into_iter().enumerate() {
        let refitted = Refitted {
            encoder: Arc::clone(encoder),
            whitening: Arc::new(fit_without(&fold)),
        };
        catalogue.embedder = Embedder::new(Some(Arc::new(refitted)), Arc::clone(&catalogue.store));
        for number in 0..MESHES {
            fold.sort_by_key(|name| stable_hash(&["mesh", &format!("{place}.{number}"), name]));
            let is_among = |count, agent: &str| fold.iter().take(count).any(|name| *name == agent);
            let mesh = catalogue.mesh(|agent| is_among(AGENTS, agent))?;
            for (route, question, vector) in &requests {
                if is_among(AGENTS + ABSENT, route) {
                    catalogue.write(lines, question, 1, &mesh, Some(vector))?;
                }
            }
        }
    }
    Ok(fit_without(&[]))
}

/// The folds of all splits.
fn folds(mut names: Vec<&str>) -> Vec<Vec<&str>> {
    let size = names.len().div_ceil(FOLDS).max(1);
    let split = |repeat: usize| {
        names.sort_by_key(|name| stable_hash(&["fold", &repeat.to_string(), name]));
        names.chunks(size).map(<[_]>::to_vec).collect::<Vec<_>>()
    };
    (0..REPEATS).flat_map(split).collect()
}
