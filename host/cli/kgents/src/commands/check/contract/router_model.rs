//! Cases of the router's classifier, the resource `model`.

use kgents_engine::RouterModel;
use kgents_engine::deciders::router::{
    Among, Calibration, Examples, Head, Logistic, Route, Tables, Vectors,
};

use super::router::{CLUSTER, decides};
use super::{
    Case, Input, Verdict, Violation, agent, at_most, call, case, fraction, indexes, require,
};

pub const CASES: &[Case] = &[
    case("routing", "a model ranks and judges its routes", judge),
    case("routing", "settle ends with a listed agent", settle),
];

/// A trained model has at least this many routes.
const ROUTES_MIN: u32 = 2;

/// Loads a model over two dimensions, in which each route has its own agent and direction.
fn model(input: &Input<'_>) -> Result<RouterModel, Violation> {
    let numbers = 0..input.size.max(ROUTES_MIN);
    let route = |number| Route {
        agent: agent(number),
        cluster: CLUSTER.to_owned(),
        skill: "trains".to_owned(),
        examples: 1,
        is_taught: true,
    };
    let direction = |number| [(number as f32).cos(), (number as f32).sin()];
    let weights: Vec<f32> = numbers.clone().flat_map(direction).collect();
    let examples = Examples {
        steps: weights.iter().map(|part| (part * 127.0) as i8).collect(),
        scales: vec![1.0 / 127.0; numbers.len()],
    };
    let logistic = |features| Logistic {
        intercept: 0.0,
        weights: vec![1.0; features],
    };
    let tables = Tables {
        words: Head {
            dimensions: 2,
            weights,
            biases: vec![0.0; numbers.len()],
        },
        routes: numbers.map(route).collect(),
        words_examples: examples.clone(),
        plain_examples: examples,
        words_calibration: Calibration {
            in_scope: logistic(4),
            right: logistic(2),
        },
        sentences: None,
    };
    Ok(input.deciders.router.model(&tables)?)
}

/// Returns the vectors of a question for the first route, or of one without a known word.
fn vectors(input: &Input<'_>) -> Vectors {
    let vector = vec![f32::from(input.size > 0), 0.0];
    Vectors {
        words: vector.clone(),
        plain: vector,
        sentence: None,
    }
}

fn judge(input: &Input<'_>) -> Verdict {
    let model = model(input)?;
    let vectors = vectors(input);
    let ranked = call(|| model.rank(&vectors, 8))?;
    at_most("ranked", &ranked, 8)?;
    let routes = ranked.iter().map(|one| one.route);
    indexes(routes, input.size.max(ROUTES_MIN) as usize)?;
    for one in &ranked {
        fraction("probability", one.probability)?;
    }
    let share = call(|| model.share(&vectors, (&agent(0), CLUSTER)))?;
    fraction("share", share)?;
    // The caller may not use the best route.
    let among = ranked.get(1..).unwrap_or_default();
    let Some(classified) = call(|| model.judge(&vectors, among))? else {
        return Ok(());
    };
    fraction("in-scope", classified.in_scope)?;
    classified.agents.iter().try_for_each(|classed| {
        require(
            among.iter().any(|one| agent(one.route) == classed.agent),
            format!("it named `{}`, whose route it was not given", classed.agent),
        )?;
        fraction("confidence", classed.confidence)
    })
}

fn settle(input: &Input<'_>) -> Verdict {
    let model = model(input)?;
    let vectors = vectors(input);
    // The caller may use only the agents that the search lists.
    let mut ranked = model.rank(&vectors, 8)?;
    ranked.retain(|one| one.route < input.size);
    let among = Among::These(ranked);
    decides(input, &|question, evidence| {
        Ok(model.settle(question, evidence, &vectors, &among)?.step)
    })
}
