//! The Spin HTTP handler, and the four decider imports.
//!
//! Every dependency of a Spin component takes a linear memory in each request, even one that is
//! never called. So a component imports only the deciders that it serves: the linker drops the rest.

use std::pin::pin;

use futures_util::StreamExt as _;
use kgents_decide_wire::{Answer, BODY_BYTES_MAX, Body};
use spin_sdk::http::{
    Headers, IncomingRequest, Method, OutgoingBody, OutgoingResponse, ResponseOutparam,
};

use crate::ask::{Judged, Loaded};
use crate::bindings::kgents::health::{judging, outcomes};
use crate::bindings::kgents::pheromone::sensing;
use crate::bindings::kgents::policy::authorization::{self, PolicySet};
use crate::bindings::kgents::router::{contextual, routing};
use crate::deciders::{Decider, Deciders};
use crate::handle::{handle, has_body};

/// Exports the Spin handler for the named deciders, as in `export_handler!(Router | Policy)`.
#[macro_export]
macro_rules! export_handler {
    ($($decider:ident)|+) => {
        use spin_sdk::http::{IncomingRequest, ResponseOutparam};

        #[spin_sdk::http_component]
        async fn answer(request: IncomingRequest, out: ResponseOutparam) {
            let serves = |decider| matches!(decider, $($crate::deciders::Decider::$decider)|+);
            $crate::component::answer(request, out, serves).await;
        }
    };
}

/// Answers one request. A decider for which `serves` is false is not found.
pub async fn answer(
    request: IncomingRequest,
    out: ResponseOutparam,
    serves: impl Fn(Decider) -> bool,
) {
    let method = request.method();
    let method = name(&method).to_owned();
    let target = request.path_with_query().unwrap_or_default();
    let mut bytes = Vec::new();
    let read = if has_body(&method, &target) {
        read(request, &mut bytes).await
    } else {
        Ok(())
    };
    let body = match read {
        Ok(()) => Body::Whole(&bytes),
        Err(body) => body,
    };
    send(&handle(&method, &target, body, &Composed { serves }), out);
}

fn name(method: &Method) -> &str {
    match method {
        Method::Get => "GET",
        Method::Post => "POST",
        Method::Put => "PUT",
        Method::Delete => "DELETE",
        Method::Patch => "PATCH",
        Method::Head => "HEAD",
        Method::Options => "OPTIONS",
        Method::Connect => "CONNECT",
        Method::Trace => "TRACE",
        Method::Other(other) => other,
    }
}

/// Reads the request body, up to the size limit.
async fn read(request: IncomingRequest, bytes: &mut Vec<u8>) -> Result<(), Body<'static>> {
    let mut chunks = pin!(request.into_body_stream());
    while let Some(chunk) = chunks.next().await {
        bytes.extend(chunk.map_err(|_| Body::Broken)?);
        if bytes.len() > BODY_BYTES_MAX {
            return Err(Body::TooLarge);
        }
    }
    Ok(())
}

/// Sends a response. Spin writes the head at once and never sets TCP_NODELAY, so a body written
/// later waits 40 ms for the caller's delayed ACK. To avoid that, a body that fits into the host's
/// buffer is written and finished before the head is released.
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
    let headers = Headers::from_list(&headers).unwrap_or_else(|_| Headers::new());
    let response = OutgoingResponse::new(headers);
    // Cannot fail: all our status codes are valid.
    let _ = response.set_status_code(answer.status);
    let Ok(body) = response.body() else {
        return;
    };
    let Ok(stream) = body.write() else {
        return;
    };
    let capacity = stream.check_write().unwrap_or(0);
    if answer.body.len() as u64 <= capacity {
        let written = stream.write(&answer.body);
        drop(stream);
        if written.is_ok() {
            let _ = OutgoingBody::finish(body, None);
        }
        out.set(response);
        return;
    }
    out.set(response);
    let mut rest = answer.body.as_slice();
    while !rest.is_empty() {
        let Ok(capacity) = stream.check_write() else {
            return; // The caller disconnected.
        };
        let (now, later) = rest.split_at(rest.len().min(usize::try_from(capacity).unwrap_or(0)));
        if now.is_empty() {
            stream.subscribe().block();
        } else if stream.write(now).is_err() {
            return;
        }
        rest = later;
    }
    drop(stream);
    let _ = OutgoingBody::finish(body, None);
}

/// The decider components that Spin links to the imports.
struct Composed<F> {
    serves: F,
}

impl<F: Fn(Decider) -> bool> Deciders for Composed<F> {
    fn serves(&self, decider: Decider) -> bool {
        (self.serves)(decider)
    }

    fn digest(&self, decider: &str) -> Option<String> {
        let digest = std::env::var(format!("KGENTS_DIGEST_{}", decider.to_uppercase()));
        digest.ok().filter(|digest| !digest.is_empty())
    }

    fn decide(&self, question: &routing::Question, evidence: &routing::Evidence) -> routing::Step {
        routing::decide(question, evidence)
    }

    fn decide_in_context(
        &self,
        question: &routing::Question,
        evidence: &routing::Evidence,
        context: &contextual::Context,
    ) -> contextual::Outcome {
        contextual::decide_in_context(question, evidence, context)
    }

    fn load(
        &self,
        sources: &[authorization::Source],
    ) -> Result<Loaded, Vec<authorization::Problem>> {
        let set = PolicySet::load(sources)?;
        Ok(Loaded { ids: set.ids() })
    }

    fn evaluate(
        &self,
        sources: &[authorization::Source],
        subject: &authorization::Subject,
        queries: &[authorization::Query],
    ) -> Result<Judged, Vec<authorization::Problem>> {
        let set = PolicySet::load(sources)?;
        Ok(Judged {
            ids: set.ids(),
            verdicts: set.evaluate(subject, queries),
        })
    }

    fn schema(&self) -> String {
        authorization::schema()
    }

    fn accept(
        &self,
        draft: &sensing::Draft,
        own_kinds: &[String],
        now_ms: u64,
    ) -> Result<sensing::Pheromone, Vec<sensing::Problem>> {
        sensing::accept(draft, own_kinds, now_ms)
    }

    fn intensity(&self, pheromone: &sensing::Pheromone, now_ms: u64) -> f64 {
        sensing::intensity(pheromone, now_ms)
    }

    fn sense(
        &self,
        pheromones: &[sensing::Pheromone],
        filter: &sensing::Filter,
        now_ms: u64,
    ) -> Vec<sensing::Sensed> {
        sensing::sense(pheromones, filter, now_ms)
    }

    fn judge(
        &self,
        probes: &[judging::Probe],
        limits: judging::Limits,
        now_ms: u64,
    ) -> judging::Verdict {
        judging::judge(probes, limits, now_ms)
    }

    fn assess(
        &self,
        probed: &judging::Verdict,
        probes: &[judging::Probe],
        callers: &[Vec<outcomes::Call>],
        now_ms: u64,
    ) -> outcomes::Assessment {
        outcomes::assess(probed, probes, callers, now_ms)
    }
}
