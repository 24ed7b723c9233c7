//! The keys of a mesh: in memory for verification, and in the store for restarts.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use kgents_ports::principal::{API_KEY_FACT, Principal, removed};
use kgents_records::store::Store;
use kgents_storage_api::Documents;
use kgents_types::caller::PrincipalKind;
use kgents_types::{Failure, FailureKind, Payload};
use parking_lot::{Mutex, RwLock};
use ring::rand::{SecureRandom as _, SystemRandom};
use serde::{Deserialize, Serialize};
use subtle::ConstantTimeEq as _;

use crate::addresses::Addresses;
use crate::deleted_agents::{self, IsDeleted};
use crate::key::{ApiKey, CreatedKey, ID_BYTES, ID_PREFIX, KEY_PREFIX, NewKey, Status};
use crate::login_names::LoginNames;
use crate::removals::RemovedUsers;
use crate::revocations::{Revocation, Revocations};
use crate::suspension::Suspension;

const SECRET_BYTES: usize = 32;
/// The length of a key, whose id and secret are in hexadecimal.
const KEY_CHARS: usize = KEY_PREFIX.len() + 2 * ID_BYTES + 1 + 2 * SECRET_BYTES;
/// Bounds the memory, and the list, which has no pages.
const KEYS_MAX: usize = if cfg!(test) { 4 } else { 10_000 };
/// How long an expired key stays listed, so that its owner can find out why it fails.
pub(crate) const KEPT_MS: u64 = 30 * 24 * 3600 * 1000;

/// The mesh settings that API keys depend on.
pub struct Settings {
    /// The mesh's documents, which hold the revocations.
    pub documents: Documents,
    /// The trust domain.
    pub trust_domain: String,
    /// The prefixes of the user names that belong to identity providers.
    pub reserved_prefixes: Vec<String>,
}

/// The API keys of a mesh.
pub struct ApiKeys {
    /// The users whose keys and tokens are all refused.
    pub removed_users: RemovedUsers,
    /// The email addresses under which users have logged in.
    pub addresses: Addresses,
    /// The account at the issuer that each user's name belongs to.
    pub login_names: LoginNames,
    is_deleted_agent: IsDeleted,
    settings: Settings,
    store: Arc<Store>,
    /// Never locked during I/O.
    entries: RwLock<BTreeMap<String, Entry>>,
    /// Held for the whole of each change, so that an older row cannot replace a newer one.
    revocations: Mutex<Revocations>,
}

/// A key in the store.
#[derive(Clone, Serialize, Deserialize)]
struct Row {
    sha256: String,
    key: ApiKey,
}

struct Entry {
    row: Row,
    /// `None` if the key is from another trust domain.
    principal: Option<Principal>,
    /// The last use since the start; 0 for none.
    used_ms: AtomicU64,
}

impl Entry {
    fn new(row: Row, home: &str) -> Self {
        let key = &row.key;
        let principal = Principal::parse(&key.subject, home)
            .ok()
            .filter(|principal| principal.trust_domain() == home)
            .map(|principal| principal.in_groups(key.groups.clone()))
            .map(|principal| principal.with_api_key(&key.id));
        Self {
            row,
            principal,
            used_ms: AtomicU64::new(0),
        }
    }

    /// Returns the row with the present status and last use.
    fn current(&self, now_ms: u64) -> Row {
        let mut row = self.row.clone();
        row.key.status = row.key.status_at(now_ms);
        row.key.last_used_ms = self.last_used_ms();
        row
    }

    fn last_used_ms(&self) -> Option<u64> {
        let used_ms = Some(self.used_ms.load(Ordering::Relaxed)).filter(|used_ms| *used_ms > 0);
        used_ms.max(self.row.key.last_used_ms)
    }

    fn check(&self, now_ms: u64) -> Result<(), Failure> {
        let id = &self.row.key.id;
        let message = match self.row.key.status_at(now_ms) {
            Status::Active | Status::Disabled => return Ok(()),
            Status::Expired => format!("the API key `{id}` has expired"),
            Status::Revoked => format!("the API key `{id}` was revoked"),
            Status::Suspended => {
                let failure = refuse(format!("the API key `{id}` was suspended by a restore"));
                let hint = format!("an administrator can run `kgents access resume {id}`");
                return Err(failure.hint(hint).fact(API_KEY_FACT, id.as_str()));
            }
        };
        Err(refuse(message).fact(API_KEY_FACT, id.as_str()))
    }
}

