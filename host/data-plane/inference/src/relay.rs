//! Relays a provider's stream, for as long as the provider sends and the caller reads.

use std::time::Duration;

use bytes::Bytes;
use kgents_codecs::sse::{self, Decoder};
use kgents_exchange::Interaction;
use kgents_types::{Failure, FailureKind, InferenceCall, Payload};
use reqwest::Response;
use serde_json::Value;
use tokio::time::{Instant, timeout, timeout_at};

use crate::attempt::Attempt;
use crate::caller::Caller;
use crate::client::BODY_BYTES_MAX;
use crate::fault::Fault;
use crate::meter::Event;

/// The most events before the first token that are held back for a failover.
const HELD_EVENTS_MAX: usize = 256;
/// How long a stream's head is held back, so that a failover at once can replace it.
const HEAD_DELAY: Duration = Duration::from_millis(500);

impl Attempt<'_> {
    /// Forwards events. Returns the last one, which must wait until the outcome is recorded.
    /// `first_token` is that token's deadline.
    pub async fn relay(
        &mut self,
        mut response: Response,
        first_token: Option<Instant>,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<Payload, Fault> {
        let idle = self.candidate.target.provider.timeout;
        let content_type = response.headers().get("content-type");
        // A server that does not stream still generates an answer.
        if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
            let whole = timeout(idle, self.read(response, interaction)).await;
            let whole = whole.map_err(|_| self.late())??;
            caller.begin_stream(interaction);
            return Ok(InferenceCall::chunk(whole.as_bytes()));
        }
        caller.keep_alive();
        if !self.has_successor {
            caller.begin_stream(interaction);
        }
        let mut decoder = Decoder::new(BODY_BYTES_MAX);
        let mut head = Some(Instant::now() + HEAD_DELAY);
        let mut deadline = self.deadline(first_token);
        loop {
            let wake = head.map_or(deadline, |head| head.min(deadline));
            let Ok(chunk) = timeout_at(wake, response.chunk()).await else {
                if wake == deadline {
                    return Err(self.missed(deadline, first_token));
                }
                caller.begin_stream(interaction);
                head = None;
                continue;
            };
            let chunk = chunk.ok().flatten();
            let feeding = self.feed(&mut decoder, chunk, interaction, caller);
            // A caller that never reads would otherwise keep its reservation.
            let Ok(fed) = timeout(idle, feeding).await else {
                self.progress.is_cut_short = true;
                let message = format!("the caller read nothing for {} s", idle.as_secs_f32());
                return Err(Fault::refused(Failure::new(FailureKind::TimedOut, message)));
            };
            if let Some(last) = fed? {
                return Ok(last);
            }
            deadline = self.deadline(first_token);
        }
    }

    /// Forwards the events in a chunk, which is `None` at the end. Returns the last event.
    async fn feed(
        &mut self,
        decoder: &mut Decoder,
        chunk: Option<Bytes>,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<Option<Payload>, Fault> {
        let is_end = chunk.is_none();
        // A last event may lack its empty line.
        let bytes = chunk.unwrap_or(Bytes::from_static(b"\n\n"));
        let mut arrived = Vec::new();
        let keep_alives = decoder.keep_alives();
        let fed = decoder.feed(&bytes, |event| arrived.push(event));
        fed.map_err(|_| self.invalid("sent an event of more than 64 MiB"))?;
        arrived.retain(|event| {
            !is_end || event.data == "[DONE]" || Payload::parse(event.data.clone()).is_ok()
        });
        for mut event in arrived {
            event.data = self.progress.secrets.mask(event.data);
            if let Some(last) = self.forward(&event, interaction, caller).await? {
                return self.flush(interaction, caller).await.map(|()| Some(last));
            }
        }
        caller.expect_usage(self.progress.meter.expects_usage);
        if decoder.keep_alives() > keep_alives || !self.progress.held.is_empty() {
            caller.keep_alive();
        }
        if is_end && !self.progress.meter.is_finished {
            return Err(self.invalid("broke off its response"));
        } else if is_end {
            self.flush(interaction, caller).await?;
        }
        Ok(is_end.then(InferenceCall::end))
    }

    /// Sends all events that are held, at the end of a complete stream.
    async fn flush(
        &mut self,
        interaction: &mut Interaction,
        caller: &mut Caller,
    ) -> Result<(), Fault> {
        let rest = self.progress.split_mask.finish();
        self.progress.held.extend(rest);
        self.commit(interaction, caller).await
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
        let (kind, mut value) = self.observe(event, interaction)?;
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
        let progress = &mut self.progress;
        let released = progress
            .split_mask
            .push(&progress.secrets, chunk, &mut value);
        progress.held.extend(released);
        if self.progress.meter.has_output
            || !self.has_successor
            || self.progress.held.len() > HELD_EVENTS_MAX
        {
            self.commit(interaction, caller).await?;
        }
        Ok(None)
    }
}
