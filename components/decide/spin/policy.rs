//! The Spin component that imports only the policy decider.
#![cfg(target_family = "wasm")]
// The macro `http_component` handles an error that cannot occur for this type of request.
#![allow(unreachable_code)]

kgents_decide::export_handler!(Policy);
