//! Latency of a routing decision, including policies, per stage.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kgents_engine::deciders::router::Method;
use kgents_evaluation::Trial;
use kgents_ports::principal::Principal;
use kgents_routing::pipeline::{Routing, method_name};
use kgents_routing::route_cache::ENTRIES;

use super::TRUST_DOMAIN;
use super::clinc::Clinc;
use crate::Settings;
use crate::table::{Cell, Table};
use crate::timing::{BusyLoop, Times, microseconds, nanoseconds};

/// A stage with fewer queries than this is not reported.
const QUERIES_MIN: usize = 20;
/// Number of queries that are repeated.
const QUESTIONS: usize = 500;
/// Queries between two runs of the baseline loop.
const BATCH_SIZE: usize = 500;

/// Measured rounds, each with a new caller. As many rounds run first, to fill the cache until it
/// evicts.
const ROUNDS: usize = 20;

/// An empty result table.
pub fn table() -> Table {
    let mut table = Table::new(
        "Routing latency, from the exchange to a decision, with 150 agents",
        &[
            "",
            "questions",
            "median µs",
            "p99 µs",
            "p99 µs of a busy loop",
            "p99 µs of per-query medians",
        ],
    );
    table.note(
        "Includes the policy check of every candidate. Cache hits and lexical classification run \
         on the request's thread and are repeated; other stages run each query once. p99 is wall \
         time, so it includes machine noise. To show that noise, a busy loop as long as the \
         median query runs between the queries. The last column excludes the noise: it uses the \
         median of each query's repetitions.",
    );
    table
}

/// Measures each stage of the trial's tier.
pub fn run(settings: &Settings, clinc: &Clinc, trial: &Trial, table: &mut Table) -> Result<()> {
    let times = if settings.quick { 5_000 } else { 50_000 };
    let texts = in_scope(clinc);
    let cached = trial.routing(ENTRIES)?;
    let uncached = trial.routing(0)?;
    // The first run fills the cache, and the second confirms the hit.
    let mut known = Vec::new();
    for text in texts.iter().take(QUESTIONS) {
        trial.decide_in(&cached, text)?;
        let (routed, _) = trial.decide_in(&cached, text)?;
        if routed.decision.method == Method::Cache {
            known.push(*text);
        }
    }
    measure_non_blocking(trial, &cached, &known, times, "cache hit", table)?;
    let mut stages: BTreeMap<&str, Stage<'_>> = BTreeMap::new();
    for text in &texts {
        let (routed, times) = trial.decide_in(&uncached, text)?;
        let stage = stages.entry(method_name(&routed.decision)).or_default();
        stage.texts.push(text);
        stage.total_ns.push(nanoseconds(times.whole));
        stage
            .without_encoder_ns
            .push(nanoseconds(times.outside_encoder()));
    }
    let is_lexical = trial.encoder().is_none();
    if is_lexical {
        steady_state(settings, clinc, trial, "", table)?;
    }
    for (method, stage) in stages {
        let questions = stage.texts.len();
        if questions < QUERIES_MIN {
            continue;
        }
        let name = match method {
            "classifier" if is_lexical => {
                let name = "lexical classifier, no cache";
                measure_non_blocking(trial, &uncached, &stage.texts, times, name, table)?;
                continue;
            }
            "classifier" => "classified",
            "fallback" => "fallback, after all stages",
            other => other,
        };
        latency_cells(trial, name, stage.total_ns, questions, None, table);
        if !is_lexical {
            let name = format!("{name}, excluding the encoder");
            latency_cells(
                trial,
                &name,
                stage.without_encoder_ns,
                questions,
                None,
                table,
            );
        }
    }
    Ok(())
}

