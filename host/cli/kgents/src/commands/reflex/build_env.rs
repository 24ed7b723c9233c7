//! The build environment for reflexes: the compiler with its cache, and an engine to run the
//! result.

use std::path::{Path, PathBuf};

use kgents_engine::reflexes::{Reflex, ReflexConfig, ReflexEngine};
use kgents_reflex_compiler::build::Builder;

use super::cargo;
use super::rule::{Code, Rule};
use crate::commands::Context;
use crate::config::paths::make_data_dir;
use crate::exit::{Exit, Failure};

/// The build cache in the data folder, shared with the mesh. Only its owner may write to it,
/// because its contents decide what reflexes do.
const FOLDER: &str = "reflexes/built";

pub struct BuildEnv {
    builder: Builder,
    engine: ReflexEngine,
    current_dir: PathBuf,
}

impl BuildEnv {
    /// Creates the data folder and the engine. Compiles nothing yet.
    pub fn open(context: &Context) -> Result<Self, Failure> {
        let folder = &context.data_dir;
        make_data_dir(folder).map_err(|error| write_failure(folder, &error))?;
        Ok(Self {
            current_dir: context.environment.current_dir.clone(),
            builder: Builder::new(folder.join(FOLDER))
                .share_runtime(context.environment.reflex_runtime_dir()),
            engine: ReflexEngine::new(ReflexConfig::default())
                .map_err(|error| failed(error.code(), &error))?,
        })
    }

    /// Returns the engine that runs reflexes.
    pub const fn engine(&self) -> &ReflexEngine {
        &self.engine
    }

    /// Compiles a reflex and loads the component.
    pub fn build(&self, rule: &Rule) -> Result<(Vec<u8>, Reflex), Failure> {
        let component = match &rule.code {
            Code::Yaml(program) => {
                let built = self.builder.build(program, &rule.manifest);
                built
                    .map_err(|error| failed(error.code(), &error))?
                    .component
            }
            Code::Rust(folder) => cargo::component(&self.current_dir.join(folder), &rule.manifest)?,
        };
        let reflex = self
            .engine
            .load(&component, None)
            .map_err(|error| failed(error.code(), &error))?;
        Ok((component, reflex))
    }
}

/// Converts a compiler or engine error to a failure with the same code.
pub fn failed(code: &str, error: &dyn std::error::Error) -> Failure {
    let code = code.replace('-', "_").to_uppercase();
    Failure::new(Exit::Failed, &code, error.to_string())
}

/// Converts a write error to a failure.
pub fn write_failure(path: &Path, error: &std::io::Error) -> Failure {
    let message = format!("cannot write `{}`: {error}", path.display());
    Failure::new(Exit::Failed, "REFLEX_FILE", message)
}
