//! Calls one provider, and relays its response.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kgents_a2a::sse::{self, Decoder};
use kgents_exchange::Interaction;
use kgents_ports::ownership::{StoredState, TaskOwner};
use kgents_types::{FailureKind, InferenceCall, Payload, ProviderError};
use kgents_upstream::balancer::{InFlight, Verdict};
use reqwest::Response;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

use crate::body::Additions;
use crate::caller::Caller;
use crate::candidates::Candidate;
use crate::client::{self, BODY_BYTES_MAX, BodyError, Client};
use crate::fault::{self, Fault};
use crate::meter::{Event, Meter};
use crate::request::Request;
use crate::stored::{self, Issued};

/// How often a request is sent again because the provider refused what the mesh added.
const ADDITION_RETRIES_MAX: usize = 8;
/// The most events before the first token that are held back for a failover.
const HELD_EVENTS_MAX: usize = 256;
/// How long a stream's head is held back, so that a failover at once can replace it.
const HEAD_DELAY: Duration = Duration::from_millis(500);

/// A call of one provider.
pub(crate) struct Attempt<'a> {
    pub request: &'a Request,
    /// The model or alias that the caller asked for.
    pub name: &'a str,
    pub candidate: &'a Candidate,
    pub additions: Additions,
    pub in_flight: InFlight,
    /// Whether another provider could take over. Events are then held back until the first token.
    pub has_successor: bool,
    pub progress: Progress,
}

/// What an attempt has received so far.
#[derive(Default)]
pub(crate) struct Progress {
    pub meter: Meter,
    /// The ids of stored state that the provider issued.
    pub issued: BTreeMap<String, Issued>,
    /// Whether the caller has received an event.
    pub is_committed: bool,
    /// Whether the response was too large to read, although the provider generated it.
    pub is_oversized: bool,
    pub first_token: Option<Instant>,
    /// When the request was sent or the last event arrived.
    pub last_activity: Option<Instant>,
    held: Vec<Payload>,
    key: Option<String>,
}

