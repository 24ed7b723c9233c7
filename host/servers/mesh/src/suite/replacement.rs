//! Prepares an operator's decider for the Spin application.

use std::path::Path;

use anyhow::{Context as _, anyhow, ensure};
use bytes::Bytes;
use kgents_engine::checksummed::Digest;
use serde::Serialize;

use super::ADAPTERS;
use crate::Failure;
use crate::deciders::{self, DeciderComponent};

/// A file that takes the place of a built-in decider in the application.
#[derive(Debug, Serialize)]
pub struct Replacement {
    /// The decider's name.
    pub name: &'static str,
    /// The file's `sha256:HEX`, which the application reports as the decider's digest.
    pub digest: String,
    /// The file's interfaces that the application does not serve. The nucleus uses the built-in ones.
    pub unserved: Vec<String>,
    /// The file, joined with the built-in decider if it lacks an interface that is served.
    #[serde(skip)]
    pub(super) wasm: Bytes,
    /// The name of `wasm` in the application, without `.wasm`.
    #[serde(skip)]
    pub(super) file_stem: String,
}

impl Replacement {
    /// Reads the replacement of the decider `name`, and checks it as a mesh does. Blocks.
    ///
    /// # Errors
    /// If a mesh would refuse the file, or if the application would not use its decisions.
    pub fn read(name: &str, file: &str) -> Result<Self, Failure> {
        prepare(name, file).map_err(|error| {
            let hint = "correct the file; `wit/` of a plain export has the deciders' interfaces";
            Failure::new("DECIDER", format!("{error:#}")).hint(hint)
        })
    }
}

fn prepare(name: &str, file: &str) -> anyhow::Result<Replacement> {
    let unknown = || format!("the Spin application has no decider `{name}`");
    let built_in = deciders::OF_SUITE.into_iter().find(|one| one.name == name);
    let built_in = built_in.with_context(unknown)?;
    let loaded = deciders::for_command()?;
    let decider = loaded.all().into_iter().find(|one| one.name() == name);
    let decider = decider.with_context(unknown)?;
    let component = DeciderComponent::of_file(Path::new(""), file)?;
    component.install(decider, None)?;

    let served = served_interfaces(name)?;
    let mut replaced = decider.interfaces();
    replaced.retain(|(_, is_replaced)| *is_replaced);
    let (replaced, unserved): (Vec<String>, Vec<String>) = replaced
        .into_iter()
        .map(|(interface, _)| interface)
        .partition(|interface| served.contains(interface));
    ensure!(
        !replaced.is_empty(),
        "`{file}` exports none of the interfaces that Spin serves ({}); name it in mesh.yaml instead",
        served.join(", ")
    );
    // The nucleus asks a remote router only for `contextual`, if that has it.
    ensure!(
        name != "router" || replaced.iter().any(|interface| interface == "contextual"),
        "`{file}` does not export `contextual`, so the built-in router would decide in Spin; \
         export it, or name the file in mesh.yaml instead"
    );
    // A mesh accepts an import of types alone, but joining would pass that import on to Spin.
    let own = kgents_spin_app::interfaces(&component.wasm).map_err(|problem| problem.at(file))?;
    if let Some(import) = own.imports.first() {
        anyhow::bail!("`{file}` uses the types of `{import}`; for Spin, export that interface too");
    }

    let digest = format!("sha256:{}", Digest::of(&component.wasm));
    let mut wasm = Bytes::from(component.wasm);
    let mut file_stem = name.to_owned();
    if replaced.len() < served.len() {
        wasm = kgents_spin_app::overlay(file, &wasm, &Bytes::from_static(built_in.wasm))?;
        // Packing would report the digest of a file named `NAME.wasm`, in place of the operator's.
        file_stem.push_str("-joined");
    }
    Ok(Replacement {
        name: built_in.name,
        digest,
        unserved,
        wasm,
        file_stem,
    })
}

/// Lists the interfaces of a decider that its HTTP adapter imports.
fn served_interfaces(decider: &str) -> anyhow::Result<Vec<String>> {
    let name = format!("decide-{decider}");
    let adapter = ADAPTERS.iter().find(|(adapter, _)| *adapter == name);
    let (_, wasm) = adapter.ok_or_else(|| anyhow!("the application has no `{name}`"))?;
    let adapter = kgents_spin_app::interfaces(wasm).map_err(|problem| problem.at(&name))?;
    let package = format!("kgents:{decider}/");
    let interface = |import: &String| {
        let (interface, _version) = import.strip_prefix(&package)?.split_once('@')?;
        Some(interface.to_owned())
    };
    Ok(adapter.imports.iter().filter_map(interface).collect())
}