impl ApiKeys {
    /// Reads the keys, and applies the revocations that the store lacks, as after a restore.
    ///
    /// # Errors
    /// If the keys or the revocations cannot be read.
    pub fn open(store: Arc<Store>, settings: Settings) -> io::Result<Self> {
        let revocations = Revocations::read(&settings.documents)?;
        let suspension = Suspension::read(&settings.documents)?;
        let removed_users = RemovedUsers::open(
            settings.documents.clone(),
            &settings.trust_domain,
            &settings.reserved_prefixes,
        )?;
        let mut entries = BTreeMap::new();
        for (id, bytes) in store.api_keys().map_err(io::Error::other)? {
            let mut row: Row = serde_json::from_slice(&bytes)?;
            if let Some(revocation) = revocations.0.get(&id) {
                row.key.revoked_ms = Some(revocation.revoked_ms);
            }
            if row.key.revoked_ms.is_none() {
                // An audit export shows a user's removal, but not the keys that it revoked.
                row.key.revoked_ms = removed_users.revoked_ms(&row.key.subject, row.key.created_ms);
            }
            row.key.status = match &suspension {
                Some(all) if all.covers_key(&id, row.key.created_ms) => Status::Suspended,
                _ => Status::Active,
            };
            entries.insert(id, Entry::new(row, &settings.trust_domain));
        }
        Ok(Self {
            addresses: Addresses::open(&settings.documents, &settings.trust_domain)?,
            login_names: LoginNames::open(&settings.documents)?,
            removed_users,
            is_deleted_agent: Box::new(|_| false),
            settings,
            store,
            entries: RwLock::new(entries),
            revocations: Mutex::new(revocations),
        })
    }

    /// Refuses the credentials of each calling agent while `is_deleted` holds for its name.
    #[must_use]
    pub fn with_deleted_agents(
        self,
        is_deleted: impl Fn(&str) -> bool + Send + Sync + 'static,
    ) -> Self {
        Self {
            is_deleted_agent: Box::new(is_deleted),
            ..self
        }
    }

    /// Fails if this SPIFFE ID is an agent whose card was deleted.
    pub(crate) fn check_agent(&self, svid: &str) -> Result<(), Failure> {
        deleted_agents::check(&self.is_deleted_agent, svid, &self.settings.trust_domain)
    }

    /// Returns the caller that `key` authenticates, and notes the use in memory.
    pub(crate) fn verify(&self, key: &str, now_ms: u64) -> Result<Principal, Failure> {
        let parts = key.strip_prefix(KEY_PREFIX);
        let (digits, _) = parts
            .and_then(|rest| rest.split_once('_'))
            .ok_or_else(|| unmatched(key))?;
        let id = format!("{ID_PREFIX}{digits}");
        let hash = sha256(key);
        let entries = self.entries.read();
        let entry = entries
            .get(&id)
            .filter(|entry| bool::from(entry.row.sha256.as_bytes().ct_eq(hash.as_bytes())))
            .ok_or_else(|| unmatched(key))?;
        self.check_entry(entry, now_ms)?;
        let principal = entry.principal.clone().ok_or_else(unknown)?;
        entry.used_ms.fetch_max(now_ms, Ordering::Relaxed);
        Ok(principal)
    }

    /// Fails unless the key with this id is active.
    pub(crate) fn check(&self, id: &str, now_ms: u64) -> Result<(), Failure> {
        let entries = self.entries.read();
        self.check_entry(entries.get(id).ok_or_else(unknown)?, now_ms)
    }

    /// A removal also covers a key that it could not revoke, as after a crash.
    fn check_entry(&self, entry: &Entry, now_ms: u64) -> Result<(), Failure> {
        let key = &entry.row.key;
        self.removed_users
            .check(&key.subject, || key.created_ms)
            .map_err(|failure| failure.fact(API_KEY_FACT, key.id.as_str()))?;
        entry.check(now_ms)?;
        self.check_agent(&key.subject)
            .map_err(|failure| failure.fact(API_KEY_FACT, key.id.as_str()))
    }

    /// The prefix that an identity provider has given to a user's name.
    pub(crate) fn prefix_of(&self, user: &Principal) -> &str {
        let mut prefixes = self.settings.reserved_prefixes.iter();
        let prefix = prefixes.find(|prefix| user.name().starts_with(*prefix));
        prefix.map_or("", String::as_str)
    }

