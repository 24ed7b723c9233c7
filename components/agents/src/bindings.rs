//! Bindings generated from `wit/agents`. Native builds use only the records.
#![allow(missing_docs, reason = "the WIT documents the records")]

wit_bindgen::generate!({
    path: "../../wit/agents",
    world: "searching-agents",
    additional_derives: [PartialEq],
});

pub use exports::kgents::agents::{answering, conversing, explaining, governing, searching};
