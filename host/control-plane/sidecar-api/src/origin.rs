//! Decides for which callers a sidecar's event counts.
//!
//! The original caller stays only with a seal, or if the nucleus knows the request. Otherwise the
//! event begins a request of its agent, and keeps the name as `unverifiedOrigin`. Groups come from the
//! seal or from the agent's identity.

use crate::shipped::{Evidence, NAME_BYTES_MAX, Sender};
use kgents_audit::event::read_timestamp;
use kgents_audit::{Agent, AgentAuditEvent, Chain};
use kgents_peer::chain::seal::Claim;
use kgents_peer::{identity, receipt};
use kgents_ports::delegation::PROOF_TTL_MS;
use kgents_ports::principal::{HomeCluster, OriginCheck, Principal};
use kgents_types::caller::{PrincipalKind, is_segment};
use std::ops::RangeInclusive;

/// How far a sidecar's clock may differ from that of the process before it.
const SKEW_MS: u64 = 5 * 60 * 1000;
/// How late a record can name an original caller. A request's tree is searched for as long.
const SHIPPED_WITHIN_MS: u64 = 2 * 24 * 60 * 60 * 1000;
/// The largest `delegation.max_depth`, and one agent for a relay.
const VIA_MAX: usize = 65;

impl Sender<'_> {
    /// Replaces all that an event says about its callers by what is proven.
    pub(crate) fn check_callers(&self, event: &mut AgentAuditEvent, evidence: &mut impl Evidence) {
        let metadata = &mut event.metadata;
        let caller = identity::principal(&event.spec.agent.svid, self.principal.trust_domain());
        let caller = caller.filter(|_| !metadata.caller_unverified);
        let groups = caller.as_ref().map(Principal::groups);
        metadata.group_count = groups.map(<[_]>::len);
        metadata.groups = groups.unwrap_or_default().to_vec();
        metadata.groups_digest = None;
        let Some(mut chain) = metadata.chain.take() else {
            return;
        };
        chain.unverified_origin = None;
        chain.parent.take_if(|parent| !is_segment(parent));
        let seal = chain.seal.take();
        match chain
            .on_behalf_of
            .as_ref()
            .map(|origin| origin.svid.clone())
        {
            None => {
                chain.origin_groups.clear();
                chain.origin_groups_digest = None;
                chain.via.clear();
                event.metadata.chain = is_segment(&chain.request).then_some(chain);
            }
            Some(origin) => {
                let proven = caller
                    .and_then(|_| self.proven(event, *chain, seal.as_deref(), evidence))
                    .map(Box::new);
                match proven {
                    Some(chain) => event.metadata.chain = Some(chain),
                    None => self.mark_unverified(event, &origin),
                }
            }
        }
    }

    /// Has an event begin a request of its caller, and notes the original caller that it has named.
    pub(crate) fn mark_unverified(&self, event: &mut AgentAuditEvent, origin: &str) {
        let metadata = &mut event.metadata;
        tracing::debug!(
            sidecar = self.id,
            event = %metadata.name,
            "a sidecar's record does not prove its original caller"
        );
        let request = metadata.caller_event.as_deref().unwrap_or(&metadata.name);
        let (origin, _) = origin.split_at(origin.floor_char_boundary(NAME_BYTES_MAX));
        metadata.chain = Some(Box::new(Chain {
            request: request.to_owned(),
            unverified_origin: Some(origin.to_owned()),
            ..Chain::default()
        }));
    }

    /// The chain of an event whose caller is verified, as far as it is proven for the event's time.
    fn proven(
        &self,
        event: &AgentAuditEvent,
        mut chain: Chain,
        seal: Option<&str>,
        evidence: &mut impl Evidence,
    ) -> Option<Chain> {
        let at_ms = read_timestamp(&event.spec.timestamp)?;
        if *chain.via.last()? != event.spec.agent.svid
            || chain.via.len() > VIA_MAX
            || !is_segment(&chain.request)
            || self.now_ms.saturating_sub(at_ms) > SHIPPED_WITHIN_MS
        {
            return None;
        }
        let home = self.principal.trust_domain();
        let origin = self.parse(&chain.on_behalf_of.as_ref()?.svid);
        // The later messages to an agent's task continue the seal of its first.
        let ttl_ms = match origin.kind() {
            PrincipalKind::Agent => self.chain_age_ms_max,
            _ => PROOF_TTL_MS.min(self.chain_age_ms_max),
        };
        let of_caller = Claim::of_chain(&chain, self.cluster)?;
        let mut of_sender = of_caller.clone();
        if event.metadata.caller_event.is_some() {
            of_sender = of_sender.passed_to(self.principal.svid());
        }
        let sealed = seal.and_then(|seal| evidence.verify_seal(&of_sender, seal));
        let sealed = sealed.filter(|seal| period(seal.issued_ms, ttl_ms).contains(&at_ms));
        let is_vouched = match sealed {
            Some(seal) => seal.is_vouched,
            None => {
                let known_ms = evidence.last_open_ms(&of_caller, &chain.request)?;
                let began_ms = receipt::began_ms(&chain.request).unwrap_or(known_ms);
                let until_ms = known_ms.saturating_add(PROOF_TTL_MS);
                let period = period(began_ms, until_ms.saturating_sub(began_ms));
                period.contains(&at_ms).then_some(true)?
            }
        };
        let mut cluster = chain.on_behalf_of.take()?.cluster;
        if !is_vouched {
            cluster = self.cluster.into();
            chain.origin_groups = identity::principal(origin.svid(), home)?.groups().to_vec();
            chain.origin_groups_digest = None;
        } else if chain.origin_groups_digest.is_some() {
            chain.origin_groups.clear();
        }
        chain.on_behalf_of = Some(Agent {
            name: origin.name().into(),
            svid: origin.shared_svid(),
            cluster: if cluster.is_empty() {
                self.cluster.into()
            } else {
                cluster
            },
        });
        Some(chain)
    }

    /// The sidecar's agent on behalf of the earlier callers of a checked chain, as policies see it.
    pub(crate) fn acting_in(&self, chain: &Chain) -> Option<Principal> {
        let recorded = chain.on_behalf_of.as_ref()?;
        let mut origin = self.parse(&recorded.svid);
        origin = origin.in_groups(chain.origin_groups.clone());
        if recorded.cluster != self.cluster {
            origin = origin.with_home_cluster(HomeCluster {
                name: recorded.cluster.to_string(),
                region: None,
            });
        }
        let (_, between) = chain.via.split_last()?;
        let between = between.iter().map(|svid| self.parse(svid));
        let earlier: Vec<_> = [origin].into_iter().chain(between).collect();
        let agent = self.principal.clone();
        Some(agent.acting_for(&earlier, OriginCheck::Elsewhere))
    }

    fn parse(&self, svid: &str) -> Principal {
        let home = self.principal.trust_domain();
        identity::principal(svid, home)
            .or_else(|| Principal::parse(svid, home).ok())
            .unwrap_or_else(|| Principal::anonymous(home))
    }
}

/// The times at which a call can begin, by a sidecar's clock.
const fn period(from_ms: u64, length_ms: u64) -> RangeInclusive<u64> {
    from_ms.saturating_sub(SKEW_MS)..=from_ms.saturating_add(length_ms).saturating_add(SKEW_MS)
}
