//! Packages compiled reflexes as a Spin application: a prebuilt HTTP adapter, the unchanged
//! reflexes, and a manifest that binds them to the adapter's imports. It runs on any Spin host,
//! including SpinKube and `kgents up -f`.

mod http_adapter;
mod manifests;

use std::collections::BTreeSet;
use std::fmt;

use kgents_engine::reflexes::{Manifest, manifest};

use crate::formats;

/// Memories that Spin lets one component have, unless `SPIN_WASMTIME_INSTANCE_MEMORIES` says
/// another number; the adapter takes one, and so does each reflex.
const MEMORIES_PER_COMPONENT: usize = 32;

/// Memories that a process of Spin has for all that it does at once, unless
/// `SPIN_WASMTIME_TOTAL_MEMORIES` says another number.
const MEMORIES_PER_PROCESS: usize = 1000;

/// One file of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// Its name; no folders.
    pub name: String,
    /// What is in it.
    pub bytes: Vec<u8>,
}

/// An application of reflexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Application {
    /// All of it: `spin.toml`, `spinapp.yaml`, `face.wasm`, and `NAME.wasm` for each.
    pub files: Vec<File>,
    /// How full it is.
    pub room: Room,
}

impl Application {
    /// The files of reflexes that the application of this `spin.toml` has, and this one has not.
    pub fn dropped<'m>(&self, manifest: &'m str) -> Vec<&'m str> {
        let paths = manifest.split("path = \"").skip(1);
        let named = paths.filter_map(|rest| rest.split('"').next());
        named
            .filter(|name| is_component_file(name))
            .filter(|name| self.files.iter().all(|file| file.name != *name))
            .collect()
    }
}

/// What bounds how many reflexes share an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// Reflexes in it.
    pub reflexes: usize,
    /// Most that there can be.
    pub reflexes_max: usize,
    /// Requests that one process of Spin answers at once: each takes a memory for the adapter and
    /// for every reflex.
    pub requests_at_once: usize,
}

impl fmt::Display for Room {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            reflexes,
            reflexes_max,
            requests_at_once,
        } = self;
        write!(
            f,
            "{reflexes} of at most {reflexes_max} reflexes: Spin allows \
             {MEMORIES_PER_COMPONENT} memories per component, and the HTTP adapter and each \
             reflex use one; with {MEMORIES_PER_PROCESS} per process, it serves \
             {requests_at_once} concurrent requests"
        )
    }
}

/// Reflexes cannot be put into one application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A component is no reflex.
    #[error("`{file}`: {source}")]
    Manifest {
        /// Where it came from.
        file: String,
        /// Why not.
        source: manifest::Error,
    },
    /// There is none.
    #[error("an application needs at least one reflex")]
    Empty,
    /// There are too many.
    #[error(
        "too many reflexes for one application ({reflexes}, limit {reflexes_max}): Spin allows \
         {MEMORIES_PER_COMPONENT} memories per component, and the HTTP adapter and each reflex \
         use one; split them into several applications"
    )]
    TooMany {
        /// Those that were given.
        reflexes: usize,
        /// Those that fit.
        reflexes_max: usize,
    },
    /// Two have one name.
    #[error("duplicate reflex name `{name}`; rename one, because callers select reflexes by name")]
    Twice {
        /// The name.
        name: String,
    },
    /// The adapters are not those that this version was built with.
    #[error("the HTTP adapters embedded in this binary are corrupt; reinstall kgents")]
    Faces,
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Manifest { source, .. } => source.code(),
            Self::Empty => "spin-no-reflexes",
            Self::TooMany { .. } => "spin-too-many-reflexes",
            Self::Twice { .. } => "spin-reflex-twice",
            Self::Faces => "spin-faces",
        }
    }
}

/// Puts compiled reflexes into an application called `name` (an RFC 1123 label); each comes
/// with where it came from, for messages. `faces` is what the build left in
/// `reflexes.faces`; `image` is where the application will be pushed to, for the SpinApp.
///
/// # Errors
/// Every [`Error`]; the first one.
pub fn application(
    name: &str,
    image: Option<&str>,
    reflexes: &[(String, Vec<u8>)],
    faces: &[u8],
) -> Result<Application, Error> {
    let reflexes_max = MEMORIES_PER_COMPONENT - 1;
    if reflexes.is_empty() {
        return Err(Error::Empty);
    }
    if reflexes.len() > reflexes_max {
        return Err(Error::TooMany {
            reflexes: reflexes.len(),
            reflexes_max,
        });
    }
    let mut manifests = Vec::with_capacity(reflexes.len());
    let mut known = BTreeSet::new();
    for (file, component) in reflexes {
        let manifest = Manifest::read(component).map_err(|source| Error::Manifest {
            file: file.clone(),
            source,
        })?;
        if !known.insert(manifest.name.clone()) {
            return Err(Error::Twice {
                name: manifest.name,
            });
        }
        manifests.push(manifest);
    }
    let face = http_adapter::of(faces, reflexes.len()).ok_or(Error::Faces)?;
    let file = |name: &str, bytes: Vec<u8>| File {
        name: name.to_owned(),
        bytes,
    };
    let mut files = vec![
        file(
            "spin.toml",
            manifests::manifest(name, &manifests).into_bytes(),
        ),
        file("spinapp.yaml", manifests::spinapp(name, image).into_bytes()),
        file(FACE, face),
    ];
    for (manifest, (_, component)) in manifests.iter().zip(reflexes) {
        files.push(file(&component_file(&manifest.name), component.clone()));
    }
    Ok(Application {
        files,
        room: Room {
            reflexes: reflexes.len(),
            reflexes_max,
            requests_at_once: MEMORIES_PER_PROCESS / (reflexes.len() + 1),
        },
    })
}

/// The adapter's file.
const FACE: &str = "face.wasm";

/// The file of a reflex; never the adapter's, whatever its name.
fn component_file(name: &str) -> String {
    format!("reflex-{name}.wasm")
}

/// Whether a reflex can have this file.
fn is_component_file(file: &str) -> bool {
    let name = file.strip_prefix("reflex-");
    let name = name.and_then(|name| name.strip_suffix(".wasm"));
    name.is_some_and(|name| formats::check("kgents-label", name).is_ok())
}

#[cfg(test)]
mod tests;