    /// Adds the email addresses under which policies and Budgets may name a user of this cluster.
    pub fn with_addresses(&self, user: Principal) -> Principal {
        if user.kind() != PrincipalKind::User || user.entity() != user.name() {
            return user;
        }
        let addresses = self.addresses.of(user.name(), self.prefix_of(&user));
        user.with_addresses(addresses)
    }

    /// `Disabled` is never stored, because it ends when the agent's card returns.
    fn describe(&self, entry: &Entry, now_ms: u64) -> ApiKey {
        let mut key = entry.current(now_ms).key;
        if key.status == Status::Active && self.check_agent(&key.subject).is_err() {
            key.status = Status::Disabled;
        }
        key
    }

    /// Returns the key with this id.
    pub fn get(&self, id: &str, now_ms: u64) -> Option<ApiKey> {
        let entries = self.entries.read();
        entries.get(id).map(|entry| self.describe(entry, now_ms))
    }

    /// Lists all keys, newest first.
    pub fn list(&self, now_ms: u64) -> Vec<ApiKey> {
        let current = |entry: &Entry| self.describe(entry, now_ms);
        let mut keys: Vec<ApiKey> = self.entries.read().values().map(current).collect();
        keys.sort_by_key(|key| std::cmp::Reverse(key.created_ms));
        keys
    }

    /// Generates a key. It is accepted only after [`Self::add`].
    ///
    /// # Errors
    /// `InvalidParams` for an invalid request; `Unavailable` without random numbers.
    pub fn generate(
        &self,
        request: &NewKey,
        creator: &Principal,
        now_ms: u64,
    ) -> Result<CreatedKey, Failure> {
        let settings = &self.settings;
        let principal = request.principal(&settings.trust_domain, &settings.reserved_prefixes)?;
        if let Some(user) = principal.id()
            && self.removed_users.removed_ms(user).is_some()
        {
            let mut failure = removed(principal.svid());
            failure.kind = FailureKind::Refused;
            return Err(failure);
        }
        self.check_agent(principal.svid()).map_err(|mut failure| {
            failure.kind = FailureKind::Refused;
            failure
        })?;
        let digits = random_hex::<ID_BYTES>()?;
        Ok(CreatedKey {
            key: format!("{KEY_PREFIX}{digits}_{}", random_hex::<SECRET_BYTES>()?),
            details: ApiKey {
                id: format!("{ID_PREFIX}{digits}"),
                subject: principal.svid().to_owned(),
                groups: principal.groups().to_vec(),
                description: request.checked_description()?,
                status: Status::Active,
                created_by: creator.svid().to_owned(),
                created_ms: now_ms,
                expires_ms: now_ms.saturating_add(request.ttl_ms()?),
                last_used_ms: None,
                revoked_ms: None,
            },
        })
    }

    /// Durably stores a generated key. Blocks.
    ///
    /// # Errors
    /// `Refused` if the mesh has too many keys; `Unavailable` if the store fails.
    pub fn add(&self, created: &CreatedKey) -> Result<(), Failure> {
        let revocations = self.revocations.lock();
        let id = &created.details.id;
        if self.entries.read().len() >= KEYS_MAX {
            let message = format!("the mesh has {KEYS_MAX} API keys, which is its limit");
            return Err(Failure::new(FailureKind::Refused, message).hint(
                "a key is removed 30 days after its expiry; use tokens or OAuth until then",
            ));
        }
        if self.entries.read().contains_key(id) || revocations.0.contains_key(id) {
            let message = "the new key's id is taken; try again";
            return Err(Failure::new(FailureKind::Unavailable, message));
        }
        let row = Row {
            sha256: sha256(&created.key),
            key: created.details.clone(),
        };
        self.save(std::slice::from_ref(&row), &[])?;
        let entry = Entry::new(row, &self.settings.trust_domain);
        self.entries.write().insert(id.clone(), entry);
        Ok(())
    }

