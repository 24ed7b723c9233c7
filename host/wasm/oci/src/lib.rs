//! Pushes Spin applications to OCI registries and pulls them. The layout is that of `spin
//! registry push`, so `spin up -f`, the containerd shim and kgents can load each other's
//! artefacts.
//!
//! Invariants: registries are untrusted. The manifest, the configuration and every blob are
//! verified against their digests, sizes are limited before and during reads, and every wait
//! has a timeout.
//!
//! Reading order: `reference`, `layout`, `assemble` and `restore` (application to artefact and
//! back, pure) with `archive`; `transfer` (push and pull), then what it uses: `registry`
//! (HTTP), `credentials`, `cache`; `settings`, `error`.
//!
//! The `registry` module explains why it does not use the `oci-client` crate.

mod archive;
mod assemble;
mod cache;
mod credentials;
mod error;
mod layout;
mod reference;
mod registry;
mod restore;
mod settings;
mod transfer;

pub use credentials::Credentials;
pub use error::{CredentialsError, OciError, ReferenceError};
pub use reference::Reference;
pub use settings::{Settings, Timeouts};
pub use transfer::{Pulled, pull, pull_component, push};
