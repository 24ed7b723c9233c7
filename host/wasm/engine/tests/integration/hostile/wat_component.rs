//! Deciders written as WebAssembly text.

use std::path::Path;

use kgents_engine::Artifact;
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve, WorldId};

/// Builds a component of `world` from a core module in text format.
pub fn component(world: &str, text: &str) -> Vec<u8> {
    wrap(world, |_, _| wat::parse_str(text).unwrap())
}

/// Builds a component of `world` whose functions all trap.
pub fn trapping(world: &str) -> Vec<u8> {
    wrap(world, |resolve, world| {
        dummy_module(
            resolve,
            world,
            ManglingAndAbi::Standard32,
            wit_component::IndexType::I32,
        )
    })
}

fn wrap(world: &str, module: impl FnOnce(&Resolve, WorldId) -> Vec<u8>) -> Vec<u8> {
    let wit = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../../wit")
        .join(world);
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(&wit).unwrap();
    let world = resolve.select_world(&[package], Some(world)).unwrap();
    let mut module = module(&resolve, world);
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    ComponentEncoder::default()
        .validate(true)
        .module(&module)
        .unwrap()
        .encode()
        .unwrap()
}

/// Builds an artifact without precompiled code.
pub fn artifact<'a>(name: &'a str, wasm: &'a [u8]) -> Artifact<'a> {
    Artifact {
        name,
        wasm,
        precompiled: None,
    }
}
