//! Pins each single sign-on name to the account at the issuer that first had it (trust on first use).
//!
//! An issuer can give a name or an email address to another person, who would otherwise get all that
//! the mesh keeps under it. A pin is durable before its user's first request is served. It has only
//! digests, so it outlasts an erasure, as her grants do.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use kgents_storage_api::Documents;
use kgents_types::caller::{display_name, folded_name, shell_word};
use kgents_types::login::IssuerAccount;
use kgents_types::{Failure, FailureKind};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::addresses::fingerprint;

const FOLDER: &str = "identity/login-names";
/// The number of accepted tokens that are remembered, so that their claims are not read again.
const ACCEPTED_MAX: usize = 4096;

/// The account that has a name, as digests.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Pin {
    issuer: String,
    account: String,
}

/// The contents of one document, by the digest of the name.
type Shard = BTreeMap<String, Pin>;

/// The pins of a mesh.
pub struct LoginNames {
    folder: Documents,
    /// By document. Never locked during I/O.
    shards: RwLock<BTreeMap<String, Shard>>,
    /// Held for the whole of each change, so that an older document cannot replace a newer one.
    changing: Mutex<()>,
    /// The fingerprints of accepted tokens. A name is released only after a removal, which ends them.
    accepted: Box<[AtomicU64]>,
}

fn digest(text: &str) -> String {
    let digest = ring::digest::digest(&ring::digest::SHA256, text.as_bytes());
    format!("{:.32}", hex::encode(digest.as_ref()))
}

/// The document of a name in policies, and its key there.
fn place(name: &str) -> (String, String) {
    let key = digest(&folded_name(name));
    (format!("{key:.2}.json"), key)
}

impl Pin {
    fn of(account: &IssuerAccount) -> Self {
        Self {
            issuer: digest(&account.issuer),
            account: digest(account.id.as_deref().unwrap_or_default()),
        }
    }
}

impl LoginNames {
    /// Reads a mesh's pins, and writes nothing.
    ///
    /// # Errors
    /// If a document is unreadable or damaged. Dropping it would free its names.
    pub fn open(root: &Documents) -> io::Result<Self> {
        let folder = root.folder(FOLDER);
        let mut shards = BTreeMap::new();
        // A kill can leave a temporary file.
        let documents = folder.read_all()?.into_iter();
        for (document, bytes) in documents.filter(|(name, _)| !name.starts_with('.')) {
            let shard = serde_json::from_slice(&bytes).map_err(|error| {
                io::Error::other(format!(
                    "`{}` is damaged: {error}; restore it, or delete it to free the login names in it",
                    folder.place(&document)
                ))
            })?;
            shards.insert(document, shard);
        }
        Ok(Self {
            folder,
            shards: RwLock::new(shards),
            changing: Mutex::default(),
            accepted: (0..ACCEPTED_MAX).map(|_| AtomicU64::new(0)).collect(),
        })
    }

    fn slot(&self, fingerprint: u64) -> Option<&AtomicU64> {
        self.accepted.get(fingerprint as usize % ACCEPTED_MAX)
    }

    /// Whether this token has passed [`Self::accept`] lately.
    pub(crate) fn has_accepted(&self, token: &str) -> bool {
        let fingerprint = fingerprint(token);
        self.slot(fingerprint)
            .is_some_and(|slot| slot.load(Ordering::Relaxed) == fingerprint)
    }

    /// Fails if another account has the name. Returns whether it has no pin at this issuer yet: an
    /// operator who changes the issuer gives every user a new account.
    pub(crate) fn check(&self, name: &str, account: &IssuerAccount) -> Result<bool, Failure> {
        if !account.has_reusable_name {
            return Ok(false);
        }
        let (document, key) = place(name);
        let own = Pin::of(account);
        let shards = self.shards.read();
        match shards.get(&document).and_then(|shard| shard.get(&key)) {
            Some(pin) if *pin == own => Ok(false),
            Some(pin) if pin.issuer == own.issuer => Err(taken(name, account)),
            _ => Ok(account.id.is_some()),
        }
    }

