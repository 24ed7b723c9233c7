//! A misbehaving router. Loading a model is atomic, and a failed load does not affect the active
//! model.

use kgents_engine::deciders::router::{
    Calibration, Examples, Head, Logistic, Ranked, Tables, Vectors,
};
use kgents_engine::{Engine, Error, LoadModelError, Router, RouterModel};

use super::{artifact, component, engine, short_deadline_engine};

fn hostile_in(engine: &Engine) -> Router {
    let wasm = component("router", include_str!("router.wat"));
    Router::load(engine, &artifact("router", &wasm)).unwrap()
}

/// Builds empty tables whose `dimensions` field selects the router's fault.
fn tables(fault: u32) -> Tables {
    let logistic = || Logistic {
        intercept: 0.0,
        weights: Vec::new(),
    };
    let examples = || Examples {
        steps: Vec::new(),
        scales: Vec::new(),
    };
    Tables {
        routes: Vec::new(),
        words: Head {
            dimensions: fault,
            weights: Vec::new(),
            biases: Vec::new(),
        },
        words_examples: examples(),
        plain_examples: examples(),
        words_calibration: Calibration {
            in_scope: logistic(),
            right: logistic(),
        },
        sentences: None,
    }
}

fn vectors() -> Vectors {
    Vectors {
        words: vec![1.0],
        plain: vec![1.0],
        sentence: None,
    }
}

fn rank(model: &RouterModel, limit: u32) -> Result<Vec<Ranked>, Error> {
    model.rank(&vectors(), limit)
}

#[test]
fn a_loaded_model_answers_queries() {
    let model = hostile_in(&engine()).model(&tables(0)).unwrap();
    assert_eq!(rank(&model, 0), Ok(Vec::new()));
    assert_eq!(model.judge(&vectors(), &[]), Ok(None));
    assert_eq!(model.instantiate(), Ok(()));
}

#[test]
fn a_failed_load_leaves_the_model_in_use_untouched() {
    super::with_watchdog(|| {
        let router = hostile_in(&short_deadline_engine());
        let model = router.model(&tables(0)).unwrap();
        let cases = [
            (1, "router-tables"),
            (2, "decider-trapped"),
            (3, "decider-deadline"),
            (4, "decider-memory"),
        ];
        for (fault, code) in cases {
            let Err(error) = router.model(&tables(fault)) else {
                panic!("fault {fault}: loading should have failed");
            };
            assert_eq!(error.code(), code, "{error}");
            assert_eq!(rank(&model, 0), Ok(Vec::new()));
        }
        let Err(LoadModelError::Tables(problem)) = router.model(&tables(1)) else {
            panic!("loading should have failed");
        };
        assert_eq!(problem, "`words.biases` is wrong");
    });
}

#[test]
fn a_trap_in_a_query_costs_one_loaded_instance() {
    let model = hostile_in(&engine()).model(&tables(0)).unwrap();
    for _ in 0..5 {
        assert_eq!(rank(&model, 1).unwrap_err().code(), "decider-trapped");
        for _ in 0..3 {
            assert_eq!(rank(&model, 0), Ok(Vec::new()));
        }
    }
}

#[test]
fn an_endless_query_stops_at_its_deadline() {
    super::with_watchdog(|| {
        let model = hostile_in(&short_deadline_engine())
            .model(&tables(0))
            .unwrap();
        assert_eq!(rank(&model, 2).unwrap_err().code(), "decider-deadline");
        assert_eq!(rank(&model, 0), Ok(Vec::new()));
    });
}

#[test]
fn a_model_outlives_the_router_that_made_it() {
    let model = hostile_in(&engine()).model(&tables(0)).unwrap();
    assert_eq!(rank(&model, 1).unwrap_err().code(), "decider-trapped");
    assert_eq!(rank(&model, 0), Ok(Vec::new()));
}
