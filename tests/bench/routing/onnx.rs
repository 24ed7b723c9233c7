//! Compares a whole routing decision with the embedding alone by ONNX Runtime, in CPU time. The peer
//! is `onnx_peer.py`.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result};
use kgents_evaluation::Trial;
use kgents_tests::process::Killed;
use rustix::time::{ClockId, clock_gettime};

use super::clinc::Clinc;
use super::peer::{here, python};
use crate::encoder;
use crate::table::{Cell, Table};
use crate::timing::{Times, milliseconds, nanoseconds};

/// Lengths of the questions, in tokens.
const LENGTHS: [usize; 3] = [10, 29, 64];
/// Questions of each length.
const QUESTIONS: usize = 100;
/// Consecutive questions for one side. The sides take turns, because the machine's speed drifts.
const TURN: usize = 10;

/// Measures questions of each length, one at a time.
pub fn run(clinc: &Clinc, trial: &Trial) -> Result<Table> {
    let mut table = Table::new(
        "CPU time of a new question, against ONNX Runtime with the int8 model",
        &[
            "tokens",
            "whole decision, ms",
            "ONNX Runtime's embedding, ms",
            "ratio",
        ],
    );
    let python = match python() {
        Ok(python) => python,
        Err(error) => {
            table.note(format!("skipped: {error:#}"));
            return Ok(table);
        }
    };
    let mut command = Command::new(python);
    command.arg(here().join("onnx_peer.py"));
    let mut peer = Killed(
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?,
    );
    let mut requests = peer.0.stdin.take().context("the peer has no stdin")?;
    let responses = peer.0.stdout.take().context("the peer has no stdout")?;
    let mut responses = BufReader::new(responses).lines();
    let encoder = encoder::open()?;
    for length in LENGTHS {
        let mut ours = Vec::new();
        let mut theirs = Vec::new();
        for turn in questions(clinc, |text| encoder.tokens(text).len(), length).chunks(TURN) {
            for text in turn {
                let began = cpu_time()?;
                trial.decide(text)?;
                ours.push(nanoseconds(cpu_time()? - began));
            }
            for text in turn {
                writeln!(requests, "{:?}", encoder.tokens(text))?;
                let response = responses.next().context("ONNX Runtime has exited")??;
                theirs.push(response.parse()?);
            }
        }
        let ours = Times::of(ours).median();
        let theirs = Times::of(theirs).median();
        table.row([
            Cell::Number(length as f64, 0),
            milliseconds(ours, 2),
            milliseconds(theirs, 2),
            Cell::Number(ours.div_duration_f64(theirs), 2),
        ]);
    }
    table.note(
        "Medians. The decision includes tokenizing, embedding, choosing among 150 agents and their \
         policies. ONNX Runtime only runs the model, on one thread.",
    );
    Ok(table)
}

/// Cuts the words of the validation queries into questions of exactly `length` tokens.
fn questions(clinc: &Clinc, tokens: impl Fn(&str) -> usize, length: usize) -> Vec<String> {
    let mut questions = Vec::new();
    for first in (0..clinc.validation.len()).step_by(7) {
        let lines = clinc.validation.iter().skip(first);
        let mut words = lines.flat_map(|line| line.query.split(' '));
        let mut text = String::new();
        while tokens(&text) < length
            && let Some(word) = words.next()
        {
            text = format!("{text} {word}");
        }
        if tokens(&text) == length {
            questions.push(text.trim().to_owned());
        }
    }
    questions.truncate(QUESTIONS);
    questions
}

/// The CPU time of all threads of this process.
fn cpu_time() -> Result<Duration> {
    Ok(clock_gettime(ClockId::ProcessCPUTime).try_into()?)
}
