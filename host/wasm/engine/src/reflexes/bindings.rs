//! Generated from `wit/reflex`; `mod.rs` re-exports the records.
#![allow(
    missing_docs,
    reason = "the records' fields are documented where they are defined, in wit/reflex"
)]

wasmtime::component::bindgen!({
    path: "../../../wit/reflex",
    world: "reflex",
    additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
});
