//! Proves a chain of callers to the next process, without the nucleus.
//!
//! Each process signs a statement with its SVID: "I call this identity, after that statement". The
//! nucleus's statement names the callers itself. So the holder of an identity can continue only a
//! chain that was sent to it, and cannot add, drop or change a caller.
//!
//! Statements name no event, so a signature and its verification are reused for a minute in one
//! conversation. A [`seal`] ties the callers to one request, for the sidecar's audit records.

pub mod seal;

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use kgents_ports::delegation::{Hop, Invalid, Token};
use kgents_ports::principal::Principal;
use kgents_svid::{Certificate, Credentials, Revocations, trust_domain_of};
use kgents_types::Payload;
use kgents_types::caller::{is_segment, nucleus_id};
use quick_cache::sync::Cache;
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};

use crate::identity::principal;

const PURPOSE: &str = "kgents chain v1\n";
const REUSE_MS: u64 = 60_000;
/// The largest `delegation.max_depth`, and one statement for a relay.
const LINKS_MAX: usize = 65;
/// Room for a user with a thousand groups.
const LINK_BYTES_MAX: usize = 128 * 1024;
/// Larger links are not cached.
const CACHED_BYTES_MAX: usize = 8 * 1024;
/// A longer key of a signed statement is hashed.
const KEY_BYTES_MAX: usize = 256;
const CACHE_CAPACITY: usize = 2048;

/// What a call says about its place in a request. Only the callers in `proof` are verified.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct SentHop {
    /// As in [`Hop`].
    pub request: String,
    /// As in [`Hop`].
    pub parent: Option<String>,
    /// As in [`Hop`].
    pub event: String,
    /// As in [`Hop`].
    pub depth: u32,
    /// As in [`Hop`].
    pub tickets: Vec<Token>,
    /// As in [`Hop`].
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub cluster_tickets: BTreeMap<String, Token>,
    /// As in [`Hop`].
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub ancestors: Vec<String>,
    /// As in [`Hop`].
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_own_references: bool,
    /// The receiver's [`seal`]. Only the nucleus can verify it, once it is in a record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub seal: Option<String>,
    /// The [`Link`]s, oldest first. A [`Payload`] would be parsed again each time that it is sent.
    proof: Vec<Box<RawValue>>,
}

/// A signed [`Statement`]. Binary fields are in base64.
#[derive(Serialize, Deserialize)]
struct Link {
    statement: Payload,
    signature: String,
    certificates: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Statement {
    /// All callers so far, if the nucleus signs. Otherwise the signer is the caller.
    callers: Vec<Principal>,
    /// The class that the signer declared, or else one that no earlier statement has.
    data_class: Option<String>,
    /// The `contextId` of the request, if the signer has begun it.
    #[serde(skip_serializing_if = "Option::is_none")]
    conversation: Option<String>,
    /// The signer's [`Principal::former_user`]. It needs no proof, because it only takes rights away.
    #[serde(skip_serializing_if = "Option::is_none")]
    former_user: Option<Principal>,
    /// The SPIFFE ID that is called.
    callee: String,
    is_enforced: bool,
    signed_ms: u64,
    /// The digest of the previous link.
    previous: Option<String>,
}

struct Verified {
    statement: Statement,
    signer: Certificate,
    digest: String,
    /// The callers that the link adds.
    callers: Result<Vec<Principal>, Invalid>,
}

/// Signs and verifies chains with one SVID and bundle.
pub struct Prover {
    credentials: Arc<Credentials>,
    /// By what a statement says, or by its digest if that is long.
    signed: Cache<Vec<u8>, (Box<RawValue>, u64)>,
    verified: Cache<Bytes, Arc<Verified>>,
}

impl SentHop {
    /// A hop without proof: the receiver takes the call for the first of its request.
    pub fn unproven(hop: &Hop) -> Self {
        Self {
            request: hop.request.to_string(),
            parent: hop.parent.clone(),
            event: hop.event.to_string(),
            depth: hop.depth,
            tickets: hop.tickets.clone(),
            cluster_tickets: hop.cluster_tickets.clone(),
            ancestors: hop.ancestors.clone(),
            has_own_references: hop.has_own_references,
            seal: None,
            proof: Vec::new(),
        }
    }

