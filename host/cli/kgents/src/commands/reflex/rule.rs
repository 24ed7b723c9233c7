//! A valid reflex, written in YAML or in Rust.

use std::path::PathBuf;

use kgents_engine::reflexes::Manifest;
use kgents_reflex_compiler::program::Program;
use kgents_reflex_compiler::{Example, Mistake, check, check_external, is_external};

pub struct Rule {
    pub code: Code,
    /// For a Rust reflex, the version does not cover the code until it is built.
    pub manifest: Manifest,
    pub examples: Vec<Example>,
    /// Valid constructs that are probably unintended.
    pub warnings: Vec<String>,
}

/// The source of a reflex's component.
pub enum Code {
    Yaml(Box<Program>),
    /// The folder of the crate.
    Rust(PathBuf),
}

impl Rule {
    /// Validates the text of a reflex file in `folder`.
    pub fn check(text: &str, folder: PathBuf) -> Result<Self, Vec<Mistake>> {
        let shown = |warnings: &[Mistake]| warnings.iter().map(Mistake::to_string).collect();
        if is_external(text) {
            let external = check_external(text)?;
            return Ok(Self {
                code: Code::Rust(folder),
                manifest: external.manifest,
                examples: external.examples,
                warnings: shown(&external.warnings),
            });
        }
        let checked = check(text)?;
        Ok(Self {
            code: Code::Yaml(Box::new(checked.program)),
            manifest: checked.manifest,
            examples: checked.examples,
            warnings: shown(&checked.warnings),
        })
    }
}
