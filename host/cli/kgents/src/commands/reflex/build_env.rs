//! The build environment for reflexes: the compiler with its cache, and an engine to run the
//! result.

use std::path::Path;

use kgents_engine::reflexes::{Reflex, ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::Checked;
use kgents_reflex_compiler::build::{Builder, Built};

use crate::commands::Context;
use crate::config::paths::make_data_dir;
use crate::exit::{Exit, Failure};

/// Folder of the data folder for what was compiled, which the mesh uses too: only its
/// owner may write there, and who can decides what reflexes do.
const FOLDER: &str = "reflexes/built";

pub struct BuildEnv {
    builder: Builder,
    engine: ReflexEngine,
}

impl BuildEnv {
    /// Opens it; nothing is compiled yet.
    pub fn open(context: &Context) -> Result<Self, Failure> {
        let folder = &context.data_dir;
        make_data_dir(folder).map_err(|error| not_written(folder, &error))?;
        Ok(Self {
            builder: Builder::new(folder.join(FOLDER)),
            engine: ReflexEngine::new(ReflexConfig::default())
                .map_err(|error| failed(error.code(), &error))?,
        })
    }

    /// What it runs them in.
    pub const fn engine(&self) -> &ReflexEngine {
        &self.engine
    }

    /// Builds a rule and loads what came of it.
    pub fn build(&self, checked: &Checked) -> Result<(Built, Reflex), Failure> {
        let built = self
            .builder
            .build(&checked.program, &checked.manifest)
            .map_err(|error| failed(error.code(), &error))?;
        let reflex = self
            .engine
            .load(&built.component, None)
            .map_err(|error| failed(error.code(), &error))?;
        Ok((built, reflex))
    }
}

/// What a compiler or an engine said, under its own code.
pub fn failed(code: &str, error: &dyn std::error::Error) -> Failure {
    let code = code.replace('-', "_").to_uppercase();
    Failure::new(Exit::Failed, &code, error.to_string())
}

/// A file or folder that the operating system does not let be written.
pub fn not_written(path: &Path, error: &std::io::Error) -> Failure {
    let message = format!("cannot write `{}`: {error}", path.display());
    Failure::new(Exit::Failed, "REFLEX_FILE", message)
}
