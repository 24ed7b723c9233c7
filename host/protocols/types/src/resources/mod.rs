//! The resources that operators write in a mesh folder or a Kubernetes cluster, as types with
//! JSON schemas. Builds for WebAssembly.
//!
//! Invariants: unknown fields are rejected. Doc comments become descriptions in the published
//! schemas, so they are written for users.

mod agent_card;
mod credentials;
mod program;
pub mod secret_reference;

pub use agent_card::{
    AgentCard, ApiVersion, Capability, Kind, Metadata, Spec, SpecInterface, SpecSkill,
};
pub use credentials::{
    AuthorizationCode, ClientAuth, ClientCredentials, CredentialList, Credentials, ExchangeGrant,
    HeaderCredential, TokenExchange,
};
pub use program::{EnvValue, Program};
