//! Probes whether an agent, or one of its replicas, answers.

use super::backends::Backend;
use super::error::Error;
use super::explanation::{Explainer, Source};
use super::failures::request_failed;
use super::pool::Outgoing;
use super::{UpstreamClient, get};
use crate::probe::Probe;
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use http::{HeaderMap, HeaderValue, StatusCode, header};
use kgents_codecs::grpc;
use kgents_directory::Agent;
use kgents_engine::deciders::health::Outcome;
use kgents_mcp::{Ask, Event, Service as _};
use kgents_types::{Binding, Failure, FailureKind};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The standard gRPC health check. Any gRPC status counts as alive, including `UNIMPLEMENTED`.
const GRPC_HEALTH: &str = "/grpc.health.v1.Health/Check";

type Probing = BoxFuture<'static, Result<Probed, Error>>;

/// The result of one probe.
struct Probed {
    outcome: Outcome,
    /// Whether the status was 401, with which a probe still passes.
    is_unauthorized: bool,
}

impl Probe for UpstreamClient {
    /// An agent passes if one of its replicas does.
    fn probe<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Outcome> {
        if let Some(detour) = self.detour(agent) {
            return detour.probe(agent);
        }
        Box::pin(async move {
            let mut backends = self.backends(agent, None);
            // A starting pod's port may be that of a sidecar, which records a probe as an intrusion.
            if backends
                .first()
                .is_some_and(|first| !first.replica.is_ready)
            {
                self.note_no_ready_pod(agent, &backends);
                return Outcome::Unreachable;
            }
            backends.retain(|backend| backend.replica.is_ready);
            if let Some(backend) = backends.first().filter(|_| agent.card.program.is_some()) {
                if let Some(program) = self.servers.program(agent) {
                    program.check(self.timeout_of(agent)).await;
                }
                let timeout = self.timeouts.probe;
                let started = Instant::now();
                let ping = self.is_responsive(agent, *backend);
                return match tokio::time::timeout(timeout, ping).await {
                    Err(_) => Outcome::TimedOut(millis(timeout)),
                    Ok(false) => Outcome::Unreachable,
                    Ok(true) => Outcome::Answered(millis(started.elapsed())),
                };
            }
            // The URL may respond to HTTP, but listing its tools has never worked.
            let status = agent.card.is_server().then(|| self.servers.status(agent));
            if status.is_some_and(|status| status.tools.is_none() && status.error.is_some()) {
                return Outcome::Unreachable;
            }
            let probes = backends.iter().map(|backend| {
                let probing = self.probe_backend(agent, *backend);
                async move { (probing.await, &backend.interface.url) }
            });
            let mut probes: FuturesUnordered<_> = probes.collect();
            let mut outcome = Outcome::Unreachable;
            let mut failure = None;
            let mut is_unauthorized = false;
            while !matches!(outcome, Outcome::Answered(_))
                && let Some((next, url)) = probes.next().await
            {
                let error = next.as_ref().err();
                failure = error.map(|error| (request_failed(&agent.name, error), url));
                is_unauthorized = next.as_ref().is_ok_and(|probed| probed.is_unauthorized);
                outcome = next.map_or(Outcome::Unreachable, |probed| probed.outcome);
            }
            self.last_failures.note_probe(agent, is_unauthorized);
            match failure {
                Some((failure, url)) => {
                    self.last_failures
                        .record(&self.explainer(agent, url), Source::Probe, failure);
                }
                None => self.last_failures.clear(agent, Source::Probe),
            }
            outcome
        })
    }

    fn probe_failure(&self, agent: &Agent) -> Option<Failure> {
        // An error of the server's own is for operators only.
        let listing = self.servers.listing_failure(agent);
        let listing = listing.filter(|failure| failure.agent_error.is_none());
        listing.or_else(|| self.last_failures.get(agent, Source::Probe))
    }
}

impl UpstreamClient {
    fn explainer(&self, agent: &Agent, url: &str) -> Explainer {
        let mask = self.credentials.sent.mask_for(agent, url, None);
        Explainer::new(agent, url, mask)
    }

