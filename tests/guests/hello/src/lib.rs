//! A minimal Spin HTTP component that responds `hello`, to measure per-request overhead.

#![cfg(target_family = "wasm")]

use wasi::exports::http::incoming_handler::Guest;
use wasi::http::types::{
    Fields, IncomingRequest, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

/// The response body.
const ANSWER: &[u8] = b"hello\n";

struct Hello;

wasi::http::proxy::export!(Hello);

impl Guest for Hello {
    fn handle(_: IncomingRequest, out: ResponseOutparam) {
        let headers = Fields::new();
        // Cannot fail: the header names are valid and the value is short.
        let _ = headers.set(&"content-type".to_owned(), &[b"text/plain".to_vec()]);
        let response = OutgoingResponse::new(headers);
        if let Ok(body) = response.body() {
            if let Ok(stream) = body.write()
                && stream.check_write().is_ok()
            {
                let _ = stream.write(ANSWER);
            }
            // Finish the body first, so that the response is sent in one write.
            let _ = OutgoingBody::finish(body, None);
        }
        ResponseOutparam::set(out, Ok(response));
    }
}
