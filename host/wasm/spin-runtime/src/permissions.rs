//! The permissions and limits of one component, resolved when the application is loaded.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kgents_spin_app::{AllowedHosts, Limits};

use crate::guest_stdio::GuestLogger;
use crate::store::Store;

/// The capabilities of one component, shared by all its requests.
pub(crate) struct Permissions {
    /// Logs its output within its rate limit.
    pub(crate) logger: GuestLogger,
    /// Environment variables.
    pub(crate) environment: Vec<(String, String)>,
    /// Folder with its static files, if it has any.
    pub(crate) files: Option<PathBuf>,
    /// The allowlist for outbound requests.
    pub(crate) hosts: AllowedHosts,
    /// Its variables, resolved.
    pub(crate) variables: BTreeMap<String, String>,
    /// The stores it may open, by label.
    pub(crate) stores: BTreeMap<String, Store>,
    /// Memory, time and reuse limits.
    pub(crate) limits: Limits,
}
