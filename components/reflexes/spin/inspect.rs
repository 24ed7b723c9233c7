//! The Spin component that serves one reflex of `wit/call-reflex`.
#![cfg(target_family = "wasm")]

use kgents_reflexes::{ask, handle};

kgents_reflexes::export_handler!(|body| handle::inspect(body, ask::call::inspect));
