//! Trains on a subset of the lines and routes, and builds the router's tables.

use std::collections::HashMap;
use std::sync::Arc;

use kgents_classifier::Error;
use kgents_classifier::Table;
use kgents_classifier::Tuned;
use kgents_classifier::tables::{self, Calibration, Examples, Tables, WORDS_DIMENSIONS};

use crate::encoded_set::EncodedSet;
use crate::head::{Head, Targets};
use crate::ports::{Judge, check_not_cancelled};
use crate::sentence_head::{self, Sentence};
use crate::tuning::{self, Sample, Schedule, Tuning};

/// Passes over the training set.
const EPOCHS: usize = 8;

/// Weight of the static head's logits relative to the sentence head's. Measured: validation
/// accuracy is .967, against .958 with the sentence head alone.
const MIX: f32 = 0.5;

/// The lines and routes to train on.
#[derive(Debug)]
pub(crate) struct Subset {
    /// Line indices, ascending.
    pub(crate) lines: Vec<usize>,
    /// Route indices, ascending. The heads number routes by their position here.
    pub(crate) routes: Vec<usize>,
    /// Each route's index in `routes`; `None` if it is not selected.
    pub(crate) place: Vec<Option<usize>>,
}

impl Subset {
    /// Selects lines and routes by predicate. Lines of unselected routes are omitted.
    pub(crate) fn of(
        encoded_set: &EncodedSet,
        route: impl Fn(usize) -> bool,
        line: impl Fn(usize) -> bool,
    ) -> Subset {
        let mut place = vec![None; encoded_set.training_set.routes.len()];
        let mut routes = Vec::new();
        for (at, place) in place.iter_mut().enumerate() {
            if route(at) {
                *place = Some(routes.len());
                routes.push(at);
            }
        }
        let owner = |at: &usize| {
            let line = encoded_set.training_set.lines.get(*at);
            line.and_then(|line| place.get(line.route as usize).copied().flatten())
        };
        Subset {
            lines: (0..encoded_set.training_set.lines.len())
                .filter(|at| line(*at) && owner(at).is_some())
                .collect(),
            routes,
            place,
        }
    }

    /// Returns a function that gives a line's target routes, or `None` if its route is not in the
    /// subset. Lines with one text share theirs: a text on 4,000 cards would otherwise take 256 MB.
    fn targets(&self, encoded_set: &EncodedSet) -> impl FnMut(usize) -> Option<Targets> {
        let mut by_text: HashMap<usize, Targets> = HashMap::new();
        move |line| {
            let place = |route: usize| self.place.get(route).copied().flatten();
            let own = place(encoded_set.training_set.lines.get(line)?.route as usize)?;
            let Some(shared) = encoded_set.shared.get(&line) else {
                return Some([(own, 1.0)].into());
            };
            let targets = by_text.entry(shared.first).or_insert_with(|| {
                let routes = shared.routes.iter();
                let chosen = routes.filter_map(|(route, weight)| Some((place(*route)?, *weight)));
                let all: f32 = chosen.clone().map(|(_, weight)| weight).sum();
                chosen.map(|(at, weight)| (at, weight / all)).collect()
            });
            Some(Targets::clone(targets))
        }
    }

    /// Selects all lines and routes.
    pub(crate) fn all(encoded_set: &EncodedSet) -> Subset {
        Subset::of(encoded_set, |_| true, |_| true)
    }
}

/// Trainable weights with their optimizer state.
#[derive(Debug, Clone)]
pub(crate) struct Weights {
    pub(crate) tuning: Tuning,
    pub(crate) sentences: Option<Head>,
}

/// The calibrations of both tiers.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Calibrations {
    pub(crate) words: Calibration,
    pub(crate) sentences: Calibration,
}

impl Weights {
    /// Trains on the subset from scratch.
    pub(crate) fn from_scratch(
        table: &Arc<Table>,
        encoded_set: &EncodedSet,
        subset: &Subset,
        judge: &dyn Judge,
    ) -> Result<Weights, Error> {
        let mut weights = Weights {
            tuning: Tuning::new(table, subset.routes.len()),
            sentences: encoded_set
                .sentences
                .as_ref()
                .map(|embedded| Head::new(subset.routes.len(), embedded.dimensions)),
        };
        let schedule = Schedule {
            epochs: EPOCHS,
            rows: tuning::RATE,
            head: tuning::RATE,
            seed: 1,
        };
        let counts = |at: usize| {
            encoded_set
                .training_set
                .lines
                .get(at)
                .map_or(0.0, |line| line.weight)
        };
        weights.train_words(encoded_set, subset, &subset.lines, counts, schedule, judge)?;
        weights.train_sentence_head(encoded_set, subset, &subset.lines, counts, EPOCHS, judge)?;
        Ok(weights)
    }

