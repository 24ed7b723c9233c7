//! Failures name their cause, and `kgents why` explains them.
mod mistakes;
mod recorded_facts;
mod commands;
mod errors;
mod requests;
mod causes;
