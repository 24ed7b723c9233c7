//! Compares routing with `semantic-router` (PyPI), on the same vectors and queries in the same
//! run. The peer is `semantic_router_peer.py`; `requirements.txt` pins its version.

use std::collections::{BTreeMap, HashMap};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use kgents_encoder::Embedding;
use kgents_evaluation::lines::Labelled;
use kgents_evaluation::{Tier, Trial, fleet};
use kgents_registry::{Encode, EncodeError};
use serde::Deserialize;
use serde_json::json;

use super::clinc::Clinc;
use super::{Mesh, is_right};
use crate::Settings;
use crate::table::{Cell, Table};
use crate::timing::{Times, nanoseconds};

/// Pairs of route count and examples per route.
const SIZES: [(usize, usize); 3] = [(10, 5), (100, 10), (100, 100)];
/// Queries per size.
const QUESTIONS: usize = 500;

/// The peer's results.
#[derive(Deserialize)]
struct PeerResults {
    accuracy: f64,
    p50_us: f64,
    p99_us: f64,
}

/// Measures both routers at each size.
pub fn run(settings: &Settings, clinc: &Clinc, mesh: &Mesh) -> Result<Table> {
    let mut table = Table::new(
        "Against semantic-router 1.1.1: the same vectors and questions, the encoder's time not counted",
        &["", "examples", "accuracy", "median µs", "p99 µs"],
    );
    let Some(encoder) = &mesh.encoder else {
        table.note("skipped: no sentence encoder is installed.");
        return Ok(table);
    };
    let python = match python() {
        Ok(python) => python,
        Err(error) => {
            table.note(format!("skipped: {error:#}"));
            return Ok(table);
        }
    };
    for (routes, each) in SIZES {
        let (train, queries) = clinc.part(routes, each);
        let folder = settings.work.join(format!("peer-{routes}-{each}"));
        let mesh = Mesh {
            router: mesh.router.clone(),
            policy: Arc::clone(&mesh.policy),
            encoder: Some(Arc::new(Precomputed::new(encoder, &queries)?)),
        };
        let trial = mesh.trial(fleet::of_examples(&train)?, Tier::Full, &[])?;
        write(&folder, &train, &queries, &trial)?;
        let theirs = ask(&python, &folder)?;
        let examples = Cell::Number(train.len() as f64, 0);
        table.row([
            Cell::text("semantic-router"),
            examples,
            Cell::Number(theirs.accuracy, 4),
            Cell::Number(theirs.p50_us, 1),
            Cell::Number(theirs.p99_us, 1),
        ]);
        table.row(ours(&train, &queries, &trial)?);
    }
    table.note(
        "Both route unseen queries with precomputed vectors. kgents matches names, runs the \
         classifier, searches all examples if the classifier is unsure, checks policies and \
         reports a confidence. In production the encoder runs first and evicts the CPU caches; \
         the previous table shows that latency.",
    );
    Ok(table)
}

/// An encoder with precomputed query vectors, as the peer has them.
struct Precomputed {
    encoder: Arc<dyn Encode>,
    vectors: HashMap<String, Embedding>,
}

impl Precomputed {
    fn new(encoder: &Arc<dyn Encode>, queries: &[Labelled]) -> Result<Self> {
        let texts: Vec<&str> = queries.iter().map(|line| line.query.as_str()).collect();
        let vectors = encoder.encode(&texts)?;
        let named = texts.into_iter().map(str::to_owned).zip(vectors);
        Ok(Self {
            encoder: Arc::clone(encoder),
            vectors: named.collect(),
        })
    }
}

impl Encode for Precomputed {
    fn name(&self) -> Option<&str> {
        self.encoder.name()
    }

    fn encode(&self, texts: &[&str]) -> Result<Vec<Embedding>, EncodeError> {
        let known = texts.iter().map(|text| self.vectors.get(*text).cloned());
        match known.collect() {
            Some(vectors) => Ok(vectors),
            None => self.encoder.encode(texts),
        }
    }
}

impl Clinc {
    /// Returns the first `each` examples of the first `routes` routes, and queries for them.
    fn part(&self, routes: usize, each: usize) -> (Vec<Labelled>, Vec<Labelled>) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for line in &self.train {
            counts
                .entry(line.route.as_deref().unwrap_or_default())
                .or_default();
        }
        let kept: Vec<&str> = counts.keys().take(routes).copied().collect();
        let is_kept = |line: &&Labelled| {
            let route = line.route.as_deref();
            route.is_some_and(|route| kept.contains(&route))
        };
        let mut train = Vec::new();
        for line in self.train.iter().filter(is_kept) {
            let route = line.route.as_deref().unwrap_or_default();
            let count = counts.entry(route).or_default();
            if *count < each {
                *count += 1;
                train.push(line.clone());
            }
        }
        let queries: Vec<&Labelled> = self.validation.iter().filter(is_kept).collect();
        // The lines are sorted by route, so a stride covers every route.
        let step = queries.len().div_ceil(QUESTIONS).max(1);
        (train, queries.into_iter().step_by(step).cloned().collect())
    }
}

