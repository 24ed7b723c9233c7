//! A sample application, and an in-process registry with fault injection.

pub mod docker;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::stream;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use kgents_oci::{Credentials, Reference, Settings, Timeouts};
use kgents_spin_app::{Digest, LockedApp, Packed};
use serde_json::{Value, json};
use tokio::net::TcpListener;

pub const APPLICATION: &str = "application/vnd.fermyon.spin.application.v1+config";
pub const ARCHIVE: &str = "application/vnd.wasm.content.bundle.v1.tar+gzip";
pub const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
pub const DATA: &str = "application/vnd.wasm.content.layer.v1+data";
pub const MANIFEST: &str = "application/vnd.oci.image.manifest.v1+json";
pub const WASM: &str = "application/vnd.wasm.content.layer.v1+wasm";

/// Builds an application of two components. One has an inlined file and a large one.
pub fn shop() -> Packed {
    let contents: [&'static [u8]; 4] = [b"\0asm web", b"\0asm api", b"small", &[b'x'; 5000]];
    let blobs: BTreeMap<Digest, Bytes> = contents
        .map(|bytes| (Digest::of(bytes), Bytes::from_static(bytes)))
        .into();
    let [web, api, small, large] = contents.map(|bytes| Digest::of(bytes).to_string());
    let wasm = |digest| json!({"content_type": "application/wasm", "digest": digest});
    let trigger = |id: &str, route: &str| json!({"id": id, "trigger_type": "http", "trigger_config": {"component": id, "route": route}});
    let lock = json!({
        "spin_lock_version": 1,
        "must_understand": ["component_host_requirements"],
        "metadata": {"name": "shop", "version": "1.2.0", "description": "sells", "authors": ["Ada", "Bo"],
            "origin": "file:///home/ada/shop/spin.toml", "trigger": {"type": "http"}},
        "variables": {"greeting": {"default": "hello"}, "token": {"secret": true}},
        "triggers": [trigger("web", "/..."), trigger("api", "/api/...")],
        "components": [
            {"id": "web", "metadata": {"allowed_outbound_hosts": ["http://api.spin.internal"]},
             "source": wasm(web), "config": {"greeting": "{{ greeting }}"},
             "host_requirements": {"local_service_chaining": "required"},
             "files": [{"digest": small, "path": "/note.txt"}, {"digest": large, "path": "/img/logo.svg"}]},
            {"id": "api", "source": wasm(api), "env": {"MODE": "fast"}},
        ],
    });
    let lock = LockedApp::from_json(lock.to_string().as_bytes()).unwrap();
    Packed { lock, blobs }
}

/// Returns the lock expected after a push and pull: no `origin`, and relative file paths.
pub fn as_pulled(packed: &Packed) -> LockedApp {
    let mut lock = packed.lock.clone();
    lock.metadata.remove("origin");
    for file in lock
        .components
        .iter_mut()
        .flat_map(|component| &mut component.files)
    {
        file.path = file.path.trim_start_matches('/').to_owned();
    }
    lock
}

/// Returns settings with a short idle timeout.
pub fn short_idle_timeout() -> Settings {
    Settings {
        timeouts: Timeouts {
            idle: Duration::from_millis(500),
            ..Timeouts::default()
        },
        ..Settings::default()
    }
}

/// Writes a Docker configuration with `entry` to `folder`, and returns settings that use it.
pub fn logged_in(folder: &std::path::Path, registry: &str, entry: Value) -> Settings {
    let config = json!({"auths": {registry: entry}}).to_string();
    std::fs::write(folder.join("config.json"), config).unwrap();
    Settings {
        credentials: Credentials::in_folder(folder),
        ..Settings::default()
    }
}

/// The fake registry's response body.
pub type Body = UnsyncBoxBody<Bytes, Infallible>;
type Rule = dyn Fn(&Method, &str, &HeaderMap) -> Fault + Send + Sync;

/// A fault to inject into a response.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Respond normally.
    No,
    /// Never respond.
    Hang,
    /// Send the headers, then hang.
    HangInBody,
    /// Send an endless body.
    Endless,
    /// Respond with this status, headers and body.
    Respond(u16, Vec<(&'static str, String)>, Vec<u8>),
}

/// The fake registry's content and request log.
#[derive(Default)]
pub struct RegistryState {
    /// Content type and bytes by tag or digest.
    pub manifests: BTreeMap<String, (String, Bytes)>,
    /// Bytes by digest.
    pub blobs: BTreeMap<String, Bytes>,
    /// `METHOD path` of each request, in order.
    pub requests: Vec<String>,
}

/// A registry in this process; it ends with the test's runtime.
#[derive(Clone)]
pub struct FakeRegistry {
    /// Host and port.
    pub host: String,
    pub state: Arc<Mutex<RegistryState>>,
}

impl FakeRegistry {
    pub async fn start() -> Self {
        Self::with(|_, _, _| Fault::No).await
    }

    /// Starts a registry that injects the fault that `rule` returns for each request.
    pub async fn with(
        rule: impl Fn(&Method, &str, &HeaderMap) -> Fault + Send + Sync + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let fake = Self {
            host: listener.local_addr().unwrap().to_string(),
            state: Arc::default(),
        };
        let state = Arc::clone(&fake.state);
        let rule: Arc<Rule> = Arc::new(rule);
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let state = Arc::clone(&state);
                let rule = Arc::clone(&rule);
                let service = service_fn(move |request| {
                    let state = Arc::clone(&state);
                    let rule = Arc::clone(&rule);
                    async move { Ok::<_, Infallible>(handle(&state, &*rule, request).await) }
                });
                let builder = auto::Builder::new(TokioExecutor::new());
                tokio::spawn(async move {
                    let _ = builder
                        .serve_connection(TokioIo::new(stream), service)
                        .await;
                });
            }
        });
        fake
    }

    pub fn reference(&self, rest: &str) -> Reference {
        format!("{}/{rest}", self.host).parse().unwrap()
    }

    /// Counts the requests whose `METHOD path` starts with `prefix`.
    pub fn count_requests(&self, prefix: &str) -> usize {
        let state = self.state.lock().unwrap();
        state
            .requests
            .iter()
            .filter(|request| request.starts_with(prefix))
            .count()
    }

    /// Stores an artefact with these layers, under `tag` and under its digest.
    pub fn put(&self, tag: &str, layers: &[(&str, &[u8])]) {
        let config = json!({"architecture": "wasm", "os": "wasip1", "config": {},
            "rootfs": {"type": "layers", "diff_ids": []}});
        let config = config.to_string();
        let descriptor = |media_type: &str, bytes: &[u8]| json!({"mediaType": media_type, "digest": Digest::of(bytes).to_string(), "size": bytes.len()});
        let listed: Vec<Value> = layers
            .iter()
            .map(|(kind, bytes)| descriptor(kind, bytes))
            .collect();
        let manifest = json!({"schemaVersion": 2, "mediaType": MANIFEST,
            "config": descriptor(CONFIG, config.as_bytes()), "layers": listed});
        self.put_manifest(tag, &manifest);
        let mut state = self.state.lock().unwrap();
        for bytes in layers
            .iter()
            .map(|(_, bytes)| *bytes)
            .chain([config.as_bytes()])
        {
            let digest = Digest::of(bytes).to_string();
            state.blobs.insert(digest, Bytes::copy_from_slice(bytes));
        }
    }

    /// Stores a manifest under `tag` and under its digest.
    pub fn put_manifest(&self, tag: &str, manifest: &Value) {
        let bytes = Bytes::from(manifest.to_string());
        let mut state = self.state.lock().unwrap();
        for name in [tag.to_owned(), Digest::of(&bytes).to_string()] {
            state
                .manifests
                .insert(name, (MANIFEST.to_owned(), bytes.clone()));
        }
    }

    /// The manifest under `tag`.
    pub fn manifest(&self, tag: &str) -> Value {
        let state = self.state.lock().unwrap();
        serde_json::from_slice(&state.manifests[tag].1).unwrap()
    }

    /// The blob of the descriptor `part`.
    pub fn blob(&self, part: &Value) -> Bytes {
        let digest = part["digest"].as_str().unwrap();
        self.state.lock().unwrap().blobs[digest].clone()
    }

    /// Deletes the blob of the descriptor `part`.
    pub fn forget(&self, part: &Value) {
        let digest = part["digest"].as_str().unwrap();
        self.state.lock().unwrap().blobs.remove(digest);
    }
}

