//! Reads deciders from the build's output folder, for `kgents-sidecar`, tests and benchmarks.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use crate::artifact::{Artifact, Precompiled};
use crate::deciders::Artifacts;

/// The files of one decider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArtifactFiles {
    name: String,
    wasm: Vec<u8>,
    precompiled: Option<(Vec<u8>, String)>,
    cwasm_path: PathBuf,
}

impl ArtifactFiles {
    /// Reads `NAME.wasm`, and `NAME.cwasm` with `NAME.cwasm.sha256` if both exist.
    pub fn read(directory: &Path, name: &str) -> io::Result<Self> {
        let path = directory.join(name).with_extension("wasm");
        let wasm = fs::read(&path).map_err(|error| {
            io::Error::new(error.kind(), format!("`{}`: {error}", path.display()))
        })?;
        let cwasm_path = path.with_extension("cwasm");
        let cwasm = fs::read(&cwasm_path);
        let stamp = fs::read_to_string(path.with_extension("cwasm.sha256"));
        Ok(Self {
            name: name.to_owned(),
            wasm,
            precompiled: cwasm.ok().zip(stamp.ok()),
            cwasm_path,
        })
    }

    /// Borrows the files in the form that the engine loads.
    pub fn artifact(&self) -> Artifact<'_> {
        Artifact {
            name: &self.name,
            wasm: &self.wasm,
            precompiled: self.precompiled.as_ref().map(|(cwasm, stamp)| Precompiled {
                cwasm,
                stamp,
                path: Some(&self.cwasm_path),
                in_place: None,
                is_embedded: false,
            }),
        }
    }
}

/// The files of all five deciders.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AllFiles {
    router: ArtifactFiles,
    policy: ArtifactFiles,
    pheromone: ArtifactFiles,
    health: ArtifactFiles,
    agents: ArtifactFiles,
}

impl AllFiles {
    /// Reads all five deciders from one directory. An error names the file.
    pub fn read(directory: &Path) -> io::Result<Self> {
        Ok(Self {
            router: ArtifactFiles::read(directory, "router")?,
            policy: ArtifactFiles::read(directory, "policy")?,
            pheromone: ArtifactFiles::read(directory, "pheromone")?,
            health: ArtifactFiles::read(directory, "health")?,
            agents: ArtifactFiles::read(directory, "agents")?,
        })
    }

    /// Borrows the files in the form that the engine loads.
    pub fn artifacts(&self) -> Artifacts<'_> {
        Artifacts {
            router: self.router.artifact(),
            policy: self.policy.artifact(),
            pheromone: self.pheromone.artifact(),
            health: self.health.artifact(),
            agents: self.agents.artifact(),
        }
    }
}
