//! The gateway as a Spin HTTP component: it decodes a request with `kgents-codecs`, makes at most
//! one call to the nucleus, and encodes the response. `setup` reads its variables, and `retry`
//! times new attempts to connect. `component` does the I/O and is built for WebAssembly only.

#[cfg(target_family = "wasm")]
mod component;
pub mod retry;
pub mod setup;
