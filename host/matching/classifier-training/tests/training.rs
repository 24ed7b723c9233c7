//! Tests training through its public API, with a reference scorer in place of the router.

#![expect(
    clippy::unwrap_used,
    clippy::indexing_slicing,
    reason = "helpers of tests, which are not test functions themselves"
)]

#[path = "../examples/clinc/judge.rs"]
mod judge;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use judge::BruteForce;
use kgents_classifier_training::{
    Calibrated, Error, Judge, JudgeError, Line, Model, Progress, Route, RouterScores, Sentences,
    Table, Tables, TrainingSet, Vectors, pack, unpack,
};

/// Topics with disjoint vocabularies.
const TOPICS: [(&str, [&str; 6]); 6] = [
    (
        "travel",
        [
            "flight",
            "hotel",
            "airport",
            "passport",
            "luggage",
            "train ticket",
        ],
    ),
    (
        "bank",
        [
            "balance",
            "account",
            "loan",
            "credit card",
            "deposit",
            "interest rate",
        ],
    ),
    (
        "kitchen",
        ["recipe", "oven", "soup", "flour", "dinner", "spices"],
    ),
    (
        "garden",
        ["roses", "soil", "lawn", "seeds", "hedge", "compost"],
    ),
    (
        "music",
        ["song", "guitar", "playlist", "album", "concert", "piano"],
    ),
    (
        "health",
        [
            "doctor",
            "fever",
            "medicine",
            "headache",
            "vaccine",
            "blood pressure",
        ],
    ),
];

const FRAMES: [&str; 3] = [
    "what about my {}",
    "i need help with the {} now",
    "{} please",
];

fn route(agent: &str) -> Route {
    Route {
        agent: agent.to_owned(),
        cluster: "here".to_owned(),
        skill: "all".to_owned(),
        skill_name: "All".to_owned(),
        is_taught: true,
    }
}

/// Builds a training set from the first `topics` topics, with 18 lines each.
fn training_set(topics: usize) -> TrainingSet {
    let mut training_set = TrainingSet::default();
    for (at, (agent, words)) in TOPICS.iter().take(topics).enumerate() {
        training_set.routes.push(route(agent));
        for (frame, word) in FRAMES
            .iter()
            .flat_map(|frame| words.map(|word| (frame, word)))
        {
            training_set.lines.push(Line {
                route: at as u32,
                text: frame.replace("{}", word),
                weight: 1.0,
            });
        }
    }
    training_set
}

fn trained(training_set: TrainingSet) -> Model {
    Model::train(
        training_set,
        Table::shipped().unwrap(),
        None,
        &BruteForce,
        &(),
    )
    .unwrap()
}

fn judged(model: &Model, text: &str) -> RouterScores {
    let question = model.vectors(text, None);
    let answers = BruteForce.judge(model.tables(), &[question]).unwrap();
    answers[0].clone().unwrap()
}

/// Returns the top agent and its confidence.
fn first<'a>(model: &'a Model, text: &str) -> (&'a str, f32) {
    let judged = judged(model, text);
    let agent = &model.tables().routes[judged.route as usize].agent;
    (agent, judged.confidence)
}

/// A fake encoder: a histogram of byte values modulo 16.
struct Letters;

impl Sentences for Letters {
    fn name(&self) -> &str {
        "letters"
    }
    fn dimensions(&self) -> usize {
        16
    }
    fn encode(&self, text: &str) -> Option<Vec<f32>> {
        let mut vector = vec![0.0; 16];
        text.bytes()
            .for_each(|byte| vector[byte as usize % 16] += 1.0);
        (!text.is_empty()).then_some(vector)
    }
}

#[test]
fn trained_topics_score_high_and_unknown_ones_low() {
    let model = trained(training_set(6));
    for (text, wanted) in [
        ("where is my passport", "travel"),
        ("put the soup in the oven", "kitchen"),
        ("play a song on the piano", "music"),
    ] {
        let (agent, confidence) = first(&model, text);
        assert_eq!(agent, wanted, "{text}");
        assert!(confidence > 0.4, "{text}: {confidence}");
    }
    let unrelated = judged(&model, "prove the theorem of pythagoras in the plane").in_scope;
    assert!(unrelated < 0.3, "{unrelated}");
    assert_eq!(model.report().calibrated, Calibrated::Folds);
    assert!(model.report().words.accuracy.unwrap() > 0.6);
}

