//! Invariants that every fitted calibration must satisfy.

#![expect(clippy::unwrap_used, reason = "a test's own functions may fail it")]

use kgents_router::calibration::{ENCODER, LEXICAL, Tier, Weights, logistic};
use kgents_router::features::{Features, NAMES};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const CALIBRATION: &str = include_str!("../../calibration.json");
const CARDS: &str = include_str!("../../calibration/cards.jsonl");
const QUERIES: &str = include_str!("../../calibration/queries.jsonl");
const MARKS: &str = include_str!("../../calibration/marks.jsonl");

fn calibration() -> Value {
    serde_json::from_str(CALIBRATION).unwrap()
}

fn lines(text: &str) -> Vec<Value> {
    text.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn tiers() -> [(&'static str, Tier); 2] {
    [("encoder", ENCODER), ("lexical", LEXICAL)]
}

#[test]
fn the_generated_constants_match_the_file() {
    let file = calibration();
    for (name, tier) in tiers() {
        for (model, weights) in [
            ("best", tier.best),
            ("rest", tier.rest),
            ("thin", tier.thin),
        ] {
            let numbers = &file[name][model];
            assert_eq!(
                numbers["intercept"].as_f64().unwrap() as f32,
                weights.intercept
            );
            for (feature, value) in NAMES.iter().zip(weights.values()) {
                assert_eq!(
                    numbers[feature].as_f64().unwrap() as f32,
                    value,
                    "{name}.{feature}"
                );
            }
            assert_eq!(numbers.as_object().unwrap().len(), 1 + NAMES.len());
        }
    }
}

#[test]
fn better_evidence_never_lowers_a_probability() {
    for (name, tier) in tiers() {
        for (model, weights) in [
            ("best", tier.best),
            ("rest", tier.rest),
            ("thin", tier.thin),
        ] {
            for (feature, weight) in NAMES.iter().zip(weights.values()) {
                assert!(weight >= 0.0, "{name}.{model}.{feature} is {weight}");
            }
            assert!(
                weights.intercept < 0.0,
                "{name}.{model}: no evidence must be unlikely"
            );
        }
        let fused = [
            tier.ranking.cosine,
            tier.ranking.coverage,
            tier.ranking.lexical,
        ];
        assert!(fused.iter().all(|w| *w >= 0.0) && fused.iter().sum::<f32>() > 0.0);
    }
    const { assert!(ENCODER.best.cosine > 0.0 && LEXICAL.best.coverage > 0.0) };
}

#[test]
fn the_lexical_tier_has_no_vector_weights() {
    for weights in [LEXICAL.best, LEXICAL.rest] {
        assert_eq!((weights.cosine, weights.cosine_margin), (0.0, 0.0));
    }
    assert_eq!(LEXICAL.ranking.cosine, 0.0);
}

#[test]
fn strong_evidence_is_near_certain_and_weak_is_not() {
    let strong = Features {
        cosine: 0.8,
        cosine_margin: 0.3,
        coverage: 0.9,
        coverage_margin: 0.5,
        lexical_margin: 0.8,
        small_mesh: 0.0,
    };
    let weak = Features {
        cosine: 0.15,
        coverage: 0.1,
        ..Features::default()
    };
    let probability = |weights: Weights, f: &Features| logistic(weights.log_odds(f));
    for (name, tier) in tiers() {
        assert!(probability(tier.best, &strong) > 0.95, "{name}");
        assert!(probability(tier.best, &weak) < 0.2, "{name}");
        assert!(probability(tier.best, &Features::default()) < 0.1, "{name}");
    }
}

#[test]
fn the_metrics_meet_their_minimums() {
    let file = calibration();
    // Measured on the full mesh of 243 agents, many of them similar, with queries that avoid
    // the correct card's words or use a wrong card's.
    for (name, top1_min) in [("encoder", 0.55), ("lexical", 0.43)] {
        for meshes in ["metrics", "metrics_smaller_meshes"] {
            let metrics = &file[name][meshes];
            let figure = |key: &str| metrics[key].as_f64().unwrap();
            let context = format!("{name}.{meshes}: {metrics}");
            assert!(
                figure("top1") > top1_min && figure("auroc") > 0.8,
                "{context}"
            );
            assert!(figure("ece") < 0.1, "{context}");
            assert!(figure("ece_alternatives") < 0.05, "{context}");
            assert!(
                figure("precision_at_0.8") >= 0.8,
                "0.8 must mean 0.8 or more: {context}"
            );
        }
    }
}

#[test]
fn small_meshes_of_thin_cards_reach_the_goal_with_a_margin() {
    let metrics = &calibration()["encoder"]["metrics_thin_cards"];
    let figure = |key: &str| metrics[key].as_f64().unwrap();
    assert!(figure("coverage_at_0.8") >= 0.75, "{metrics}");
    assert!(figure("precision_at_0.8") >= 0.94, "{metrics}");
}

#[test]
fn hybrid_search_beats_vector_search() {
    let figure = |key: &str| calibration()["encoder"]["metrics"][key].as_f64().unwrap();
    let both = figure("top1");
    let alone = figure("top1_by_cosine_alone");
    assert!(both >= alone + 0.05, "{both} with words, {alone} without");
}

#[test]
fn the_provenance_matches_the_shipped_data_set() {
    let provenance = &calibration()["provenance"];
    let queries = lines(QUERIES);
    let out_of_scope = queries.iter().filter(|q| q["route"].is_null()).count();
    assert_eq!(
        provenance["lines"].as_u64().unwrap() as usize,
        queries.len()
    );
    assert_eq!(
        provenance["lines_out_of_scope"].as_u64().unwrap() as usize,
        out_of_scope
    );
    assert_eq!(
        provenance["agents"].as_u64().unwrap() as usize,
        lines(CARDS).len()
    );
    for key in ["data", "date", "encoder", "split", "note"] {
        assert!(!provenance[key].as_str().unwrap().is_empty(), "{key}");
    }
}

#[test]
fn the_labelled_set_is_complete() {
    let cards = lines(CARDS);
    let names: BTreeSet<&str> = cards.iter().map(|c| c["name"].as_str().unwrap()).collect();
    assert_eq!(names.len(), cards.len(), "names are unique");
    assert!(names.len() >= 80);
    let mut examples = BTreeSet::new();
    for skill in cards
        .iter()
        .flat_map(|card| card["skills"].as_array().unwrap())
    {
        assert!(!skill["id"].as_str().unwrap().is_empty());
        for example in skill["examples"].as_array().unwrap() {
            examples.insert(example.as_str().unwrap());
        }
    }
    let queries = lines(QUERIES);
    let mut seen = BTreeSet::new();
    let mut per_agent: BTreeMap<&str, usize> = BTreeMap::new();
    let mut out_of_scope = 0;
    for query in &queries {
        let text = query["query"].as_str().unwrap();
        assert!(seen.insert(text), "`{text}` occurs twice");
        assert!(!examples.contains(text), "`{text}` is an example on a card");
        match query["route"].as_str() {
            Some(route) => {
                assert!(names.contains(route), "`{route}` is no card");
                *per_agent.entry(route).or_default() += 1;
            }
            None => out_of_scope += 1,
        }
    }
    assert!(queries.len() >= 900 && out_of_scope >= 250);
    assert!(
        names
            .iter()
            .all(|name| per_agent.get(name).is_some_and(|n| *n >= 5))
    );
}

#[test]
fn every_mark_names_a_query_and_agrees_with_its_route() {
    let cards = lines(CARDS);
    let names: BTreeSet<&str> = cards.iter().map(|c| c["name"].as_str().unwrap()).collect();
    let queries = lines(QUERIES);
    let routes: BTreeMap<&str, Option<&str>> = queries
        .iter()
        .map(|q| (q["query"].as_str().unwrap(), q["route"].as_str()))
        .collect();
    let mut out_of_scope: BTreeSet<&str> = routes
        .iter()
        .filter_map(|(query, route)| route.is_none().then_some(*query))
        .collect();
    for mark in &lines(MARKS) {
        let route = routes[mark["query"].as_str().unwrap()];
        assert_eq!(mark["out"].is_string(), route.is_none(), "{mark}");
        for other in ["trap", "beside"] {
            if let Some(agent) = mark[other].as_str() {
                assert!(names.contains(agent) && route != Some(agent), "{mark}");
            }
        }
        out_of_scope.remove(mark["query"].as_str().unwrap());
    }
    assert!(
        out_of_scope.is_empty(),
        "why does nobody do {out_of_scope:?}"
    );
}

#[test]
fn the_shared_coverage_weight_is_the_fitted_one() {
    let calibration: serde_json::Value = serde_json::from_str(CALIBRATION).unwrap();
    let ranking = &calibration["encoder"]["ranking"];
    let weight = |name: &str| ranking[name].as_f64().unwrap() as f32;
    assert_eq!(weight("cosine"), 1.0);
    assert_eq!(weight("coverage"), kgents_fusion::COVERAGE_WEIGHT);
}
