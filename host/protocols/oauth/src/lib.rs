//! An OAuth and OpenID Connect client. Source: MCP 2026-07-28, "Authorization".
//!
//! Invariants:
//! - This crate opens no connection. Every request goes through the caller's [`Fetch`].
//! - No error and no `Debug` output has a token, a code or a secret.
//!
//! Reading order: `fetch`, `challenge`, `discovery`, `registration`, `client`, `prompt`, `token_response`,
//! `id_token`.

mod challenge;
mod client;
mod discovery;
mod error;
mod fetch;
mod id_token;
mod prompt;
mod registration;
mod token_response;

pub use challenge::Challenge;
pub use client::{Authorization, Callback, Client, Tokens, random_token};
pub use discovery::{AuthorizationServer, ProtectedResource};
pub use error::Error;
pub use fetch::Fetch;
pub use oauth2::url::Url;
pub use oauth2::{HttpRequest, HttpResponse};
pub use registration::client_metadata;
