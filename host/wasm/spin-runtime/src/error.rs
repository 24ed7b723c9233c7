//! The errors of loading an application.

use std::io;
use std::path::PathBuf;

use kgents_spin_app::AppError;

/// An application cannot be run. Each variant says what to change.
#[derive(Debug, thiserror::Error)]
pub enum RunError {
    /// The engine cannot start with these settings on this machine.
    #[error("cannot create the engine: {detail}")]
    Engine {
        /// The error from wasmtime or the operating system.
        detail: String,
    },
    /// The folder for compiled components cannot be used.
    #[error("cannot create the cache directory `{folder}` or make it private", folder = folder.display())]
    Cache {
        /// The folder.
        folder: PathBuf,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// The default key-value store cannot be opened.
    #[error("cannot open the key-value store `{path}`: {detail}", path = path.display())]
    Store {
        /// The store's file.
        path: PathBuf,
        /// The database error.
        detail: String,
    },
    /// A component's static files cannot be written to disk.
    #[error("component `{component}`: cannot write its static files")]
    Files {
        /// The component's id.
        component: String,
        /// The I/O error.
        #[source]
        source: io::Error,
    },
    /// A component cannot be compiled or linked.
    #[error("cannot compile component `{component}`: {detail}")]
    Wasm {
        /// The component's id.
        component: String,
        /// The error from wasmtime.
        detail: String,
    },
    /// A component has an unsupported import.
    #[error(
        "component `{component}` imports `{import}`, which this runner does not provide: {hint}"
    )]
    Import {
        /// The component's id.
        component: String,
        /// Name of the import.
        import: String,
        /// A suggested fix.
        hint: String,
    },
    /// A component exports no supported HTTP handler.
    #[error("component `{component}` {found}, not `wasi:http/incoming-handler@0.2`: {hint}")]
    Export {
        /// The component's id.
        component: String,
        /// A description of its exports.
        found: String,
        /// A suggested fix.
        hint: String,
    },
    /// A component uses a key-value store that is not configured.
    #[error(
        "component `{component}`: `key_value_stores` names `{label}`, which is not configured: \
         add `[key_value_store.{label}]` to the runtime configuration"
    )]
    StoreLabel {
        /// The component's id.
        component: String,
        /// The label.
        label: String,
    },
    /// A key-value store's configuration is invalid.
    #[error("`key_value_store.{label}`: {detail}")]
    StoreConfig {
        /// The label.
        label: String,
        /// The problem and its fix.
        detail: String,
    },
    /// A trigger names an unknown component.
    #[error("trigger `{trigger}` refers to unknown component `{component}`")]
    Target {
        /// The trigger's id.
        trigger: String,
        /// The component's id.
        component: String,
    },
    /// The system's certificate roots cannot be read, and a component may need them.
    #[error(
        "cannot read the system's root certificates, which `https` in `allowed_outbound_hosts` \
         requires; install the `ca-certificates` package"
    )]
    Roots(#[source] io::Error),
    /// The application's variables, allowed hosts or routes are invalid.
    #[error(transparent)]
    App(#[from] AppError),
}

impl RunError {
    /// Stable name for logs and tests.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Engine { .. } => "run-engine",
            Self::Cache { .. } => "run-cache",
            Self::Store { .. } => "run-store",
            Self::Files { .. } => "run-files",
            Self::Wasm { .. } => "run-wasm",
            Self::Import { .. } => "run-import",
            Self::Export { .. } => "run-export",
            Self::StoreLabel { .. } => "run-store-label",
            Self::StoreConfig { .. } => "run-store-config",
            Self::Target { .. } => "run-target",
            Self::Roots(_) => "run-roots",
            Self::App(error) => error.code(),
        }
    }
}
