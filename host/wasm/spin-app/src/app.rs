//! The data types of a packed application and of a validated one.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::digest::Digest;
use crate::limits::Limits;
use crate::lock::LockedApp;
use crate::template::Template;

/// A self-contained application, as it is pushed to and pulled from a registry.
#[derive(Debug, Clone, PartialEq)]
pub struct Packed {
    /// The application; every source in it is a digest, and components are composed.
    pub lock: LockedApp,
    /// The content by its digest.
    pub blobs: BTreeMap<Digest, Bytes>,
}

/// A validated application: all its content is present and all its features are supported.
#[derive(Debug, Clone)]
pub struct App {
    /// The application's name.
    pub name: String,
    /// The application's version, or an empty string.
    pub version: String,
    /// The variables an operator sets, by name.
    pub variables: BTreeMap<String, Variable>,
    /// The HTTP routes; at least one.
    pub triggers: Vec<HttpTrigger>,
    /// The components that triggers refer to, sorted by id.
    pub components: Vec<Component>,
}

/// A variable an operator sets.
#[derive(Clone, PartialEq, Eq)]
pub struct Variable {
    /// The default value. A variable without one is required.
    pub default: Option<String>,
    /// Whether its value must not be shown.
    pub secret: bool,
}

/// Maps a route to a component or a static response.
#[derive(Debug, Clone)]
pub struct HttpTrigger {
    /// Unique within the application.
    pub id: String,
    /// The paths that it matches.
    pub route: Route,
    /// The handler of matching requests.
    pub target: Target,
}

/// The paths that a trigger matches.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Route {
    /// `/exact`, `/with/:name`, `/below/...`
    Path(String),
    /// Reachable only from within the application, as `NAME.spin.internal`.
    Private,
}

/// The handler of a trigger.
#[derive(Debug, Clone)]
pub enum Target {
    /// The component with this id.
    Component(String),
    /// A fixed response.
    Static(StaticResponse),
}

/// A response that the runner sends without running a component.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StaticResponse {
    /// 200 to 599.
    pub status: u16,
    /// Validated headers, sorted by name.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
}

/// A component with its permissions and limits.
#[derive(Debug, Clone)]
pub struct Component {
    /// Unique within the application.
    pub id: String,
    /// A WebAssembly component that exports `wasi:http/incoming-handler@0.2`, composed.
    pub wasm: Bytes,
    /// The digest of `wasm`.
    pub digest: Digest,
    /// Its environment variables.
    pub environment: BTreeMap<String, String>,
    /// Its variables, as templates that refer only to the application's variables.
    pub variables: BTreeMap<String, Template>,
    /// Its read-only files, with unique paths.
    pub files: Vec<GuestFile>,
    /// The egress allowlist, resolved by [`AllowedHosts`](crate::AllowedHosts).
    pub allowed_outbound_hosts: Vec<Template>,
    /// The labels of the stores it may open.
    pub key_value_stores: Vec<String>,
    /// Memory, time and reuse limits.
    pub limits: Limits,
}

/// A file that a component sees.
#[derive(Debug, Clone)]
pub struct GuestFile {
    /// An absolute, `/`-separated path without `.` or `..` segments.
    pub path: String,
    /// The file's content.
    pub bytes: Bytes,
}

impl std::fmt::Debug for Variable {
    /// Redacts the default of a secret.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let default = match (&self.default, self.secret) {
            (Some(_), true) => Some("…"),
            (default, _) => default.as_deref(),
        };
        f.debug_struct("Variable")
            .field("default", &default)
            .field("secret", &self.secret)
            .finish()
    }
}
