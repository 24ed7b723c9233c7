//! The built router, for unit tests.

use kgents_engine::{ArtifactFiles, Engine, EngineConfig, Router};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

pub(crate) static ROUTER: LazyLock<Router> = LazyLock::new(|| {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..");
    let target = std::env::var_os("CARGO_TARGET_DIR");
    let target = target.map_or_else(|| workspace.join("target"), PathBuf::from);
    let files = ArtifactFiles::read(&target.join("components"), "router")
        .unwrap_or_else(|error| panic!("{error}; run `cargo xtask build --components`"));
    let engine = Engine::new(EngineConfig::default()).unwrap();
    Router::load(&engine, &files.artifact()).unwrap()
});
