//! Probes whether an agent answers.

use super::{UpstreamClient, get};
use crate::probe::Probe;
use futures_util::future::BoxFuture;
use kgents_directory::Agent;
use kgents_engine::deciders::health::Outcome;
use kgents_types::Binding;
use std::time::Duration;

impl Probe for UpstreamClient {
    fn probe<'a>(&'a self, agent: &'a Agent) -> BoxFuture<'a, Outcome> {
        if let Some(detour) = self.detour(agent) {
            return detour.probe(agent);
        }
        Box::pin(async move {
            let Some(interface) = agent.card.interface() else {
                return Outcome::Unreachable;
            };
            if interface.binding == Binding::Grpc {
                return self.probe_grpc(&interface.url).await;
            }
            let timeout = self.timeouts.probe;
            let started = tokio::time::Instant::now();
            if agent.card.program.is_some() {
                let ping = self.servers.is_responsive(agent);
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
            let request = self.pool.send(interface.url.clone(), get());
            match tokio::time::timeout(timeout, request).await {
                Err(_) => Outcome::TimedOut(millis(timeout)),
                Ok(Err(_)) => Outcome::Unreachable,
                Ok(Ok(reply)) => {
                    let (status, elapsed) = (reply.status, started.elapsed());
                    reply.discard();
                    if status.is_server_error() {
                        Outcome::Status(status.as_u16())
                    } else {
                        Outcome::Answered(millis(elapsed))
                    }
                }
            }
        })
    }
}

pub(super) fn millis(duration: Duration) -> u32 {
    u32::try_from(duration.as_millis()).unwrap_or(u32::MAX)
}
