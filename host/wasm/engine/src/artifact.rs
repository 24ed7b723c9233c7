//! Loads a decider from its component and precompiled code. Precompiled code runs
//! unchecked, so it is loaded only if its stamp matches. Otherwise the component is
//! compiled, or, without the `compile` feature, loading fails.

use std::fmt;
use std::path::Path;

use sha2::{Digest, Sha256};
use wasmtime::component::types::ComponentItem;
use wasmtime::component::{Component, InstancePre, Linker};

use crate::checksummed;
use crate::engine::Engine;
use crate::error::Error;
use crate::in_place;
use crate::store::StoreData;

/// A decider's build output.
#[derive(Clone, Copy, Debug)]
pub struct Artifact<'a> {
    /// Name of the decider, for messages.
    pub name: &'a str,
    /// The component, in binary format.
    pub wasm: &'a [u8],
    /// Its precompiled code, if available.
    pub precompiled: Option<Precompiled<'a>>,
}

/// A component's machine code, with the stamp that verifies it.
#[derive(Clone, Copy, Debug)]
pub struct Precompiled<'a> {
    /// What `precompile::compile` returned (`NAME.cwasm`).
    pub cwasm: &'a [u8],
    /// Text of the [`Stamp`] written with it (`NAME.cwasm.sha256`).
    pub stamp: &'a str,
    /// The file that `cwasm` was just read from. It is mapped instead of copying `cwasm`, so
    /// only the code that runs is resident, and processes share it. It must be as trusted as the
    /// binary, and must not be modified while in use.
    pub path: Option<&'a Path>,
    /// The same bytes as `cwasm`, to run them where they are instead of copying them. That works
    /// once in a process, on x86-64 Linux, if they are [`PageAligned`](crate::PageAligned).
    pub in_place: Option<&'static [u8]>,
    /// Whether the build checked the stamp's checksums and embedded these bytes in the binary.
    /// Loading then skips the checksums.
    pub is_embedded: bool,
}

/// Records the engine and the component that machine code was compiled for. The text format
/// works with `sha256sum --check`:
///
/// ```text
/// # engine 6b0c…
/// 9f86…  router.wasm
/// 2c26…  router.cwasm
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// Name of the decider.
    pub name: String,
    /// `Engine::compatibility` of the engine that compiled the code.
    pub engine: String,
    /// Hex SHA-256 of the component.
    pub wasm: String,
    /// Hex SHA-256 of the machine code.
    pub cwasm: String,
}

impl Stamp {
    /// Computes the stamp of `cwasm`, compiled from `wasm` by `engine`.
    #[cfg(feature = "compile")]
    pub fn new(engine: &Engine, name: &str, wasm: &[u8], cwasm: &[u8]) -> Self {
        Self {
            name: name.to_owned(),
            engine: engine.compatibility().to_owned(),
            wasm: sha256(wasm),
            cwasm: sha256(cwasm),
        }
    }

    /// Parses a stamp; `None` if the text is malformed.
    pub fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let engine = lines.next()?.strip_prefix("# engine ")?;
        let (wasm, source) = lines.next()?.split_once("  ")?;
        let (cwasm, target) = lines.next()?.split_once("  ")?;
        let name = source.strip_suffix(".wasm")?;
        let same = target.strip_suffix(".cwasm")? == name;
        (same && lines.next().is_none()).then(|| Self {
            name: name.to_owned(),
            engine: engine.to_owned(),
            wasm: wasm.to_owned(),
            cwasm: cwasm.to_owned(),
        })
    }
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            name,
            engine,
            wasm,
            cwasm,
        } = self;
        writeln!(f, "# engine {engine}")?;
        writeln!(f, "{wasm}  {name}.wasm")?;
        writeln!(f, "{cwasm}  {name}.cwasm")
    }
}

