//! The Spin HTTP handler. All reflexes of a world are behind one import, which dispatches to the
//! reflex whose index [`called`] returns.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use kgents_decide_wire::{Answer, BODY_BYTES_MAX, Body};
use wasip2::cli::environment::get_environment;
use wasip2::http::types::{
    Fields, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};
use wasip2::io::streams::StreamError;

use crate::ask::{AskAboutCall, Entry, Fault, Reaction, Stimulus, call};
use crate::bindings::kgents::reflex::react;
use crate::handle::{List, Reflexes, handle, has_body};

/// Environment variable with the reflex manifests as JSON, in import order.
const LIST: &str = "REFLEXES";

/// Chunk size for reading a request body, in bytes.
const PIECE_BYTES: u64 = 64 * 1024;

/// Index of the reflex being called.
static CALLED: AtomicU32 = AtomicU32::new(0);

/// Returns the index of the reflex to dispatch to. Invoked during `react` and `inspect`.
#[unsafe(no_mangle)]
extern "C" fn called() -> u32 {
    CALLED.load(Relaxed)
}

struct Handler;

wasip2::http::proxy::export!(Handler);

impl wasip2::exports::http::incoming_handler::Guest for Handler {
    fn handle(request: IncomingRequest, out: ResponseOutparam) {
        let method = request.method();
        let method = match &method {
            Method::Get => "GET",
            Method::Head => "HEAD",
            Method::Post => "POST",
            _ => "another",
        };
        let target = request.path_with_query().unwrap_or_default();
        let mut bytes = Vec::new();
        let read = if has_body(method, &target) {
            read(&request, &mut bytes)
        } else {
            Ok(())
        };
        let body = match read {
            Ok(()) => Body::Whole(&bytes),
            Err(body) => body,
        };
        send(&handle(method, &target, body, &Composed), out);
    }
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

/// The reflexes that Spin linked to this component's imports.
struct Composed;

impl Reflexes for Composed {
    fn list(&self) -> &List {
        static KNOWN: OnceLock<List> = OnceLock::new();
        KNOWN.get_or_init(|| {
            let mut variables = get_environment().into_iter();
            let list = variables.find(|(name, _)| name == LIST);
            List::read(list.map_or_else(String::new, |(_, list)| list))
        })
    }

    fn react(
        &self,
        place: usize,
        stimulus: &Stimulus,
        memory: &[Entry],
    ) -> Result<Reaction, Fault> {
        CALLED.store(u32::try_from(place).unwrap_or(u32::MAX), Relaxed);
        react::react(stimulus, memory)
    }

    fn inspect(&self, place: usize, ask: &AskAboutCall) -> Result<call::Reaction, call::Fault> {
        CALLED.store(u32::try_from(place).unwrap_or(u32::MAX), Relaxed);
        call::inspect(&ask.call, &ask.memory)
    }
}
