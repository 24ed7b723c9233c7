//! Turns the calibration files into Rust constants, so that the guest needs no JSON parser. A weight
//! that is missing, misspelt or not finite fails the build: the generated literals must match the
//! structs in `src/calibration.rs` field by field.

#[path = "../stack_size.rs"]
mod stack_size;

use serde_json::{Map, Value};
use std::fmt::Write;

/// Each constant, with its file and its key there.
const TIERS: [(&str, &str, &str); 3] = [
    ("ENCODER", "calibration.json", "encoder"),
    ("LEXICAL", "calibration.json", "lexical"),
    ("MULTILINGUAL", "calibration-multilingual.json", "encoder"),
];

fn main() -> Result<(), String> {
    stack_size::main();
    let mut rust = String::new();
    for (constant, source, key) in TIERS {
        println!("cargo::rerun-if-changed={source}");
        let text = std::fs::read_to_string(source).map_err(|e| format!("{source}: {e}"))?;
        let root: Value = serde_json::from_str(&text).map_err(|e| format!("{source}: {e}"))?;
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
    let out = std::env::var("OUT_DIR").map_err(|e| format!("OUT_DIR: {e}"))?;
    std::fs::write(std::path::Path::new(&out).join("calibration.rs"), rust)
        .map_err(|e| format!("writing the constants: {e}"))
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
