//! Trains on labelled lines and evaluates on others. A development tool that uses a reference
//! scorer in place of the router component.
//!
//! `clinc --train FILE --data FILE [--calibrate FILE] [--model FILE] [--few] [--change] [--split]`
//!
//! Data files hold lines of `{"query": text, "route": label or null}`; null means out of scope.
//! `--model` is a packed sentence encoder. `--few` prints the data for fitting the calibration
//! of small training sets. `--change` removes a route and adds it again. `--split` splits each
//! route into seven.

mod few;
mod judge;

use std::collections::{BTreeMap, HashMap};
use std::path::Path;
use std::sync::Mutex;
use std::time::Instant;

use anyhow::{Context, Result, bail};
use kgents_classifier_training::measures::{self, Outcome};
use kgents_classifier_training::{
    Judge, JudgeError, Line, Model, Progress, Route, RouterScores, Sentences, Table, Tables,
    TrainingSet, Vectors,
};
use kgents_encoder::Encoder;

use judge::BruteForce;

/// A labelled line.
#[derive(serde::Deserialize, Clone)]
pub struct Labelled {
    query: String,
    route: Option<String>,
}

fn main() -> Result<()> {
    let mut paths = HashMap::new();
    let mut flags = Vec::new();
    let mut arguments = std::env::args().skip(1);
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--few" | "--change" | "--split" => flags.push(argument),
            "--train" | "--data" | "--calibrate" | "--model" => {
                let value = arguments
                    .next()
                    .with_context(|| format!("`{argument}` needs a file"))?;
                paths.insert(argument, value);
            }
            _ => bail!("unknown argument `{argument}`"),
        }
    }
    let file = |name: &str| {
        paths
            .get(name)
            .with_context(|| format!("`{name}` is missing"))
    };
    let train = read(file("--train")?)?;
    let data = read(file("--data")?)?;
    let encoder = match paths.get("--model") {
        Some(path) => Some(CachingEncoder::open(Path::new(path))?),
        None => None,
    };
    let encoder = encoder.as_ref().map(|encoder| encoder as &dyn Sentences);
    if flags.iter().any(|flag| flag == "--few") {
        return few::print(&train, &data, encoder);
    }
    let mut training_set = training_set(&train);
    if flags.iter().any(|flag| flag == "--split") {
        split(&mut training_set);
    }
    let started = Instant::now();
    let mut model = Model::train(
        training_set.clone(),
        Table::shipped()?,
        encoder,
        &BruteForce,
        &PrintProgress(started),
    )?;
    eprintln!("trained in {:.1?}", started.elapsed());
    if let Some(path) = paths.get("--calibrate") {
        model = model.calibrate(&labelled(&read(path)?, &training_set), encoder, &BruteForce)?;
    }
    let mut report = model.report().clone();
    report.by_route.clear();
    println!("{}", serde_json::to_string_pretty(&report)?);
    measure(&model, &training_set, &data, encoder)?;
    if flags.iter().any(|flag| flag == "--change") {
        change(&model, &training_set, &data, encoder)?;
    }
    Ok(())
}

/// A no-op scorer, so that timings cover only training.
struct NoopJudge;

impl Judge for NoopJudge {
    fn judge(
        &self,
        _: &Tables,
        questions: &[Vectors],
    ) -> Result<Vec<Option<RouterScores>>, JudgeError> {
        Ok(vec![None; questions.len()])
    }
}

struct PrintProgress(Instant);

impl Progress for PrintProgress {
    fn at(&self, done: usize, of: usize) {
        eprintln!("{done}/{of} after {:.1?}", self.0.elapsed());
    }
}

fn read(path: &str) -> Result<Vec<Labelled>> {
    let text = std::fs::read_to_string(path).with_context(|| format!("reading `{path}`"))?;
    let line = |line| serde_json::from_str(line).with_context(|| format!("in `{path}`: {line}"));
    text.lines().map(line).collect()
}

/// Builds a training set with one route per label, in alphabetical order.
pub fn training_set(train: &[Labelled]) -> TrainingSet {
    let labels = train.iter().filter_map(|line| line.route.as_deref());
    let mut places: BTreeMap<&str, u32> = labels.map(|label| (label, 0)).collect();
    for (place, at) in places.values_mut().zip(0..) {
        *place = at;
    }
    let route = |label: &&str| Route {
        agent: (*label).to_owned(),
        cluster: "here".to_owned(),
        skill: "all".to_owned(),
        skill_name: "all".to_owned(),
        is_taught: true,
    };
    let line = |line: &Labelled| {
        Some(Line {
            route: *places.get(line.route.as_deref()?)?,
            text: line.query.clone(),
            weight: 1.0,
        })
    };
    TrainingSet {
        routes: places.keys().map(route).collect(),
        lines: train.iter().filter_map(line).collect(),
    }
}

/// Simulates a large mesh by splitting each route's lines over seven routes.
fn split(training_set: &mut TrainingSet) {
    const PARTS: u32 = 7;
    let parts = |route: &Route| {
        (0..PARTS)
            .map(|part| Route {
                skill: format!("part-{part}"),
                ..route.clone()
            })
            .collect::<Vec<_>>()
    };
    training_set.routes = training_set.routes.iter().flat_map(parts).collect();
    for (line, part) in training_set.lines.iter_mut().zip((0..PARTS).cycle()) {
        line.route = line.route * PARTS + part;
    }
}

/// Returns each line's text with the index of its route.
pub fn labelled(data: &[Labelled], training_set: &TrainingSet) -> Vec<(String, Option<u32>)> {
    let place = |label: &str| {
        let found = training_set
            .routes
            .iter()
            .position(|route| route.agent == label);
        found.map(|at| at as u32)
    };
    let line = |line: &Labelled| (line.query.clone(), line.route.as_deref().and_then(place));
    data.iter().map(line).collect()
}

