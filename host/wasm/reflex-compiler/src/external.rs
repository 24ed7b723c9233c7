//! Reads the specification of a reflex whose component this compiler does not build.

use kgents_config_yaml::{Node, schema_of};
use kgents_engine::reflexes::{Input, Manifest, Phase, ReflexAction, SenseThreshold};

use crate::cel::scope::Scope;
use crate::rule::Reader;
use crate::rule::part::Part;
use crate::spec::{Declarations, ExternalReflex};
use crate::{Example, Mistake, TEXT_BYTES_MAX, cost, formats, located, manifest};

/// A valid specification with `rust` in place of `when` and `then`.
#[derive(Clone, Debug, PartialEq)]
pub struct External {
    /// The manifest to embed in the component. Its version covers only the specification.
    pub manifest: Manifest,
    /// The component's tests, in the order of the file.
    pub examples: Vec<Example>,
    /// Valid parts that probably do not do what the author expects, in the order of the file.
    pub warnings: Vec<Mistake>,
}

/// Whether a specification has `spec.rust`, even if the rest of it is invalid.
pub fn is_external(text: &str) -> bool {
    let has_rust = |document: Node| {
        document
            .get("spec")
            .is_some_and(|spec| spec.get("rust").is_some())
    };
    text.len() <= TEXT_BYTES_MAX && Node::parse(text).is_ok_and(has_rust)
}

/// Reads a specification that declares a component of `wit/call-reflex`.
///
/// # Errors
/// Every mistake, in the order of the file; at least one.
pub fn check_external(text: &str) -> Result<External, Vec<Mistake>> {
    crate::check_with(text, &schema_of::<ExternalReflex>(), read)
}

fn read(reader: &mut Reader<'_>, document: &Node) -> Option<External> {
    let whole = Part::whole(document);
    let spec = whole.get("spec")?;
    let (memory, invalid_cells) = reader.memory(&spec);
    let part = spec.get("trigger")?;
    let (trigger, Some(mut calls)) = reader.trigger(&part)? else {
        let message = "a reflex with `rust` needs a `request` or `response` trigger with `calls`";
        reader.report(Mistake::at(part.node, part.path, message));
        return None;
    };
    let scope = Scope {
        trigger: &trigger,
        calls: Some(&calls),
        memory: &memory,
        invalid_cells: &invalid_cells,
    };
    let examples = reader.examples(&spec, scope);
    let rust = spec.get("rust")?;
    let declared: Declarations = reader.typed(&rust)?;
    let reads = declared.reads.clone().unwrap_or_else(|| match calls.phase {
        Phase::Request => vec![Input::Text, Input::Tool],
        Phase::Response => vec![Input::Text, Input::WholeResponse, Input::Tool],
    });
    calls.reads.extend(reads);
    for (name, message) in conflicts(&declared, calls.phase, &calls.reads) {
        let at = rust.get(name).unwrap_or_else(|| rust.clone());
        reader.report(Mistake::at(at.node, at.path, message));
    }
    calls.categories = declared.categories;
    let ExternalReflex {
        metadata,
        spec: typed,
        ..
    } = reader.typed(&whole)?;
    let mut manifest = Manifest {
        name: metadata.name,
        description: typed.description,
        version: String::new(),
        trigger,
        memory,
        may: declared.may,
        counts: declared.counts,
        least: SenseThreshold::NOTHING,
        pause: None,
        reads_words: true,
        reads_skill: false,
        // Only the engine's time limit bounds it.
        cost: cost::STEPS_MAX,
        calls: Some(calls),
        mode: typed.mode,
    };
    manifest.version = manifest::version(&manifest);
    reader.warn_of_waiting(&spec, &manifest);
    Some(External {
        manifest,
        examples,
        warnings: located(std::mem::take(&mut reader.warnings), reader.file),
    })
}

/// Returns the declarations that cannot work, each as a field's name and a message.
fn conflicts(
    declared: &Declarations,
    phase: Phase,
    reads: &[Input],
) -> Vec<(&'static str, String)> {
    let may = |action| declared.may.contains(&action);
    let is_response = phase == Phase::Response;
    let checks = [
        (
            is_response && (may(ReflexAction::Route) || may(ReflexAction::Set)),
            "may",
            "a `response` rule cannot `route` or `set`: the call has been made",
        ),
        (
            !is_response && reads.contains(&Input::WholeResponse),
            "reads",
            "`whole_response` needs a `response` trigger",
        ),
        (
            may(ReflexAction::Redact) && !reads.contains(&Input::Text),
            "reads",
            "`redact` needs `text` under `reads`",
        ),
        (
            may(ReflexAction::Redact) && declared.categories.is_empty(),
            "categories",
            "`redact` needs `categories`: the names that its redactions may have",
        ),
        (
            may(ReflexAction::Count) && declared.counts.is_empty(),
            "counts",
            "`count` needs `counts`: the names of the counters",
        ),
    ];
    let failed = checks.into_iter().filter(|(is_wrong, ..)| *is_wrong);
    let mut found: Vec<_> = failed
        .map(|(_, name, message)| (name, message.to_owned()))
        .collect();
    for (name, words) in [
        ("categories", &declared.categories),
        ("counts", &declared.counts),
    ] {
        found.extend(
            words
                .iter()
                .filter_map(|word| Some((name, formats::word(word).err()?.to_string()))),
        );
    }
    found
}
