//! Runs the tests' meshes with their gateway and deciders as a Spin application.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::app::{App, Runtime, SPIN};
use crate::{binary, lock, root, target};

/// The variable with which `cargo xtask test spin` gives every mesh `--spin`.
const REQUEST: &str = "KGENTS_TEST_SUITE";
/// The variable that lets processes share compiled components.
pub const COMPILE_CACHE: &str = "KGENTS_COMPILE_CACHE";

/// Whether every mesh runs through the suite.
pub fn is_requested() -> bool {
    env::var_os(REQUEST).is_some()
}

/// The folder of compiled components that all tests share.
pub fn compile_cache() -> PathBuf {
    target().join("compiled-apps")
}

/// Compiles the gateway and `decide` once for each build, so that parallel tests do not each do it.
pub fn compile() {
    let _one_at_a_time = lock("compile-suite");
    let marker = compile_cache().join("suite-built-at");
    let built_at = format!("{:?}", fs::metadata(binary()).unwrap().modified().unwrap());
    if !fs::read_to_string(&marker).is_ok_and(|known| known == built_at) {
        let components = ["--component-id", "gateway", "--component-id", "decide"];
        App::with(&Runtime::Ours, &manifest(), &UNUSED_VARIABLES, &components);
        fs::write(marker, built_at).unwrap();
    }
}

/// The variables that the application requires although only the gateway reads them.
pub const UNUSED_VARIABLES: [(&str, &str); 2] = [
    ("nucleus_url", "http://unused.invalid"),
    ("gateway_token", "unused"),
];

/// The checkout's `spin.toml`.
pub fn manifest() -> PathBuf {
    root().join("spin.toml")
}

/// Starts these deciders, or `decide`, on the kgents runtime.
pub fn deciders(components: &[&str], listen: &str) -> App {
    let ids = components.iter().flat_map(|id| ["--component-id", id]);
    let args: Vec<&str> = ids.chain(["--listen", listen]).collect();
    App::with(&Runtime::Ours, &manifest(), &UNUSED_VARIABLES, &args)
}

/// The PATH, after the folder of the Spin that `cargo xtask test --spin` names.
pub fn path_with_spin() -> OsString {
    let named = env::var_os(SPIN).map(PathBuf::from);
    let folder = named.as_deref().and_then(Path::parent).map(Path::to_owned);
    let path = env::var_os("PATH").unwrap_or_default();
    env::join_paths(folder.into_iter().chain(env::split_paths(&path))).unwrap()
}
