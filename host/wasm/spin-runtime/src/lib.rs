//! Runs a Spin application ([`kgents_spin_app::App`]). Its components handle HTTP requests in a
//! dedicated wasmtime engine, with only the permissions in their manifest.
//!
//! Reading order:
//! - [`settings`], [`error`];
//! - [`engine`]: pooled wasmtime, with a cache of compiled code;
//! - `check`, `bindings`, `link`: the allowed imports and exports, and the linker;
//! - [`runner`], `headers`: loads an application and routes requests to components;
//! - `component`, `compute_pool`, `request_clock`: instances, their reuse, scheduling and timeouts;
//! - `permissions`, `state`, `files`, `guest_stdio`, `store`, `key_value`,
//!   `variables`, `outbound`: the capabilities and limits of one guest;
//! - [`body`]: response bodies.
//!
//! A guest cannot:
//! - reach a host that is not in its `allowed_outbound_hosts`, or open any socket (raw TCP, UDP
//!   and DNS lookups are always denied; Spin allows some);
//! - see the files, variables, stores or environment of another component;
//! - exceed its memory limit, 2,000 host resources, or 64 KiB in one header map; the host
//!   memory behind those resources stays below about 200 MB in the worst case;
//! - starve other guests: CPU-bound guests move to threads of their own, and every request ends
//!   at its timeout, which does not count its waits for a thread;
//! - flood the log: the limits are 64 KiB per request and stream, and 256 KiB per second and
//!   component.
//!
//! If a component gives no response, the status is 500 (trap, error or out of memory; no body,
//! as in Spin), 504 (timeout) or 503 (at capacity or shutting down).
//!
//! Deliberate differences from Spin: timeouts and `reuse`; an aborted response is seen as
//! aborted, not as complete; clients cannot send `spin-*` headers; the host in `spin-full-url`
//! is correct under HTTP/2; `http://self` is handled in-process, from `0.0.0.0:0`; Redis keys
//! are prefixed with the application and the label.
//!
//! Design:
//! - Components use WASI 0.2, the one version that Spin 3.6, Spin 4, the containerd shim and this
//!   runtime all run.
//! - Each request gets a new instance unless the manifest says `reuse`, as in Spin.
//! - A guest that computes for long moves to low-priority threads, so it does not delay others.

mod bindings;
mod body;
mod check;
mod component;
mod compute_pool;
pub mod engine;
pub mod error;
mod files;
mod guest_stdio;
mod headers;
mod key_value;
mod link;
mod outbound;
mod permissions;
mod request_clock;
pub mod runner;
pub mod settings;
mod state;
mod store;
mod variables;

pub use body::{BodyError, RunnerBody};
pub use engine::{Engine, EngineSettings};
pub use error::RunError;
pub use runner::Runner;
pub use settings::{Environment, RunnerSettings};
