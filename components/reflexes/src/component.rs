//! The Spin HTTP handler.

use kgents_decide_wire::{Answer, BODY_BYTES_MAX, Body, Refusal};
use wasip2::cli::environment::get_environment;
use wasip2::http::types::{
    Fields, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};
use wasip2::io::streams::StreamError;

use crate::handle::{Names, handle, has_body};

/// The environment variable with the name of this component's reflex.
const NAME: &str = "REFLEX";
/// The environment variable with the manifests of the application's reflexes, as a JSON array.
const LIST: &str = "REFLEXES";

/// Chunk size for reading a request body, in bytes.
const PIECE_BYTES: u64 = 64 * 1024;

/// Exports the Spin handler. The argument runs the reflex on a request's body.
#[macro_export]
macro_rules! export_handler {
    ($run:expr) => {
        use wasip2::http::types::{IncomingRequest, ResponseOutparam};

        struct Handler;

        wasip2::http::proxy::export!(Handler);

        impl wasip2::exports::http::incoming_handler::Guest for Handler {
            fn handle(request: IncomingRequest, out: ResponseOutparam) {
                $crate::component::answer(&request, out, $run);
            }
        }
    };
}

/// Answers one request.
pub fn answer(
    request: &IncomingRequest,
    out: ResponseOutparam,
    run: impl FnOnce(Body<'_>) -> Result<Vec<u8>, Refusal>,
) {
    let method = match request.method() {
        Method::Get => "GET",
        Method::Head => "HEAD",
        Method::Post => "POST",
        _ => "another",
    };
    let target = request.path_with_query().unwrap_or_default();
    let mut bytes = Vec::new();
    let read = if has_body(method, &target) {
        read(request, &mut bytes)
    } else {
        Ok(())
    };
    let body = match read {
        Ok(()) => Body::Whole(&bytes),
        Err(body) => body,
    };
    let environment = get_environment();
    let variable = |wanted: &str| {
        let found = environment.iter().find(|(name, _)| name == wanted);
        found.map(|(_, value)| value.as_str())
    };
    let names = Names {
        own: variable(NAME),
        list: variable(LIST),
    };
    send(&handle(method, &target, names, || run(body)), out);
}

/// Reads the request body, and fails once it exceeds the size limit.
fn read(request: &IncomingRequest, bytes: &mut Vec<u8>) -> Result<(), Body<'static>> {
    let body = request.consume().map_err(|()| Body::Broken)?;
    let stream = body.stream().map_err(|()| Body::Broken)?;
    loop {
        match stream.blocking_read(PIECE_BYTES) {
            Ok(piece) => bytes.extend(piece),
            Err(StreamError::Closed) => return Ok(()),
            Err(StreamError::LastOperationFailed(_)) => return Err(Body::Broken),
        }
        if bytes.len() > BODY_BYTES_MAX {
            return Err(Body::TooLarge);
        }
    }
}

/// Sends the response. Spin writes the headers immediately and never sets TCP_NODELAY, so a body
/// written later waits 40 ms for the caller's delayed ACK. To avoid that, this first buffers as
/// much of the body as the host accepts, which is normally all of it.
fn send(answer: &Answer, out: ResponseOutparam) {
    let mut headers = vec![
        ("content-type".to_owned(), b"application/json".to_vec()),
        (
            "content-length".to_owned(),
            answer.body.len().to_string().into_bytes(),
        ),
    ];
    if let Some(allow) = answer.allow {
        headers.push(("allow".to_owned(), allow.as_bytes().to_vec()));
    }
    let response =
        OutgoingResponse::new(Fields::from_list(&headers).unwrap_or_else(|_| Fields::new()));
    // This fails only for an invalid status code, which the handler never produces.
    let _ = response.set_status_code(answer.status);
    let Ok(body) = response.body() else { return };
    let Ok(stream) = body.write() else { return };
    let room = usize::try_from(stream.check_write().unwrap_or(0)).unwrap_or(usize::MAX);
    let (first, rest) = answer.body.split_at(answer.body.len().min(room));
    if stream.write(first).is_err() {
        return;
    }
    if rest.is_empty() {
        drop(stream);
        let _ = OutgoingBody::finish(body, None);
        ResponseOutparam::set(out, Ok(response));
        return;
    }
    ResponseOutparam::set(out, Ok(response));
    for piece in rest.chunks(4096) {
        if stream.blocking_write_and_flush(piece).is_err() {
            return; // the caller has gone
        }
    }
    drop(stream);
    let _ = OutgoingBody::finish(body, None);
}
