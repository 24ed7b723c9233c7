//! Prints the data to which the calibration constants for small training sets are fitted.

use anyhow::Result;
use kgents_classifier_training::{Judge, Model, Sentences, Table, TrainingSet, Vectors};

use crate::judge::BruteForce;
use crate::{Labelled, labelled, training_set};

/// Training set sizes, as (routes, lines per route).
const SIZES: [(usize, usize); 6] = [(3, 3), (5, 5), (10, 3), (20, 10), (50, 5), (50, 20)];

/// Seeds of the samples drawn for each size.
const DRAWS: [usize; 4] = [1, 2, 3, 4];

/// One in this many lines of omitted routes is scored.
const OTHERS: usize = 7;

/// Prints small models' scores on unseen lines as JSON Lines, for `table/few.py` to fit.
pub fn print(train: &[Labelled], data: &[Labelled], encoder: Option<&dyn Sentences>) -> Result<()> {
    let all = training_set(train);
    for (routes, lines) in SIZES {
        for draw in DRAWS {
            let small = part(&all, routes, lines, draw);
            let places = labelled(data, &small);
            let queries = places.iter().zip(data).enumerate();
            let queries: Vec<(&str, Option<u32>, bool)> = queries
                .filter(|(at, ((_, right), line))| {
                    right.is_some() || line.route.is_none() || at % OTHERS == 0
                })
                .map(|(_, ((text, right), line))| (text.as_str(), *right, line.route.is_none()))
                .collect();
            let model = Model::train(small, Table::shipped()?, encoder, &BruteForce, &())?;
            for encoder in std::iter::once(None).chain(encoder.map(Some)) {
                print_judged(&model, &queries, encoder, (routes, lines))?;
            }
        }
    }
    Ok(())
}

/// `queries` holds each text, its route, and whether it is out of scope.
fn print_judged(
    model: &Model,
    queries: &[(&str, Option<u32>, bool)],
    encoder: Option<&dyn Sentences>,
    (routes, lines): (usize, usize),
) -> Result<()> {
    let sentence = |text: &str| encoder.and_then(|encoder| encoder.encode(text));
    let questions = queries
        .iter()
        .map(|(text, ..)| model.vectors(text, sentence(text)));
    let questions: Vec<Vectors> = questions.collect();
    let answers = BruteForce.judge(model.tables(), &questions);
    let answers = answers.map_err(anyhow::Error::msg)?;
    for (answer, (_, right, is_far)) in answers.iter().zip(queries) {
        let Some(answer) = answer else { continue };
        let features = answer.features;
        let of_scope = match encoder {
            // The static encoder reads only English, and has no part in the multilingual tier.
            Some(encoder) if encoder.name() == kgents_encoder::MULTILINGUAL.name => {
                vec![features.energy, features.sentence_mean, 0.0]
            }
            Some(_) => vec![features.energy, features.sentence_mean, features.words_mean],
            None => vec![
                features.words_mean,
                features.words_best,
                features.plain_mean,
                features.plain_best,
            ],
        };
        let line = serde_json::json!({
            "tier": if encoder.is_some() { "sentences" } else { "words" },
            "routes": routes,
            "lines": lines,
            "kind": if right.is_some() { "own" } else if *is_far { "far" } else { "near" },
            "is_right": *right == Some(answer.route),
            "features": of_scope,
            "share": features.share,
            "in_scope": answer.in_scope,
            "confidence": answer.confidence,
        });
        println!("{line}");
    }
    Ok(())
}

/// Samples `routes` routes deterministically, with the first `lines` lines of each.
fn part(all: &TrainingSet, routes: usize, lines: usize, draw: usize) -> TrainingSet {
    let mut order: Vec<usize> = (0..all.routes.len()).collect();
    order.sort_by_key(|at| (at * 7_919 + draw * 104_729) * draw % 10_007);
    let mut small = TrainingSet::default();
    for (at, to) in order.into_iter().take(routes).zip(0..) {
        small.routes.extend(all.routes.get(at).cloned());
        let own = all.lines.iter().filter(|line| line.route as usize == at);
        small.lines.extend(own.take(lines).cloned().map(|mut line| {
            line.route = to;
            line
        }));
    }
    small
}
