//! The reflex compiler: compiles a ReflexSpec (a small rule in YAML) to readable Rust, and that
//! to a WebAssembly component with no imports.
//!
//! In reading order:
//! - [`spec`]: the YAML document;
//! - [`rule`] and [`cel`]: parsing and type checking, with errors reported by [`diagnostic`];
//! - [`pattern`]: regular expressions as DFA and NFA tables;
//! - [`program`]: the checked, typed rule;
//! - [`cost`], [`static_analysis`] and [`assumed`]: analyses of a program;
//! - [`emit`] and [`build`]: code generation and compilation;
//! - `manifest` and `external`: the manifest of a rule, and of a component from another toolchain;
//! - [`examples`]: a rule's tests;
//! - [`words`]: a human-readable summary of a rule;
//! - [`spin`]: compiled rules as a Spin application.
//!
//! INVARIANT: a reflex's version is a digest of its [`Program`]'s `Debug` output, so renaming a
//! type, variant or field in it changes every version.
//!
//! Design:
//! - The CEL parser and type checker are our own. The `cel` crate is slow to build and gives no
//!   source positions. Without `dyn`, every error is found before rustc runs.
//! - Regular expressions become tables at compile time, so no regex engine is in a component.
//! - Records use the canonical ABI layout in memory, so nothing is converted. Memory is reset
//!   after each call.
//! - The component wrapper is stored as bytes and the Spin HTTP adapters are prebuilt, which
//!   keeps `wit-component` out of the binary.

pub mod assumed;
pub mod build;
pub mod cel;
pub mod cost;
pub mod diagnostic;
pub mod emit;
pub mod examples;
mod external;
pub mod formats;
mod manifest;
pub mod pattern;
pub mod program;
pub mod rule;
pub mod source_map;
pub mod spec;
pub mod spin;
pub mod static_analysis;
pub mod time;
mod unknown_groups;
pub mod words;

use std::sync::OnceLock;

use kgents_config_yaml::{Node, Value, schema_of, shape};
use kgents_engine::reflexes::{Manifest, ReflexAction};

use cel::scope::Scope;
pub use diagnostic::{Mistake, MistakeKind};
pub use examples::Example;
pub use external::{External, check_external, is_external};
use program::{Kind, Program};
use rule::part::Part;
use rule::trigger::guess_trigger;
use rule::{Reader, misplaced, unsupported};

/// Maximum size of a specification, in bytes.
pub const TEXT_BYTES_MAX: usize = 256 * 1024;

/// A valid specification.
#[derive(Clone, Debug, PartialEq)]
pub struct Checked {
    /// The type-checked rule.
    pub program: Program,
    /// Its tests, in the order of the file.
    pub examples: Vec<Example>,
    /// The manifest to embed in its component.
    pub manifest: Manifest,
    /// Valid parts that probably do not do what the author expects, in the order of the file.
    pub warnings: Vec<Mistake>,
}

/// Reads a ReflexSpec, in YAML or JSON.
///
/// # Errors
/// Every mistake, in the order of the file; at least one.
pub fn check(text: &str) -> Result<Checked, Vec<Mistake>> {
    check_with(text, schema(), read)
}

