//! The Spin component that imports only the pheromone decider.
#![cfg(target_family = "wasm")]

kgents_decide::export_handler!(Pheromone);