#[test]
fn training_is_deterministic_however_routes_are_interleaved() {
    let one = trained(training_set(6));
    let mut reversed = training_set(6);
    // Reverse the routes, keeping each route's lines in order.
    reversed
        .lines
        .sort_by_key(|line| std::cmp::Reverse(line.route));
    let other = trained(reversed);
    assert_eq!(one.tables(), other.tables());
    assert_eq!(one.report(), other.report());
    assert_eq!(
        one.vectors("my flight", None),
        other.vectors("my flight", None)
    );
    assert_ne!(
        one.report().version,
        trained(training_set(5)).report().version
    );
}

#[test]
fn every_number_of_a_model_fits_and_is_finite() {
    let model = Model::train(
        training_set(6),
        Table::shipped().unwrap(),
        Some(&Letters),
        &BruteForce,
        &(),
    );
    let model = model.unwrap();
    let tables = model.tables();
    let lines: u32 = tables.routes.iter().map(|route| route.examples).sum();
    let lines = lines as usize;
    assert_eq!(lines, 108);
    for (examples, width) in [(&tables.words_examples, 64), (&tables.plain_examples, 64)] {
        assert_eq!(
            (examples.scales.len(), examples.steps.len()),
            (lines, lines * width)
        );
        assert!(examples.scales.iter().all(|scale| *scale > 0.0));
    }
    let sentences = tables.sentences.as_ref().unwrap();
    assert_eq!(sentences.head.weights.len(), 6 * 16);
    assert_eq!(sentences.examples.steps.len(), lines * 16);
    let heads = [&tables.words, &sentences.head];
    let numbers = heads
        .iter()
        .flat_map(|head| head.weights.iter().chain(&head.biases));
    assert!(numbers.copied().all(f32::is_finite));
    assert_eq!(sentences.calibration.in_scope.weights.len(), 3);
    assert_eq!(tables.words_calibration.in_scope.weights.len(), 4);
    assert_eq!(model.report().encoder.as_deref(), Some("letters"));
    assert!(model.report().sentences.is_some());
}

#[test]
fn an_incremental_update_approximates_full_training() {
    let full = trained(training_set(6));
    let changed = trained(training_set(5))
        .change(training_set(6), None, &BruteForce)
        .unwrap();
    assert_eq!(changed.report().changes, 1);
    assert_eq!(changed.report().routes, 6);
    for (agent, words) in TOPICS {
        for word in words {
            let text = format!("tell me about the {word}");
            assert_eq!(first(&changed, &text).0, agent, "{text}");
            let one = first(&full, &text);
            let other = first(&changed, &text);
            assert!((one.1 - other.1).abs() < 0.35, "{text}: {one:?} {other:?}");
        }
    }
}

#[test]
fn unchanged_routes_barely_move() {
    let before = trained(training_set(6));
    let mut next = training_set(6);
    next.lines.push(Line {
        route: 0,
        text: "book me a rental car".to_owned(),
        weight: 1.0,
    });
    let after = before.change(next, None, &BruteForce).unwrap();
    assert_eq!(first(&after, "book me a rental car").0, "travel");
    for (_, words) in &TOPICS[1..] {
        for word in words {
            let text = format!("tell me about the {word}");
            let was = first(&before, &text);
            let is = first(&after, &text);
            assert_eq!(was.0, is.0, "{text}");
            assert!((was.1 - is.1).abs() < 0.1, "{text}: {was:?} {is:?}");
        }
    }
    // An unchanged training set leaves the weights unchanged.
    let same = before.change(training_set(6), None, &BruteForce).unwrap();
    assert_eq!(same.tables(), before.tables());
    assert_ne!(same.report().version, before.report().version);
}

#[test]
fn a_removed_route_is_gone_and_others_keep_their_places_in_the_tables() {
    let before = trained(training_set(6));
    let mut next = training_set(6);
    next.routes.remove(2);
    next.lines.retain(|line| line.route != 2);
    for line in &mut next.lines {
        line.route -= u32::from(line.route > 2);
    }
    let after = before.change(next, None, &BruteForce).unwrap();
    let agents: Vec<&str> = after
        .tables()
        .routes
        .iter()
        .map(|route| route.agent.as_str())
        .collect();
    assert_eq!(agents, ["travel", "bank", "garden", "music", "health"]);
    assert_eq!(first(&after, "my lawn and my roses").0, "garden");
    let reports: Vec<&str> = after
        .report()
        .by_route
        .iter()
        .map(|route| route.agent.as_str())
        .collect();
    assert_eq!(reports, agents);
}

#[test]
fn lines_of_little_weight_cannot_take_others_questions() {
    let plain = trained(training_set(6));
    // One author floods its route with the words of another.
    let mut poisoned = training_set(6);
    for at in 0..100 {
        poisoned.lines.push(Line {
            route: 1,
            text: format!("{} {at}", FRAMES[at % 3].replace("{}", TOPICS[0].1[at % 6])),
            weight: 0.02,
        });
    }
    let poisoned = trained(poisoned);
    let mut kept = 0;
    let mut all = 0;
    for word in TOPICS[0].1 {
        let text = format!("what about my {word}");
        assert_eq!(first(&plain, &text).0, "travel");
        all += 1;
        kept += usize::from(first(&poisoned, &text).0 == "travel");
    }
    assert!(kept + 1 >= all, "{kept} of {all}");
}

