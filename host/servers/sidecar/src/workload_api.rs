//! Serves the X.509 part of the SPIFFE Workload API, which is gRPC on a Unix socket.

pub(crate) mod authority;

use anyhow::Context as _;
use bytes::{BufMut as _, Bytes};
use futures_util::StreamExt as _;
use futures_util::stream::{self, BoxStream};
use http::{HeaderValue, Request, Response, header};
use http_body_util::StreamBody;
use hyper::body::{Frame, Incoming};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kgents_svid::{Certificate, Credentials};
use prost::Message;
use std::collections::HashMap;
use std::convert::Infallible;
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};
use std::path::Path;
use std::sync::Arc;
use tokio::net::UnixListener;
use tokio::sync::watch;

type Current = watch::Receiver<Option<Arc<Credentials>>>;
type Body = StreamBody<BoxStream<'static, Result<Frame<Bytes>, Infallible>>>;

const INVALID_ARGUMENT: u16 = 3;
const UNIMPLEMENTED: u16 = 12;

#[derive(Message)]
struct X509SvidResponse {
    #[prost(message, repeated, tag = "1")]
    svids: Vec<X509Svid>,
}

#[derive(Message)]
struct X509Svid {
    #[prost(string, tag = "1")]
    spiffe_id: String,
    #[prost(bytes, tag = "2")]
    chain: Vec<u8>,
    #[prost(bytes, tag = "3")]
    key: Vec<u8>,
    #[prost(bytes, tag = "4")]
    bundle: Vec<u8>,
}

#[derive(Message)]
struct X509BundlesResponse {
    #[prost(map = "string, bytes", tag = "2")]
    bundles: HashMap<String, Vec<u8>>,
}

/// Creates the socket, in place of an old one. Its folder decides who may use it.
pub fn bind(path: &Path) -> anyhow::Result<UnixListener> {
    let bind = || {
        if path
            .symlink_metadata()
            .is_ok_and(|old| old.file_type().is_socket())
        {
            std::fs::remove_file(path)?;
        }
        let listener = UnixListener::bind(path)?;
        std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o666)).map(|()| listener)
    };
    bind().with_context(|| format!("`--workload-api`: cannot listen on `{}`", path.display()))
}

pub async fn serve(listener: UnixListener, current: Current) {
    loop {
        let Ok((socket, _)) = listener.accept().await else {
            tokio::time::sleep(std::time::Duration::from_secs(1)).await;
            continue;
        };
        let current = current.clone();
        let service = hyper::service::service_fn(move |request| {
            std::future::ready(Ok::<_, Infallible>(answer(&request, current.clone())))
        });
        tokio::spawn(async move {
            let socket = kgents_listener::serve::after_preface(socket).await?;
            let (reader, writer) = tokio::io::split(socket);
            let (repaired, sink) = tokio::io::duplex(authority::FRAME_MAX);
            let copying = tokio::spawn(authority::copy_repaired(reader, sink));
            let socket = TokioIo::new(tokio::io::join(repaired, writer));
            let server = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
            let served = server.serve_connection(socket, service).await;
            copying.abort();
            served.ok()
        });
    }
}

fn answer(request: &Request<Incoming>, mut current: Current) -> Response<Body> {
    // Required against SSRF. Source: SPIFFE Workload Endpoint, section 3.
    if request
        .headers()
        .get("workload.spiffe.io")
        .is_none_or(|value| value != "true")
    {
        return refuse(INVALID_ARGUMENT, "the header workload.spiffe.io is missing");
    }
    let encode = match request.uri().path() {
        "/SpiffeWorkloadAPI/FetchX509SVID" => svid,
        "/SpiffeWorkloadAPI/FetchX509Bundles" => bundles,
        _ => {
            return refuse(
                UNIMPLEMENTED,
                "only X.509-SVIDs and their bundle are served",
            );
        }
    };
    current.mark_changed();
    let messages = stream::unfold(current, move |mut current| async move {
        current.changed().await.ok()?;
        let message = encode(&*current.borrow_and_update().clone()?);
        let mut frame = vec![0];
        frame.put_u32(u32::try_from(message.len()).ok()?);
        frame.extend(message);
        Some((Ok(Frame::data(Bytes::from(frame))), current))
    });
    respond(messages.boxed())
}

fn svid(credentials: &Credentials) -> Vec<u8> {
    // A pod's ID is served as its certificate has it.
    let leaf = credentials
        .chain
        .first()
        .and_then(|leaf| Certificate::parse(leaf).ok());
    let svid = X509Svid {
        spiffe_id: leaf.map(|leaf| leaf.id).unwrap_or_default(),
        chain: credentials.chain.concat(),
        key: credentials.key.clone(),
        bundle: credentials.bundle.concat(),
    };
    X509SvidResponse { svids: vec![svid] }.encode_to_vec()
}

fn bundles(credentials: &Credentials) -> Vec<u8> {
    let trust_domain: Vec<&str> = credentials.certificate.id.split('/').take(3).collect();
    let bundles = [(trust_domain.join("/"), credentials.bundle.concat())].into();
    X509BundlesResponse { bundles }.encode_to_vec()
}

fn respond(frames: BoxStream<'static, Result<Frame<Bytes>, Infallible>>) -> Response<Body> {
    let mut response = Response::new(StreamBody::new(frames));
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        HeaderValue::from_static("application/grpc"),
    );
    response
}

fn refuse(status: u16, message: &'static str) -> Response<Body> {
    let mut trailers = http::HeaderMap::new();
    trailers.insert("grpc-status", status.into());
    trailers.insert("grpc-message", HeaderValue::from_static(message));
    respond(stream::iter([Ok(Frame::trailers(trailers))]).boxed())
}
