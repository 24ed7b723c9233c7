//! Calls providers in turn, relays the response, and settles the reservation.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt as _;
use kgents_a2a::reply::RETRY_AFTER_FACT;
use kgents_a2a::sse::Decoder;
use kgents_exchange::exchange::{EventStream, Interaction, Reply, ReplyBody, bug};
use kgents_types::json::clip;
use kgents_types::{Failure, FailureKind, InferenceCall, Payload};
use reqwest::Response;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::admission::Candidate;
use crate::client::Client;
use crate::provider::Provider;
use crate::request::{Bound, Request};
use crate::stored;
use crate::usage::{self, Usage};

/// The size limit of a response, or of one streamed event.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Events buffered for a slow caller before backpressure reaches the provider.
const EVENTS_MAX: usize = 64;
/// How long a failed provider is tried last: by default, and at most with `Retry-After`.
const BACKOFF: Duration = Duration::from_secs(5);
const BACKOFF_MAX: Duration = Duration::from_secs(300);

/// An admitted call.
pub(crate) struct Call {
    pub request: Request,
    pub candidates: Vec<Candidate>,
    pub bound: Bound,
}

/// Records the outcome, and gives the reply once that is durable.
pub(crate) async fn finish(
    interaction: &mut Interaction,
    result: Result<Payload, Failure>,
) -> Reply {
    let recorded = match &result {
        Ok(_) => interaction.succeed(),
        Err(failure) => interaction.fail(failure),
    };
    interaction
        .exchange()
        .answered(interaction, recorded, result)
        .await
}

impl Call {
    pub async fn run(
        self,
        client: Arc<Client>,
        mut interaction: Interaction,
        reply: oneshot::Sender<Reply>,
    ) {
        let reauthorization = interaction.reauthorization.clone();
        reauthorization.calls_model(&self.request.model);
        let connected = tokio::select! {
            connected = self.connect(&client, &mut interaction) => connected,
            revocation = reauthorization.revoked() => Err(interaction.revoke(revocation)),
        };
        let (candidate, response, deadline) = match connected {
            Ok(connected) => connected,
            Err(failure) => return drop(reply.send(finish(&mut interaction, Err(failure)).await)),
        };
        let provider = &candidate.provider;
        if !self.request.stream {
            let body = timeout_at(deadline, read(response))
                .await
                .unwrap_or_else(|_| Err(late(provider)));
            let result = body.and_then(|body| {
                let value: Value =
                    serde_json::from_slice(&body).map_err(|_| invalid("is not JSON"))?;
                self.charge(&mut interaction, candidate, usage::of(&value));
                self.record_id_owner(&mut interaction, provider, &value);
                Ok(Payload::trusted(without_key(provider, &value, body)))
            });
            return drop(reply.send(finish(&mut interaction, result).await));
        }
        let (events, mut received) = mpsc::channel(EVENTS_MAX);
        let stream = futures_util::stream::poll_fn(move |context| received.poll_recv(context));
        let _ = reply.send(Reply {
            head: interaction.head(&interaction.exchange().cluster),
            body: ReplyBody::Events(EventStream::detached(stream.boxed())),
        });
        let mut used = None;
        let relaying = self.relay(&mut interaction, (provider, response), &events, &mut used);
        let ended = tokio::select! {
            ended = timeout_at(deadline, relaying) => ended.unwrap_or_else(|_| Err(late(provider))),
            revocation = reauthorization.revoked() => Err(interaction.revoke(revocation)),
        };
        // A running total of a stream that broke off may be too low.
        let reserved = self.bound.input.saturating_add(self.bound.output);
        let is_trustworthy =
            |(input, output): &Usage| ended.is_ok() || input.saturating_add(*output) > reserved;
        self.charge(&mut interaction, candidate, used.filter(is_trustworthy));
        let last = ended.as_ref().ok().cloned().flatten();
        let ReplyBody::Once(end) = finish(&mut interaction, ended.map(|_| InferenceCall::end()))
            .await
            .body
        else {
            return;
        };
        drop(interaction);
        for event in last
            .filter(|_| end.is_ok())
            .map(Ok)
            .into_iter()
            .chain([end])
        {
            let _ = events.send(event).await;
        }
    }

