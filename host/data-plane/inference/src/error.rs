//! Why providers and aliases do not make a catalog.

/// A mistake in the `providers` or `aliases` of mesh.yaml.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum CatalogError {
    /// An alias has a model that no provider serves.
    #[error(
        "no provider serves `{model}`, a model of the alias `{alias}`; add it to a provider's \
         `models` in mesh.yaml, or remove it from `aliases`"
    )]
    UnservedModel {
        /// The alias.
        alias: String,
        /// Its model.
        model: String,
    },
    /// A provider has a header that the mesh cannot send.
    #[error("`providers.{provider}.{setting}` in mesh.yaml: the header `{name}` {problem}")]
    Header {
        /// The provider.
        provider: String,
        /// `headers` or `session_header`.
        setting: &'static str,
        /// The header's name, shortened.
        name: String,
        /// Why it cannot be sent.
        problem: HeaderProblem,
    },
}

/// Why a provider's header cannot be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HeaderProblem {
    /// HTTP does not allow its name.
    #[error("is not a valid header name; correct it")]
    InvalidName,
    /// The mesh sets it.
    #[error("is reserved for the mesh; remove it")]
    Reserved,
    /// The provider's key is sent in it.
    #[error("carries the key from `key_file`; remove one of them, or change `key_header`")]
    CarriesKey,
    /// The provider has it twice.
    #[error("is set twice; remove one")]
    Repeated,
}
