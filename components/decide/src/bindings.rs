//! Bindings generated from `wit/`: the deciders' records, and the imports that Spin links to the
//! decider components. Native builds use only the records.
#![allow(
    missing_docs,
    reason = "generated from the WIT, which documents every item"
)]

/// Generates the bindings with the given derives. Only native builds derive `JsonSchema`.
macro_rules! bindings {
    ($($derive:tt)*) => {
        wit_bindgen::generate!({
            inline: "
                package kgents:decide;

                world deciders {
                    import kgents:router/routing@0.1.0;
                    import kgents:router/contextual@0.1.0;
                    import kgents:policy/authorization@0.1.0;
                    import kgents:pheromone/sensing@0.1.0;
                    import kgents:health/judging@0.1.0;
                    import kgents:health/outcomes@0.1.0;
                }
            ",
            path: [
                "../../wit/router",
                "../../wit/policy",
                "../../wit/pheromone",
                "../../wit/health",
            ],
            generate_all,
            additional_derives: [$($derive)*],
        });
    };
}

#[cfg(target_family = "wasm")]
bindings!(PartialEq, serde::Serialize, serde::Deserialize);

#[cfg(not(target_family = "wasm"))]
bindings!(
    PartialEq,
    serde::Serialize,
    serde::Deserialize,
    schemars::JsonSchema
);
