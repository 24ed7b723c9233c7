//! Bindings generated from `wit/agents`. Native builds use only the records.
#![allow(missing_docs, reason = "the WIT documents the records")]

wit_bindgen::generate!({
    path: "../../wit/agents",
    world: "reviewing-agents",
    additional_derives: [PartialEq],
});

pub use exports::kgents::agents::{
    alerting, answering, conversing, detecting, explaining, governing, reviewing, searching,
};