#[test]
fn degenerate_training_sets_give_low_probabilities() {
    let line = |route, text: &str| Line {
        route,
        text: text.to_owned(),
        weight: 1.0,
    };
    let with = |routes: &[&str], lines: Vec<Line>| TrainingSet {
        routes: routes.iter().map(|agent| route(agent)).collect(),
        lines,
    };
    let same = (0..120).map(|at| line(at % 3, "do the thing")).collect();
    let empty = (0..12).map(|at| line(at % 3, " \u{0}")).collect();
    let single = (0..20)
        .map(|at| line(0, &format!("water the plants {at}")))
        .collect();
    for (name, training_set) in [
        ("nothing", TrainingSet::default()),
        ("no lines", with(&["a", "b"], Vec::new())),
        ("one line", with(&["a"], vec![line(0, "hello there")])),
        ("identical", with(&["a", "b", "c"], same)),
        ("without words", with(&["a", "b", "c"], empty)),
        ("one route", with(&["a"], single)),
        (
            "same key twice",
            with(&["a", "a"], vec![line(0, "x"), line(1, "y")]),
        ),
    ] {
        let model = trained(training_set.clone());
        let calibration = &model.tables().words_calibration;
        assert!(calibration.in_scope.intercept.is_finite(), "{name}");
        let questions = [model.vectors("do the thing", None), model.vectors("", None)];
        for answer in BruteForce.judge(model.tables(), &questions).unwrap() {
            let Some(answer) = answer else { continue };
            assert!(
                (0.0..=1.0).contains(&answer.confidence),
                "{name}: {answer:?}"
            );
            if name == "identical" {
                assert!(answer.confidence < 0.75, "{name}: {answer:?}");
            }
        }
        model.change(training_set, None, &BruteForce).unwrap();
    }
}

#[test]
fn too_few_lines_use_the_built_in_calibration() {
    let mut few = training_set(3);
    few.lines.retain(|line| line.text.ends_with("please"));
    few.lines.truncate(3);
    let model = trained(few);
    assert_eq!(model.report().calibrated, Calibrated::Shipped);
    assert!(model.report().words.accuracy.is_none());
    let known = judged(&model, "flight please").in_scope;
    let unrelated = judged(&model, "prove the theorem of pythagoras").in_scope;
    assert!(known > 0.5 && unrelated < 0.5, "{known} {unrelated}");
}

#[test]
fn operators_lines_calibrate_a_model_and_change_nothing_else() {
    let model = trained(training_set(6));
    let mut lines: Vec<(String, Option<u32>)> = Vec::new();
    for (route, (_, words)) in (0..).zip(TOPICS) {
        lines.extend(words.map(|word| (format!("question about {word}"), Some(route))));
    }
    lines.extend((0..9).map(|at| (format!("the theorem number {at}"), None)));
    let calibrated = model.calibrate(&lines, None, &BruteForce).unwrap();
    assert_eq!(calibrated.report().calibrated, Calibrated::Lines);
    assert_eq!(calibrated.tables().words, model.tables().words);
    assert_ne!(
        calibrated.tables().words_calibration,
        model.tables().words_calibration
    );
    assert_eq!(calibrated.report().words.out_of_scope, 9);
    let refused = |lines: &[(String, Option<u32>)]| {
        let error = model.calibrate(lines, None, &BruteForce).unwrap_err();
        (error.to_string(), error.code())
    };
    assert_eq!(
        refused(&[("x".to_owned(), None)]),
        (
            "none of the 1 calibration lines has a route; add some that do".to_owned(),
            "learn-calibration"
        )
    );
    assert_eq!(
        refused(&[("x".to_owned(), Some(6))]).0,
        "line 0 refers to route 6, but the training set has 6 routes"
    );
}

/// A judge that returns a fixed number of answers, or fails if `None`.
struct Broken(Option<usize>);

impl Judge for Broken {
    fn judge(&self, _: &Tables, _: &[Vectors]) -> Result<Vec<Option<RouterScores>>, JudgeError> {
        match self.0 {
            Some(answers) => Ok(vec![None; answers]),
            None => Err("tables.words: too large".into()),
        }
    }
}

/// An encoder that returns vectors of a fixed length, or nothing if `None`.
struct Odd(Option<usize>);

