//! Calls one provider, and meters its response.

use std::collections::BTreeMap;
use std::time::Duration;

use kgents_codecs::sse;
use kgents_engine::deciders::health;
use kgents_exchange::Interaction;
use kgents_ports::ownership::{StoredState, TaskOwner};
use kgents_types::cause::{bare_url, excerpt};
use kgents_types::json::well_formed;
use kgents_types::{Cause, Payload, ProviderError, error_chain};
use kgents_upstream::masking::{Secrets, SplitMask};
use reqwest::Response;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

use crate::body::Additions;
use crate::caller::Caller;
use crate::candidates::Candidate;
use crate::client::{self, BodyError, Client};
use crate::failover::InFlight;
use crate::fault::{self, Fault};
use crate::files;
use crate::headers;
use crate::meter::{Event, Meter};
use crate::owners::Owners;
use crate::request::{Mode, Request};
use crate::stored::{self, Issued};

/// How often a request is sent again because the provider refused what the mesh added.
const ADDITION_RETRIES_MAX: usize = 8;

/// A call of one provider.
pub(crate) struct Attempt<'a> {
    pub request: &'a Request,
    /// The model or alias that the caller asked for.
    pub name: &'a str,
    pub candidate: &'a Candidate,
    pub additions: Additions,
    pub owners: &'a Owners,
    pub in_flight: InFlight<'a>,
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
    /// Whether the provider may have received the request.
    pub is_delivered: bool,
    /// Whether the caller has received an event.
    pub is_committed: bool,
    /// Whether the mesh stopped reading a response that was too large, or that its caller did not read.
    pub is_cut_short: bool,
    pub first_token: Option<Instant>,
    /// When the request was sent or the last event arrived.
    pub last_activity: Option<Instant>,
    /// The events that wait for the first token.
    pub held: Vec<Payload>,
    /// The provider's key and header values, which it may quote.
    pub secrets: Secrets,
    pub split_mask: SplitMask,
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
        if !self.request.call.stream {
            let running = async {
                let response = self.send(client, interaction).await?;
                self.read(response, interaction).await
            };
            return timeout(provider.timeout, running)
                .await
                .map_err(|_| self.late())?;
        }
        // Keep-alives alone do not hold up a failover for longer than `timeout`.
        let limit = provider
            .first_token_timeout
            .or(self.has_successor.then_some(provider.timeout));
        let first_token = limit.map(|limit| Instant::now() + limit);
        let deadline = self.deadline(first_token);
        let response = timeout_at(deadline, self.send(client, interaction)).await;
        let response = response.map_err(|_| self.missed(deadline, first_token))??;
        self.relay(response, first_token, interaction, caller).await
    }

    /// The time by which a stream's provider must send more. `first_token` is that token's deadline.
    pub fn deadline(&self, first_token: Option<Instant>) -> Instant {
        let idle = Instant::now() + self.candidate.target.provider.timeout;
        let first_token = first_token.filter(|_| !self.progress.meter.has_output);
        first_token.map_or(idle, |first_token| first_token.min(idle))
    }

    /// The fault of a provider that has missed that `deadline`.
    pub fn missed(&self, deadline: Instant, first_token: Option<Instant>) -> Fault {
        let provider = &self.candidate.target.provider;
        match provider
            .first_token_timeout
            .filter(|_| first_token == Some(deadline))
        {
            Some(limit) => Fault::late(&provider.name, limit, "first_token_timeout"),
            None => self.late(),
        }
    }

    pub fn late(&self) -> Fault {
        let provider = &self.candidate.target.provider;
        Fault::late(&provider.name, provider.timeout, "timeout")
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
        let provider = &self.candidate.target.provider;
        let principal = interaction.context().caller.principal.as_ref();
        if let Some(owner) = principal.and_then(|principal| stored::owner(principal, provider, id))
        {
            let stored = Some(Box::new(StoredState {
                model: self.name.to_owned(),
                tokens,
            }));
            self.owners
                .record(interaction, TaskOwner { stored, ..owner });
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
            let start = interaction.context().timing.start_step();
            let response = self.send_once(client, interaction).await?;
            interaction
                .context()
                .timing
                .end_step("provider.request", start);
            let secrets = &self.progress.secrets;
            let mut headers = fault::passed_headers(response.headers(), secrets);
            self.additions
                .add_notes(&self.candidate.target, &mut headers);
            interaction.set_reply_headers(headers);
            let status = response.status();
            let retry_after = fault::retry_after(response.headers());
            if status.is_success() {
                return Ok(response);
            }
            let body = secrets.mask(client::read(response).await.unwrap_or_default());
            let body = secrets.mask_error(&String::from_utf8_lossy(&body));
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
                Some(additions) => {
                    self.additions = additions;
                    retries += 1;
                    tracing::debug!(event = %interaction.context().event, provider = self.candidate.target.provider.name, status = status.as_u16(), retries, "repeating a model call without what the provider refused");
                }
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
        let target = &self.candidate.target;
        let call = &self.request.call;
        let stored = self
            .request
            .references
            .first()
            .filter(|_| call.api.is_stored_response());
        let name = stored.map_or(&target.model, |response| &response.id);
        let sessions = headers::sessions(&target.provider, call, interaction);
        let (mut request, secrets) = client
            .request(&target.provider, call, name, sessions)
            .map_err(Fault::unusable)?;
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
        self.progress.secrets = secrets;
        self.progress.last_activity = Some(Instant::now());
        let was_delivered = std::mem::replace(&mut self.progress.is_delivered, true);
        match request.send().await {
            Ok(response) => Ok(response),
            Err(error) => {
                self.progress.is_delivered = was_delivered || !error.is_connect();
                let diagnosis = Box::pin(client.diagnose(&error)).await;
                let is_connected = !error.is_connect();
                let detail = error_chain(&error.without_url());
                Err(Fault::unreachable(
                    &target.provider.name,
                    &diagnosis,
                    &detail,
                    is_connected,
                ))
            }
        }
    }

    /// Adds the provider's URL to a fault, and logs one that is not the caller's.
    pub fn explain(&self, mut fault: Fault) -> Fault {
        let provider = &self.candidate.target.provider;
        if !fault.may_fail_over {
            return fault;
        }
        let url = bare_url(&provider.url);
        let detail = match fault.failure.detail.take() {
            Some(detail) => format!("{url}: {detail}"),
            None => url,
        };
        fault.failure = fault
            .failure
            .with_detail(&self.progress.secrets.mask_error(&detail));
        kgents_upstream::log_failure(&provider.name, &fault.failure);
        fault
    }

    /// Reads a response that is one JSON document.
    pub async fn read(
        &mut self,
        response: Response,
        interaction: &mut Interaction,
    ) -> Result<Payload, Fault> {
        let body = client::read(response).await.map_err(|error| match error {
            BodyError::Broken => self.invalid("broke off its response"),
            BodyError::TooLarge => {
                self.progress.is_cut_short = true;
                Fault::refused(self.invalid("sent more than 64 MiB").failure)
            }
        })?;
        let body = self.progress.secrets.mask(body);
        if !self.request.is_charged() {
            if body.is_empty() {
                return Ok(Payload::EMPTY);
            }
            return Payload::parse(body.clone()).map_err(|_| self.not_json(&body));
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

    /// Meters an event or a whole response, and records its ids before the caller sees them.
    pub fn observe(
        &mut self,
        event: &sse::Event,
        interaction: &mut Interaction,
    ) -> Result<(Event, Value), Fault> {
        // The caller gets a lone surrogate as it is, since the next event may have its other half.
        let value: Value = serde_json::from_slice(&well_formed(&event.data))
            .map_err(|_| self.not_json(&event.data))?;
        let progress = &mut self.progress;
        let now = Instant::now();
        let silence = progress
            .last_activity
            .replace(now)
            .map_or(Duration::ZERO, |last| now - last);
        progress.meter.waited(silence);
        let kind = progress.meter.observe(&value);
        if progress.meter.has_output && progress.first_token.is_none() {
            progress.first_token = Some(now);
            self.in_flight.end_wait(health::Progress::Answered);
        }
        let api = self.request.call.api;
        let files = files::made(api, &value).into_iter();
        let files = files.map(|id| (id, Issued::Unsized));
        let ids = stored::issued(api, self.request.has_thread, &value);
        for (id, issued) in ids.into_iter().chain(files) {
            if self.progress.issued.insert(id.to_owned(), issued).is_none() {
                // The caller can continue a history before this call is settled.
                let is_history = matches!(issued, Issued::Response | Issued::Conversation);
                let is_estimated = is_history && self.request.mode == Mode::Estimate;
                let tokens = is_estimated.then_some(self.candidate.input);
                self.own(interaction, id, tokens);
            }
        }
        if kind == Event::Error || event.is_error {
            let body = self
                .progress
                .secrets
                .mask_error(&String::from_utf8_lossy(&event.data));
            let error = ProviderError { status: 200, body };
            return Err(Fault::of(&self.candidate.target.provider.name, error, None));
        }
        Ok((kind, value))
    }

    fn not_json(&self, body: &[u8]) -> Fault {
        let mut fault = self.invalid("sent a response that is not JSON");
        let said = self.progress.secrets.mask_error(&excerpt(body));
        fault.failure = fault
            .failure
            .caused_by(Cause::WrongProtocol)
            .with_detail(&said)
            .hint("check its `url`, which often ends in `/v1`");
        fault
    }

    pub fn invalid(&self, why: &str) -> Fault {
        let provider = &self.candidate.target.provider.name;
        Fault::invalid(provider, why)
    }
}
