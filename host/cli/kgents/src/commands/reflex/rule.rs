//! A valid reflex, written in YAML or in Rust.

use std::path::PathBuf;

use kgents_engine::reflexes::Manifest;
use kgents_reflex_compiler::program::Program;
use kgents_reflex_compiler::{Example, Mistake, assumed, check, check_external, is_external};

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
        let mut warnings: Vec<String> = shown(&checked.warnings);
        warnings.extend(missing_value_warnings(&checked.program, &checked.manifest));
        Ok(Self {
            code: Code::Yaml(Box::new(checked.program)),
            manifest: checked.manifest,
            examples: checked.examples,
            warnings,
        })
    }
}

/// Returns a warning for each optional value that the reflex reads without checking it.
fn missing_value_warnings(program: &Program, manifest: &Manifest) -> Vec<String> {
    let outcome = match manifest.is_guard() {
        true => "is denied",
        false => "causes a fault",
    };
    let headers = assumed::headers(program).into_iter();
    let headers = headers.map(|name| (name, format!("\"{name}\" in request.headers")));
    let fields = assumed::fields(program).into_iter();
    let fields = fields.map(|name| (name, format!("has({name})")));
    let warning = |(name, test)| {
        format!(
            "a request without `{name}` {outcome}, because the reflex reads the missing value; \
             check `{test}` first"
        )
    };
    headers.chain(fields).map(warning).collect()
}
