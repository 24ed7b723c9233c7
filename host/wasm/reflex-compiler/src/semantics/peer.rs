//! Differential tests against another CEL implementation (`@bufbuild/cel`, from npm like the
//! vectors), on generated conditions and memories. The `cel` crate would take 40 s of CPU time
//! to build.

use std::fs;

use kgents_engine::reflexes::{Cell, Entry, Moment, Scalar, Schedule, Trigger, Value};
use serde::Deserialize;

use super::batch::{Batch, folder};
use super::vectors::{run, scheduled};

/// The other implementation.
const PACKAGE: &str = "@bufbuild/cel@0.6.2";

/// The rule's memory: one cell of each type.
const CELLS: [(&str, Scalar); 7] = [
    ("b", Scalar::Bool),
    ("i", Scalar::Int),
    ("u", Scalar::Uint),
    ("d", Scalar::Double),
    ("s", Scalar::String),
    ("l", Scalar::Duration),
    ("t", Scalar::Timestamp),
];

/// The output of `peer.mjs`.
#[derive(Deserialize)]
struct Peer {
    conditions: Vec<Condition>,
    memories: Vec<Vec<(String, serde_json::Value)>>,
}

#[derive(Deserialize)]
struct Condition {
    text: String,
    /// The result for each memory; `None` for an evaluation error.
    values: Vec<Option<bool>>,
}

/// Decodes a memory entry from the peer's JSON.
fn entry((name, value): &(String, serde_json::Value)) -> Entry {
    let number = || value.as_str().unwrap();
    let pair = || (value[0].as_i64().unwrap(), value[1].as_i64().unwrap());
    let value = match name.as_str() {
        "b" => Value::Truth(value.as_bool().unwrap()),
        "i" => Value::Whole(number().parse().unwrap()),
        "u" => Value::Natural(number().parse().unwrap()),
        "d" => Value::Real(value.as_f64().unwrap_or_else(|| number().parse().unwrap())),
        "s" => Value::Text(number().to_owned()),
        "l" => Value::Span(pair().0 * 1_000_000_000 + pair().1),
        _ => Value::Moment(Moment {
            seconds: pair().0,
            nanoseconds: pair().1 as u32,
        }),
    };
    Entry {
        name: name.clone(),
        value,
    }
}

fn peer() -> Result<Peer, String> {
    fs::create_dir_all(folder()).unwrap();
    let work = tempfile::tempdir_in(folder()).unwrap();
    fs::write(work.path().join("peer.mjs"), include_str!("peer.mjs")).unwrap();
    let quiet = ["install", "--silent", "--no-audit", "--no-fund", PACKAGE];
    run(work.path(), "npm", &quiet)?;
    let json = run(work.path(), "node", &["peer.mjs", "2026", "300", "200"])?;
    Ok(serde_json::from_slice(&json).unwrap())
}

#[test]
fn compiled_conditions_equal_interpreted_ones() {
    let peer = match peer() {
        Ok(peer) => peer,
        Err(reason) => {
            let reason = reason.lines().next().unwrap_or_default();
            return println!("skipped: cel-peer: {reason}");
        }
    };
    let cells = CELLS.map(|(name, of)| Cell {
        name: name.into(),
        of,
    });
    let every = Schedule::Every(std::time::Duration::from_secs(1));
    let mut batch = Batch::new(Trigger::Schedule(every), cells.to_vec());
    let add = |condition: &Condition| batch.add(&condition.text).unwrap().0;
    let numbers: Vec<_> = peer.conditions.iter().map(add).collect();
    let compiled = batch.build();
    let mut different = Vec::new();
    for (place, memory) in peer.memories.iter().enumerate() {
        let memory: Vec<_> = memory.iter().map(entry).collect();
        for (number, condition) in numbers.iter().zip(&peer.conditions) {
            let ours = compiled.value(*number, scheduled(), &memory);
            let truth = match &ours {
                Ok(Value::Truth(truth)) => Some(*truth),
                _ => None,
            };
            let theirs = condition.values[place];
            if truth != theirs {
                let text = &condition.text;
                different.push(format!("{text}\n  {memory:?}\n  {ours:?}, not {theirs:?}"));
            }
        }
    }
    let some = different[..different.len().min(20)].join("\n");
    assert!(different.is_empty(), "{} differ:\n{some}", different.len());
}
