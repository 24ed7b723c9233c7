//! Bindings generated from `wit/reflex`: the record types, and one import through which all of
//! the application's reflexes are called.
#![allow(
    missing_docs,
    reason = "generated from the WIT, which documents every item"
)]

wit_bindgen::generate!({
    inline: "
        package kgents:reflexes;

        world face {
            import kgents:reflex/react@0.1.0;
        }
    ",
    path: "../../wit/reflex",
    generate_all,
    additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
});
