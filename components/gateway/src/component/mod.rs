//! The Spin HTTP handler (WASI 0.2). It only does I/O; `kgents-codecs` makes the decisions.
//!
//! Reading order: this file, `incoming` (the request), `nucleus` (the call), `outgoing` (the
//! response), `proxy` (MCP and the console), `wait` (WASI streams and timers), `erase` (clears the
//! memory for the next request).
//!
//! Nothing here panics: a panic would be a trap, and the caller would get an empty 500.
//! `/healthz` shows that the component runs; `/readyz` fetches the mesh's card from the
//! nucleus, which verifies the address, the network and the token.

// The macro `http_component` handles an error that cannot occur for this type of request.
#![allow(unreachable_code)]

mod erase;
mod incoming;
mod nucleus;
mod outgoing;
mod proxy;
mod wait;

use std::io::Write as _;
use std::sync::OnceLock;

use http::{Method, StatusCode};
use spin_sdk::http::{IncomingRequest, ResponseOutparam};

use self::incoming::Head;
use self::nucleus::Answer;
use self::outgoing::Events;
use crate::setup::Setup;
use kgents_codecs::exchange_reader::Step;
use kgents_codecs::exchange_wire::{ExchangeRequest, WireError};
use kgents_codecs::ingress::{self, NucleusError, UnaryReply};
use kgents_codecs::path::accepts;
use kgents_codecs::reply::ReplyShape;
use kgents_types::{Call, Failure, Operation, Payload, ReplyHead, Target};

/// The base URL in cards if the request has no host.
const DEFAULT_BASE_URL: &str = "http://localhost";
/// The nucleus's routes for sidecars. They need mutual TLS, which a gateway cannot pass on.
const SIDECAR_PREFIX: &str = "/v1/sidecar/";

#[spin_sdk::http_component]
fn handle(request: IncomingRequest, out: ResponseOutparam) {
    run(request, out);
    erase::stack();
}

/// Not inlined, so that the request's data is only in frames that [`erase::stack`] clears.
#[inline(never)]
fn run(request: IncomingRequest, out: ResponseOutparam) {
    spin_executor::run(respond(request, out));
}

async fn respond(request: IncomingRequest, out: ResponseOutparam) {
    let head = Head::of(&request);
    if head.path() == ingress::HEALTH_PATH {
        return outgoing::plain(out, StatusCode::OK, "ok\n").await;
    }
    if head.path().starts_with(SIDECAR_PREFIX) {
        let text = "this is a gateway; a sidecar needs the address of the nucleus\n";
        return outgoing::plain(out, StatusCode::NOT_FOUND, text).await;
    }
    match setup() {
        Ok(setup) if head.path() == ingress::READY_PATH => ready(setup, &head, request, out).await,
        Ok(setup) if head.is_passed() => proxy::pass(setup, &head, request, out).await,
        Ok(setup) => serve(setup, &head, request, out).await,
        Err(fault) => {
            log(&fault);
            let failure = fault.failure(0);
            let shape = match accepts(&head.method, head.path()) {
                Ok(route) => route.reply(),
                Err(refusal) => refusal.reply,
            };
            outgoing::whole(out, &ReplyHead::default(), shape.unary(Err(&failure))).await;
        }
    }
}

/// Returns the variables, which an instance reads once.
fn setup() -> Result<&'static Setup, NucleusError> {
    static SETUP: OnceLock<Setup> = OnceLock::new();
    if let Some(setup) = SETUP.get() {
        return Ok(setup);
    }
    let setup = Setup::read(variable)?;
    Ok(SETUP.get_or_init(|| setup))
}