    /// Fine-tunes the static embeddings and their head on these lines.
    pub(crate) fn train_words(
        &mut self,
        encoded_set: &EncodedSet,
        subset: &Subset,
        lines: &[usize],
        weight: impl Fn(usize) -> f32,
        schedule: Schedule,
        judge: &dyn Judge,
    ) -> Result<(), Error> {
        let mut targets = subset.targets(encoded_set);
        let sample = |at: &usize| {
            Some(Sample {
                bag: encoded_set.bags.get(*at)?,
                targets: targets(*at)?,
                weight: weight(*at),
            })
        };
        let lines: Vec<Sample<'_>> = lines.iter().filter_map(sample).collect();
        self.tuning
            .learn(&lines, schedule, &|| judge.is_cancelled());
        check_not_cancelled(judge)
    }

    /// Trains the sentence head, if there is one, on these lines.
    pub(crate) fn train_sentence_head(
        &mut self,
        encoded_set: &EncodedSet,
        subset: &Subset,
        lines: &[usize],
        weight: impl Fn(usize) -> f32,
        epochs: usize,
        judge: &dyn Judge,
    ) -> Result<(), Error> {
        let (Some(head), Some(embedded)) = (self.sentences.as_mut(), &encoded_set.sentences) else {
            return Ok(());
        };
        let mut targets = subset.targets(encoded_set);
        let sentence = |at: &usize| {
            Some(Sentence {
                at: *at,
                targets: targets(*at)?,
                weight: weight(*at),
            })
        };
        let lines: Vec<Sentence> = lines.iter().filter_map(sentence).collect();
        let run = sentence_head::Epochs {
            head,
            vectors: &embedded.lines,
            lines: &lines,
            epochs,
            rate: sentence_head::RATE,
            seed: 1,
            judge,
        };
        run.learn();
        check_not_cancelled(judge)
    }

    /// Returns the router's tables and the tuned encoder that produces vectors for them.
    pub(crate) fn tables(
        &self,
        encoded_set: &EncodedSet,
        subset: &Subset,
        calibrations: Calibrations,
    ) -> (Tables, Tuned) {
        let tuned = self.tuning.tuned();
        let mut words_examples = Examples::default();
        for bag in subset
            .lines
            .iter()
            .filter_map(|at| encoded_set.bags.get(*at))
        {
            words_examples.push(&tuned.vector(bag));
        }
        let sentences = self.sentences.as_ref().zip(encoded_set.sentences.as_ref());
        let tables = Tables {
            routes: table_routes(encoded_set, subset),
            words: self.tuning.head.centred(),
            words_examples,
            plain_examples: encoded_set.plain.chosen(&subset.lines, WORDS_DIMENSIONS),
            words_calibration: calibrations.words,
            sentences: sentences.map(|(head, embedded)| tables::Sentences {
                head: head.centred(),
                examples: embedded.lines.chosen(&subset.lines, embedded.dimensions),
                calibration: calibrations.sentences,
                mix: if encoded_set.is_multilingual() {
                    0.0
                } else {
                    MIX
                },
            }),
        };
        (tables, tuned)
    }
}

fn table_routes(encoded_set: &EncodedSet, subset: &Subset) -> Vec<tables::Route> {
    let mut counts = vec![0u32; encoded_set.training_set.routes.len()];
    for line in subset
        .lines
        .iter()
        .filter_map(|at| encoded_set.training_set.lines.get(*at))
    {
        if let Some(count) = counts.get_mut(line.route as usize) {
            *count += 1;
        }
    }
    let route = |at: &usize| {
        let route = encoded_set.training_set.routes.get(*at)?;
        Some(tables::Route {
            agent: route.agent.clone(),
            cluster: route.cluster.clone(),
            skill: route.skill_name.clone(),
            examples: counts.get(*at).copied().unwrap_or(0),
            is_taught: route.is_taught,
        })
    };
    subset.routes.iter().filter_map(route).collect()
}