/// Validates a document against `schema`, and then calls `read`, even after errors.
fn check_with<T>(
    text: &str,
    schema: &serde_json::Value,
    read: fn(&mut Reader<'_>, &Node) -> Option<T>,
) -> Result<T, Vec<Mistake>> {
    if text.len() > TEXT_BYTES_MAX {
        let message = format!(
            "file is too large ({} bytes, limit {TEXT_BYTES_MAX})",
            text.len()
        );
        return Err(vec![kgents_config_yaml::Mistake::whole("", message).into()]);
    }
    let mut bidi_errors = bidi_errors(text);
    let mut document = match Node::parse(text) {
        Ok(document) => document,
        Err(mistake) => {
            bidi_errors.push(syntax_error(text, mistake));
            return Err(bidi_errors);
        }
    };
    if document.value == Value::Null {
        document.value = Value::Map(Vec::new());
    }
    kgents_config_yaml::kubernetes::strip_server_fields(&mut document);
    unsupported::complete(&mut document);
    let schema_errors = shape::check(&document, schema, formats::check);
    let reword = |error| misplaced::reword(unsupported::reword(error), schema);
    let mut reader = Reader::new(text, schema_errors.into_iter().map(reword).collect());
    let checked = read(&mut reader, &document);
    reader.mistakes.extend(bidi_errors);
    match checked {
        Some(checked) if reader.mistakes.is_empty() => Ok(checked),
        _ => Err(located(reader.mistakes, text)),
    }
}

/// Sorts diagnostics by position, and extends their underlines.
fn located(mut mistakes: Vec<Mistake>, text: &str) -> Vec<Mistake> {
    mistakes.sort_by_key(|mistake| (mistake.line, mistake.column));
    let lines: Vec<&str> = text.lines().collect();
    for mistake in &mut mistakes {
        let index = usize::try_from(mistake.line).unwrap_or(0).checked_sub(1);
        let line = index.and_then(|index| lines.get(index));
        mistake.widen(line.copied().unwrap_or_default());
    }
    mistakes
}

/// Splits a YAML file into one text per reflex, padded to keep the file's line numbers. Returns
/// `None` if the file cannot be decoded, is too large or has no document; [`text`] and [`check`]
/// report the reason.
pub fn split(file: &[u8]) -> Option<Vec<String>> {
    let text = kgents_config_yaml::decode(file).ok();
    let text = text.filter(|text| text.len() <= TEXT_BYTES_MAX)?;
    let documents = kgents_config_yaml::stream::documents(&text).ok()?;
    let texts: Vec<String> = documents.iter().map(|document| document.padded()).collect();
    (!texts.is_empty()).then_some(texts)
}

/// Returns `metadata.name`, even if the rest of the specification is invalid.
pub fn name(text: &str) -> Option<String> {
    if text.len() > TEXT_BYTES_MAX {
        return None;
    }
    let document = Node::parse(text).ok()?;
    let name = document.get("metadata")?.get("name")?;
    name.text().map(str::to_owned)
}

/// Decodes a file as UTF-8. The error locates the first invalid byte, which editors may hide.
pub fn text(bytes: &[u8]) -> Result<&str, Mistake> {
    std::str::from_utf8(bytes).map_err(|error| {
        let valid = bytes.get(..error.valid_up_to()).unwrap_or_default();
        let valid = String::from_utf8_lossy(valid);
        let line = valid.rsplit('\n').next().unwrap_or_default();
        let place = kgents_config_yaml::Mistake {
            line: valid.matches('\n').count() as u64 + 1,
            column: line.chars().count() as u64 + 1,
            path: String::new(),
            message: "invalid UTF-8".to_owned(),
        };
        Mistake::from(place).hint("save the file as UTF-8")
    })
}

/// Returns the JSON schema of a ReflexSpec.
fn schema() -> &'static serde_json::Value {
    static SCHEMA: OnceLock<serde_json::Value> = OnceLock::new();
    SCHEMA.get_or_init(schema_of::<spec::Reflex>)
}

