//! Ends forwarded MCP notification streams when a replica drains. They never end by themselves, and
//! their clients open them again.

use std::future::ready;

use futures_util::StreamExt as _;
use http::{Method, Request};
use http_body_util::{BodyStream, Either, StreamBody};
use hyper::body::Incoming;
use tokio::sync::watch;

use super::Shared;
use crate::http_handler::Body;

pub fn is_endless<B>(request: &Request<B>) -> bool {
    let headers = request.headers();
    match *request.method() {
        // With an event's id, the request resumes a response.
        Method::GET => {
            headers.contains_key(kgents_mcp::legacy::SESSION)
                && !headers.contains_key("last-event-id")
        }
        _ => headers
            .get("mcp-method")
            .is_some_and(|it| it == kgents_mcp::modern::LISTEN),
    }
}

pub(super) fn until_drain(body: Incoming, mut shared: watch::Receiver<Shared>) -> Body {
    let draining = async move { drop(shared.wait_for(|it| it.is_draining).await) };
    let frames = BodyStream::new(body).scan((), |(), frame| ready(frame.ok().map(Ok)));
    Either::Right(StreamBody::new(frames.take_until(draining).boxed()))
}