/// Measures cache misses in a steady state: each query is looked up, compared with similar entries,
/// and evicts an older one. Row names end in `remark`.
pub fn steady_state(
    settings: &Settings,
    clinc: &Clinc,
    trial: &Trial,
    remark: &str,
    table: &mut Table,
) -> Result<()> {
    let rounds = if settings.quick { 1 } else { ROUNDS };
    let mut stages = [
        (Method::Similar, "similarity cache hit"),
        (Method::Classifier, "lexical classifier"),
    ]
    .map(|(method, name)| (method, [name, remark].concat(), Vec::new(), Vec::new()));
    // The file is sorted by route, which would keep each route's tables in the CPU cache.
    let mut texts = in_scope(clinc);
    texts.sort_by_key(|text| BuildHasherDefault::<DefaultHasher>::default().hash_one(text));
    let routing = trial.routing(ENTRIES)?;
    for round in 0..2 * rounds {
        let principal = format!("spiffe://{TRUST_DOMAIN}/users/caller-{round}");
        let principal = Principal::parse(&principal, TRUST_DOMAIN)?;
        for line in &clinc.train {
            trial.decide_as(&principal, &routing, &line.query)?;
        }
        if round < rounds {
            continue;
        }
        for text in &texts {
            let (routed, times) = trial.decide_as(&principal, &routing, text)?;
            let stage = stages
                .iter_mut()
                .find(|stage| stage.0 == routed.decision.method);
            if let Some((_, _, taken, _)) = stage {
                taken.push(nanoseconds(times.whole));
            }
        }
        for (_, _, taken, baseline_times) in &mut stages {
            let baseline = BusyLoop::of(Times::of(taken.clone()).median());
            baseline_times.extend(Times::measure(BATCH_SIZE, || baseline.run()).nanoseconds());
        }
    }
    for (_, name, taken, baseline_times) in stages {
        let questions = taken.len() / rounds;
        let baseline_times = Times::of(baseline_times).quantile(0.99);
        latency_cells(trial, &name, taken, questions, Some(baseline_times), table);
    }
    Ok(())
}

/// The in-scope validation queries.
fn in_scope(clinc: &Clinc) -> Vec<&str> {
    let lines = clinc.validation.iter().filter(|line| line.route.is_some());
    lines.map(|line| line.query.as_str()).collect()
}

/// The queries that one stage decided, and their latencies.
#[derive(Default)]
struct Stage<'a> {
    texts: Vec<&'a str>,
    total_ns: Vec<u32>,
    without_encoder_ns: Vec<u32>,
}

/// Repeats the queries on the non-blocking path, as the exchange runs it.
fn measure_non_blocking(
    trial: &Trial,
    routing: &Routing,
    texts: &[&str],
    times: usize,
    name: &str,
    table: &mut Table,
) -> Result<()> {
    ensure!(!texts.is_empty(), "no queries for the row `{name}`");
    let mut texts_again = texts.iter().cycle();
    let mut decide = || {
        let text = texts_again.next().copied().unwrap_or_default();
        let mut state = trial.ask(routing, text);
        let routed = routing.try_decide(&mut state)?;
        ensure!(routed.is_some(), "`{text}` needs a blocking stage");
        Ok((routed, state))
    };
    let baseline = BusyLoop::of(Times::try_measure(texts.len(), &mut decide)?.median());
    let mut taken = Vec::new();
    let mut baseline_times = Vec::new();
    for _ in 0..times.div_ceil(BATCH_SIZE) {
        for _ in 0..BATCH_SIZE {
            let began = Instant::now();
            let _decided = black_box(decide()?);
            taken.push(nanoseconds(began.elapsed()));
        }
        baseline_times.extend(Times::measure(BATCH_SIZE, || baseline.run()).nanoseconds());
    }
    let baseline_times = Times::of(baseline_times).quantile(0.99);
    latency_cells(trial, name, taken, texts.len(), Some(baseline_times), table);
    Ok(())
}

/// Formats latencies. `taken` has nanoseconds for repeated passes over `questions` queries.
fn latency_cells(
    trial: &Trial,
    name: &str,
    taken: Vec<u32>,
    questions: usize,
    baseline_times: Option<Duration>,
    table: &mut Table,
) {
    let median = |question| {
        let own = taken.iter().skip(question).step_by(questions);
        nanoseconds(Times::of(own.copied().collect()).median())
    };
    let is_repeated = taken.len() > questions;
    let medians = is_repeated.then(|| Times::of((0..questions).map(median).collect()));
    let times = Times::of(taken);
    table.row([
        Cell::text(format!("{}: {name}", trial.tier().name())),
        Cell::Number(questions as f64, 0),
        microseconds(times.median(), 1),
        microseconds(times.quantile(0.99), 1),
        baseline_times.map_or(Cell::Missing, |baseline_times| {
            microseconds(baseline_times, 1)
        }),
        medians.map_or(Cell::Missing, |all| microseconds(all.quantile(0.99), 1)),
    ]);
}