fn variable(name: &'static str) -> Result<Option<String>, spin_sdk::variables::Error> {
    use spin_sdk::variables::{Error, get};
    match get(name) {
        Ok(value) => Ok(Some(value)),
        Err(Error::Undefined(_)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Serves the readiness probe: fetches the mesh's card, and then the nucleus's own readiness.
async fn ready(setup: &Setup, head: &Head, probe: IncomingRequest, out: ResponseOutparam) {
    let call = Call {
        target: Target::Mesh,
        operation: Operation::Card,
        tenant: None,
        traceparent: None,
        propagated: Vec::new(),
        extensions: None,
        headers: Vec::new(),
    };
    let request = ExchangeRequest::new(None, head.base_url(setup, DEFAULT_BASE_URL), call);
    match card(setup, head, request).await {
        Ok(_) if head.method == Method::GET => proxy::pass(setup, head, probe, out).await,
        Ok(_) => outgoing::plain(out, StatusCode::OK, "ready\n").await,
        Err(failure) => {
            let hint = failure.hint.unwrap_or_default();
            let text = format!("{}\n{hint}\n", failure.message);
            outgoing::plain(out, StatusCode::SERVICE_UNAVAILABLE, &text).await;
        }
    }
}

async fn card(setup: &Setup, head: &Head, request: ExchangeRequest) -> Result<Payload, Failure> {
    match nucleus::ask(setup, head, request).await {
        Ok((_, Step::Answer(_, result))) => result,
        Ok(_) => Err(log_failure(
            setup,
            &NucleusError::BadResponse(WireError::OutOfOrder),
        )),
        Err(fault) => Err(log_failure(setup, &fault)),
    }
}

/// Answers one request.
async fn serve(setup: &Setup, head: &Head, request: IncomingRequest, out: ResponseOutparam) {
    let path = head.borrow().path;
    let token = ingress::token(&head.headers, path);
    let max = ingress::body_bytes(ingress::path_bytes(setup.body_max, path), token.is_some());
    let decoding = ingress::read_request(head.borrow(), || max, |max| incoming::body(request, max));
    let (call, shape) = decoding.await;
    let call = match call {
        Ok(call) => call,
        Err(failure) => {
            // An unauthenticated caller learns nothing about why its request was invalid.
            let failure = match token {
                None if !ingress::names_right_path(&failure) => ingress::no_identity(),
                _ => failure,
            };
            return once(out, &ReplyHead::default(), &shape, Err(failure)).await;
        }
    };
    let exchange = ExchangeRequest::new(token, head.base_url(setup, DEFAULT_BASE_URL), call);
    match nucleus::ask(setup, head, exchange).await {
        Ok((_, Step::Answer(head, result))) => once(out, &head, &shape, result).await,
        Ok((answer, Step::Begin(head))) => forward_events(setup, out, &head, &shape, answer).await,
        Ok(_) => {
            let failure = log_failure(setup, &NucleusError::BadResponse(WireError::OutOfOrder));
            once(out, &ReplyHead::default(), &shape, Err(failure)).await;
        }
        Err(fault) => {
            let failure = log_failure(setup, &fault);
            once(out, &ReplyHead::default(), &shape, Err(failure)).await;
        }
    }
}

async fn once(
    out: ResponseOutparam,
    head: &ReplyHead,
    shape: &ReplyShape,
    result: Result<Payload, Failure>,
) {
    match shape.once(result.as_ref()) {
        UnaryReply::Whole(encoded) => outgoing::whole(out, head, encoded).await,
        UnaryReply::Event(event) => outgoing::one_event(out, head, &event).await,
    }
}

/// Forwards events until the stream ends or the caller disconnects.
async fn forward_events(
    setup: &Setup,
    out: ResponseOutparam,
    head: &ReplyHead,
    shape: &ReplyShape,
    mut answer: Answer,
) {
    let Some(mut events) = Events::begin(out, head) else {
        return;
    };
    // Without the event, the caller could not ask `kgents why` about a stream that a crash cut off.
    let error_event = |fault: &NucleusError| {
        let failure = log_failure(setup, fault).in_call(&head.event, head.agent.as_deref());
        shape.event(Err(&failure))
    };
    loop {
        let sent = match answer.step().await {
            Ok(Step::Event(event)) => events.send(&shape.event(event.as_ref())).await,
            Ok(Step::Heartbeat) => events.send(&shape.heartbeat()).await,
            Ok(Step::End) => return events.finish(),
            Ok(Step::Begin(_) | Step::Answer(..)) => {
                let fault = NucleusError::BadResponse(WireError::OutOfOrder);
                return events.fail(&error_event(&fault)).await;
            }
            Err(fault) => return events.fail(&error_event(&fault)).await,
        };
        // Dropping the response tells the nucleus that the caller is gone.
        if sent.is_err() {
            return;
        }
    }
}

/// Logs an error, and returns the failure for the caller.
fn log_failure(setup: &Setup, fault: &NucleusError) -> Failure {
    log(fault);
    fault.failure(setup.body_max)
}

/// Writes one log line. Unlike `eprintln!`, it cannot panic.
fn log(fault: &NucleusError) {
    let _ = writeln!(std::io::stderr(), "gateway: {fault}");
}
