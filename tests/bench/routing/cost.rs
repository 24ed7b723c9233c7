//! Latency of a routing decision, including policies, per stage.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::hint::black_box;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use kgents_engine::deciders::router::Method;
use kgents_evaluation::Trial;
use kgents_exchange::principal::Principal;
use kgents_routing::route_cache::ENTRIES;
use kgents_routing::routing::{Routing, method_name};

use super::TRUST_DOMAIN;
use super::clinc::Clinc;
use crate::Settings;
use crate::table::{Cell, Table};
use crate::timing::{Idling, Times, microseconds, nanoseconds};

/// Questions below which a way of deciding is not told of.
const FEW: usize = 20;
/// Questions that are asked over and over.
const QUESTIONS: usize = 500;
/// Questions after which an empty loop runs as often.
const IN_A_ROW: usize = 500;

/// Callers that ask what the memory has not seen of them. As many have asked before, which is
/// about what it takes until each decision that is kept puts another out.
const ROUNDS: usize = 20;

/// What the figures go into.
pub fn table() -> Table {
    let mut table = Table::new(
        "From the exchange to a decision, among 150 agents",
        &[
            "",
            "questions",
            "median µs",
            "p99 µs",
            "p99 µs of an empty loop as long",
            "p99 µs of the questions' medians",
        ],
    );
    table.note(
        "With every candidate put to the policies. Decided before, and classified by words, is \
         what the exchange does without leaving its thread; the others are told as they came, \
         each question once. p99 is wall time, so it also shows what else the machine does: as \
         much as the p99 of an empty loop, run in turn with the questions, is above their median. \
         The last column leaves that out: each question counts with the median of its repetitions.",
    );
    table
}

/// Measures what the tier of the trial has.
pub fn run(settings: &Settings, clinc: &Clinc, trial: &Trial, table: &mut Table) -> Result<()> {
    let times = if settings.quick { 5_000 } else { 50_000 };
    let texts = in_scope(clinc);
    let (remembers, forgets) = (trial.routing(ENTRIES)?, trial.routing(0)?);
    // Once to be decided, once to be known.
    let mut known = Vec::new();
    for text in texts.iter().take(QUESTIONS) {
        trial.decide_in(&remembers, text)?;
        let (routed, _) = trial.decide_in(&remembers, text)?;
        if routed.decision.method == Method::Cache {
            known.push(*text);
        }
    }
    at_once(trial, &remembers, &known, times, "decided before", table)?;
    let mut ways: BTreeMap<&str, Way<'_>> = BTreeMap::new();
    for text in &texts {
        let (routed, times) = trial.decide_in(&forgets, text)?;
        let way = ways.entry(method_name(&routed.decision)).or_default();
        way.texts.push(text);
        way.wholes.push(nanoseconds(times.whole));
        way.besides.push(nanoseconds(times.beside()));
    }
    let is_by_words = trial.encoder().is_none();
    if is_by_words {
        as_in_a_mesh(settings, clinc, trial, "", table)?;
    }
    for (method, way) in ways {
        let questions = way.texts.len();
        if questions < FEW {
            continue;
        }
        let name = match method {
            "classifier" if is_by_words => {
                let name = "classified by words, remembering nothing";
                at_once(trial, &forgets, &way.texts, times, name, table)?;
                continue;
            }
            "classifier" => "classified",
            "fallback" => "nobody is sure enough, after every rung",
            other => other,
        };
        told(trial, name, way.wholes, questions, None, table);
        if !is_by_words {
            let name = format!("{name}, beside the language model");
            told(trial, &name, way.besides, questions, None, table);
        }
    }
    Ok(())
}

