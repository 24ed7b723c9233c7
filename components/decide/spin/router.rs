//! The Spin component that imports only the router decider.
#![cfg(target_family = "wasm")]

kgents_decide::export_handler!(Router);
