//! Turns the files of weights into Rust constants, so that the guest needs no JSON parser. A weight
//! that is missing, misspelt or not finite fails the build: the generated literals must match the
//! structs in `src/calibration.rs` and `src/conversation/scores.rs` field by field.

#[path = "../stack_size.rs"]
mod stack_size;

use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::fmt::Write;

/// Each constant, with its file and its key there.
const TIERS: [(&str, &str, &str); 3] = [
    ("ENCODER", "calibration.json", "encoder"),
    ("LEXICAL", "calibration.json", "lexical"),
    ("MULTILINGUAL", "calibration-multilingual.json", "encoder"),
];

fn main() -> Result<(), String> {
    stack_size::main();
    write_out("calibration.rs", &tiers()?)?;
    write_out("conversation.rs", &conversation()?)?;
    write_out("new_request.rs", &new_request()?)
}

fn tiers() -> Result<String, String> {
    let mut rust = String::new();
    for (constant, source, key) in TIERS {
        let root: Value =
            serde_json::from_str(&read(source)?).map_err(|e| format!("{source}: {e}"))?;
        let tier = object(&root, key).map_err(|e| format!("{source}: {e}"))?;
        let literal = |name, key| literal(name, tier, key).map_err(|e| format!("{source}: {e}"));
        let ranking = literal("Ranking", "ranking")?;
        let best = literal("Weights", "best")?;
        let rest = literal("Weights", "rest")?;
        let thin = literal("Weights", "thin")?;
        writeln!(
            rust,
            "/// The `{key}` tier of `{source}`.\n\
             pub const {constant}: Tier = \
             Tier {{ ranking: {ranking}, best: {best}, rest: {rest}, thin: {thin} }};"
        )
        .map_err(|e| e.to_string())?;
    }
    Ok(rust)
}

fn conversation() -> Result<String, String> {
    let source = "conversation/weights.json";
    let root: Map<String, Value> =
        serde_json::from_str(&read(source)?).map_err(|e| format!("{source}: {e}"))?;
    let literal = |key| literal("Weights", &root, key).map_err(|e| format!("{source}: {e}"));
    let encoder = literal("encoder")?;
    let lexical = literal("lexical")?;
    Ok(format!(
        "#[allow(clippy::approx_constant, reason = \"fitted\")] static ENCODER: Weights = {encoder};\n\
         #[allow(clippy::approx_constant, reason = \"fitted\")] static LEXICAL: Weights = {lexical};\n"
    ))
}

/// The terms and their weights, sorted for a binary search.
fn new_request() -> Result<String, String> {
    let source = "conversation/new-request.tsv";
    let text = read(source)?;
    let mut terms = BTreeMap::new();
    for line in text.lines() {
        let parsed = line.split_once('\t').and_then(|(term, weight)| {
            Some((term, weight.parse::<f32>().ok().filter(|n| n.is_finite())?))
        });
        let (term, weight) =
            parsed.ok_or_else(|| format!("{source}: `{line}` is not a term and a weight"))?;
        terms.insert(term, weight);
    }
    let terms: Vec<_> = terms.into_iter().collect();
    Ok(format!(
        "#[allow(clippy::approx_constant, reason = \"fitted\")] static TERMS: &[(&str, f32)] = &{terms:?};\n"
    ))
}

fn read(source: &str) -> Result<String, String> {
    println!("cargo::rerun-if-changed={source}");
    std::fs::read_to_string(source).map_err(|e| format!("{source}: {e}"))
}

fn write_out(file: &str, rust: &str) -> Result<(), String> {
    let out = std::env::var("OUT_DIR").map_err(|e| format!("OUT_DIR: {e}"))?;
    std::fs::write(std::path::Path::new(&out).join(file), rust)
        .map_err(|e| format!("writing {file}: {e}"))
}

fn object<'a>(value: &'a Value, key: &str) -> Result<&'a Map<String, Value>, String> {
    value
        .get(key)
        .and_then(Value::as_object)
        .ok_or_else(|| format!("`{key}` must be an object"))
}

/// `Name { field: 1.5f32, … }` from the numbers under `key`.
fn literal(name: &str, tier: &Map<String, Value>, key: &str) -> Result<String, String> {
    let fields = tier
        .get(key)
        .and_then(Value::as_object)
        .ok_or_else(|| format!("`{key}` must be an object"))?;
    let mut rust = format!("{name} {{ ");
    for (field, number) in fields {
        let number = number
            .as_f64()
            .filter(|n| n.is_finite())
            .ok_or_else(|| format!("`{key}.{field}` must be a finite number"))?;
        write!(rust, "{field}: {number:?}f32, ").map_err(|e| e.to_string())?;
    }
    rust.push('}');
    Ok(rust)
}
