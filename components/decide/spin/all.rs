//! The Spin component that imports all four deciders.
#![cfg(target_family = "wasm")]

kgents_decide::export_handler!(Router | Policy | Pheromone | Health);