/// Builds a response.
pub fn response(status: u16, headers: &[(&str, &str)], body: impl Into<Bytes>) -> Response<Body> {
    let mut builder = Response::builder().status(StatusCode::from_u16(status).unwrap());
    for (name, value) in headers {
        builder = builder.header(*name, *value);
    }
    builder.body(Full::new(body.into()).boxed_unsync()).unwrap()
}

async fn handle(
    state: &Mutex<RegistryState>,
    rule: &Rule,
    request: Request<Incoming>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let path = head.uri.path().to_owned();
    let query = head.uri.query().unwrap_or_default().to_owned();
    let line = format!("{} {path}", head.method);
    state.lock().unwrap().requests.push(line);
    match rule(&head.method, &path, &head.headers) {
        Fault::No => {}
        Fault::Hang => return std::future::pending().await,
        Fault::HangInBody => {
            let body = StreamBody::new(stream::pending::<Result<Frame<Bytes>, Infallible>>());
            return Response::new(body.boxed_unsync());
        }
        Fault::Endless => {
            let chunk = || Ok::<_, Infallible>(Frame::data(Bytes::from_static(&[b'x'; 65536])));
            let body = StreamBody::new(stream::iter(std::iter::repeat_with(chunk)));
            return Response::new(body.boxed_unsync());
        }
        Fault::Respond(status, headers, body) => {
            let headers: Vec<_> = headers.iter().map(|(n, v)| (*n, v.as_str())).collect();
            return response(status, &headers, body);
        }
    }
    let bytes = body.collect().await.unwrap().to_bytes();
    serve_protocol(
        &mut state.lock().unwrap(),
        &head.method,
        &path,
        &query,
        &head.headers,
        bytes,
    )
}

