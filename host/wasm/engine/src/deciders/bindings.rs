//! Bindings generated from `wit/`. Only the handles use the raw calls. The records of
//! deciders that can be remote are serializable.
#![allow(
    missing_docs,
    reason = "the records' fields are documented where they are defined, in wit/"
)]

pub(crate) mod router {
    wasmtime::component::bindgen!({
        path: "../../../wit/router",
        world: "teaching-router",
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

pub(crate) mod policy {
    wasmtime::component::bindgen!({
        path: "../../../wit/policy",
        world: "policy",
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

pub(crate) mod pheromone {
    wasmtime::component::bindgen!({
        path: "../../../wit/pheromone",
        world: "pheromone",
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

pub(crate) mod health {
    wasmtime::component::bindgen!({
        path: "../../../wit/health",
        world: "health-with-backoff",
        additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
    });
}

pub(crate) mod agents {
    wasmtime::component::bindgen!({
        path: "../../../wit/agents",
        world: "reviewing-agents",
        additional_derives: [PartialEq],
    });
}

pub(crate) mod policy_tools {
    wasmtime::component::bindgen!({ path: "../../../wit/policy", world: "tools" });
}

pub(crate) mod policy_linter {
    wasmtime::component::bindgen!({ path: "../../../wit/policy", world: "linter" });
}

pub(crate) mod policy_splitter {
    wasmtime::component::bindgen!({
        path: "../../../wit/policy",
        world: "splitter",
        additional_derives: [PartialEq],
    });
}
