//! Converts a trained model to the router decider's WIT records.

use kgents_classifier::tables::{self, Tables, Vectors};
use kgents_engine::deciders::router as wit;
use kgents_engine::{LoadModelError, Router, RouterModel};

/// Loads the tables into the router's instances.
///
/// # Errors
/// See [`Router::model`].
pub fn load(router: &Router, tables: &Tables) -> Result<RouterModel, LoadModelError> {
    router.model(&record(tables))
}

/// Converts a question's vectors to their WIT record.
pub fn vectors(source: Vectors) -> wit::Vectors {
    wit::Vectors {
        words: source.words,
        plain: source.plain,
        sentence: source.sentence,
    }
}

/// Converts the tables to their WIT record.
pub fn record(source: &Tables) -> wit::Tables {
    wit::Tables {
        routes: source.routes.iter().map(route).collect(),
        words: head(&source.words),
        words_examples: examples(&source.words_examples),
        plain_examples: examples(&source.plain_examples),
        words_calibration: calibration(&source.words_calibration),
        sentences: source.sentences.as_ref().map(|source| wit::Sentences {
            head: head(&source.head),
            examples: examples(&source.examples),
            calibration: calibration(&source.calibration),
            mix: source.mix,
        }),
    }
}

fn route(source: &tables::Route) -> wit::Route {
    wit::Route {
        agent: source.agent.clone(),
        cluster: source.cluster.clone(),
        skill: source.skill.clone(),
        examples: source.examples,
        is_taught: source.is_taught,
    }
}

fn head(source: &tables::Head) -> wit::Head {
    wit::Head {
        dimensions: source.dimensions,
        weights: source.weights.clone(),
        biases: source.biases.clone(),
    }
}

fn examples(source: &tables::Examples) -> wit::Examples {
    wit::Examples {
        steps: source.steps.clone(),
        scales: source.scales.clone(),
    }
}

fn calibration(source: &tables::Calibration) -> wit::Calibration {
    let logistic = |source: &tables::Logistic| wit::Logistic {
        intercept: source.intercept,
        weights: source.weights.clone(),
    };
    wit::Calibration {
        in_scope: logistic(&source.in_scope),
        right: logistic(&source.right),
    }
}
