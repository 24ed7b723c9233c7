//! End-to-end tests: the real binary with real agents, driven by its CLI and over HTTP.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests fail by panicking"
)]

mod accepted;
mod access;
mod added_secrets;
mod agent_commands;
mod ai_catalog;
mod backup;
mod backup_in_pod;
mod bad_agents;
mod bad_files;
mod bad_input;
mod bindings;
mod caller_names;
mod candidate_deciders;
mod cards;
mod chaos;
mod chart;
mod clients;
mod coding_agent;
#[path = "../compatibility/mod.rs"]
mod compatibility;
mod compliance;
mod content_rules;
mod crash;
mod damage;
mod database;
mod debug_log;
mod delegation;
mod deviating_agents;
mod disk;
mod federation;
mod first_run;
mod folder;
mod framework_guides;
mod frameworks;
mod given_token;
mod governance;
mod grants;
mod health;
mod in_process;
mod keys;
mod lifecycle;
mod linked_folder;
mod login;
mod losses;
mod manual;
mod matrix;
mod mesh_questions;
mod models;
mod names;
mod openapi;
mod outside_services;
mod own_secrets;
mod platform;
mod programs;
mod quick_start;
mod reference;
mod reflexes;
mod reload;
mod remote_reflexes;
mod replacements;
mod replay;
mod replica_status;
mod replicas;
mod restored_access;
mod restored_safeguards;
mod routing;
mod rust_reflex;
mod second_mesh;
mod secrets;
mod servers;
mod sidecars;
mod spin;
mod stats;
mod stats_command;
mod stdio_bridge;
mod streams;
mod tasks;
mod tenants;
mod terminal;
mod third_party;
mod tool_audit;
mod tool_search;
mod tools;
mod tracing;
mod transfer;
mod trust;
mod usage;
mod versions;
mod views;
mod why;