/// Where a decider's machine code came from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The precompiled code is intact and compatible with this engine.
    Precompiled,
    /// Compiled at start, because there was no precompiled code.
    Absent,
    /// Compiled at start: the stamp is malformed or belongs to another component.
    Unstamped,
    /// Compiled at start: the code was made for another engine version or
    /// architecture.
    Foreign,
    /// Compiled at start: the code does not match the stamp's checksum.
    Corrupt,
    /// Compiled at start: the stamp matches, but wasmtime rejected the code.
    Refused,
    /// The decider runs remotely, so there is no local code.
    Remote,
}

/// A component ready to be instantiated.
#[derive(Clone)]
pub(crate) struct Prepared {
    pub(crate) name: String,
    pub(crate) origin: Origin,
    pub(crate) digest: checksummed::Digest,
    pub(crate) component: InstancePre<StoreData>,
}

/// Loads the machine code, precompiled if its stamp matches, and checks that the component
/// has no imports.
pub(crate) fn prepare(engine: &Engine, artifact: &Artifact<'_>) -> Result<Prepared, Error> {
    let (component, origin) = machine_code(engine, artifact)?;
    // Hashing an embedded component would make all of it resident.
    let stamped = artifact
        .precompiled
        .filter(|_| origin == Origin::Precompiled)
        .and_then(|code| Stamp::parse(code.stamp)?.wasm.parse().ok());
    Ok(Prepared {
        name: artifact.name.to_owned(),
        origin,
        digest: stamped.unwrap_or_else(|| checksummed::Digest::of(artifact.wasm)),
        component: link(engine, artifact.name, &component)?,
    })
}

/// Checks that a component has no imports.
pub(crate) fn link(
    engine: &Engine,
    decider: &str,
    component: &Component,
) -> Result<InstancePre<StoreData>, Error> {
    let kind = component.component_type();
    let mut imports = kind.imports(engine.wasmtime());
    if let Some((import, _)) = imports.find(|(_, import)| !has_only_types(engine, &import.ty)) {
        return Err(Error::Imports {
            decider: decider.to_owned(),
            import: import.to_owned(),
        });
    }
    // INVARIANT: the linker stays empty, so linking fails for any import that is not a type.
    Linker::new(engine.wasmtime())
        .instantiate_pre(component)
        .map_err(|error| load_error(decider, &error))
}

/// Whether an import only names types, and so grants nothing. A component has one if it exports an
/// interface without another whose records that one uses, such as `failover` without `outcomes`.
fn has_only_types(engine: &Engine, import: &ComponentItem) -> bool {
    let ComponentItem::ComponentInstance(instance) = import else {
        return false;
    };
    let mut items = instance.exports(engine.wasmtime());
    items.all(|(_, item)| matches!(item.ty, ComponentItem::Type(_)))
}

fn machine_code(engine: &Engine, artifact: &Artifact<'_>) -> Result<(Component, Origin), Error> {
    match precompiled(engine, artifact) {
        Ok(component) => Ok((component, Origin::Precompiled)),
        Err(reason) => Ok((compile(engine, artifact, reason)?, reason)),
    }
}

#[cfg(not(feature = "compile"))]
fn compile(_: &Engine, artifact: &Artifact<'_>, reason: Origin) -> Result<Component, Error> {
    let problem = match reason {
        Origin::Unstamped => "belongs to another component",
        Origin::Corrupt => "does not match its checksum",
        Origin::Foreign | Origin::Refused => "was built for another wasmtime version or CPU",
        Origin::Absent | Origin::Precompiled | Origin::Remote => "is missing",
    };
    Err(Error::Artifact {
        decider: artifact.name.to_owned(),
        detail: format!(
            "its precompiled code {problem}, and this build has no compiler; \
             run `cargo xtask build` for this platform"
        ),
    })
}

#[cfg(feature = "compile")]
fn compile(engine: &Engine, artifact: &Artifact<'_>, reason: Origin) -> Result<Component, Error> {
    tracing::warn!(
        decider = artifact.name,
        ?reason,
        "no usable precompiled code; compiling at startup, which takes seconds for the policy \
         decider",
    );
    Component::from_binary(engine.wasmtime(), artifact.wasm)
        .map_err(|error| load_error(artifact.name, &error))
}