    /// The hop without callers.
    ///
    /// # Errors
    /// If a name or a list is too long.
    pub fn into_hop(self) -> Result<Hop, Invalid> {
        let names = [&self.request, &self.event]
            .into_iter()
            .chain(&self.ancestors);
        let are_names = names.chain(&self.parent).all(|name| is_segment(name))
            && self.cluster_tickets.keys().all(|name| is_segment(name));
        let tickets = self.tickets.len().max(self.cluster_tickets.len());
        let is_bounded = tickets.max(self.proof.len()).max(self.ancestors.len()) <= LINKS_MAX;
        if !is_bounded || !are_names {
            return Err(Invalid::Unproven);
        }
        let seal = self.seal.filter(|seal| seal.len() <= seal::BYTES_MAX);
        Ok(Hop {
            request: self.request.into(),
            parent: self.parent,
            event: self.event.into(),
            depth: self.depth,
            tickets: self.tickets,
            cluster_tickets: self.cluster_tickets,
            ancestors: self.ancestors,
            has_own_references: self.has_own_references,
            seal: seal.map(Into::into),
            proof: self.proof.into_iter().map(payload_of).collect(),
            ..Hop::default()
        })
    }
}

impl Prover {
    pub(crate) fn new(credentials: Arc<Credentials>) -> Self {
        Self {
            credentials,
            signed: Cache::new(CACHE_CAPACITY),
            verified: Cache::new(CACHE_CAPACITY),
        }
    }

    /// Adds this process's statement that it calls `callee`. `None` if its key cannot sign.
    pub fn prove(&self, hop: &Hop, callee: &str, now_ms: u64) -> Option<SentHop> {
        let is_nucleus = self.is_of_nucleus();
        let earlier = if is_nucleus { &[][..] } else { &hop.proof };
        let previous = earlier.last().map(|link| digest_of(link.as_bytes()));
        let mut key = Vec::with_capacity(KEY_BYTES_MAX);
        let keys = hop.callers.iter();
        let keys = keys.flat_map(|it| [Some(it.policy_key()), it.api_key(), it.conversation()]);
        let keys = keys.map(Option::unwrap_or_default);
        for part in keys.chain([callee, previous.as_deref().unwrap_or_default()]) {
            key.extend_from_slice(part.as_bytes());
            key.push(0xfe + u8::from(hop.is_enforced));
        }
        if key.len() > KEY_BYTES_MAX {
            // The last byte tells it from a key that is not hashed.
            key = [digest(&SHA256, &key).as_ref(), &[0]].concat();
        }
        let is_recent = |(_, at_ms): &(_, u64)| now_ms.abs_diff(*at_ms) < REUSE_MS;
        let link = match self.signed.get(&key).filter(is_recent) {
            Some((link, _)) => link,
            None => {
                let link = self.sign(&Statement {
                    callers: if is_nucleus {
                        hop.callers.clone()
                    } else {
                        Vec::new()
                    },
                    data_class: hop
                        .callers
                        .last()?
                        .data_class()
                        .or_else(|| self.unproven_class(hop))
                        .map(str::to_owned),
                    conversation: hop.callers.last()?.conversation().map(str::to_owned),
                    former_user: hop.callers.last()?.former_user().cloned(),
                    callee: callee.to_owned(),
                    is_enforced: hop.is_enforced,
                    signed_ms: now_ms,
                    previous,
                })?;
                self.signed.insert(key, (link.clone(), now_ms));
                link
            }
        };
        let earlier = earlier.iter().map(|link| to_raw_value(link).ok());
        Some(SentHop {
            proof: earlier.chain([Some(link)]).collect::<Option<_>>()?,
            ..SentHop::unproven(hop)
        })
    }

