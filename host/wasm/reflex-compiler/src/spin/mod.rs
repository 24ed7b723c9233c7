//! Packages compiled reflexes as a Spin application. Each reflex is the only dependency of its own
//! Spin component, a prebuilt HTTP adapter, so a request instantiates no other reflex. The
//! application runs on any Spin host, including SpinKube and `kgents up -f`.

mod manifests;

use std::collections::BTreeSet;
use std::fmt;

use kgents_engine::reflexes::{Manifest, manifest};

use crate::formats;

pub use manifests::SpinApp;

/// Concurrent requests of one Spin process. Spin has 1,000 linear memories
/// (`SPIN_WASMTIME_TOTAL_MEMORIES`), and a request takes two, because components share none: the
/// adapter's and the reflex's.
const REQUESTS_AT_ONCE: usize = 500;

/// The most reflexes in one application. A pod compiles each with a copy of its adapter, and keeps
/// the code in memory.
const REFLEXES_MAX: usize = 100;

/// The prebuilt components that serve one reflex over HTTP.
#[derive(Clone, Copy, Debug, Default)]
pub struct HttpAdapters {
    /// For a reflex of `wit/reflex`.
    pub react: &'static [u8],
    /// For a reflex of `wit/call-reflex`, whose manifest has `calls`.
    pub inspect: &'static [u8],
}

/// A WIT world of reflexes.
#[derive(PartialEq, Eq)]
struct World {
    /// The package that the adapter imports.
    package: &'static str,
    /// The adapter's file.
    file: &'static str,
}

const REACT: World = World {
    package: "kgents:reflex",
    file: "face.wasm",
};
const INSPECT: World = World {
    package: "kgents:call-reflex",
    file: "call-face.wasm",
};

impl World {
    const fn of(reflex: &Manifest) -> &'static Self {
        match reflex.calls {
            Some(_) => &INSPECT,
            None => &REACT,
        }
    }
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
    /// `spin.toml`, `face.wasm` or `call-face.wasm` or both, and `reflex-NAME.wasm` for each reflex.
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
            .filter(|name| is_component_file(name) || [REACT.file, INSPECT.file].contains(name))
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
    /// Concurrent requests per Spin process, whatever the number of reflexes.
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
            "{reflexes} of at most {reflexes_max} reflexes; a Spin process serves \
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
        "too many reflexes for one application ({reflexes}, limit {reflexes_max}); \
         split them into several applications"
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
}

impl Error {
    /// Stable name of the failure.
    pub const fn code(&self) -> &'static str {
        match self {
            Self::Manifest { source, .. } => source.code(),
            Self::Empty => "spin-no-reflexes",
            Self::TooMany { .. } => "spin-too-many-reflexes",
            Self::Twice { .. } => "spin-reflex-twice",
        }
    }
}

/// Packages compiled reflexes as the application `name` (an RFC 1123 label). Each reflex is
/// paired with its source file name, for error messages.
///
/// # Errors
/// The first [`Error`] found.
pub fn application(
    name: &str,
    reflexes: &[(String, Vec<u8>)],
    adapters: HttpAdapters,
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
    let file = |name: &str, bytes: Vec<u8>| File {
        name: name.to_owned(),
        bytes,
    };
    let manifest = manifests::manifest(name, &manifests);
    let mut files = vec![file("spin.toml", manifest.into_bytes())];
    for (world, adapter) in [(&REACT, adapters.react), (&INSPECT, adapters.inspect)] {
        if manifests.iter().any(|reflex| World::of(reflex) == world) {
            files.push(file(world.file, adapter.to_vec()));
        }
    }
    for (manifest, (_, component)) in manifests.iter().zip(reflexes) {
        files.push(file(&component_file(&manifest.name), component.clone()));
    }
    Ok(Application {
        files,
        room: SpinCapacity {
            reflexes: reflexes.len(),
            reflexes_max,
            requests_at_once: REQUESTS_AT_ONCE,
        },
    })
}

/// Returns a reflex's file name. The prefix prevents a collision with an adapter's file.
fn component_file(name: &str) -> String {
    format!("reflex-{name}.wasm")
}

/// Whether `file` is a valid file name for a reflex.
fn is_component_file(file: &str) -> bool {
    let name = file.strip_prefix("reflex-");
    let name = name.and_then(|name| name.strip_suffix(".wasm"));
    name.is_some_and(|name| formats::label(name).is_ok())
}

#[cfg(test)]
mod tests;
