//! Builds the HTTP adapter ("face") of reflexes, `components/reflexes`, as 31 components for each
//! world, packed in one file: the first imports one reflex, the second two, and so on. A reflex
//! application picks the matching variants, so creating one needs no compiler or library. Every
//! variant is validated here.
//!
//! Spin's composer accepts one dependency per package, so each import has its own package:
//! `reflex:n01/react`, `reflex:n02/react`. The core module has one import for each world. A small
//! dispatcher module (an "adapter" in wit-component's terms) implements that import: it looks up
//! the selected reflex and calls it.

use std::io::Write as _;

use anyhow::{Context, Result, bail, ensure};
use flate2::{Compression, write::ZlibEncoder};
use wasm_encoder::{
    BlockType, CodeSection, EntityType, ExportKind, ExportSection, Function, FunctionSection,
    ImportSection, MemoryType, Module, TypeSection, ValType,
};
use wit_component::{ComponentEncoder, StringEncoding, embed_component_metadata};
use wit_parser::Resolve;

/// The most reflexes in one application. Spin allows a component 32 memories
/// (`SPIN_WASMTIME_INSTANCE_MEMORIES`), and the HTTP adapter uses one.
const REFLEXES_MAX: usize = 31;

/// A WIT world of reflexes.
#[derive(PartialEq, Eq)]
pub struct World {
    /// The name of its package, and of its folder and file under `wit/`.
    pub name: &'static str,
    /// The name of its interface, and of that interface's only function.
    function: &'static str,
}

/// The worlds, in the order of the packed file.
pub const WORLDS: [World; 2] = [
    World {
        name: "reflex",
        function: "react",
    },
    World {
        name: "call-reflex",
        function: "inspect",
    },
];

/// The allocator for return values, which every wit-bindgen module exports.
const REALLOC: &str = "cabi_realloc";

/// Id of the section of a component that holds a module.
const MODULE: u8 = 1;

/// Packs all variants in the format that `host/wasm/reflex-compiler/src/spin/http_adapter.rs`
/// reads: the core module once, then each variant's bytes before and after that module. Each part
/// has a 32-bit little-endian length prefix, and the file is zlib-compressed. `wits` are the texts
/// of the [`WORLDS`].
///
/// # Errors
/// When the module is not the HTTP adapter.
pub fn pack(module: &[u8], wits: &[String]) -> Result<Vec<u8>> {
    let built: Vec<_> = std::thread::scope(|threads| {
        let worlds = WORLDS.iter().zip(wits);
        let spawned = worlds.map(|(world, wit)| threads.spawn(move || faces(module, world, wit)));
        let spawned: Vec<_> = spawned.collect();
        spawned.into_iter().map(|thread| thread.join()).collect()
    });
    let mut packed = Vec::new();
    let mut first = None;
    for faces in built {
        for face in faces.unwrap_or_else(|_| bail!("a build thread panicked"))? {
            let (before, inner, after) = split(&face)?;
            match &first {
                None => {
                    add(&mut packed, inner)?;
                    first = Some(inner.to_vec());
                }
                Some(first) => ensure!(first == inner, "the faces contain different core modules"),
            }
            add(&mut packed, before)?;
            add(&mut packed, after)?;
        }
    }
    let mut file = ZlibEncoder::new(Vec::new(), Compression::default());
    file.write_all(&packed)?;
    Ok(file.finish()?)
}

/// Builds the variants of one world, for 1 to [`REFLEXES_MAX`] reflexes.
fn faces(module: &[u8], world: &World, wit: &str) -> Result<Vec<Vec<u8>>> {
    let mut packages = Resolve::default();
    let declared = format!("package kgents:{}@", world.name);
    let build = |count| {
        let own = format!("package {}@", package(count));
        packages.push_str("reflex.wit", &wit.replacen(&declared, &own, 1))?;
        face(module, &packages, world, count)
            .with_context(|| format!("cannot build the face for {count} of `{}`", world.name))
    };
    (1..=REFLEXES_MAX).map(build).collect()
}

fn add(packed: &mut Vec<u8>, piece: &[u8]) -> Result<()> {
    packed.extend(u32::try_from(piece.len())?.to_le_bytes());
    packed.extend(piece);
    Ok(())
}