/// New questions of callers who have asked all training lines, to a mesh that has been running
/// for long: each is looked for in memory, compared with what is there, and remembered in the
/// place of an older one. The rows' names end in `remark`.
pub fn as_in_a_mesh(
    settings: &Settings,
    clinc: &Clinc,
    trial: &Trial,
    remark: &str,
    table: &mut Table,
) -> Result<()> {
    let rounds = if settings.quick { 1 } else { ROUNDS };
    let mut ways = [
        (Method::Similar, "much like one decided before"),
        (Method::Classifier, "classified by words"),
    ]
    .map(|(method, name)| (method, [name, remark].concat(), Vec::new(), Vec::new()));
    // The file has them route by route, which would find each route's tables in the cache.
    let mut texts = in_scope(clinc);
    texts.sort_by_key(|text| BuildHasherDefault::<DefaultHasher>::default().hash_one(text));
    let routing = trial.routing(ENTRIES)?;
    for round in 0..2 * rounds {
        let who = format!("spiffe://{TRUST_DOMAIN}/users/caller-{round}");
        let who = Principal::parse(&who, TRUST_DOMAIN)?;
        for line in &clinc.train {
            trial.decide_as(&who, &routing, &line.query)?;
        }
        if round < rounds {
            continue;
        }
        for text in &texts {
            let (routed, times) = trial.decide_as(&who, &routing, text)?;
            let way = ways.iter_mut().find(|way| way.0 == routed.decision.method);
            if let Some((_, _, taken, _)) = way {
                taken.push(nanoseconds(times.whole));
            }
        }
        for (_, _, taken, idled) in &mut ways {
            let idling = Idling::of(Times::of(taken.clone()).median());
            idled.extend(Times::measure(IN_A_ROW, || idling.run()).nanoseconds());
        }
    }
    for (_, name, taken, idled) in ways {
        let (questions, idled) = (taken.len() / rounds, Times::of(idled).quantile(0.99));
        told(trial, &name, taken, questions, Some(idled), table);
    }
    Ok(())
}

/// The validation questions that somebody is there for.
fn in_scope(clinc: &Clinc) -> Vec<&str> {
    let lines = clinc.validation.iter().filter(|line| line.route.is_some());
    lines.map(|line| line.query.as_str()).collect()
}

/// Questions that were decided in one way, and how long each took.
#[derive(Default)]
struct Way<'a> {
    texts: Vec<&'a str>,
    wholes: Vec<u32>,
    besides: Vec<u32>,
}

/// Asks the same questions again and again, as the exchange does without leaving its
/// thread.
fn at_once(
    trial: &Trial,
    routing: &Routing,
    texts: &[&str],
    times: usize,
    name: &str,
    table: &mut Table,
) -> Result<()> {
    ensure!(!texts.is_empty(), "no question is {name}");
    let mut texts_again = texts.iter().cycle();
    let mut decide = || {
        let text = texts_again.next().copied().unwrap_or_default();
        let mut climb = trial.ask(routing, text);
        let routed = routing.try_decide(&mut climb)?;
        ensure!(routed.is_some(), "`{text}` takes longer");
        Ok((routed, climb))
    };
    let idling = Idling::of(Times::try_measure(texts.len(), &mut decide)?.median());
    let (mut taken, mut idled) = (Vec::new(), Vec::new());
    for _ in 0..times.div_ceil(IN_A_ROW) {
        for _ in 0..IN_A_ROW {
            let began = Instant::now();
            let _decided = black_box(decide()?);
            taken.push(nanoseconds(began.elapsed()));
        }
        idled.extend(Times::measure(IN_A_ROW, || idling.run()).nanoseconds());
    }
    let idled = Times::of(idled).quantile(0.99);
    told(trial, name, taken, texts.len(), Some(idled), table);
    Ok(())
}

/// `taken` are the nanoseconds of so many `questions`, all of them again and again in one order.
fn told(
    trial: &Trial,
    name: &str,
    taken: Vec<u32>,
    questions: usize,
    idled: Option<Duration>,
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
        idled.map_or(Cell::Missing, |idled| microseconds(idled, 1)),
        medians.map_or(Cell::Missing, |all| microseconds(all.quantile(0.99), 1)),
    ]);
}