    /// Connects to the first provider that accepts the request. Fails over only if the failed
    /// provider cannot have generated anything.
    async fn connect(
        &self,
        client: &Client,
        interaction: &mut Interaction,
    ) -> Result<(&Candidate, Response, Instant), Failure> {
        let mut last = bug();
        for candidate in &self.candidates {
            let provider = &candidate.provider;
            // From here on, an end without usage costs the whole reservation.
            self.charge(interaction, candidate, None);
            let (deadline, start) = (Instant::now() + provider.timeout, interaction.start_step());
            let sent = timeout_at(deadline, self.send(client, candidate, interaction))
                .await
                .map_err(|_| late(provider))?;
            interaction.end_step("provider.request", start);
            let (failure, backoff) = match sent? {
                Ok(response) => return Ok((candidate, response, deadline)),
                Err(refusal) => refusal,
            };
            self.charge(interaction, candidate, Some((0, 0)));
            let Some(backoff) = backoff else {
                return Err(failure);
            };
            tracing::warn!(
                provider = provider.name,
                reason = failure.kind.code(),
                "a provider did not take a call"
            );
            client.backoff_until.lock().insert(
                provider.name.clone(),
                Instant::now() + backoff.min(BACKOFF_MAX),
            );
            last = failure;
        }
        Err(last)
    }

    /// Returns the response, or the provider's refusal with a backoff time. After an outer error it
    /// is unknown whether the provider generated anything.
    async fn send(
        &self,
        client: &Client,
        candidate: &Candidate,
        interaction: &Interaction,
    ) -> Result<Result<Response, (Failure, Option<Duration>)>, Failure> {
        let provider = &candidate.provider;
        let name = &provider.name;
        let unreachable = |why: &str| {
            Failure::new(
                FailureKind::Unreachable,
                format!("the provider `{name}` {why}"),
            )
        };
        let (request, key) = match client.request(provider, self.request.api) {
            Ok(built) => built,
            Err(failure) => return Ok(Err((failure, Some(BACKOFF)))),
        };
        // Baggage may identify the caller, whom a provider does not see.
        let request = interaction
            .trace
            .headers()
            .filter(|(name, _)| *name != "baggage")
            .fold(request, |request, (name, value)| {
                request.header(name, value)
            })
            .header("content-type", "application/json");
        let response = match request
            .body(
                self.request
                    .body(&candidate.provider, &candidate.foreign_ids, self.bound),
            )
            .send()
            .await
        {
            Ok(response) if response.status().is_success() => return Ok(Ok(response)),
            Ok(response) => response,
            Err(error) if error.is_connect() || error.is_builder() => {
                return Ok(Err((unreachable("cannot be reached"), Some(BACKOFF))));
            }
            Err(_) => return Err(unreachable("closed the connection")),
        };
        let wait = response
            .headers()
            .get("retry-after")
            .and_then(|value| value.to_str().ok()?.parse().ok());
        let backoff = Some(wait.map_or(BACKOFF, Duration::from_secs));
        Ok(Err(match response.status().as_u16() {
            429 => (
                Failure::new(
                    FailureKind::RateLimited,
                    format!("the provider `{name}` is rate-limited"),
                )
                .fact(RETRY_AFTER_FACT, wait.unwrap_or(1).to_string()),
                backoff,
            ),
            // Its message can quote the key.
            401 | 403 => (
                unreachable("refused the mesh's key").hint("check its `key_file`"),
                backoff,
            ),
            status @ (400 | 404 | 413 | 422) => {
                let error_body: Option<Value> = read(response)
                    .await
                    .ok()
                    .and_then(|body| serde_json::from_slice(&body).ok());
                let error_body = error_body
                    .as_ref()
                    .and_then(|error_body| {
                        error_body
                            .pointer("/error/message")
                            .or_else(|| error_body.get("error"))?
                            .as_str()
                    })
                    .unwrap_or("no reason given");
                let error_body = key.filter(|key| !key.is_empty()).map_or_else(
                    || error_body.to_owned(),
                    |key| error_body.replace(&key, "***"),
                );
                (
                    Failure::new(
                        FailureKind::InvalidParams,
                        format!(
                            "the provider `{name}` answered {status}: {}",
                            clip(&error_body, 1000)
                        ),
                    ),
                    None,
                )
            }
            status => (unreachable(&format!("answered {status}")), backoff),
        }))
    }

