//! Parses, packs and validates Spin applications. It does not run them.
//!
//! A manifest (`spin.toml`, version 2) and its files become a [`Packed`]: Spin's locked-app
//! JSON and all content by digest, with each component already composed with its dependencies.
//! This is what is pushed to and pulled from a registry. [`App::open`] validates a [`Packed`]
//! and rejects every unsupported feature by name, so the runtime can trust an [`App`].
//!
//! Invariants: files are read only where a function says so; no network, environment or clock.
//! No input causes a panic, since manifests, locks and artefacts are untrusted.
//!
//! Whatever is accepted has the same meaning as in Spin. These are rejected, although Spin
//! accepts them:
//!
//! - two triggers for the same paths, a route under `/.well-known/spin/`, a route that does not
//!   start with `/` or is not ASCII (Spin only logs these, or uses the last trigger);
//! - a pattern in `files` that matches nothing, and symlinks to directories or out of the
//!   application's directory (`dir/**` matches the files under `dir`, rather than nothing);
//! - allowed hosts that are not ASCII, numbers that are not IP addresses (`127.1`), empty port
//!   ranges;
//! - core modules, which Spin adapts, and a dependency that would need Spin's deny-all adapter
//!   (`compose`);
//! - WebAssembly from a URL or a package registry, since nothing is downloaded.
//!
//! `.env` is not read; variables come from the environment of the runner.
//!
//! Reading order: `app` (the data types), `manifest` (spin.toml), `pack` (manifest to
//! [`Packed`]) with `files`, `compose` and `split`, `lock` (the JSON), `open` and `trigger` ([`Packed`]
//! to [`App`]), then the run-time parts: `template`, `variables`, `hosts`, `routes`, `runtime`.
//!
//! Design:
//! - This crate has no engine, so it can be fuzzed and tested in milliseconds.
//! - A dependency that needs a permission runs only if it inherits that permission.

mod app;
mod component;
mod compose;
mod digest;
mod error;
mod files;
mod hosts;
mod limits;
pub mod lock;
pub mod manifest;
mod names;
mod open;
mod pack;
mod problem;
mod routes;
mod runtime;
mod split;
mod template;
mod trigger;
mod variables;

#[cfg(test)]
mod fixtures;

pub use app::{
    App, Component, GuestFile, HttpTrigger, Packed, Route, StaticResponse, Target, Variable,
};
pub use component::{Interfaces, interfaces};
pub use compose::{Dependency, compose, overlay};
pub use digest::Digest;
pub use error::AppError;
pub use hosts::{AllowedHosts, HostPattern};
pub use limits::Limits;
pub use lock::LockedApp;
pub use names::DependencyName;
pub use pack::PackOptions;
pub use problem::Problem;
pub use routes::{RouteMatch, Router};
pub use runtime::{KeyValueStore, RuntimeConfig, VariablesProvider};
pub use template::Template;
pub use variables::Variables;
