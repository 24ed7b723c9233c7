//! Serves reflexes over HTTP: `POST /reflexes/NAME` takes an event and the reflex's memory, and
//! returns the reaction. The nucleus executes the resulting actions, not this component.
//!
//! This is built as a core module. `cargo xtask build` wraps it in components with imports for
//! one reflex, two, and so on, of `wit/reflex` or of `wit/call-reflex`; `kgents reflex build --spin`
//! picks those that an application needs.
//!
//! Reading order: [`ask`] (bodies), [`handle`] (routing), `component` (the Spin handler).

pub mod ask;
mod bindings;
pub mod handle;

#[cfg(target_family = "wasm")]
mod component;

pub use handle::{Reflexes, handle, has_body};