    fn note_no_ready_pod(&self, agent: &Agent, backends: &[Backend<'_>]) {
        let url = backends.first().map_or("", |first| &first.interface.url);
        let message = format!("no pod of `{}` is ready", agent.name);
        let failure = Failure::new(FailureKind::Unreachable, message)
            .hint("see the pods' events with `kubectl describe pod`");
        self.last_failures
            .record(&self.explainer(agent, url), Source::Probe, failure);
    }

    /// For operators: why the agent's listing or probe fails, or else its last failed call.
    pub fn last_failure(&self, agent: &Agent) -> Option<Failure> {
        let kept = |source| self.last_failures.get(agent, source);
        self.servers
            .listing_failure(agent)
            .or_else(|| kept(Source::Probe))
            .or_else(|| kept(Source::Call))
    }

    /// For operators: how the agent has rejected a call, as with 404 or 401, unless it has answered
    /// one since. Before any call, a probe's 401 counts too. Its 404 does not, since many agents
    /// serve only POST.
    pub fn rejection(&self, agent: &Agent) -> Option<Failure> {
        self.last_failures.rejection(agent)
    }

    /// Whether the server responds to `ping`. An error response counts too.
    async fn is_responsive(&self, agent: &Agent, backend: Backend<'_>) -> bool {
        let mut events = self.servers.of(agent, backend).answer(Ask {
            method: "ping".to_owned(),
            ..Ask::default()
        });
        while let Some(event) = events.next().await {
            if let Event::End(outcome) = event {
                return outcome.map_or_else(|fault| !fault.is_unreachable(), |_| true);
            }
        }
        false
    }

    /// Whether one replica passes a probe.
    pub(super) fn responds(&self, agent: &Agent, backend: Backend<'_>) -> BoxFuture<'static, bool> {
        let probing = self.probe_backend(agent, backend);
        Box::pin(async move {
            probing
                .await
                .is_ok_and(|probed| matches!(probed.outcome, Outcome::Answered(_)))
        })
    }

    /// Probes the HTTP server at the origin of `url`, by requesting an agent card.
    pub async fn probe_origin(&self, url: &http::Uri) -> Outcome {
        let Some((scheme, authority)) = url.scheme().zip(url.authority()) else {
            return Outcome::Unreachable;
        };
        let url = format!("{scheme}://{authority}/.well-known/agent-card.json");
        let probed = self.probe_url(url, (None, None), Binding::JsonRpc).await;
        probed.map_or(Outcome::Unreachable, |probed| probed.outcome)
    }

    fn probe_backend(&self, agent: &Agent, backend: Backend<'_>) -> Probing {
        let interface = backend.interface;
        let ca_file = agent.card.call_settings.ca_file.clone();
        self.probe_url(
            interface.url.clone(),
            (backend.pod, ca_file),
            interface.binding,
        )
    }

    fn probe_url(
        &self,
        url: String,
        (pod, ca_file): (Option<SocketAddr>, Option<Arc<str>>),
        binding: Binding,
    ) -> Probing {
        let pool = Arc::clone(&self.pool);
        let http2_pool = Arc::clone(&self.http2_pool);
        let timeout = self.timeouts.probe;
        let request = async move {
            if binding == Binding::Grpc {
                let content = HeaderValue::from_static(grpc::CONTENT);
                let trailers = HeaderValue::from_static("trailers");
                let headers = [(header::CONTENT_TYPE, content), (header::TE, trailers)];
                let empty_message = grpc::frame(&[]).unwrap_or_default();
                let headers = HeaderMap::from_iter(headers);
                let reply =
                    http2_pool.post(&url, (pod, ca_file), GRPC_HEALTH, headers, empty_message);
                return Ok::<_, Error>(reply.await?.response.status());
            }
            let reply = pool
                .send_pooled(
                    url,
                    Outgoing {
                        pod,
                        ca_file,
                        ..get()
                    },
                )
                .await?;
            let status = reply.status;
            reply.discard();
            Ok(status)
        };
        Box::pin(async move {
            let started = Instant::now();
            let Ok(status) = tokio::time::timeout(timeout, request).await else {
                return Ok(Probed {
                    outcome: Outcome::TimedOut(millis(timeout)),
                    is_unauthorized: false,
                });
            };
            let status = status?;
            let outcome = if status.is_server_error() {
                Outcome::Status(status.as_u16())
            } else {
                Outcome::Answered(millis(started.elapsed()))
            };
            Ok(Probed {
                outcome,
                is_unauthorized: status == StatusCode::UNAUTHORIZED,
            })
        })
    }
}

fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
