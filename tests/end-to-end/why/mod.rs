//! Failures name their cause, and `kgents why` explains them.
mod causes;
mod commands;
mod errors;
mod mistakes;
mod recorded_facts;
mod requests;
mod sidecar_refusals;
