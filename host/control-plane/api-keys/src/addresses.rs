//! Remembers single sign-on users by email address, so that an address finds a user whom her issuer
//! names by an id, or in another case.
//!
//! A request changes only the memory, and [`Addresses::save`] writes the changed shards behind it.
//! Standbys have the leader verify each token, so it sees their users too.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use kgents_ports::principal::{Address, AddressProof};
use kgents_storage_api::Documents;
use kgents_types::caller::{
    CallerId, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT, PrincipalKind, address_key, display_name,
    escape_name, folded_name, is_address, is_segment,
};
use kgents_types::login::IssuerAccount;
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// Every release leaves this out of the state that a restore keeps aside, where no erasure reaches.
const FOLDER: &str = "identity/logins";
/// Bounds the memory to about 30 MB. Beyond it, the user who was seen longest ago is forgotten.
const USERS_MAX: usize = if cfg!(test) { 3 } else { 100_000 };
/// A token has up to three, and a user can change hers. The oldest is forgotten first.
const ADDRESSES_MAX: usize = 8;
/// The time of a login only orders evictions, so it is written at most once a week.
const SEEN_PRECISION_MS: u64 = 7 * 24 * 3600 * 1000;

/// The email addresses of a single sign-on user.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Login {
    /// In lower case, oldest first.
    addresses: Vec<String>,
    /// Those of `addresses` that her tokens have only had with `email_verified: false`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unverified: Vec<String>,
    /// Those of `addresses` that the issuer has verified for her before it did for another login.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    verified: Vec<String>,
    /// When this was last changed, in milliseconds since the epoch.
    seen_ms: u64,
}

struct Entry {
    login: Login,
    shard: u8,
    /// A hash of her latest token, whose claims need no second reading.
    token: AtomicU64,
}

impl Entry {
    fn new(name: &str, login: Login) -> Self {
        let digest = ring::digest::digest(&ring::digest::SHA256, name.as_bytes());
        Self {
            login,
            shard: digest.as_ref().first().copied().unwrap_or_default(),
            token: AtomicU64::new(0),
        }
    }
}

/// The addresses in users' tokens.
pub struct Addresses {
    folder: Documents,
    trust_domain: String,
    /// By the user's name in policies. Never locked during I/O.
    entries: RwLock<BTreeMap<String, Entry>>,
    /// The shards whose documents are outdated.
    unsaved: Mutex<BTreeSet<u8>>,
    changed: Notify,
    /// Held for the whole of a save, so that an older document cannot replace a newer one.
    saving: Mutex<()>,
}

fn document(shard: u8) -> String {
    format!("{shard:02x}.json")
}

impl Addresses {
    /// Reads a mesh's logins, and writes nothing. A damaged shard counts as empty, and fills again
    /// as people call.
    ///
    /// # Errors
    /// If the documents cannot be read.
    pub fn open(root: &Documents, trust_domain: &str) -> io::Result<Self> {
        let folder = root.folder(FOLDER);
        let mut documents = BTreeMap::from_iter(folder.read_all()?);
        let mut entries = BTreeMap::new();
        let mut unsaved = BTreeSet::new();
        for shard in 0..=u8::MAX {
            let Some(bytes) = documents.remove(&document(shard)) else {
                continue;
            };
            let Ok(logins) = serde_json::from_slice::<BTreeMap<String, Login>>(&bytes) else {
                let place = folder.place(&document(shard));
                tracing::error!(place, "dropping a damaged list of users' addresses");
                unsaved.insert(shard);
                continue;
            };
            for (name, login) in logins {
                let entry = Entry::new(&name, login);
                entries.insert(name, entry);
            }
        }
        Ok(Self {
            folder,
            trust_domain: trust_domain.to_owned(),
            entries: RwLock::new(entries),
            unsaved: Mutex::new(unsaved),
            changed: Notify::new(),
            saving: Mutex::default(),
        })
    }