    /// Durably revokes a key; `None` if there is no such key. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the revocation cannot be stored. The key is then refused until a restart.
    pub fn revoke(&self, id: &str, now_ms: u64) -> Result<Option<ApiKey>, Failure> {
        let mut revocations = self.revocations.lock();
        let mut entries = self.entries.write();
        let Some(entry) = entries.get_mut(id) else {
            return Ok(None);
        };
        let revocation = Revocation {
            revoked_ms: *entry.row.key.revoked_ms.get_or_insert(now_ms),
            expires_ms: entry.row.key.expires_ms,
        };
        let row = entry.current(now_ms);
        drop(entries);
        revocations.0.insert(id.to_owned(), revocation);
        revocations
            .write(&self.settings.documents)
            .map_err(not_stored)?;
        self.save(std::slice::from_ref(&row), &[])?;
        Ok(Some(row.key))
    }

    /// Durably ends the suspension of the key or grant `id`, or without one of all. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if that cannot be stored.
    pub fn resume(&self, id: Option<&str>) -> Result<(), Failure> {
        let _one_at_a_time = self.revocations.lock();
        Suspension::resume(&self.settings.documents, id).map_err(not_stored)?;
        for (own, entry) in self.entries.write().iter_mut() {
            if id.is_none_or(|id| id == own) {
                entry.row.key.status = Status::Active;
            }
        }
        Ok(())
    }

    /// Stores the last uses, and removes the keys that expired long ago. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the store fails, which is logged.
    pub fn maintain(&self, now_ms: u64) -> Result<(), Failure> {
        let mut revocations = self.revocations.lock();
        let is_old = |expires_ms: u64| expires_ms.saturating_add(KEPT_MS) <= now_ms;
        let mut used = Vec::new();
        let mut old = Vec::new();
        for (id, entry) in self.entries.read().iter() {
            if is_old(entry.row.key.expires_ms) {
                old.push(id.clone());
            } else if entry.last_used_ms() != entry.row.key.last_used_ms {
                used.push(entry.current(now_ms));
            }
        }
        if !used.is_empty() || !old.is_empty() {
            self.save(&used, &old)?;
            let mut entries = self.entries.write();
            entries.retain(|_, entry| !is_old(entry.row.key.expires_ms));
            for row in used {
                if let Some(entry) = entries.get_mut(&row.key.id) {
                    entry.row = row;
                }
            }
        }
        let count = revocations.0.len();
        revocations.0.retain(|_, entry| !is_old(entry.expires_ms));
        if revocations.0.len() == count {
            return Ok(());
        }
        revocations
            .write(&self.settings.documents)
            .map_err(not_stored)
    }

    fn save(&self, rows: &[Row], removed: &[String]) -> Result<(), Failure> {
        let encode = |row: &Row| (row.key.id.clone(), Payload::of(row).as_bytes().to_vec());
        let rows: Vec<_> = rows.iter().map(encode).collect();
        self.store
            .change_api_keys(&rows, removed)
            .map_err(not_stored)
    }
}

fn sha256(key: &str) -> String {
    hex::encode(ring::digest::digest(&ring::digest::SHA256, key.as_bytes()))
}

fn random_hex<const BYTES: usize>() -> Result<String, Failure> {
    let mut bytes = [0_u8; BYTES];
    SystemRandom::new().fill(&mut bytes).map_err(|_| {
        let message = "the system's random number generator failed";
        Failure::new(FailureKind::Unavailable, message)
    })?;
    Ok(hex::encode(bytes.as_slice()))
}

/// Explains a key that matches none. Only its length counts, so that a caller learns nothing about
/// the keys that exist.
fn unmatched(key: &str) -> Failure {
    let length = key.chars().count();
    let fault = match length.cmp(&KEY_CHARS) {
        std::cmp::Ordering::Equal => return unknown(),
        std::cmp::Ordering::Less => "is truncated",
        std::cmp::Ordering::Greater => "is too long",
    };
    let message =
        format!("the API key {fault}: it has {length} characters, and a key has {KEY_CHARS}");
    Failure::new(FailureKind::Unauthenticated, message).hint(
        "copy the whole key again, and nothing else; if it is lost, an administrator can make a \
         new one with `kgents keys create`",
    )
}

/// The one failure for a wrong id and a wrong secret.
fn unknown() -> Failure {
    refuse("this cluster has no such API key".to_owned())
}

fn refuse(message: String) -> Failure {
    Failure::new(FailureKind::Unauthenticated, message)
        .hint("an administrator can make a new key with `kgents keys create`")
}

fn not_stored(error: impl std::fmt::Debug) -> Failure {
    tracing::error!(?error, "failed to store API keys");
    Failure::new(FailureKind::Unavailable, "cannot store the API key")
        .hint("see the mesh's log, and repeat the command")
}
