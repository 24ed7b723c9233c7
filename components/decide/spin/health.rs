//! The Spin component that imports only the health decider.
#![cfg(target_family = "wasm")]

kgents_decide::export_handler!(Health);
