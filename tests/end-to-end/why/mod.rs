//! Failures name their cause, and `kgents why` explains them.
mod causes;
mod commands;
mod cut_off;
mod errors;
mod mistakes;
mod recorded_facts;
mod requests;
mod sidecar_refusals;
