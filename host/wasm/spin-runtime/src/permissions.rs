//! The permissions and limits of one component, resolved when the application is loaded.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kgents_spin_app::{AllowedHosts, Limits};

use crate::guest_stdio::GuestLogger;
use crate::store::Store;

/// What one component may do; the same for all its requests.
pub(crate) struct Permissions {
    /// Who it is, for the log, and what it may write there.
    pub(crate) logger: GuestLogger,
    /// Its environment.
    pub(crate) environment: Vec<(String, String)>,
    /// Folder with its static files, if it has any.
    pub(crate) files: Option<PathBuf>,
    /// Where it may call.
    pub(crate) hosts: AllowedHosts,
    /// Its variables, resolved.
    pub(crate) variables: BTreeMap<String, String>,
    /// The stores it may open, by label.
    pub(crate) stores: BTreeMap<String, Store>,
    /// What it may use.
    pub(crate) limits: Limits,
}