fn ours(train: &[Labelled], queries: &[Labelled], trial: &Trial) -> Result<[Cell; 5]> {
    let mut right = 0;
    let mut spent = Vec::with_capacity(queries.len());
    for line in queries {
        let (decision, times) = trial.decide(&line.query)?;
        right += usize::from(is_right(&decision, line));
        spent.push(nanoseconds(times.outside_encoder()));
    }
    let times = Times::of(spent);
    Ok([
        Cell::text("kgents"),
        Cell::Number(train.len() as f64, 0),
        Cell::Number(right as f64 / queries.len().max(1) as f64, 4),
        crate::timing::microseconds(times.median(), 1),
        crate::timing::microseconds(times.quantile(0.99), 1),
    ])
}

/// Writes the peer's input: the vectors of the examples, as quantized by our trial, and of the
/// queries.
fn write(folder: &Path, train: &[Labelled], queries: &[Labelled], trial: &Trial) -> Result<()> {
    fs::create_dir(folder)?;
    let embedder = trial.fleet().embedder();
    let texts: Vec<String> = train.iter().map(|line| line.query.clone()).collect();
    let kept = embedder.embed(&texts);
    ensure!(kept.len() == texts.len(), "an example has no vector");
    let number = |step: &i8, scale: f32| (f32::from(*step) * scale).to_le_bytes();
    let mut bytes = Vec::new();
    for vector in &kept {
        let steps = vector.values.iter();
        bytes.extend(steps.flat_map(|step| number(step, vector.scale)));
    }
    fs::write(folder.join("utterances.f32"), &bytes)?;
    bytes.clear();
    let mut dimensions = 0;
    for line in queries {
        let vector = embedder.question(&line.query).vector;
        let vector = vector.context("the encoder gave no vector")?;
        dimensions = vector.values().len();
        bytes.extend(vector.values().iter().flat_map(|value| value.to_le_bytes()));
    }
    fs::write(folder.join("questions.f32"), bytes)?;
    let routes = |lines: &[Labelled]| lines.iter().map(|l| l.route.clone()).collect::<Vec<_>>();
    let given = json!({
        "dimensions": dimensions,
        "utterances": routes(train),
        "questions": routes(queries),
    });
    fs::write(folder.join("peer.json"), given.to_string())?;
    Ok(())
}

fn ask(python: &Path, folder: &Path) -> Result<PeerResults> {
    let script = here().join("semantic_router_peer.py");
    let output = Command::new(python).arg(script).arg(folder).output()?;
    ensure!(
        output.status.success(),
        "the peer failed: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    serde_json::from_slice(&output.stdout).context("cannot parse the peer's output")
}

/// Returns a Python interpreter with the peers installed. The venv is cached in the target
/// directory until the requirements change.
pub fn python() -> Result<PathBuf> {
    let requirements = here().join("requirements.txt");
    let folder = crate::target()?.join("python-routing");
    let python = folder.join("bin/python");
    let ready = folder.join("ready");
    let wanted = fs::read_to_string(&requirements)?;
    if fs::read_to_string(&ready).is_ok_and(|made| made == wanted) {
        return Ok(python);
    }
    // Discard an interrupted installation.
    let _ = fs::remove_dir_all(&folder);
    eprintln!("  installing {}", wanted.trim().replace('\n', ", "));
    run_quietly(Command::new("python3").args(["-m", "venv"]).arg(&folder))?;
    let install = [
        "-m",
        "pip",
        "install",
        "--quiet",
        "--disable-pip-version-check",
        "-r",
    ];
    run_quietly(Command::new(&python).args(install).arg(&requirements))?;
    fs::write(ready, wanted)?;
    Ok(python)
}

fn run_quietly(command: &mut Command) -> Result<()> {
    let output = command.output().context("python3 cannot be run")?;
    if !output.status.success() {
        let text = String::from_utf8_lossy(&output.stderr);
        bail!("{}", text.trim().lines().last().unwrap_or("python3 failed"));
    }
    Ok(())
}

pub fn here() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("bench/routing")
}
