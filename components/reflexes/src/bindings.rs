//! Bindings generated from `wit/reflex` and `wit/call-reflex`: the record types, and one import
//! for each world. The linker drops the import that a component does not call.
#![allow(
    missing_docs,
    reason = "generated from the WIT, which documents every item"
)]

wit_bindgen::generate!({
    inline: "
        package kgents:reflexes;

        world face {
            import kgents:reflex/react@0.1.0;
            import kgents:call-reflex/inspect@0.1.0;
        }
    ",
    path: ["../../wit/reflex", "../../wit/call-reflex"],
    world: "kgents:reflexes/face",
    generate_all,
    additional_derives: [PartialEq, serde::Serialize, serde::Deserialize],
});