fn precompiled(engine: &Engine, artifact: &Artifact<'_>) -> Result<Component, Origin> {
    let code = artifact.precompiled.ok_or(Origin::Absent)?;
    let stamp = Stamp::parse(code.stamp).ok_or(Origin::Unstamped)?;
    if !code.is_embedded && stamp.wasm != sha256(artifact.wasm) {
        return Err(Origin::Unstamped);
    }
    // Computing the fingerprint needs the compiler. Without it, only `deserialize` checks compatibility.
    #[cfg(feature = "compile")]
    if stamp.engine != engine.compatibility() {
        return Err(Origin::Foreign);
    }
    if !code.is_embedded && stamp.cwasm != sha256(code.cwasm) {
        return Err(Origin::Corrupt);
    }
    // SAFETY: as below. A file holds the checked bytes: it is installed with the binary, and
    // `precompile` replaces it instead of modifying it.
    #[expect(unsafe_code, reason = "the only way to map precompiled code")]
    let mapped = match (code.path, code.in_place) {
        (Some(path), _) => Some(unsafe { Component::deserialize_file(engine.wasmtime(), path) }),
        (None, Some(bytes)) => unsafe { in_place::load(engine.wasmtime(), bytes) },
        (None, None) => None,
    };
    match mapped {
        Some(Ok(component)) => return Ok(component),
        // A file system that is mounted `noexec` refuses the mapping.
        Some(Err(error)) => tracing::info!(
            decider = artifact.name,
            error = format!("{error:#}"),
            "cannot map the precompiled code; copying it",
        ),
        None => tracing::debug!(decider = artifact.name, "copying the precompiled code"),
    }
    // SAFETY: `deserialize` trusts its input, which must be unmodified output of
    // `precompile_component`. Our build writes the stamp and embeds it in the same binary as the
    // code, so an attacker who can replace both can replace the binary. The checks above, or the
    // build's, matched the stamp to this component and these bytes. `deserialize` itself rejects
    // intact code for another wasmtime version, target, CPU feature set or configuration.
    #[expect(unsafe_code, reason = "the only way to load precompiled code")]
    unsafe { Component::deserialize(engine.wasmtime(), code.cwasm) }.map_err(|error| {
        tracing::warn!(
            decider = artifact.name,
            error = format!("{error:#}"),
            "wasmtime rejected the precompiled code",
        );
        Origin::Refused
    })
}

fn load_error(decider: &str, error: &wasmtime::Error) -> Error {
    Error::Artifact {
        decider: decider.to_owned(),
        detail: format!("{error:#}"),
    }
}

/// Hex SHA-256 of these bytes.
pub(crate) fn sha256(bytes: &[u8]) -> String {
    hex::encode(Sha256::digest(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn stamp() -> Stamp {
        Stamp {
            name: "router".into(),
            engine: sha256(b"engine"),
            wasm: sha256(b"wasm"),
            cwasm: sha256(b"cwasm"),
        }
    }

    #[test]
    fn a_stamp_round_trips() {
        assert_eq!(Stamp::parse(&stamp().to_string()), Some(stamp()));
    }

    #[test]
    fn a_truncated_mismatched_or_extended_stamp_is_rejected() {
        let text = stamp().to_string();
        for end in 0..text.len() - 1 {
            let cut = Stamp::parse(&text[..end]);
            assert_eq!(cut, None, "{:?}", &text[..end]);
        }
        assert_eq!(Stamp::parse(&format!("{text}more")), None);
        let mixed = text.replace("router.cwasm", "policy.cwasm");
        assert_eq!(Stamp::parse(&mixed), None);
    }

    proptest! {
        #[test]
        fn parsing_never_panics_and_round_trips(
            text in prop_oneof![
                "\\PC{0,200}",
                "(# engine |[0-9a-f]{1,8}|  |router|\\.wasm|\\.cwasm|\n|\r\n){0,16}",
            ],
        ) {
            if let Some(stamp) = Stamp::parse(&text) {
                prop_assert_eq!(Stamp::parse(&stamp.to_string()), Some(stamp));
            }
        }
    }
}