    /// Forwards events, and reads to the end even if the caller disconnects. Returns the final
    /// event, if that must be held back until the outcome is recorded.
    async fn relay(
        &self,
        interaction: &mut Interaction,
        (provider, mut response): (&Provider, Response),
        events: &mpsc::Sender<Result<Payload, Failure>>,
        used: &mut Option<Usage>,
    ) -> Result<Option<Payload>, Failure> {
        let mut decoder = Decoder::new(BODY_BYTES_MAX);
        while let Some(bytes) = response.chunk().await.map_err(|_| invalid("broke off"))? {
            let mut arrived = Vec::new();
            decoder
                .feed(&bytes, |event| arrived.push(event.data))
                .map_err(|_| invalid("has an event that is too large"))?;
            for data in arrived {
                if data == "[DONE]" {
                    return Ok(None);
                }
                let value: Value = serde_json::from_slice(&data)
                    .map_err(|_| invalid("has an event that is not JSON"))?;
                *used = usage::of(&value).or(*used);
                self.record_id_owner(interaction, provider, &value);
                let event = InferenceCall::chunk(&without_key(provider, &value, data));
                if usage::ends_response(&value) {
                    return Ok(Some(event));
                }
                if self.request.wants_usage || !usage::is_only_usage(&value) {
                    let _ = events.send(Ok(event)).await;
                }
            }
        }
        Err(invalid("broke off"))
    }

    /// Records the caller as the owner of the ids in a response, before the caller sees them.
    fn record_id_owner(&self, interaction: &mut Interaction, provider: &Provider, value: &Value) {
        for id in stored::issued(self.request.api, value) {
            let owner = interaction
                .who
                .as_ref()
                .and_then(|who| stored::owner(who, provider, id));
            if let Some(owner) = owner {
                interaction.own_state(owner);
            }
        }
    }

    /// Sets the amount to charge: the reported usage, or else the reserved upper bound.
    fn charge(&self, interaction: &mut Interaction, candidate: &Candidate, usage: Option<Usage>) {
        let (input, output) = usage.unwrap_or((self.bound.input, self.bound.output));
        interaction.used(input.saturating_add(output));
        interaction.processing.sent = true;
        if let Some(call) = &mut interaction.processing.inference {
            call.provider = Some(candidate.provider.name.clone());
            (call.input_tokens, call.output_tokens) = usage.unzip();
            call.cost_micros = candidate.price.map(|price| match usage {
                // A refused call has no fee.
                Some((0, 0)) => 0,
                _ => price.micros(input, output),
            });
        }
    }
}

/// An error that comes after the status 200 can quote the key. Other output stays as it is, since a
/// placeholder key may be an ordinary word.
fn without_key(provider: &Provider, value: &Value, body: Bytes) -> Bytes {
    let has = |pointer| value.pointer(pointer).is_some_and(|error| !error.is_null());
    let is_error = has("/error")
        || has("/response/error")
        || value.get("type").is_some_and(|kind| kind == "error");
    match is_error
        .then(|| provider.key().ok().flatten())
        .flatten()
        .filter(|key| !key.is_empty())
    {
        Some(key) => String::from_utf8_lossy(&body).replace(&key, "***").into(),
        None => body,
    }
}

/// A whole body, within the limit.
pub(crate) async fn read(mut response: Response) -> Result<Bytes, Failure> {
    let mut body = Vec::new();
    while let Some(bytes) = response.chunk().await.map_err(|_| invalid("broke off"))? {
        body.extend_from_slice(&bytes);
        if body.len() > BODY_BYTES_MAX {
            return Err(invalid("is larger than 64 MiB"));
        }
    }
    Ok(body.into())
}

fn invalid(why: &str) -> Failure {
    Failure::new(
        FailureKind::InvalidAgentResponse,
        format!("the provider's response {why}"),
    )
}

fn late(provider: &Provider) -> Failure {
    Failure::new(
        FailureKind::TimedOut,
        format!(
            "the provider `{}` took longer than {} s",
            provider.name,
            provider.timeout.as_secs()
        ),
    )
    .hint("raise its `timeout` in mesh.yaml")
}
