//! Converts a trained model to the router decider's WIT records.

use kgents_classifier::tables::{self, Tables, Vectors};
use kgents_engine::deciders::router as wit;
use kgents_engine::{LoadModelError, Router, RouterModel};

/// Takes tables into instances of the router.
///
/// # Errors
/// See [`Router::model`].
pub fn load(router: &Router, tables: &Tables) -> Result<RouterModel, LoadModelError> {
    router.model(&record(tables))
}

/// A question's vectors as the router takes them.
pub fn vectors(of: Vectors) -> wit::Vectors {
    wit::Vectors {
        words: of.words,
        plain: of.plain,
        sentence: of.sentence,
    }
}

/// Tables as the router takes them.
pub fn record(of: &Tables) -> wit::Tables {
    wit::Tables {
        routes: of.routes.iter().map(route).collect(),
        words: head(&of.words),
        words_examples: examples(&of.words_examples),
        plain_examples: examples(&of.plain_examples),
        words_calibration: calibration(&of.words_calibration),
        sentences: of.sentences.as_ref().map(|of| wit::Sentences {
            head: head(&of.head),
            examples: examples(&of.examples),
            calibration: calibration(&of.calibration),
            mix: of.mix,
        }),
    }
}

fn route(of: &tables::Route) -> wit::Route {
    wit::Route {
        agent: of.agent.clone(),
        cluster: of.cluster.clone(),
        skill: of.skill.clone(),
        examples: of.examples,
        is_taught: of.is_taught,
    }
}

fn head(of: &tables::Head) -> wit::Head {
    wit::Head {
        dimensions: of.dimensions,
        weights: of.weights.clone(),
        biases: of.biases.clone(),
    }
}

fn examples(of: &tables::Examples) -> wit::Examples {
    wit::Examples {
        steps: of.steps.clone(),
        scales: of.scales.clone(),
    }
}

fn calibration(of: &tables::Calibration) -> wit::Calibration {
    let logistic = |of: &tables::Logistic| wit::Logistic {
        intercept: of.intercept,
        weights: of.weights.clone(),
    };
    wit::Calibration {
        in_scope: logistic(&of.in_scope),
        right: logistic(&of.right),
    }
}
