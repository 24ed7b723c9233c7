//! The control plane of one cluster. [`nucleus`] opens the data folder and wires every adapter
//! to the exchange. [`admin`] serves cards and the REST API, which [`admin::openapi`]
//! describes, and [`builtin_agents`] has b-gent, l-gent and echo.
//!
//! It makes no decision that a decider could make.
//!
//! Design:
//! - The OpenAPI document is derived from the table of admin operations in `kgents-types`.
//!   `utoipa` needs handler attributes, which do not exist here.

pub mod admin;
pub mod builtin_agents;
pub mod catalog;
pub mod nucleus;
pub mod telemetry;
