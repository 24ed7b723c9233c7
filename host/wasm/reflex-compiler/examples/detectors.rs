//! Measures the built-in detectors on labelled texts, which it reads from stdin as JSON Lines:
//! `{"text": "…", "spans": [{"category": "email", "start": 0, "end": 9}]}`, with byte offsets.
//!
//! A span counts as found if a match of its category overlaps it, and as covered if one match
//! contains it. A match that overlaps no span of its category is a false alarm. `--verbose` lists
//! the false alarms and the misses on stderr.
//! `detectors.py` writes the texts for the published figures.

use std::io::stdin;
use std::time::{Duration, Instant};

use anyhow::anyhow;
use runtime::{Arena, Detector, Finder, scan};
use serde::Deserialize;

#[derive(Deserialize)]
struct Sample {
    text: String,
    spans: Vec<Span>,
}

#[derive(Deserialize)]
struct Span {
    category: String,
    start: usize,
    end: usize,
}

#[derive(Default)]
struct Counts {
    spans: u32,
    found: u32,
    covered: u32,
    matches: u32,
    false_alarms: u32,
    time: Duration,
}

fn main() -> anyhow::Result<()> {
    let is_verbose = std::env::args().any(|argument| argument == "--verbose");
    let mut totals = Detector::ALL.map(|detector| (detector, Counts::default()));
    let mut megabytes = 0.0;
    for line in stdin().lines() {
        let sample: Sample = serde_json::from_str(&line?)?;
        megabytes += sample.text.len() as f64 / 1e6;
        for (detector, counts) in &mut totals {
            count(&sample, *detector, counts, is_verbose)?;
        }
    }
    println!("{megabytes:.2} MB\n");
    println!("| Detector | Spans | Recall | Covered | Precision | False alarms | Per MB | MB/s |");
    println!("|---|---|---|---|---|---|---|---|");
    let share = |part: u32, whole: u32| match whole {
        0 => "-".to_owned(),
        _ => format!("{:.3}", f64::from(part) / f64::from(whole)),
    };
    for (detector, counts) in totals {
        println!(
            "| {} | {} | {} | {} | {} | {} | {:.2} | {:.0} |",
            detector.name(),
            counts.spans,
            share(counts.found, counts.spans),
            share(counts.covered, counts.spans),
            share(counts.matches - counts.false_alarms, counts.matches),
            counts.false_alarms,
            f64::from(counts.false_alarms) / megabytes,
            megabytes / counts.time.as_secs_f64(),
        );
    }
    Ok(())
}

fn count(
    sample: &Sample,
    detector: Detector,
    counts: &mut Counts,
    is_verbose: bool,
) -> anyhow::Result<()> {
    let text = sample.text.as_str();
    let name = detector.name();
    let mut matches = Vec::new();
    let mut add = |start, end, _| {
        matches.push((start, end));
        Ok(())
    };
    let finders = [Finder::Detector(detector)];
    let started = Instant::now();
    scan(&Arena::new(&mut []), text, 0, false, &finders, &mut add)
        .map_err(|fault| anyhow!(fault.reason()))?;
    counts.time += started.elapsed();
    let spans = sample.spans.iter().filter(|span| span.category == name);
    let spans: Vec<_> = spans.map(|span| (span.start, span.end)).collect();
    let is_unmatched = |what: &str, (start, end), others: &[(usize, usize)]| {
        let is_unmatched = !others.iter().any(|other| other.0 < end && start < other.1);
        if is_unmatched && is_verbose {
            let context = text.floor_char_boundary(usize::saturating_sub(start, 30));
            let [before, value] = [context..start, start..end].map(|at| text.get(at).unwrap_or(""));
            eprintln!("{what} {name}: {value:?} after {before:?}");
        }
        is_unmatched
    };
    for span in &spans {
        let covers = |found: &(usize, usize)| found.0 <= span.0 && span.1 <= found.1;
        counts.spans += 1;
        counts.found += u32::from(!is_unmatched("missed", *span, &matches));
        counts.covered += u32::from(matches.iter().any(covers));
    }
    for found in &matches {
        counts.matches += 1;
        counts.false_alarms += u32::from(is_unmatched("false", *found, &spans));
    }
    Ok(())
}
