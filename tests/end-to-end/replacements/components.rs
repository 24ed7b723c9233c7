//! Small replacements, written as WebAssembly text.

use kgents_tests::{Mesh, root};
use wit_component::{ComponentEncoder, StringEncoding, dummy_module, embed_component_metadata};
use wit_parser::{ManglingAndAbi, Resolve};

/// Wraps a core module as a component of the decider's smallest world. Without a module, every
/// function traps.
fn component(decider: &str, text: Option<&str>) -> Vec<u8> {
    let mut resolve = Resolve::default();
    let (package, _) = resolve.push_dir(root().join("wit").join(decider)).unwrap();
    let world = resolve.select_world(&[package], Some(decider)).unwrap();
    let mut module = match text {
        Some(text) => wat::parse_str(text).unwrap(),
        None => dummy_module(
            &resolve,
            world,
            ManglingAndAbi::Standard32,
            wit_component::IndexType::I32,
        ),
    };
    embed_component_metadata(&mut module, &resolve, world, StringEncoding::UTF8, false).unwrap();
    let mut encoder = ComponentEncoder::default();
    encoder.module(&module).unwrap().encode().unwrap()
}

pub fn trapping(decider: &str) -> Vec<u8> {
    component(decider, None)
}

pub fn router() -> Vec<u8> {
    component("router", Some(include_str!("router.wat")))
}

/// The decider of `policy.wat`, for the policies that the mesh has now.
pub fn policy(mesh: &Mesh) -> Vec<u8> {
    let page = mesh.admin_client().get("/policies").json();
    let ids: Vec<String> = serde_json::from_value(page["ids"].clone()).unwrap();
    let mut list = String::new();
    let mut address = 4096;
    for id in &ids {
        let length = u32::try_from(id.len()).unwrap();
        for byte in [address, length].into_iter().flat_map(u32::to_le_bytes) {
            list.push_str(&format!("\\{byte:02x}"));
        }
        address += length;
    }
    let text = include_str!("policy.wat")
        .replace("$ID_LIST", &list)
        .replace("$ID_TEXT", &ids.concat())
        .replace("$ID_COUNT", &ids.len().to_string());
    component("policy", Some(&text))
}

/// A built-in decider with another digest.
pub fn copy_of_built_in(decider: &str) -> Vec<u8> {
    let path = kgents_tests::components().join(format!("{decider}.wasm"));
    let custom_section = b"\0\x05\x04copy";
    [&std::fs::read(path).unwrap()[..], custom_section].concat()
}