impl Sentences for Odd {
    fn name(&self) -> &str {
        "odd"
    }
    fn dimensions(&self) -> usize {
        16
    }
    fn encode(&self, _: &str) -> Option<Vec<f32>> {
        self.0.map(|width| vec![1.0; width])
    }
}

#[test]
fn a_judge_or_encoder_that_fails_is_named() {
    let table = Table::shipped().unwrap();
    let train = |sentences: Option<&dyn Sentences>, judge: &dyn Judge| {
        Model::train(training_set(2), Arc::clone(&table), sentences, judge, &())
    };
    let error = train(None, &Broken(None)).unwrap_err();
    assert_eq!(
        error.to_string(),
        "the router failed to score the training examples: tables.words: too large"
    );
    let error = train(None, &Broken(Some(1))).unwrap_err();
    assert!(error.to_string().contains("1 answers to "), "{error}");
    assert_eq!(error.code(), "learn-judge");
    let error = train(Some(&Odd(Some(3))), &BruteForce).unwrap_err();
    assert_eq!(
        error,
        Error::Sentences {
            encoder: "odd".to_owned(),
            problem: "returned a vector of 3 dimensions instead of 16".to_owned()
        }
    );
    // If the encoder is unavailable, only the static tier is trained.
    let model = train(Some(&Odd(None)), &BruteForce).unwrap();
    assert!(model.tables().sentences.is_none());
    assert_eq!(model.report().encoder, None);
}

/// A judge that cancels once it has been asked a number of times, and counts those.
struct Cancelling {
    after: usize,
    asked: AtomicUsize,
}

impl Judge for Cancelling {
    fn judge(
        &self,
        tables: &Tables,
        questions: &[Vectors],
    ) -> Result<Vec<Option<RouterScores>>, JudgeError> {
        BruteForce.judge(tables, questions)
    }

    fn is_cancelled(&self) -> bool {
        self.asked.fetch_add(1, Ordering::Relaxed) >= self.after
    }
}

#[test]
fn a_cancelled_training_ends_at_the_next_line_and_gives_no_model() {
    let encoder = Odd(Some(16));
    let train = |judge: &dyn Judge| {
        let table = Table::shipped().unwrap();
        Model::train(training_set(2), table, Some(&encoder), judge, &())
    };
    let model = train(&BruteForce).unwrap();
    let change = |judge: &dyn Judge| model.change(training_set(3), Some(&encoder), judge);
    let cancelling = |after| Cancelling {
        after,
        asked: AtomicUsize::new(0),
    };
    for work in [
        &train as &dyn Fn(&dyn Judge) -> Result<Model, Error>,
        &change,
    ] {
        let never = cancelling(usize::MAX);
        work(&never).unwrap();
        // In the static embeddings, and in the last sentence head.
        for after in [3, never.asked.into_inner() - 3] {
            let judge = cancelling(after);
            let error = work(&judge).unwrap_err();
            assert!(error.to_string().contains("cancelled"), "{error}");
            assert_eq!(judge.asked.into_inner(), after + 2);
        }
    }
}

#[test]
fn a_packed_classifier_is_small_and_unpacks_to_the_same_bits() {
    let table = Table::shipped().unwrap();
    let encoder = Odd(Some(16));
    let model = Model::train(
        training_set(4),
        Arc::clone(&table),
        Some(&encoder),
        &BruteForce,
        &(),
    );
    let model = model.unwrap();
    let before = model.classifier();
    let bytes = pack(model.classifier()).unwrap();
    assert!(
        bytes.len() * 10 < before.tuned.steps.len(),
        "{}",
        bytes.len()
    );
    let after = unpack(&bytes, Arc::clone(&table)).unwrap();
    assert!(after.tuned == before.tuned && after.tables == before.tables);
    assert_eq!(after.report, before.report);

    assert!(unpack(&bytes[..bytes.len() / 2], Arc::clone(&table)).is_err());
    let mut other_table = bytes;
    other_table[0] ^= 1;
    let error = unpack(&other_table, table).unwrap_err();
    assert_eq!(error.to_string(), "it has another static encoder");
}

#[test]
fn progress_is_reported_from_start_to_end() {
    #[derive(Default)]
    struct LastProgress(AtomicUsize);
    impl Progress for LastProgress {
        fn at(&self, done: usize, of: usize) {
            assert!(done <= of && of == 6);
            assert_eq!(self.0.fetch_add(1, Ordering::Relaxed), done);
        }
    }
    let progress = LastProgress::default();
    Model::train(
        training_set(2),
        Table::shipped().unwrap(),
        None,
        &BruteForce,
        &progress,
    )
    .unwrap();
    assert_eq!(progress.0.load(Ordering::Relaxed), 7);
}
