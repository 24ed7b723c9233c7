//! Host bindings for Spin's interfaces, generated from `wit/`.

#![allow(missing_docs, reason = "documented where they are defined, in wit/")]

/// A guest's handle to a key-value store.
pub struct OpenStore {
    pub(crate) label: String,
}

wasmtime::component::bindgen!({
    path: "wit",
    world: "runner",
    imports: { default: async | trappable },
    with: {
        "fermyon:spin/key-value.store": OpenStore,
    },
    require_store_data_send: true,
});