    /// Like [`Self::check`], and durably pins a free name.
    pub(crate) fn accept(
        &self,
        name: &str,
        account: &IssuerAccount,
        token: &str,
    ) -> Result<(), Failure> {
        if self.check(name, account)? {
            outside_worker(|| {
                let _changing = self.changing.lock();
                // Another account may have come first.
                if self.check(name, account)? {
                    self.store(name, Some(Pin::of(account)))?;
                }
                Ok::<(), Failure>(())
            })?;
        }
        let fingerprint = fingerprint(token);
        if let Some(slot) = self.slot(fingerprint) {
            slot.store(fingerprint, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Durably frees a name in policies for the next account that logs in with it. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if that cannot be stored. Nothing has changed then.
    pub fn release(&self, name: &str) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        self.store(name, None)
    }

    fn store(&self, name: &str, pin: Option<Pin>) -> Result<(), Failure> {
        let (document, key) = place(name);
        let mut shard = self
            .shards
            .read()
            .get(&document)
            .cloned()
            .unwrap_or_default();
        let earlier = match pin.clone() {
            Some(pin) => shard.insert(key, pin),
            None => shard.remove(&key),
        };
        if earlier == pin {
            return Ok(());
        }
        self.write(&document, shard).map_err(|error| {
            tracing::error!(%error, "failed to store the account of a login name");
            Failure::new(
                FailureKind::Unavailable,
                "cannot store the account of a login name",
            )
            .hint("try again; the mesh's log has the cause")
        })
    }

    fn write(&self, document: &str, shard: Shard) -> io::Result<()> {
        self.folder.write(document, &serde_json::to_vec(&shard)?)?;
        self.shards.write().insert(document.to_owned(), shard);
        Ok(())
    }

    /// Durably adds the pins of a data folder to these, which are a backup's. A name that has passed
    /// on since the backup stays with its earlier account, whose tasks the backup has.
    ///
    /// # Errors
    /// If a document cannot be written.
    pub fn add_later(&self, later: &Self) -> io::Result<()> {
        let _changing = self.changing.lock();
        let documents = later.shards.read().clone();
        for (document, mut shard) in documents {
            let earlier = self.shards.read().get(&document).cloned();
            for (key, pin) in earlier.into_iter().flatten() {
                if shard
                    .get(&key)
                    .is_none_or(|later| later.issuer == pin.issuer)
                {
                    shard.insert(key, pin);
                }
            }
            self.write(&document, shard)?;
        }
        Ok(())
    }
}

/// Runs work that blocks, without stalling the other requests of an async worker.
fn outside_worker<T>(work: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(work),
        _ => work(),
    }
}

fn taken(name: &str, account: &IssuerAccount) -> Failure {
    let name = display_name(name);
    if account.id.is_none() {
        let message =
            format!("the token has no `sub` claim, so it cannot prove that it is for `{name}`");
        return Failure::new(FailureKind::Unauthenticated, message).hint(
            "have the issuer put `sub` into its tokens, beside the claim in `oauth.subject`",
        );
    }
    let message = format!("the name `{name}` belongs to another account at the issuer");
    let word = shell_word(&name);
    Failure::new(FailureKind::Unauthenticated, message).hint(format!(
        "to pass on this name from `oauth.subject`, an administrator can run `kgents access \
         remove-user {word}` and then `kgents access readmit-user {word} --new-owner`"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ADA: &str = "oauth.ada_40acme.example";

    fn open(dir: &tempfile::TempDir) -> LoginNames {
        LoginNames::open(&dir.path().into()).unwrap()
    }

    fn log_in(dir: &tempfile::TempDir, name: &str, issuer: &str, id: Option<&str>) -> bool {
        let account = IssuerAccount {
            issuer: issuer.to_owned(),
            id: id.map(str::to_owned),
            has_reusable_name: true,
            ..IssuerAccount::default()
        };
        open(dir).accept(name, &account, "token").is_ok()
    }

    #[test]
    fn a_name_stays_with_its_first_account_in_any_case_until_the_issuer_changes() {
        let dir = tempfile::tempdir().unwrap();
        for (name, issuer, id, is_accepted) in [
            (ADA, "a", None, true),
            (ADA, "a", Some("1"), true),
            (ADA, "a", Some("2"), false),
            (ADA, "a", None, false),
            ("oauth.ADA_40acme.example", "a", Some("2"), false),
            ("oauth.ADA_40acme.example", "a", Some("1"), true),
            (ADA, "b", Some("2"), true),
            (ADA, "b", Some("1"), false),
        ] {
            assert_eq!(
                log_in(&dir, name, issuer, id),
                is_accepted,
                "{name} {issuer} {id:?}"
            );
        }
    }

    #[test]
    fn a_restore_keeps_later_pins_and_undoes_a_change_of_owner() {
        let [backup, present] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        assert!(log_in(&backup, ADA, "a", Some("1")) && log_in(&present, ADA, "a", Some("1")));
        open(&present).release(ADA).unwrap();
        assert!(log_in(&present, ADA, "a", Some("2")));
        assert!(log_in(&present, "oauth.kim", "a", Some("3")));
        open(&backup).add_later(&open(&present)).unwrap();
        assert!(!log_in(&backup, ADA, "a", Some("2")));
        assert!(!log_in(&backup, "oauth.kim", "a", Some("4")));
    }

    #[test]
    fn a_damaged_document_frees_no_name() {
        let dir = tempfile::tempdir().unwrap();
        let root = Documents::from(dir.path());
        root.folder(FOLDER).write(&place(ADA).0, b"{").unwrap();
        assert!(LoginNames::open(&root).is_err());
    }
}
