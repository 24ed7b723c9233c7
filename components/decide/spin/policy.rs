//! The Spin component that imports only the policy decider.
#![cfg(target_family = "wasm")]

kgents_decide::export_handler!(Policy);
