//! Packages compiled reflexes as a Spin application: a prebuilt HTTP adapter for each WIT world in
//! use, the unchanged reflexes, and a manifest that binds them to the adapters' imports. It runs on
//! any Spin host, including SpinKube and `kgents up -f`.

mod http_adapter;
mod manifests;

use std::collections::BTreeSet;
use std::fmt;

use kgents_engine::reflexes::{Manifest, manifest};

use crate::formats;

/// Spin's default limit on memories per component (`SPIN_WASMTIME_INSTANCE_MEMORIES`). The
/// adapter and each reflex use one.
const MEMORIES_PER_COMPONENT: usize = 32;

/// Spin's default limit on memories per process (`SPIN_WASMTIME_TOTAL_MEMORIES`).
const MEMORIES_PER_PROCESS: usize = 1000;

/// The most reflexes in one application.
const REFLEXES_MAX: usize = MEMORIES_PER_COMPONENT - 1;

/// A WIT world of reflexes, and the names of its adapter.
struct World {
    /// Its position in the packed adapters.
    place: usize,
    /// Whether its reflexes' manifests have `calls`.
    has_calls: bool,
    package: &'static str,
    interface: &'static str,
    /// The adapter's name in `spin.toml`.
    component: &'static str,
    /// The adapter's file.
    file: &'static str,
}

const WORLDS: [World; 2] = [
    World {
        place: 0,
        has_calls: false,
        package: "kgents:reflex",
        interface: "react@0.1.0",
        component: "reflexes",
        file: "face.wasm",
    },
    World {
        place: 1,
        has_calls: true,
        package: "kgents:call-reflex",
        interface: "inspect@0.1.0",
        component: "call-reflexes",
        file: "call-face.wasm",
    },
];

/// An adapter and its reflexes, in the order of its imports; at least one.
struct Face<'a> {
    world: &'a World,
    reflexes: Vec<&'a Manifest>,
}

/// One file of an application.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct File {
    /// The file name, without a directory.
    pub name: String,
    /// The file's contents.
    pub bytes: Vec<u8>,
}

/// An application of reflexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Application {
    /// `spin.toml`, `spinapp.yaml`, `face.wasm` or `call-face.wasm` or both, and
    /// `reflex-NAME.wasm` for each reflex.
    pub files: Vec<File>,
    /// Its size relative to Spin's limits.
    pub room: SpinCapacity,
}

impl Application {
    /// Returns the reflex and adapter files that an earlier `spin.toml` lists but this application lacks.
    pub fn dropped<'m>(&self, manifest: &'m str) -> Vec<&'m str> {
        let paths = manifest.split(" = \"").skip(1);
        let named = paths.filter_map(|rest| rest.split('"').next());
        named
            .filter(|name| {
                is_component_file(name) || WORLDS.iter().any(|world| world.file == *name)
            })
            .filter(|name| self.files.iter().all(|file| file.name != *name))
            .collect()
    }
}

/// An application's capacity under Spin's memory limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpinCapacity {
    /// Number of reflexes in the application.
    pub reflexes: usize,
    /// Maximum number of reflexes.
    pub reflexes_max: usize,
    /// Concurrent requests per Spin process. Each request uses one memory for its adapter and one
    /// per reflex of that adapter.
    pub requests_at_once: usize,
}

impl fmt::Display for SpinCapacity {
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

/// An error packaging reflexes as an application.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A component has no valid reflex manifest.
    #[error("`{file}`: {source}")]
    Manifest {
        /// The component's source file.
        file: String,
        /// The error from reading the manifest.
        source: manifest::Error,
    },
    /// No reflexes were given.
    #[error("an application needs at least one reflex")]
    Empty,
    /// There are too many reflexes for one application.
    #[error(
        "too many reflexes for one application ({reflexes}, limit {reflexes_max}): Spin allows \
         {MEMORIES_PER_COMPONENT} memories per component, and the HTTP adapter and each reflex \
         use one; split them into several applications"
    )]
    TooMany {
        /// The number given.
        reflexes: usize,
        /// The limit.
        reflexes_max: usize,
    },
    /// Two reflexes have the same name.
    #[error("duplicate reflex name `{name}`; rename one, because callers select reflexes by name")]
    Twice {
        /// The name.
        name: String,
    },
    /// The embedded HTTP adapters are corrupt or from another version.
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

/// Packages compiled reflexes as the application `name` (an RFC 1123 label). Each reflex is
/// paired with its source file name, for error messages. `faces` holds the prebuilt adapters
/// (`reflexes.faces`). `image` is the image reference to put in the SpinApp.
///
/// # Errors
/// The first [`Error`] found.
pub fn application(
    name: &str,
    image: Option<&str>,
    reflexes: &[(String, Vec<u8>)],
    adapters: &[u8],
) -> Result<Application, Error> {
    let reflexes_max = REFLEXES_MAX;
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
    let faces = faces(&manifests);
    let file = |name: &str, bytes: Vec<u8>| File {
        name: name.to_owned(),
        bytes,
    };
    let mut files = vec![
        file(
            "spin.toml",
            manifests::manifest(name, &manifests, &faces).into_bytes(),
        ),
        file("spinapp.yaml", manifests::spinapp(name, image).into_bytes()),
    ];
    for face in &faces {
        let adapter = http_adapter::of(adapters, face).ok_or(Error::Faces)?;
        files.push(file(face.world.file, adapter));
    }
    let largest = faces.iter().map(|face| face.reflexes.len()).max();
    for (manifest, (_, component)) in manifests.iter().zip(reflexes) {
        files.push(file(&component_file(&manifest.name), component.clone()));
    }
    Ok(Application {
        files,
        room: SpinCapacity {
            reflexes: reflexes.len(),
            reflexes_max,
            requests_at_once: MEMORIES_PER_PROCESS / (largest.unwrap_or(0) + 1),
        },
    })
}

/// Groups reflexes by their world.
fn faces(manifests: &[Manifest]) -> Vec<Face<'_>> {
    let face = |world: &'static World| {
        let is_of_world = |manifest: &&Manifest| manifest.calls.is_some() == world.has_calls;
        let reflexes: Vec<_> = manifests.iter().filter(is_of_world).collect();
        (!reflexes.is_empty()).then_some(Face { world, reflexes })
    };
    WORLDS.iter().filter_map(face).collect()
}

/// Returns a reflex's file name. The prefix prevents a collision with an adapter's file.
fn component_file(name: &str) -> String {
    format!("reflex-{name}.wasm")
}

/// Whether `file` is a valid file name for a reflex.
fn is_component_file(file: &str) -> bool {
    let name = file.strip_prefix("reflex-");
    let name = name.and_then(|name| name.strip_suffix(".wasm"));
    name.is_some_and(|name| formats::check("kgents-label", name).is_ok())
}

#[cfg(test)]
mod tests;