    /// Adds the addresses that `read` finds in the verified token of the user with this name.
    pub(crate) fn note<'a>(
        &self,
        name: &str,
        token: &str,
        now_ms: u64,
        read: impl FnOnce() -> &'a IssuerAccount,
        is_removed: impl Fn(&CallerId) -> bool,
    ) {
        let fingerprint = fingerprint(token);
        let entries = self.entries.read();
        let known = entries.get(name);
        if known
            .is_some_and(|known| known.token.swap(fingerprint, Ordering::Relaxed) == fingerprint)
        {
            return;
        }
        let account = read();
        // A look-alike such as the Kelvin sign must not pass for the letter that it is stored as.
        let is_faithful = |one: &&String| folded_name(one) == folded_name(&one.to_lowercase());
        let addresses = account.addresses.iter().map(|one| one.to_lowercase());
        let addresses: Vec<_> = addresses
            .filter(|address| is_segment(&escape_name(address)))
            .collect();
        let unverified = account.unverified.as_ref().map(|one| one.to_lowercase());
        let verified = account.verified.as_ref().filter(is_faithful);
        let verified = verified.map(|one| one.to_lowercase()).filter(|address| {
            let has_it = |entry: &Entry| entry.login.verified.contains(address);
            let is_taken = |(other, entry): (&String, &Entry)| {
                has_it(entry) && !self.id(other).is_some_and(|other| is_removed(&other))
            };
            !known.is_some_and(has_it) && !entries.iter().any(is_taken)
        });
        let is_news = match known {
            Some(Entry { login, .. }) => {
                let is_known = |one: &String| {
                    login.addresses.contains(one)
                        && (unverified.as_ref() == Some(one) || !login.unverified.contains(one))
                };
                now_ms.saturating_sub(login.seen_ms) > SEEN_PRECISION_MS
                    || !addresses.iter().all(is_known)
            }
            None => !addresses.is_empty() || display_name(name).contains('@'),
        };
        drop(entries);
        if is_news || verified.is_some() {
            let account = IssuerAccount {
                addresses,
                verified,
                unverified,
                ..IssuerAccount::default()
            };
            self.add(name, account, now_ms);
        }
    }

    fn add(&self, name: &str, account: IssuerAccount, now_ms: u64) {
        let mut entries = self.entries.write();
        let mut unsaved = self.unsaved.lock();
        if entries.len() >= USERS_MAX && !entries.contains_key(name) {
            let oldest = entries.iter().min_by_key(|(_, entry)| entry.login.seen_ms);
            let oldest = oldest.map(|(name, _)| name.clone());
            let evicted = oldest.and_then(|name| entries.remove(&name));
            unsaved.extend(evicted.map(|entry| entry.shard));
            tracing::debug!("too many users; forgetting the addresses of the least recent one");
        }
        let entry = entries.entry(name.to_owned());
        let Entry { login, shard, .. } =
            entry.or_insert_with(|| Entry::new(name, Login::default()));
        login.verified.extend(account.verified);
        for address in account.addresses {
            if account.unverified.as_ref() != Some(&address) {
                login.unverified.retain(|known| *known != address);
            } else if !login.addresses.contains(&address) {
                login.unverified.push(address.clone());
            }
            login.addresses.retain(|known| *known != address);
            login.addresses.push(address);
        }
        let excess = login.addresses.len().saturating_sub(ADDRESSES_MAX);
        login.addresses.drain(..excess);
        login.unverified.retain(|one| login.addresses.contains(one));
        login.verified.retain(|one| login.addresses.contains(one));
        login.seen_ms = now_ms;
        unsaved.insert(*shard);
        self.changed.notify_one();
    }

    /// The addresses of the user with this name in policies, surest first. Each is there without and
    /// with `prefix`, which is her issuer's.
    pub(crate) fn of(&self, name: &str, prefix: &str) -> Vec<Address> {
        let own = name.strip_prefix(prefix);
        let own = own.filter(|own| !prefix.is_empty() && is_address(own));
        let own = own.map(folded_name);
        // The address `oauth.ada@example.com` must not pass for the user with that name.
        let is_plain = |address: &str| {
            let mut prefixes = [prefix, KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT].into_iter();
            !prefixes.any(|prefix| !prefix.is_empty() && address.starts_with(prefix))
        };
        let mut found = Vec::new();
        let mut add = |address: &str, proof| {
            if is_plain(address) {
                let keys = [
                    address_key(address),
                    address_key(&format!("{prefix}{address}")),
                ];
                found.extend(keys.map(|key| Address { key, proof }));
            }
        };
        // Policies and Budgets find the address after a usual prefix in the name itself.
        if let Some(own) = &own
            && ![KUBERNETES_PREFIX, OAUTH_PREFIX_DEFAULT].contains(&prefix)
        {
            add(own, AddressProof::Verified);
        }
        if let Some(Entry { login, .. }) = self.entries.read().get(name) {
            let others = login.addresses.iter().rev();
            for address in others.filter(|address| own.as_ref() != Some(*address)) {
                let proof = if login.verified.contains(address) {
                    AddressProof::Verified
                } else if login.unverified.contains(address) {
                    AddressProof::Unverified
                } else {
                    AddressProof::Claimed
                };
                add(address, proof);
            }
        }
        found.sort_by_key(|address| address.proof);
        found
    }

    /// The names in policies of the remembered users, as their issuer writes them.
    pub fn names(&self) -> Vec<String> {
        self.entries.read().keys().cloned().collect()
    }

    /// The users who have had this address, in any case. It may be escaped as in policies.
    pub fn users(&self, address: &str) -> Vec<CallerId> {
        let address = stored_form(address);
        let entries = self.entries.read();
        entries
            .iter()
            .filter(|(_, entry)| entry.login.addresses.contains(&address))
            .filter_map(|(name, _)| self.id(name))
            .collect()
    }

    /// Like [`Self::users`], without those for whom the address was unverified.
    pub fn verified_users(&self, address: &str) -> Vec<CallerId> {
        let address = stored_form(address);
        let entries = self.entries.read();
        let users = entries.iter().filter(|(_, Entry { login, .. })| {
            login.addresses.contains(&address) && !login.unverified.contains(&address)
        });
        users.filter_map(|(name, _)| self.id(name)).collect()
    }

    /// The user whose data may be erased for this address: the only one of [`Self::verified_users`].
    /// An address can be chosen by a user, or pass to another one.
    pub fn sole_user(&self, address: &str) -> Option<CallerId> {
        let [user] = <[CallerId; 1]>::try_from(self.verified_users(address)).ok()?;
        Some(user)
    }

    fn id(&self, name: &str) -> Option<CallerId> {
        CallerId::new(&self.trust_domain, PrincipalKind::User, name).ok()
    }

    /// Durably forgets the users that `is_erased` selects by their ID, their addresses and the time
    /// of their last change. Returns their number. Blocks.
    ///
    /// # Errors
    /// If that cannot be stored. Each later save tries again.
    pub fn erase(
        &self,
        is_erased: impl Fn(&CallerId, &[String], u64) -> bool,
    ) -> io::Result<usize> {
        // A copy, because requests must not wait for `is_erased`.
        let mut erased = self.logins(|_| true);
        erased.retain(|(_, name, login)| {
            self.id(name)
                .is_some_and(|id| is_erased(&id, &login.addresses, login.seen_ms))
        });
        for (shard, name, _) in &erased {
            self.entries.write().remove(name);
            self.unsaved.lock().insert(*shard);
        }
        self.save().inspect_err(|_| self.changed.notify_one())?;
        self.remove_interrupted_writes()?;
        Ok(erased.len())
    }

    /// Deletes the temporary files that a kill has left, which can hold an erased address.
    fn remove_interrupted_writes(&self) -> io::Result<()> {
        let _saving = self.saving.lock();
        let file = self.folder.file(&document(0));
        let folder = file.as_deref().and_then(std::path::Path::parent);
        let Some(folder) = folder.filter(|folder| folder.is_dir()) else {
            return Ok(());
        };
        for entry in std::fs::read_dir(folder)? {
            let entry = entry?;
            if entry.file_name().as_encoded_bytes().starts_with(b".tmp") {
                std::fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    }

    /// Copies the logins in some shards, each with its shard and its user's name.
    fn logins(&self, is_wanted: impl Fn(u8) -> bool) -> Vec<(u8, String, Login)> {
        let entries = self.entries.read();
        entries
            .iter()
            .filter(|(_, entry)| is_wanted(entry.shard))
            .map(|(name, entry)| (entry.shard, name.clone(), entry.login.clone()))
            .collect()
    }

    /// Resolves once there may be something to save.
    pub async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Stores the changes so far. Blocks.
    ///
    /// # Errors
    /// If a document cannot be written. The next call tries again.
    pub fn save(&self) -> io::Result<()> {
        let _saving = self.saving.lock();
        let shards = std::mem::take(&mut *self.unsaved.lock());
        if shards.is_empty() {
            return Ok(());
        }
        let mut documents = BTreeMap::<u8, BTreeMap<_, _>>::new();
        for (shard, name, login) in self.logins(|shard| shards.contains(&shard)) {
            documents.entry(shard).or_default().insert(name, login);
        }
        let write = |shard: &u8| match documents.get(shard) {
            Some(logins) => self
                .folder
                .write(&document(*shard), &serde_json::to_vec(logins)?),
            None => self.folder.remove(&document(*shard)).map(drop),
        };
        let written = shards.iter().try_for_each(write);
        written.inspect_err(|_| self.unsaved.lock().extend(shards))
    }
}

/// An address in lower case, and not escaped as in policies.
fn stored_form(address: &str) -> String {
    if address.contains('@') {
        address.to_lowercase()
    } else {
        display_name(address).to_lowercase()
    }
}

/// Hashes the end of a token, where its signature is.
pub(crate) fn fingerprint(token: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    token.as_bytes().rchunks(32).next().hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn open(dir: &tempfile::TempDir) -> Addresses {
        Addresses::open(&dir.path().into(), "m").unwrap()
    }

    /// Here a token is its addresses.
    fn log_in(addresses: &Addresses, name: &str, token: &str, now_ms: u64) {
        let words = token.split_whitespace().filter(|word| word.contains('@'));
        let account = IssuerAccount {
            addresses: words.map(str::to_owned).collect(),
            unverified: token.strip_suffix(" unverified").map(str::to_owned),
            verified: token.strip_suffix(" verified").map(str::to_owned),
            ..IssuerAccount::default()
        };
        let is_removed = |user: &CallerId| user.name() == "oauth.removed";
        addresses.note(name, token, now_ms, || &account, is_removed);
        addresses.save().unwrap();
    }

    #[test]
    fn an_address_is_proven_only_for_the_first_login_that_is_not_removed() {
        use AddressProof::{Claimed, Unverified, Verified};
        let dir = tempfile::tempdir().unwrap();
        for (name, token, proof) in [
            ("oauth.removed", "ada@x verified", Verified),
            ("oauth.1", "Ada@x unverified", Unverified),
            ("oauth.1", "Ada@x", Claimed),
            ("oauth.1", "Ada@x verified", Verified),
            ("oauth.2", "ada@x verified", Claimed),
        ] {
            log_in(&open(&dir), name, token, 0);
            let expected = ["ada@x", "oauth.ada@x"].map(address_key);
            let expected = expected.map(|key| Address { key, proof });
            assert_eq!(open(&dir).of(name, "oauth."), expected, "{token}");
        }
    }

    #[test]
    fn the_address_after_a_prefix_of_the_mesh_is_proven() {
        let addresses = open(&tempfile::tempdir().unwrap());
        let found = addresses.of("corp-Ada_40x", "corp-");
        assert_eq!(found[0].key, address_key("ada@x"));
        assert_eq!(addresses.of("corp-corp-ada_40x", "corp-"), []);
    }

    #[test]
    fn a_user_is_remembered_by_her_name_and_by_a_later_claim() {
        let dir = tempfile::tempdir().unwrap();
        let name = "oauth.Zed_40example.com";
        log_in(&open(&dir), name, "", 0);
        log_in(&open(&dir), "oauth.7", "", 0);
        assert_eq!(open(&dir).names(), [name]);
        log_in(&open(&dir), name, "René@example.com", 0);
        assert_eq!(open(&dir).users("RENÉ@example.com").len(), 1);
    }

    #[test]
    fn a_changed_address_adds_to_her_earlier_ones_and_unlinks_nobody_else() {
        let dir = tempfile::tempdir().unwrap();
        let addresses = open(&dir);
        log_in(&addresses, "oauth.1", "0@x", 0);
        for number in 0..=ADDRESSES_MAX {
            log_in(&addresses, "oauth.2", &format!("{number}@x"), 0);
        }
        let counts = ["0@x", "1@x", "8_40x"].map(|address| open(&dir).users(address).len());
        assert_eq!(counts, [1, 1, 1]);
        assert_eq!(addresses.users("0@x")[0].name(), "oauth.1");
    }

    #[test]
    fn an_address_has_a_sole_user_only_if_one_login_has_had_it_verified() {
        let dir = tempfile::tempdir().unwrap();
        for (name, token, expected) in [
            ("oauth.1", "Ada@x unverified", None),
            ("oauth.1", "ada@x", Some("oauth.1")),
            ("oauth.1", "ada@x unverified", Some("oauth.1")),
            ("oauth.2", "ada@x unverified", Some("oauth.1")),
            ("oauth.2", "ada@x", None),
        ] {
            log_in(&open(&dir), name, token, 0);
            let found = open(&dir).sole_user("ADA@x");
            assert_eq!(found.as_ref().map(CallerId::name), expected, "{token}");
        }
    }

    #[test]
    fn the_user_who_was_seen_longest_ago_makes_room() {
        let dir = tempfile::tempdir().unwrap();
        let later_ms = 2 * SEEN_PRECISION_MS;
        for (name, now_ms) in [
            ("a", 1),
            ("b", 2),
            ("c", 3),
            ("a", later_ms),
            ("d", later_ms),
        ] {
            log_in(&open(&dir), name, "some@x", now_ms);
        }
        assert_eq!(open(&dir).names(), ["a", "c", "d"]);
    }

    #[test]
    fn an_erasure_that_cannot_be_stored_fails_and_is_completed_later() {
        let dir = tempfile::tempdir().unwrap();
        let addresses = open(&dir);
        log_in(&addresses, "a", "ada@x", 0);
        let folder = dir.path().join(FOLDER);
        let file = folder.join(document(Entry::new("a", Login::default()).shard));
        let stored = std::fs::read(&file).unwrap();
        std::fs::remove_file(&file).unwrap();
        std::fs::create_dir(&file).unwrap();
        assert!(addresses.erase(|_, _, _| true).is_err());
        std::fs::remove_dir(&file).unwrap();
        std::fs::write(&file, stored).unwrap();
        addresses.erase(|_, _, _| true).unwrap();
        assert!(!file.exists());
    }

    #[test]
    fn a_damaged_shard_is_dropped() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Documents::from(dir.path()).folder(FOLDER);
        folder.write(&document(7), b"ada@x").unwrap();
        open(&dir).save().unwrap();
        assert!(folder.list().unwrap().is_empty());
    }
}