/// Implements the subset of the distribution protocol that the client uses.
fn serve_protocol(
    state: &mut RegistryState,
    method: &Method,
    path: &str,
    query: &str,
    headers: &HeaderMap,
    bytes: Bytes,
) -> Response<Body> {
    let name = path.rsplit('/').next().unwrap().to_owned();
    let found = |found: Option<(String, Bytes)>| match found {
        Some((kind, bytes)) => response(200, &[("content-type", &kind)], bytes),
        None => response(404, &[], r#"{"errors":[{"code":"UNKNOWN"}]}"#),
    };
    match (method, path) {
        (&Method::GET, path) if path.contains("/manifests/") => {
            found(state.manifests.get(&name).cloned())
        }
        (&Method::GET | &Method::HEAD, path) if path.contains("/blobs/") => {
            let kind = "application/octet-stream".to_owned();
            found(state.blobs.get(&name).map(|bytes| (kind, bytes.clone())))
        }
        (&Method::POST, path) if path.ends_with("/blobs/uploads/") => {
            response(202, &[("location", &format!("{path}one?state=x"))], "")
        }
        (&Method::PUT, path) if path.contains("/blobs/uploads/") => {
            let digest = query.strip_prefix("state=x&digest=sha256%3A").unwrap();
            state.blobs.insert(format!("sha256:{digest}"), bytes);
            response(201, &[("location", path)], "")
        }
        (&Method::PUT, path) if path.contains("/manifests/") => {
            let kind = headers["content-type"].to_str().unwrap().to_owned();
            let digest = Digest::of(&bytes).to_string();
            for name in [name, digest.clone()] {
                state.manifests.insert(name, (kind.clone(), bytes.clone()));
            }
            response(
                201,
                &[("location", path), ("docker-content-digest", &digest)],
                "",
            )
        }
        _ => panic!("{method} {path}"),
    }
}