/// Splits a component at the section of its first module.
fn split(component: &[u8]) -> Result<(&[u8], &[u8], &[u8])> {
    // Skip the magic number and the version.
    let mut begin = 8;
    while let Some(id) = component.get(begin) {
        let end = end(component, begin + 1)?;
        let (head, after) = component
            .split_at_checked(end)
            .context("truncated section")?;
        if *id == MODULE {
            let (before, module) = head.split_at(begin);
            return Ok((before, module, after));
        }
        begin = end;
    }
    bail!("the component contains no core module")
}

/// Returns the end of the section whose LEB128 length starts at this offset.
fn end(bytes: &[u8], begin: usize) -> Result<usize> {
    let mut length = 0;
    for (place, byte) in bytes.iter().enumerate().skip(begin).take(5) {
        length |= usize::from(byte & 0x7f) << (7 * (place - begin));
        if byte & 0x80 == 0 {
            return Ok(place + 1 + length);
        }
    }
    bail!("invalid LEB128 section length")
}

/// Builds the variant for this number of reflexes of `served`. The other world's dispatcher traps.
fn face(module: &[u8], packages: &Resolve, served: &World, count: usize) -> Result<Vec<u8>> {
    let mut encoder = ComponentEncoder::default();
    encoder.validate(true).module(module)?;
    for world @ World { name, function } in &WORLDS {
        let switch = match world == served {
            true => switch(packages, function, count)?,
            false => switch(&Resolve::default(), function, 0)?,
        };
        encoder.adapter(&format!("kgents:{name}/{function}@0.1.0"), &switch)?;
    }
    encoder.encode()
}

/// The package of one reflex.
fn package(number: usize) -> String {
    format!("reflex:n{number:02}")
}

/// Builds the dispatcher module, which forwards a call to the selected reflex.
fn switch(packages: &Resolve, function: &str, count: usize) -> Result<Vec<u8>> {
    let reflexes = u32::try_from(count)?;
    let mut types = TypeSection::new();
    types.ty().function([ValType::I32, ValType::I32], []);
    types.ty().function([], [ValType::I32]);
    types.ty().function([ValType::I32; 4], [ValType::I32]);
    let mut imports = ImportSection::new();
    let memory = MemoryType {
        minimum: 0,
        maximum: None,
        memory64: false,
        shared: false,
        page_size_log2: None,
    };
    imports.import("env", "memory", memory);
    for number in 1..=count {
        let name = format!("{}/{function}@0.1.0", package(number));
        imports.import(&name, function, EntityType::Function(0));
    }
    imports.import("__main_module__", "called", EntityType::Function(1));
    imports.import("__main_module__", REALLOC, EntityType::Function(2));
    let called = reflexes;
    let realloc = called + 1;
    let mut functions = FunctionSection::new();
    functions.function(0).function(2);
    let mut exports = ExportSection::new();
    exports
        .export(function, ExportKind::Func, realloc + 1)
        .export("cabi_import_realloc", ExportKind::Func, realloc + 2);

    let mut react = Function::new([]);
    let mut code = react.instructions();
    // A switch with one nested block per reflex: breaking out of block n runs call n.
    for _ in 0..=count {
        code.block(BlockType::Empty);
    }
    code.call(called);
    code.br_table((0..reflexes).collect::<Vec<_>>(), reflexes);
    for reflex in 0..reflexes {
        code.end().local_get(0).local_get(1).call(reflex).return_();
    }
    code.end().unreachable().end();
    // Allocate a reflex's return value with the core module's allocator.
    let mut allocate = Function::new([]);
    let mut code = allocate.instructions();
    for argument in 0..4 {
        code.local_get(argument);
    }
    code.call(realloc).end();
    let mut bodies = CodeSection::new();
    bodies.function(&react).function(&allocate);

    let mut module = Module::new();
    module
        .section(&types)
        .section(&imports)
        .section(&functions)
        .section(&exports)
        .section(&bodies);
    let mut module = module.finish();
    let mut resolve = packages.clone();
    let mut world = format!("package kgents:{function}-switch;\nworld switch {{\n");
    for number in 1..=count {
        world.push_str(&format!("import {}/{function}@0.1.0;\n", package(number)));
    }
    world.push('}');
    let package = resolve.push_str("switch.wit", &world)?;
    let world = resolve.select_world(&[package], Some("switch"))?;
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false)?;
    Ok(module)
}
