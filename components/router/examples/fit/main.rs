//! Fits `calibration.json` from search features.
//!
//! ```text
//! cargo run --release --example fit -- \
//!     --date 2026-11-24 --note "features by …" --out components/router/calibration.json \
//!     --thin thin.jsonl features.jsonl
//! ```
//!
//! A line of features is one query in one mesh, with what search found for it:
//! `{"query", "route": name or null, "encoder": name or null, "one_in",
//! "candidates": [{"agent", "lexical", "coverage", "vector"}]}`; `one_in` is
//! 1 in the mesh of all agents, and n where one in n of the others exists.
//! Lines with an encoder fit the tier `encoder`, lines without the tier `lexical`.
//! Queries with an even hash are the training half. The rest evaluate the new and the current
//! calibration, and the new one's metrics are stored with it.
//!
//! `--thin` names the features of small meshes without examples. They fit the weights `thin` of
//! the tier `encoder`.
//!
//! Nothing is random: the same lines give the same weights.

mod lines;
mod logistic;
mod metrics;
mod thin;
mod tier;

use lines::{FULL_MESH, Line, meshes, reweighted};
use serde_json::{Value, json};
use std::error::Error;
use std::path::PathBuf;
use tier::TierKind;

/// The command-line arguments.
struct Arguments {
    date: String,
    note: String,
    out: PathBuf,
    features: PathBuf,
    thin: PathBuf,
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments = arguments()?;
    let lines = lines::read(&arguments.features)?;
    let mut thin = lines::read(&arguments.thin)?;
    thin.retain(|line| TierKind::Encoder.is_of(line));
    let encoder = fit(&lines, &thin, TierKind::Encoder)?;
    let lexical = fit(&lines, &[], TierKind::Lexical)?;
    let root = json!({
        "provenance": provenance(&arguments, &lines),
        "encoder": encoder,
        "lexical": lexical,
    });
    std::fs::write(&arguments.out, serde_json::to_string_pretty(&root)? + "\n")?;
    println!("wrote {}", arguments.out.display());
    Ok(())
}

fn arguments() -> Result<Arguments, String> {
    let mut date = None;
    let mut note = String::new();
    let mut out = None;
    let mut features = None;
    let mut thin = None;
    let mut words = std::env::args().skip(1);
    while let Some(word) = words.next() {
        let mut value = || {
            words
                .next()
                .ok_or_else(|| format!("`{word}` needs a value"))
        };
        match word.as_str() {
            "--date" => date = Some(value()?),
            "--note" => note = value()?,
            "--out" => out = Some(PathBuf::from(value()?)),
            "--thin" => thin = Some(PathBuf::from(value()?)),
            other if other.starts_with('-') => return Err(format!("unknown option `{other}`")),
            file => {
                if features.replace(PathBuf::from(file)).is_some() {
                    return Err("name one file of features".to_owned());
                }
            }
        }
    }
    Ok(Arguments {
        date: date.ok_or("`--date YYYY-MM-DD` is missing")?,
        note,
        out: out.ok_or("`--out FILE` is missing")?,
        features: features.ok_or("the file of features is missing")?,
        thin: thin.ok_or("`--thin FILE` is missing")?,
    })
}

/// Fits one tier on the training half and evaluates it on the other, per mesh.
fn fit(lines: &[Line], thin: &[Line], kind: TierKind) -> Result<Value, Box<dyn Error>> {
    let half = |fits: bool| -> Vec<Line> {
        let of = |line: &&Line| kind.is_of(line) && line.fits() == fits;
        reweighted(lines.iter().filter(of).cloned().collect())
    };
    let name = kind.name();
    let training = half(true);
    let held_out = half(false);
    if training.is_empty() || held_out.is_empty() {
        return Err(format!("there are too few lines for the tier `{name}`").into());
    }
    let mut fitted = tier::fit(&training, kind);
    if !thin.is_empty() {
        fitted = thin::fit(fitted, thin);
    }
    for mesh in meshes(&held_out) {
        let of = held_out.iter().filter(|line| line.one_in == mesh);
        let of: Vec<Line> = of.cloned().collect();
        let agents = of
            .iter()
            .map(|line| line.found.candidates.len())
            .sum::<usize>();
        println!(
            "{name}, one agent in {mesh}, {} candidates:",
            agents / of.len().max(1)
        );
        println!("  fitted:   {}", tier::report(&fitted, &of));
        println!("  in force: {}", tier::report(&kind.current(), &of));
        if kind == TierKind::Encoder {
            println!("  by cosine alone: top-1 {:.3}", tier::cosine_baseline(&of));
        }
    }
    let (full, smaller): (Vec<Line>, Vec<Line>) = held_out
        .into_iter()
        .partition(|line| line.one_in == FULL_MESH);
    let mut json = tier::to_json(&fitted, kind, &full, &smaller);
    if let Some(json) = json.as_object_mut().filter(|_| !thin.is_empty()) {
        json.insert(
            "metrics_thin_cards".to_owned(),
            thin::figures(&fitted, thin),
        );
    }
    Ok(json)
}

fn provenance(arguments: &Arguments, lines: &[Line]) -> Value {
    let asked: Vec<&Line> = lines
        .iter()
        .filter(|line| TierKind::Encoder.is_of(line) && line.one_in == FULL_MESH)
        .collect();
    json!({
        "data": "calibration/cards.jsonl and calibration/queries.jsonl",
        "data_thin_cards": "100 tools of MetaTool (Huang et al., ICLR 2024, MIT)",
        "lines": asked.len(),
        "lines_fit": asked.iter().filter(|line| line.fits()).count(),
        "lines_reported": asked.iter().filter(|line| !line.fits()).count(),
        "lines_out_of_scope": asked.iter().filter(|line| line.route.is_none()).count(),
        "agents": lines::agents(lines),
        "encoder": asked.iter().find_map(|line| line.found.encoder.clone()),
        "split": "by a hash of the query: even fits, odd reports",
        "date": arguments.date,
        "note": arguments.note,
    })
}
