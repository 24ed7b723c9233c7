//! Compares a compiled condition with the same condition interpreted by the `cel` crate.
//! `cargo xtask bench reflex` builds the interpreter.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use kgents_engine::reflexes::{Cause, Reflex, ReflexConfig, ReflexEngine, Stimulus};

use super::{compiled, measure, stimulus};
use crate::Settings;
use crate::table::{Cell, Table};

/// The environment variable with the interpreter's path.
const PROGRAM: &str = "KGENTS_BENCH_CEL";

/// The shipped rule's condition, with a varying threshold to prevent constant folding.
const CONDITION: &str = "sensed.filter(p, p.intensity > 0.5 + double(i + j + k) * 0.001).size() >= 3 && \
     (!has(memory.last) || now - memory.last >= duration(\"60s\"))";

/// Evaluations per run, to amortize the cost of calling a reflex.
const TIMES: u32 = 1_000;

fn repeated(condition: &str) -> String {
    let ten = "[0, 1, 2, 3, 4, 5, 6, 7, 8, 9]";
    format!("!{ten}.all(i, {ten}.all(j, {ten}.all(k, !({condition}))))")
}

fn rule(condition: &str) -> String {
    format!(
        "apiVersion: reflex.kgents.io/v1\nkind: Reflex\nmetadata: {{ name: measured }}\nspec:\n  \
         trigger: {{ sense: {{ type: WARNING }} }}\n  memory: {{ last: {{ type: timestamp }} }}\n  \
         when: >-\n    {condition}\n  then: [ {{ remember: {{ last: \"${{now}}\" }} }} ]\n"
    )
}

/// Nanoseconds of one reaction.
fn reaction(reflex: &Reflex, stimulus: &Stimulus, times: usize) -> Result<f64> {
    let taken = measure(times, || {
        let reaction = reflex.react(stimulus, &[])?;
        ensure!(
            reaction.is_ok_and(|reaction| !reaction.fired),
            "the reflex failed or fired unexpectedly"
        );
        Ok(())
    })?;
    Ok(nanoseconds(taken.median()))
}

fn nanoseconds(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1e9
}

/// Nanoseconds that the interpreter takes for one evaluation.
fn interpreted(program: &str, sensed: &str, times: usize) -> Result<f64> {
    let output = Command::new(program)
        .arg(times.div_ceil(100).to_string())
        .arg(repeated(CONDITION))
        .arg(format!("sensed={sensed}"))
        .args(["memory={}", "now=timestamp(\"2026-01-01T00:00:00Z\")"])
        .output()
        .with_context(|| format!("cannot start `{program}`"))?;
    let stdout = String::from_utf8_lossy(&output.stdout);
    let mut lines = stdout.lines();
    let value = lines.next().unwrap_or_default();
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(
        value == "Bool(false)",
        "the interpreter returned `{value}` {stderr}"
    );
    let mut rounds: Vec<f64> = lines.map(str::parse).collect::<Result<_, _>>()?;
    rounds.sort_by(f64::total_cmp);
    let median = rounds
        .get(rounds.len() / 2)
        .context("the interpreter printed no timings")?;
    Ok(median / f64::from(TIMES))
}

/// Measures the condition compiled and interpreted.
pub fn run(settings: &Settings, times: usize) -> Result<Table> {
    let mut table = Table::new(
        "Reflexes: a condition, compiled and interpreted",
        &[
            "",
            "compiled ns",
            "`cel` crate ns",
            "speedup",
            "target speedup",
        ],
    );
    let engine = ReflexEngine::new(ReflexConfig::default())?;
    let load = |condition: &str| {
        let component = compiled(settings, &rule(condition))?;
        anyhow::Ok(engine.load(&component, None)?)
    };
    let looped = load(&repeated(CONDITION))?;
    let baseline = load("sensed.size() > 1000")?;
    for count in [3, 30] {
        let mut stimulus = Stimulus {
            group: None,
            ..stimulus()
        };
        let Cause::Sense(sensed) = &mut stimulus.cause else {
            continue;
        };
        let three = sensed.clone();
        *sensed = three.iter().cycle().take(count).cloned().collect();
        // Exactly two pheromones are strong.
        for (index, one) in sensed.iter_mut().enumerate() {
            one.intensity = if index < 2 { 0.9 } else { 0.4 };
        }
        let members = sensed.iter().map(|one| {
            let kind = &one.kind;
            let source = &one.source;
            let target = one.target.as_deref();
            let target = target.unwrap_or_default();
            let intensity = one.intensity;
            format!(
                "{{\"type\": \"{kind}\", \"source\": \"{source}\", \"target\": \"{target}\", \
                 \"intensity\": {intensity:?}}}"
            )
        });
        let list = format!("[{}]", members.collect::<Vec<_>>().join(", "));
        let spent = reaction(&looped, &stimulus, times)? - reaction(&baseline, &stimulus, times)?;
        let compiled = spent / f64::from(TIMES);
        let interpreted = match std::env::var(PROGRAM) {
            Ok(program) => Some(interpreted(&program, &list, times)?),
            Err(_) => None,
        };
        let number = |number: Option<f64>, digits| {
            number.map_or(Cell::Missing, |number| Cell::Number(number, digits))
        };
        table.row([
            Cell::text(format!("{count} warnings")),
            Cell::Number(compiled, 1),
            number(interpreted, 0),
            number(interpreted.map(|other| other / compiled), 0),
            Cell::Number(50.0, 0),
        ]);
    }
    table.note(
        "The condition of `back-off-on-warnings`, evaluated 1,000 times per run. Times exclude \
         calling the reflex and creating the interpreter's variables. Only \
         `cargo xtask bench reflex` builds the interpreter.",
    );
    Ok(table)
}