impl Attempt<'_> {
    /// Returns the response body, or the last event of a stream.
    pub async fn run(
        &mut self,
        client: &Client,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<Payload, Fault> {
        let provider = &self.candidate.target.provider;
        let first_token = provider
            .first_token_timeout
            .filter(|_| self.request.call.stream);
        let first_token_deadline = Instant::now() + first_token.unwrap_or(provider.timeout * 2);
        let late_token = || {
            Fault::late(
                &provider.name,
                first_token.unwrap_or_default(),
                "first_token_timeout",
            )
        };
        let running = async {
            let sending = timeout_at(first_token_deadline, self.send(client, interaction));
            let response = sending.await.map_err(|_| late_token())??;
            if !self.request.call.stream {
                return self.read(response, interaction).await;
            }
            self.relay(response, first_token_deadline, interaction, caller)
                .await?
                .ok_or_else(late_token)
        };
        let result = timeout(provider.timeout, running).await;
        result.unwrap_or_else(|_| Err(Fault::late(&provider.name, provider.timeout, "timeout")))
    }

    /// Sends the events that were held back for a failover, through the response steps and reflexes.
    pub async fn commit(
        &mut self,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<(), Fault> {
        self.progress.is_committed |= !self.progress.held.is_empty();
        caller.begin_stream(interaction);
        for event in std::mem::take(&mut self.progress.held) {
            let event = interaction
                .run_response_steps(event)
                .map_err(Fault::refused)?;
            if !interaction.has_response_rules() {
                caller.send(event).await;
                continue;
            }
            let released = interaction
                .push_to_response_rules(event)
                .map_err(Fault::refused)?;
            if released.is_empty() {
                caller.keep_alive();
            }
            for event in released {
                caller.send(event).await;
            }
        }
        Ok(())
    }

    /// Records the caller as the owner of an id. `tokens` is what a reference to it adds.
    pub fn own(&self, interaction: &mut Interaction, id: &str, tokens: Option<u64>) {
        let (provider, who) = (
            &self.candidate.target.provider,
            interaction.context().who.as_ref(),
        );
        if let Some(owner) = who.and_then(|who| stored::owner(who, provider, id)) {
            let stored = Some(Box::new(StoredState {
                model: self.name.to_owned(),
                tokens,
            }));
            interaction.record_state_owner(TaskOwner { stored, ..owner });
        }
    }

    /// Sends the request until the provider accepts it, or refuses the caller's own part of it.
    async fn send(
        &mut self,
        client: &Client,
        interaction: &mut Interaction,
    ) -> Result<Response, Fault> {
        let mut retries = 0;
        loop {
            let start = interaction.context().start_step();
            let response = self.send_once(client, interaction).await?;
            interaction.context().end_step("provider.request", start);
            let key = self.progress.key.as_deref();
            let mut headers = fault::passed_headers(response.headers(), key);
            self.additions
                .add_notes(&self.candidate.target, &mut headers);
            interaction.set_reply_headers(headers);
            let (status, retry_after) = (response.status(), fault::retry_after(response.headers()));
            if status.is_success() {
                return Ok(response);
            }
            let body = client::read(response).await.unwrap_or_default();
            let body = fault::mask(&String::from_utf8_lossy(&body), key);
            let may_retry = matches!(status.as_u16(), 400 | 422) && retries < ADDITION_RETRIES_MAX;
            match self
                .additions
                .after_refusal(self.request, &body)
                .or_else(|| {
                    let retry = self.additions.after_invalid_signature(self.request, &body);
                    retry.filter(|_| interaction.has_response_rules())
                })
                .filter(|_| may_retry)
            {
                Some(additions) => (self.additions, retries) = (additions, retries + 1),
                None => {
                    let error = ProviderError {
                        status: status.as_u16(),
                        body,
                    };
                    return Err(Fault::of(
                        &self.candidate.target.provider.name,
                        error,
                        retry_after,
                    ));
                }
            }
        }
    }

    async fn send_once(
        &mut self,
        client: &Client,
        interaction: &Interaction,
    ) -> Result<Response, Fault> {
        let (target, call) = (&self.candidate.target, &self.request.call);
        let stored = self
            .request
            .references
            .first()
            .filter(|_| call.api.is_stored_response());
        let name = stored.map_or(&target.model, |response| &response.id);
        let (mut request, key) =
            client
                .request(&target.provider, call, name)
                .map_err(|failure| Fault {
                    failure,
                    verdict: Verdict::Undelivered,
                    may_fail_over: true,
                })?;
        // Baggage may identify the caller, who must stay hidden from the provider.
        for (name, value) in interaction
            .context()
            .trace
            .headers()
            .filter(|(name, _)| *name != "baggage")
        {
            request = request.header(name, value);
        }
        if stored.is_none() {
            let body = self.additions.body(self.request, self.candidate);
            request = request
                .header("content-type", "application/json")
                .body(body);
        }
        (self.progress.key, self.progress.last_activity) = (key, Some(Instant::now()));
        request.send().await.map_err(|error| {
            let why = if error.is_connect() {
                "cannot be reached"
            } else {
                "closed the connection"
            };
            Fault::down(FailureKind::Unreachable, &target.provider.name, why)
        })
    }

    /// Reads a response that is one JSON document.
    async fn read(
        &mut self,
        response: Response,
        interaction: &mut Interaction,
    ) -> Result<Payload, Fault> {
        let body = client::read(response).await.map_err(|error| match error {
            BodyError::Broken => self.invalid("broke off its response"),
            BodyError::TooLarge => {
                self.progress.is_oversized = true;
                Fault {
                    may_fail_over: false,
                    verdict: Verdict::Answered,
                    ..self.invalid("sent more than 64 MiB")
                }
            }
        })?;
        if !self.request.is_charged() {
            let body = if body.is_empty() {
                Ok(Payload::EMPTY)
            } else {
                Payload::parse(body)
            };
            return body.map_err(|_| self.invalid("sent a response that is not JSON"));
        }
        self.observe(
            &sse::Event {
                is_error: false,
                data: body.clone(),
            },
            interaction,
        )?;
        Ok(Payload::trusted(body))
    }

    /// Forwards events. Returns the last one, which must wait until the outcome is recorded; `None`
    /// if the first token is late.
    async fn relay(
        &mut self,
        mut response: Response,
        first_token_deadline: Instant,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<Option<Payload>, Fault> {
        let content_type = response.headers().get("content-type");
        // A server that does not stream still generates an answer.
        if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
            let whole = self.read(response, interaction).await?;
            caller.begin_stream(interaction);
            return Ok(Some(InferenceCall::chunk(whole.as_bytes())));
        }
        caller.keep_alive();
        if !self.has_successor {
            caller.begin_stream(interaction);
        }
        let mut decoder = Decoder::new(BODY_BYTES_MAX);
        let mut head_deadline = Instant::now() + HEAD_DELAY;
        loop {
            let chunk = if self.progress.meter.has_output {
                response.chunk().await
            } else {
                match timeout_at(first_token_deadline.min(head_deadline), response.chunk()).await {
                    Ok(chunk) => chunk,
                    Err(_) if first_token_deadline <= head_deadline => return Ok(None),
                    Err(_) => {
                        caller.begin_stream(interaction);
                        head_deadline = first_token_deadline;
                        continue;
                    }
                }
            };
            // A last event may lack its empty line.
            let (bytes, is_end) = chunk
                .ok()
                .flatten()
                .map_or((Bytes::from_static(b"\n\n"), true), |bytes| (bytes, false));
            let (mut arrived, keep_alives) = (Vec::new(), decoder.keep_alives());
            let fed = decoder.feed(&bytes, |event| arrived.push(event));
            fed.map_err(|_| self.invalid("sent an event of more than 64 MiB"))?;
            arrived.retain(|event| {
                !is_end || event.data == "[DONE]" || Payload::parse(event.data.clone()).is_ok()
            });
            for event in arrived {
                if let Some(last) = self.forward(&event, interaction, caller).await? {
                    self.commit(interaction, caller).await?;
                    return Ok(Some(last));
                }
            }
            caller.expect_usage(self.progress.meter.expects_usage);
            if decoder.keep_alives() > keep_alives || !self.progress.held.is_empty() {
                caller.keep_alive();
            }
            if is_end {
                let last = self.progress.meter.is_finished.then(InferenceCall::end);
                return last
                    .map(Some)
                    .ok_or_else(|| self.invalid("broke off its response"));
            }
        }
    }

    /// Forwards or holds one event, or returns it if it is the last.
    async fn forward(
        &mut self,
        event: &sse::Event,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<Option<Payload>, Fault> {
        if event.data.trim_ascii() == b"[DONE]" {
            return Ok(Some(InferenceCall::end()));
        }
        let (kind, value) = self.observe(event, interaction)?;
        // The caller does not get the usage that only the mesh asked for.
        let chunk = match kind {
            Event::Last => return Ok(Some(InferenceCall::chunk(&event.data))),
            Event::OnlyUsage if self.additions.asks_usage => return Ok(None),
            _ if self.additions.asks_usage && value.get("usage").is_some_and(Value::is_null) => {
                let chunk = Payload::trusted(event.data.clone()).amended(&[("usage", None)]);
                InferenceCall::chunk(chunk.as_bytes())
            }
            _ => InferenceCall::chunk(&event.data),
        };
        self.progress.held.push(chunk);
        if self.progress.meter.has_output
            || !self.has_successor
            || self.progress.held.len() > HELD_EVENTS_MAX
        {
            self.commit(interaction, caller).await?;
        }
        Ok(None)
    }

    /// Meters an event or a whole response, and records its ids before the caller sees them.
    fn observe(
        &mut self,
        event: &sse::Event,
        interaction: &mut Interaction,
    ) -> Result<(Event, Value), Fault> {
        let value: Value = serde_json::from_slice(&event.data)
            .map_err(|_| self.invalid("sent a response that is not JSON"))?;
        let (progress, now) = (&mut self.progress, Instant::now());
        let silence = progress
            .last_activity
            .replace(now)
            .map_or(Duration::ZERO, |last| now - last);
        progress.meter.waited(silence);
        let kind = progress.meter.observe(&value);
        if progress.meter.has_output && progress.first_token.is_none() {
            progress.first_token = Some(now);
            self.in_flight.judge(Verdict::Answered);
        }
        for (id, issued) in stored::issued(self.request.call.api, &value) {
            if self.progress.issued.insert(id.to_owned(), issued).is_none() {
                self.own(interaction, id, None);
            }
        }
        if kind == Event::Error || event.is_error {
            let body = fault::mask(
                &String::from_utf8_lossy(&event.data),
                self.progress.key.as_deref(),
            );
            let error = ProviderError { status: 200, body };
            return Err(Fault::of(&self.candidate.target.provider.name, error, None));
        }
        Ok((kind, value))
    }

    fn invalid(&self, why: &str) -> Fault {
        let provider = &self.candidate.target.provider.name;
        Fault::down(FailureKind::InvalidAgentResponse, provider, why)
    }
}
