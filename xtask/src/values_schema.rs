//! Embeds the schema of mesh.yaml under the chart value `mesh`, so that Helm refuses a mistake before
//! it restarts the nucleus.

use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::{Value, json};

use crate::workspace::{Workspace, output, read, write};

// The patterns mean the same in Go, for Helm, and in JavaScript, for editors.
const HTTP: &str = r"[hH][tT][tT][pP][sS]?";
const AFTER_SCHEME: &str = r"://(\[[^\]\s/@]+\]|[-\w.~!$&'()*+,;=]+)(:\w*)?([/?#][^\s<>]*)?";
const NUMBER: &str = r"[0-9][0-9\s]*(\.[0-9\s]+)?";
/// The units of humantime, except `m`.
const UNIT: &str = r"nanos|millis|[num]sec|[nuµm]s|s|secs?|seconds?|mins?|minutes?|h|hrs?|hours?|d|days?|w|wks?|weeks?|M|months?|y|yrs?|years?";
const OCTET: &str = r"(25[0-5]|2[0-4][0-9]|[01]?[0-9]?[0-9])";
const IPV6: &str = r"[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*";
/// Any name of a folder but `..`.
const FOLDER: &str = r"([^/.][^/]*|\.([^/.][^/]*)?|\.\.[^/]+)";
const WASM_FILE: &str = r"[^/]+\.[wW][aA][sS][mM]";
const OCI_REFERENCE: &str = r"\S+/\S+@sha256:[0-9a-fA-F]{64}";

/// Rewrites `mesh` in the chart's values.schema.json.
///
/// # Errors
/// If a file cannot be read or written, or mesh.yaml has a format without a pattern.
pub fn update(workspace: &Workspace) -> Result<()> {
    let mesh = output(Command::new(workspace.binary("kgents")).args(["schema", "mesh"]))?;
    let mut mesh: Value = serde_json::from_str(&mesh)?;
    if let Some(fields) = mesh.as_object_mut() {
        fields.retain(|key, _| !key.starts_with('$'));
    }
    spell_out_formats(&mut mesh)?;
    // The chart replaces an empty URL with its default.
    let public_url = mesh.pointer_mut("/properties/public_url/pattern");
    *public_url.context("mesh.yaml has no `public_url`")? =
        format!("^({HTTP}{AFTER_SCHEME})?$").into();
    let keys = mesh.get_mut("properties").and_then(Value::as_object_mut);
    let keys = keys.context("the schema of mesh.yaml has no properties")?;
    keys.retain(|key, _| !["listen", "admin", "kubernetes"].contains(&key.as_str()));
    // The Services and probes fix the port, so only the address family is a choice.
    let listen = json!({ "enum": ["0.0.0.0:8420", "[::]:8420"] });
    keys.insert("listen".to_owned(), listen);
    let path = workspace.root.join("spinkube/chart/values.schema.json");
    let mut values: Value = serde_json::from_slice(&read(&path)?)?;
    let place = values.pointer_mut("/properties/mesh");
    *place.context("the values schema has no `mesh`")? = mesh;
    write(&path, format!("{values:#}\n").as_bytes())
}

/// Adds a pattern or a range beside each `format`, since Helm ignores formats that it does not know.
fn spell_out_formats(schema: &mut Value) -> Result<()> {
    match schema {
        Value::Array(items) => items.iter_mut().try_for_each(spell_out_formats),
        Value::Object(fields) => {
            fields.values_mut().try_for_each(spell_out_formats)?;
            match fields.get("format").and_then(Value::as_str) {
                Some("uint32") => {
                    fields.entry("maximum").or_insert(u32::MAX.into());
                }
                Some(format) if format.starts_with("kgents-") => {
                    let pattern = pattern(format)?;
                    fields.insert("pattern".to_owned(), pattern.into());
                }
                _ => {}
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// The syntax of a format. The chart's `_refusals.tpl` checks the ranges of durations.
fn pattern(format: &str) -> Result<String> {
    Ok(match format {
        "kgents-label" => r"^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$".to_owned(),
        "kgents-trust-domain" => r"^[a-z0-9._-]{1,255}$".to_owned(),
        "kgents-currency" => r"^[A-Z]{3}$".to_owned(),
        "kgents-redis" => r"^rediss?://[^\s#?/]+/*[0-9]*/*$".to_owned(),
        "kgents-url" => format!(r"^{HTTP}{AFTER_SCHEME}$"),
        "kgents-duration" => format!(r"^\s*({NUMBER}(m|{UNIT})\s*)+$"),
        "kgents-age" => format!(r"^\s*({NUMBER}({UNIT})\s*)+$"),
        "kgents-address" => {
            format!(r"^({OCTET}(\.{OCTET}){{3}}|\[{IPV6}(%[0-9]+)?\]):[0-9]{{1,5}}$")
        }
        "kgents-range" => format!(
            r"^(loopback|private|{OCTET}(\.{OCTET}){{3}}(/(3[0-2]|[0-2]?[0-9]))?|{IPV6}(/(12[0-8]|1[01][0-9]|0?[0-9]?[0-9]))?)$"
        ),
        "kgents-key-source" => format!(r"^({HTTP}{AFTER_SCHEME}|[^:]*(:+/?[^:/][^:]*)*)$"),
        "kgents-card-source" => {
            format!(r"^(https?{AFTER_SCHEME}|({FOLDER}/)*[^/]+\.(json|ya?ml))$")
        }
        "kgents-component" => format!("^(({FOLDER}/)*{WASM_FILE}|{OCI_REFERENCE})$"),
        "kgents-decider" => {
            format!("^({HTTP}{AFTER_SCHEME}|({FOLDER}/)*{WASM_FILE}|{OCI_REFERENCE})$")
        }
        _ => bail!("the format `{format}` needs a pattern in xtask/src/values_schema.rs"),
    })
}
