//! End-to-end tests: the real binary with real agents, driven by its CLI and over HTTP.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "a test that cannot go on should stop where it stands"
)]

mod access;
mod bad_agents;
mod bad_files;
mod bad_input;
mod bindings;
mod cards;
mod clients;
#[path = "../compatibility/mod.rs"]
mod compatibility;
mod compliance;
mod crash;
mod damage;
mod deviating_agents;
mod disk;
mod federation;
mod folder;
mod frameworks;
mod governance;
mod lifecycle;
mod matrix;
mod outside_services;
mod programs;
mod quick_start;
mod reflexes;
mod reload;
mod remote_reflexes;
mod replay;
mod secrets;
mod servers;
mod sidecars;
mod streams;
mod tasks;
mod tenants;
mod third_party;
mod tracing;
mod trust;
mod tutorial;
mod versions;
mod views;
