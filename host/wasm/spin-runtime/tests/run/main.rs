//! Runs the built test guests as applications. This file has the shared fixture.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    clippy::indexing_slicing,
    reason = "tests may panic on failure"
)]

mod closing;
mod limits;
mod outbound;
mod queueing;
mod refused;
mod responses;
mod reuse;
mod stores;

use std::collections::BTreeMap;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt as _, Empty};
use kgents_spin_app::{
    App, Component, Digest, HttpTrigger, Limits, Route, RuntimeConfig, Target, Template,
};
use kgents_spin_runtime::{Engine, EngineSettings, Runner, RunnerBody, RunnerSettings};

/// The client that all requests come from.
const CLIENT: &str = "192.0.2.1:4711";

/// The compile cache that all tests share.
const CACHE: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/spin-runtime");

/// A built guest.
fn guest(name: &str) -> Bytes {
    let target = env::var_os("CARGO_TARGET_DIR").map_or_else(
        || Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../target"),
        PathBuf::from,
    );
    let components =
        env::var_os("KGENTS_COMPONENTS").map_or_else(|| target.join("components"), PathBuf::from);
    let path = components.join("guests").join(name).with_extension("wasm");
    let bytes = fs::read(&path)
        .unwrap_or_else(|error| panic!("`{}`: {error}; run `cargo xtask test`", path.display()));
    bytes.into()
}

/// Builds an engine with this limit on running instances.
fn engine(instances_max: u32) -> Engine {
    Engine::new(&EngineSettings {
        instances_max,
        cache: Some(CACHE.into()),
    })
    .unwrap()
}

fn settings() -> RunnerSettings {
    RunnerSettings::new(engine(16))
}

fn component(id: &str, wasm: Bytes) -> Component {
    Component {
        id: id.to_owned(),
        digest: Digest::of(&wasm),
        wasm,
        environment: BTreeMap::new(),
        variables: BTreeMap::new(),
        files: Vec::new(),
        allowed_outbound_hosts: Vec::new(),
        key_value_stores: Vec::new(),
        limits: Limits::default(),
    }
}

fn hostile() -> Component {
    component("hostile", guest("hostile"))
}

fn hello() -> Component {
    component("hello", guest("hello"))
}

fn trigger(route: &str, component: &str) -> HttpTrigger {
    HttpTrigger {
        id: format!("trigger-{component}"),
        route: Route::Path(route.to_owned()),
        target: Target::Component(component.to_owned()),
    }
}

fn template(text: &str) -> Template {
    text.parse().unwrap()
}

/// Builds an application that routes `/ID/...` to each component.
fn app(components: Vec<Component>) -> App {
    App {
        name: "tested".to_owned(),
        version: "1.2.3".to_owned(),
        variables: BTreeMap::new(),
        triggers: components
            .iter()
            .map(|component| trigger(&format!("/{}/...", component.id), &component.id))
            .collect(),
        components,
    }
}

async fn run(components: Vec<Component>, settings: RunnerSettings) -> Runner {
    Runner::new(app(components), settings).await.unwrap()
}

/// Parses a runtime configuration.
fn runtime(toml: &str) -> RuntimeConfig {
    RuntimeConfig::parse(toml).unwrap()
}

/// Sends a GET and returns the response with its body unread.
async fn ask(runner: &Runner, path: &str) -> Response<RunnerBody> {
    let request = Request::get(path).header("host", "tested.example");
    let request = request.body(Empty::<Bytes>::new()).unwrap();
    runner.answer(request, CLIENT.parse().unwrap()).await
}

/// Repeats a GET that timed out before its response began. A busy machine can delay any request
/// beyond the short timeout of a component.
async fn ask_until_in_time(runner: &Runner, path: &str) -> Response<RunnerBody> {
    for _ in 0..100 {
        let response = ask(runner, path).await;
        if response.status() != StatusCode::GATEWAY_TIMEOUT {
            return response;
        }
    }
    panic!("`{path}` always times out");
}

/// Reads a response body as text.
async fn text(response: Response<RunnerBody>) -> String {
    let bytes = response.into_body().collect().await.unwrap().to_bytes();
    String::from_utf8(bytes.to_vec()).unwrap()
}

/// Sends a GET and returns the status and body.
async fn answer(runner: &Runner, path: &str) -> (StatusCode, String) {
    let response = ask(runner, path).await;
    (response.status(), text(response).await)
}