/// Prints each tier's metrics over the lines.
fn measure(
    model: &Model,
    training_set: &TrainingSet,
    data: &[Labelled],
    encoder: Option<&dyn Sentences>,
) -> Result<()> {
    let lines = labelled(data, training_set);
    let tiers = [None, encoder];
    for encoder in tiers.iter().take(1 + usize::from(encoder.is_some())) {
        let started = Instant::now();
        let sentence = |text: &str| encoder.and_then(|encoder| encoder.encode(text));
        let questions: Vec<Vectors> = lines
            .iter()
            .map(|(text, _)| model.vectors(text, sentence(text)))
            .collect();
        let each = started.elapsed() / lines.len().max(1) as u32;
        let answers = BruteForce.judge(model.tables(), &questions);
        let answers = answers.map_err(anyhow::Error::msg)?;
        let outcomes: Vec<Outcome> = answers
            .iter()
            .zip(&lines)
            .filter_map(|(answer, (_, right))| {
                let answer = answer.as_ref()?;
                Some(Outcome {
                    right: *right,
                    best: Some(answer.route),
                    in_scope: answer.in_scope,
                    confidence: answer.confidence,
                })
            })
            .collect();
        let outcomes = a_fifth_out_of_scope(outcomes);
        let report = match encoder {
            Some(_) => model.report().sentences.as_ref(),
            None => Some(&model.report().words),
        };
        let least = report.map_or(0.5, |report| report.in_scope_min);
        println!(
            "{} accuracy {:.4?} macro-f1 {:.4?} auroc {:.4?} f1 at own {least:.3}: {:.4?} fpr95 {:.3?} ece {:.4?} ({each:.1?} a text to vectors)",
            encoder.map_or("words", |encoder| encoder.name()),
            measures::accuracy(&outcomes),
            measures::macro_f1(&outcomes),
            measures::oos_auroc(&outcomes),
            measures::oos_f1(&outcomes, least),
            measures::fpr95(&outcomes),
            measures::ece(&outcomes),
        );
    }
    Ok(())
}

/// Repeats out-of-scope outcomes until they are about a fifth, as the calibration assumes.
fn a_fifth_out_of_scope(outcomes: Vec<Outcome>) -> Vec<Outcome> {
    let (own, out_of_scope): (Vec<Outcome>, Vec<Outcome>) = outcomes
        .into_iter()
        .partition(|outcome| outcome.right.is_some());
    let times = (own.len() / 4)
        .checked_div(out_of_scope.len())
        .unwrap_or(0)
        .max(1);
    let repeated = out_of_scope
        .iter()
        .copied()
        .cycle()
        .take(out_of_scope.len() * times);
    own.into_iter().chain(repeated).collect()
}

/// Removes and re-adds some routes, and prints the time and accuracy of each update.
fn change(
    model: &Model,
    training_set: &TrainingSet,
    data: &[Labelled],
    encoder: Option<&dyn Sentences>,
) -> Result<()> {
    for gone in [7, 77, 147] {
        let without = TrainingSet {
            routes: training_set.routes.clone(),
            lines: training_set
                .lines
                .iter()
                .filter(|line| line.route != gone)
                .cloned()
                .collect(),
        };
        let mut fewer = without.clone();
        fewer.routes.remove(gone as usize);
        for line in &mut fewer.lines {
            line.route -= u32::from(line.route > gone);
        }
        let started = Instant::now();
        let fewer = Model::train(fewer, Table::shipped()?, encoder, &BruteForce, &())?;
        let trained = started.elapsed();
        let started = Instant::now();
        fewer.change(training_set.clone(), encoder, &NoopJudge)?;
        let changed = started.elapsed();
        println!("route {gone}: {trained:.2?} without it, {changed:.2?} to add it, unjudged");
        let again = fewer.change(training_set.clone(), encoder, &BruteForce)?;
        measure(&again, training_set, data, encoder)?;
        let own: Vec<Labelled> = data
            .iter()
            .filter(|line| {
                line.route
                    == training_set
                        .routes
                        .get(gone as usize)
                        .map(|route| route.agent.clone())
            })
            .cloned()
            .collect();
        print!("  its own lines: ");
        measure(&again, training_set, &own, encoder)?;
        print!("  those of the model in full: ");
        measure(model, training_set, &own, encoder)?;
        let started = Instant::now();
        let removed = again.change(without, encoder, &BruteForce)?;
        println!(
            "  its lines taken away in {:.2?}, fit {:?}",
            started.elapsed(),
            removed.report().fit
        );
    }
    Ok(())
}

/// A caching encoder, since lines repeat.
struct CachingEncoder {
    encoder: Encoder,
    known: Mutex<HashMap<String, Vec<f32>>>,
}

impl CachingEncoder {
    fn open(path: &Path) -> Result<CachingEncoder> {
        Ok(CachingEncoder {
            encoder: Encoder::open(path)?,
            known: Mutex::default(),
        })
    }
}

impl Sentences for CachingEncoder {
    fn name(&self) -> &str {
        self.encoder.pinned().name
    }

    fn dimensions(&self) -> usize {
        kgents_encoder::DIMENSIONS
    }

    fn encode(&self, text: &str) -> Option<Vec<f32>> {
        let mut known = self.known.lock().ok()?;
        if let Some(vector) = known.get(text) {
            return Some(vector.clone());
        }
        let vector = self.encoder.encode(text).ok()?.values().to_vec();
        known.insert(text.to_owned(), vector.clone());
        Some(vector)
    }
}