/// Reports bidirectional control characters, which can make a rule read differently than it runs.
fn bidi_errors(text: &str) -> Vec<Mistake> {
    let is_bidi_control = |c: &char| matches!(c, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
    let mut found = Vec::new();
    for (line, written) in text.lines().enumerate() {
        let Some((column, letter)) = written
            .chars()
            .enumerate()
            .find(|(_, c)| is_bidi_control(c))
        else {
            continue;
        };
        let code = u32::from(letter);
        let message = format!(
            "invisible character U+{code:04X} changes the direction of the surrounding text"
        );
        let place = kgents_config_yaml::Mistake {
            line: line as u64 + 1,
            column: column as u64 + 1,
            path: String::new(),
            message,
        };
        found
            .push(Mistake::from(place).hint(format!("if it is intended, write \"\\u{code:04X}\"")));
    }
    found
}

/// Adds a hint for the common causes of a YAML syntax error.
fn syntax_error(text: &str, mistake: kgents_config_yaml::Mistake) -> Mistake {
    let mistake = Mistake::from(mistake);
    let index = usize::try_from(mistake.line).unwrap_or(0).saturating_sub(1);
    let line = text.lines().nth(index).unwrap_or_default();
    let is_about_tabs = mistake
        .message
        .split(' ')
        .any(|word| matches!(word, "tab" | "tabs"));
    if line.trim_start_matches(' ').starts_with('\t') || is_about_tabs {
        return mistake.hint("indent YAML with spaces, not tabs");
    }
    if line.contains("${") && !line.contains("\"${") {
        return mistake.hint("quote values that contain `${…}`: \"${…}\"");
    }
    mistake
}

/// Reads and checks each section, continuing after errors.
fn read(reader: &mut Reader<'_>, document: &Node) -> Option<Checked> {
    let whole = Part::whole(document);
    let spec = whole.get("spec")?;
    for mistake in unsupported::needs(&spec) {
        reader.report(mistake);
    }
    let part = spec.get("trigger");
    let trigger = part.as_ref().and_then(|part| reader.trigger(part));
    let has_valid_trigger = trigger.is_some();
    let (memory, invalid_cells) = reader.memory(&spec);
    let Some((trigger, calls)) = trigger.or_else(|| part.as_ref().and_then(guess_trigger)) else {
        reader.grammar(&spec);
        return None;
    };
    let scope = Scope {
        trigger: &trigger,
        calls: calls.as_ref(),
        memory: &memory,
        invalid_cells: &invalid_cells,
    };
    let when = reader.when(&spec, scope);
    let then = reader.actions(&spec, scope);
    if !has_valid_trigger {
        // Examples cannot be checked without a valid trigger.
        return None;
    }
    let examples = reader.examples(&spec, scope);
    let metadata = whole.get("metadata")?;
    let text = |part: &Part<'_>, name| {
        let part = part.get(name)?;
        part.node.text().map(str::to_owned)
    };
    let mut program = Program {
        name: text(&metadata, "name")?,
        description: text(&spec, "description").unwrap_or_default(),
        trigger,
        memory,
        when: when?,
        then,
        cost: 0,
        calls,
        mode: spec
            .get("mode")
            .and_then(|mode| reader.typed(&mode))
            .unwrap_or_default(),
    };
    unknown_groups::assume_worst(&mut program, &mut reader.next);
    program.cost = cost::of(&program);
    let manifest = manifest::of(&program);
    check_cost(reader, &spec, &program, &manifest);
    reader.warn_of_faults(&spec, &program, &manifest);
    reader.warn_of_dead_parts(&spec, &program);
    reader.warn_of_gaps(&spec, &program, &manifest);
    reader.warn_of_waiting(&spec, &manifest);
    Some(Checked {
        program,
        examples,
        manifest,
        warnings: located(std::mem::take(&mut reader.warnings), reader.file),
    })
}

/// Reports a rule that could exceed the engine's time limit.
fn check_cost(reader: &mut Reader<'_>, spec: &Part<'_>, program: &Program, manifest: &Manifest) {
    let has_whole_text = program.calls.is_some() || manifest.may.contains(&ReflexAction::Deny);
    let per_byte = if has_whole_text {
        cost::per_byte(program)
    } else {
        0
    };
    let (steps, unit, limit) = if program.cost > cost::STEPS_MAX {
        (program.cost, "run", cost::STEPS_MAX)
    } else if per_byte > cost::STEPS_PER_BYTE_MAX {
        (per_byte, "byte of text", cost::STEPS_PER_BYTE_MAX)
    } else {
        return;
    };
    let action = cost::costliest_action(program)
        .and_then(|place| spec.get("then")?.items().into_iter().nth(place));
    let at = action
        .or_else(|| spec.get("when"))
        .unwrap_or_else(|| spec.clone());
    let cost = format!("up to {steps} steps per {unit}, limit {limit}");
    let hint = "nested macros multiply the cost: `filter` first, then iterate over the result; a \
                single `matches` with `a|b|c` finds many words at once";
    // Earlier releases limited only the cost per run, and their rules must stay valid.
    let is_new = |kind: &Kind| matches!(kind, Kind::MatchesNfa(..) | Kind::Detects(..));
    if program.cost <= cost::STEPS_MAX && program.calls.is_none() && !assumed::any(program, &is_new)
    {
        let message = format!("rule may time out on a long text and refuse the request ({cost})");
        return reader.warn(&at, message, hint);
    }
    let message = format!("rule is too expensive ({cost})");
    reader.report(
        Mistake::at(at.node, at.path, message)
            .too_complex()
            .hint(hint),
    );
}

#[cfg(test)]
mod call_tests;
#[cfg(test)]
mod pitfall_tests;
#[cfg(test)]
mod semantics;
#[cfg(test)]
mod tests;
