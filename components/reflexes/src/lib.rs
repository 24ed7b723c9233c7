//! Serves a reflex over HTTP: `POST /reflexes/NAME` takes an event and the reflex's memory, and
//! returns the reaction. The nucleus executes the resulting actions, not this component.
//!
//! `spin/` has one component for each WIT world of reflexes. `kgents reflex build --spin` gives
//! every reflex its own instance of one, so a request instantiates only the reflex that it calls.
//!
//! Reading order: [`ask`] (bodies), [`handle`] (routing), `component` (the Spin handler).

pub mod ask;
mod bindings;
pub mod handle;

#[cfg(target_family = "wasm")]
pub mod component;