    /// A class of `hop` that no statement has, because another message to its task declared it.
    fn unproven_class<'a>(&self, hop: &'a Hop) -> Option<&'a str> {
        let links = hop.proof.iter().filter_map(|link| self.verified(link));
        let proven: Vec<_> = links
            .flat_map(|link| link.callers.clone())
            .flatten()
            .collect();
        let mut classes = hop.callers.iter().flat_map(Principal::data_classes);
        classes.find(|class| {
            !proven
                .iter()
                .flat_map(Principal::data_classes)
                .any(|it| it == *class)
        })
    }

    fn sign(&self, statement: &Statement) -> Option<Box<RawValue>> {
        let statement = Payload::of(statement);
        let signature = self.credentials.sign(&message(&statement));
        let signature =
            signature.inspect_err(|error| tracing::error!(%error, "cannot sign a chain"));
        let certificates = self.credentials.chain.iter();
        to_raw_value(&Link {
            statement,
            signature: STANDARD.encode(signature.ok()?),
            certificates: certificates.map(|der| STANDARD.encode(der)).collect(),
        })
        .ok()
    }

    /// Returns the hop with all its callers, if `sender` has sent its last statement to this process.
    ///
    /// # Errors
    /// `Unproven` unless every statement is valid, and follows from the one before.
    pub fn verify(
        &self,
        sent: SentHop,
        sender: &str,
        revoked: &Revocations,
        now_ms: u64,
    ) -> Result<Hop, Invalid> {
        let mut hop = sent.into_hop()?;
        // The nucleus makes a new seal for each delivery, and its own records need none.
        if self.is_of_nucleus() {
            hop.seal = None;
        }
        let mut last: Option<Arc<Verified>> = None;
        for link in &hop.proof {
            let link = self.verified(link).ok_or(Invalid::Unproven)?;
            let statement = &link.statement;
            let signer = &link.signer;
            let follows = statement.previous.as_ref() == last.as_ref().map(|last| &last.digest)
                && last.is_none_or(|last| last.statement.callee == signer.id);
            // A statement from the future would never grow old.
            let is_dated = statement.signed_ms <= now_ms.saturating_add(5 * REUSE_MS);
            if !follows || !is_dated || signer.is_revoked(revoked) {
                return Err(Invalid::Unproven);
            }
            hop.callers
                .extend_from_slice(link.callers.as_ref().map_err(|invalid| *invalid)?);
            hop.is_enforced |= statement.is_enforced;
            hop.proven_ms = hop.proven_ms.into_iter().chain([statement.signed_ms]).min();
            last = Some(link);
        }
        let own = &self.credentials.certificate.id;
        if last.is_some_and(|last| last.signer.id != sender || last.statement.callee != *own) {
            return Err(Invalid::Unproven);
        }
        let earlier = hop.callers.len().saturating_sub(1);
        hop.depth = hop.depth.max(u32::try_from(earlier).unwrap_or(u32::MAX));
        Ok(hop)
    }

    /// The callers that a statement of the signer `id` adds.
    fn callers(&self, statement: &Statement, id: &str) -> Result<Vec<Principal>, Invalid> {
        if self.is_nucleus(id) && statement.previous.is_none() {
            return Ok(statement.callers.clone());
        }
        let home = trust_domain_of(&self.credentials.certificate.id);
        let agent = principal(id, home).ok_or(Invalid::Unproven)?;
        let mut agent = agent.in_conversation(statement.conversation.as_deref());
        if let Some(user) = &statement.former_user {
            agent = agent.after_request_of(user);
        }
        match &statement.data_class {
            Some(class) if !kgents_types::is_label(class) => Err(Invalid::Unproven),
            class => Ok(vec![
                class.iter().fold(agent, |it, class| it.declaring(class)),
            ]),
        }
    }

    fn verified(&self, link: &Payload) -> Option<Arc<Verified>> {
        let bytes = link.as_bytes();
        if let Some(known) = self.verified.get(bytes) {
            return Some(known);
        }
        let link: Link =
            serde_json::from_slice(bytes.get(..LINK_BYTES_MAX).unwrap_or(bytes)).ok()?;
        let statement: Statement = serde_json::from_slice(link.statement.as_bytes()).ok()?;
        let chain = link.certificates.iter().map(|it| STANDARD.decode(it).ok());
        let chain: Vec<_> = chain.collect::<Option<_>>()?;
        let message = message(&link.statement);
        let signature = STANDARD.decode(link.signature).ok()?;
        let signer = self
            .credentials
            .verify(&chain, (&message, &signature), statement.signed_ms);
        let signer = signer.inspect_err(|error| tracing::debug!(%error, "cannot verify a chain"));
        let signer = signer.ok()?;
        let verified = Arc::new(Verified {
            callers: self.callers(&statement, &signer.id),
            statement,
            signer,
            digest: digest_of(bytes),
        });
        if bytes.len() <= CACHED_BYTES_MAX {
            let key = Bytes::copy_from_slice(bytes);
            self.verified.insert(key, Arc::clone(&verified));
        }
        Some(verified)
    }

    /// Whether this process is the nucleus, or one of its replicas.
    pub(crate) fn is_of_nucleus(&self) -> bool {
        self.is_nucleus(&self.credentials.certificate.id)
    }

    fn is_nucleus(&self, id: &str) -> bool {
        id == nucleus_id(trust_domain_of(&self.credentials.certificate.id))
    }
}

fn payload_of(link: Box<RawValue>) -> Payload {
    Payload::trusted(String::from(Box::<str>::from(link)).into())
}

fn message(statement: &Payload) -> Vec<u8> {
    [PURPOSE.as_bytes(), statement.as_bytes()].concat()
}

fn digest_of(link: &[u8]) -> String {
    STANDARD.encode(digest(&SHA256, link))
}

#[cfg(test)]
mod tests;
