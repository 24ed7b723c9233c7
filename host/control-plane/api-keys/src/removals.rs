//! The users whom an administrator has removed. Their file outlasts a restore.

use std::collections::BTreeMap;
use std::io;

use kgents_ports::principal::removed;
use kgents_storage_api::Documents;
use kgents_types::caller::{
    CallerId, CallerRef, PrincipalKind, is_same_person, removal_id, shell_word,
};
use kgents_types::{Failure, FailureKind};
use parking_lot::{Mutex, RwLock};
use serde::{Deserialize, Serialize};

use crate::removed_addresses::{AddressChange, AddressChanges, RemovedAddresses, not_stored};
use crate::revocations::read_or_default;

const FILE: &str = "identity/removed-users.json";

/// The removals of a mesh that is not running.
#[derive(Clone, Debug, Default)]
pub struct Removals {
    users: Users,
    addresses: AddressChanges,
}

/// The contents of the file: the latest removal of each user, by [`removal_id`] of her SPIFFE ID.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Users(BTreeMap<String, Removal>);

/// An entry stays after a readmission, because the credentials from before it stay invalid.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Removal {
    removed_ms: u64,
    readmitted_ms: Option<u64>,
}

impl Removal {
    fn changed_ms(self) -> u64 {
        self.readmitted_ms.unwrap_or(self.removed_ms)
    }
}

impl Removals {
    /// Reads the removals among a mesh's documents; none if there is no such file.
    ///
    /// # Errors
    /// If the file is unreadable or damaged.
    pub fn read(root: impl Into<Documents>) -> io::Result<Self> {
        let root = root.into();
        Ok(Self {
            users: Users::read(&root)?,
            addresses: AddressChanges::read(&root)?,
        })
    }

    /// Adds a removal from an audit event.
    pub fn note_removal(&mut self, caller: &CallerId, removed_ms: u64) {
        let removal = Removal {
            removed_ms,
            readmitted_ms: None,
        };
        self.users
            .0
            .insert(removal_id(caller.as_str()).into_owned(), removal);
    }

    /// Ends one of these removals. The credentials from before it stay invalid.
    pub fn note_readmission(&mut self, caller: &CallerId, readmitted_ms: u64) {
        if let Some(removal) = self.users.0.get_mut(&*removal_id(caller.as_str())) {
            removal.readmitted_ms = Some(readmitted_ms);
        }
    }

    /// Adds the removal or readmission of an email address from an audit event.
    pub fn note_address(&mut self, address: &str, is_removed: bool, at_ms: u64) {
        self.addresses.add(AddressChange {
            address: address.to_owned(),
            is_removed,
            asked_ms: at_ms,
            applied_ms: at_ms,
            ..AddressChange::default()
        });
    }

    /// Durably adds these removals to those of a mesh. For each user, the later change wins.
    ///
    /// # Errors
    /// If its file cannot be read or written.
    pub fn add_to(&self, root: impl Into<Documents>) -> io::Result<()> {
        let root: Documents = root.into();
        self.addresses.add_to(&root)?;
        if self.users.0.is_empty() {
            return Ok(());
        }
        let mut merged = Users::read(&root)?;
        for (user, removal) in &self.users.0 {
            let entry = merged.0.entry(user.clone()).or_insert(*removal);
            if removal.changed_ms() > entry.changed_ms() {
                *entry = *removal;
            }
        }
        merged.write(&root)
    }

    /// The SPIFFE IDs of the users who are not readmitted, each with the time of her removal.
    pub fn in_force(&self) -> impl Iterator<Item = (&str, u64)> {
        self.users.in_force()
    }
}

impl Users {
    fn read(root: &Documents) -> io::Result<Self> {
        read_or_default(root, FILE)
    }

    fn in_force(&self) -> impl Iterator<Item = (&str, u64)> {
        let removed = self
            .0
            .iter()
            .filter(|(_, removal)| removal.readmitted_ms.is_none());
        removed.map(|(user, removal)| (user.as_str(), removal.removed_ms))
    }

    fn write(&self, root: &Documents) -> io::Result<()> {
        root.write(FILE, &serde_json::to_vec(self)?)
    }
}

/// The removals of a running mesh.
pub struct RemovedUsers {
    /// The email addresses under which the users of other clusters are refused too.
    pub addresses: RemovedAddresses,
    trust_domain: String,
    documents: Documents,
    /// Never locked during I/O.
    current: RwLock<Users>,
    /// Held for the whole of each change, so that an older file cannot replace a newer one.
    changing: Mutex<()>,
}

impl RemovedUsers {
    pub(crate) fn open(
        documents: Documents,
        trust_domain: &str,
        prefixes: &[String],
    ) -> io::Result<Self> {
        Ok(Self {
            addresses: RemovedAddresses::open(documents.clone(), prefixes)?,
            trust_domain: trust_domain.to_owned(),
            current: RwLock::new(Users::read(&documents)?),
            documents,
            changing: Mutex::default(),
        })
    }

    /// Whether no user has ever been removed.
    pub(crate) fn is_empty(&self) -> bool {
        self.current.read().0.is_empty()
    }

    fn get(&self, svid: &str) -> Option<Removal> {
        let current = self.current.read();
        if current.0.is_empty() {
            return None;
        }
        if !may_be_beyond_ascii(svid) {
            return current.0.get(&*removal_id(svid)).copied();
        }
        // Each case of a letter beyond ASCII has an entry of its own. The strictest one applies.
        current
            .0
            .iter()
            .filter(|(user, _)| may_be_beyond_ascii(user) && is_same_person(user, svid))
            .map(|(_, removal)| *removal)
            .max_by_key(|removal| (removal.readmitted_ms.is_none(), removal.removed_ms))
    }

    /// When the user was removed, unless she is readmitted.
    pub fn removed_ms(&self, user: CallerRef<'_>) -> Option<u64> {
        let removal = self.get(user.as_str())?;
        removal
            .readmitted_ms
            .is_none()
            .then_some(removal.removed_ms)
    }

    /// The SPIFFE IDs that were removed and are not readmitted.
    pub fn list(&self) -> Vec<CallerId> {
        let current = self.current.read();
        Vec::from_iter(current.in_force().filter_map(|(user, _)| user.parse().ok()))
    }

    /// The users who were removed at or after `since_ms`, as in [`Removals::in_force`], and the IDs
    /// that the addresses removed since then can have in other clusters.
    pub fn since(&self, since_ms: u64) -> Vec<(String, u64)> {
        let is_recent = |change: &AddressChange| change.is_removed && change.applied_ms >= since_ms;
        let mut users = Vec::new();
        for change in self.addresses.filter(is_recent) {
            let ids = change.foreign_ids.into_iter();
            users.extend(ids.map(|id| (id.into(), change.applied_ms)));
        }
        let current = self.current.read();
        let recent = current.in_force().filter(|(_, at_ms)| *at_ms >= since_ms);
        users.extend(recent.map(|(user, at_ms)| (user.to_owned(), at_ms)));
        users
    }

    /// The logins that are removed only because they had this address when it was removed.
    pub fn removed_with(&self, address: &str) -> Vec<CallerId> {
        let change = self.addresses.get(address).unwrap_or_default();
        let mut logins = change.logins.unwrap_or_default();
        // A later removal had another reason.
        logins.retain(|login| {
            let removed_ms = self.removed_ms(login.parts());
            removed_ms.is_some_and(|at_ms| at_ms <= change.applied_ms)
        });
        logins
    }

    /// The changes of addresses that some cluster has not applied, or has warned of. A change is left
    /// out once it no longer holds for this cluster's own user, whom an earlier release or her ID can
    /// readmit. The oldest is first, because a later one can remove its author.
    pub fn unfinished(&self) -> Vec<AddressChange> {
        let mut changes = self
            .addresses
            .filter(|change| !change.unreached.is_empty() || !change.notes.is_empty());
        changes.sort_by_key(|change| change.asked_ms);
        changes.retain(|change| {
            let user = CallerId::external_user(&self.trust_domain, "", &change.address);
            user.is_ok_and(|user| self.removed_ms(user.parts()).is_some() == change.is_removed)
        });
        changes
    }

    /// Fails for a user of another cluster who is removed here, by her ID or by her address. Her
    /// credential is valid in her own cluster, so she must not get 401.
    fn check_foreign(&self, svid: &str) -> Result<(), Failure> {
        let is_foreign = |user: &CallerRef<'_>| {
            user.kind() == PrincipalKind::User && user.trust_domain() != self.trust_domain
        };
        let Some(user) = CallerRef::of(svid).filter(is_foreign) else {
            return Ok(());
        };
        let by_id = self.removed_ms(user).map(|_| svid.to_owned());
        let Some(name) = by_id.or_else(|| self.addresses.in_name_of(user)) else {
            return Ok(());
        };
        let message = format!(
            "the user `{}` was removed from the mesh `{}`",
            user.display_name(),
            self.trust_domain
        );
        Err(Failure::new(FailureKind::Denied, message).hint(format!(
            "an administrator there can undo that with `kgents access readmit-user {}`",
            shell_word(&name)
        )))
    }

    /// The time of the removal that invalidated a credential from `issued_ms`, if one did.
    pub(crate) fn revoked_ms(&self, svid: &str, issued_ms: u64) -> Option<u64> {
        let removed_ms = self.get(svid)?.removed_ms;
        (issued_ms <= removed_ms).then_some(removed_ms)
    }

    /// Fails if the user is removed, or her credential was issued before her last removal.
    pub(crate) fn check(&self, svid: &str, issued_ms: impl FnOnce() -> u64) -> Result<(), Failure> {
        if self.is_empty() {
            return Ok(());
        }
        self.check_foreign(svid)?;
        match self.get(svid) {
            Some(removal) if removal.readmitted_ms.is_none() => Err(removed(svid)),
            Some(removal) if issued_ms() <= removal.removed_ms => {
                let message = "this credential was issued before its holder was removed";
                Err(Failure::new(FailureKind::Unauthenticated, message)
                    .hint("log in again, or get a new token or API key"))
            }
            _ => Ok(()),
        }
    }

    /// Durably removes these users. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the file cannot be written. The users are then refused until a restart.
    pub fn remove(&self, users: &[CallerId], now_ms: u64) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let mut current = self.current.write();
        for user in users {
            let user = removal_id(user.as_str()).into_owned();
            // The changes of one user stay in order if the clock is set back.
            let earliest_ms = current.0.get(&user).map_or(0, |last| last.changed_ms() + 1);
            let removal = Removal {
                removed_ms: now_ms.max(earliest_ms),
                readmitted_ms: None,
            };
            current.0.insert(user, removal);
        }
        let removals = current.clone();
        drop(current);
        removals.write(&self.documents).map_err(not_stored)
    }

    /// Durably refuses the tokens that were issued to an agent so far. Its entry is dropped later,
    /// once every token of that time has expired after `lifetime_ms`. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the file cannot be written. Nothing has changed then.
    pub fn revoke_agent(
        &self,
        agent: &CallerId,
        now_ms: u64,
        lifetime_ms: u64,
    ) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let mut removals = self.current.read().clone();
        removals.0.retain(|id, removal| {
            let is_agent = CallerRef::of(id).is_some_and(|id| id.kind() == PrincipalKind::Agent);
            !is_agent || removal.removed_ms.saturating_add(lifetime_ms) >= now_ms
        });
        let removal = Removal {
            removed_ms: now_ms,
            readmitted_ms: Some(now_ms),
        };
        removals.0.insert(agent.to_string(), removal);
        removals.write(&self.documents).map_err(not_stored)?;
        *self.current.write() = removals;
        Ok(())
    }

    /// Durably lets these users log in again. Blocks.
    ///
    /// # Errors
    /// `Unavailable` if the file cannot be written. Nothing has changed then.
    pub fn readmit(&self, users: &[CallerId], now_ms: u64) -> Result<(), Failure> {
        let _changing = self.changing.lock();
        let mut removals = self.current.read().clone();
        for user in users {
            if let Some(removal) = removals.0.get_mut(&*removal_id(user.as_str())) {
                removal.readmitted_ms = Some(now_ms.max(removal.changed_ms() + 1));
            }
        }
        removals.write(&self.documents).map_err(not_stored)?;
        *self.current.write() = removals;
        Ok(())
    }
}

/// Whether an ID can have an escaped letter beyond ASCII, whose first byte is at least `c2`.
fn may_be_beyond_ascii(svid: &str) -> bool {
    let mut escapes = svid.split('_').skip(1);
    escapes.any(|escape| escape.starts_with(['c', 'd', 'e', 'f', 'C', 'D', 'E', 'F']))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SAM: &str = "spiffe://home/users/sam";

    fn id(text: &str) -> CallerId {
        text.parse().unwrap()
    }

    fn open(dir: &std::path::Path) -> RemovedUsers {
        RemovedUsers::open(dir.into(), "home", &[]).unwrap()
    }

    #[test]
    fn a_readmission_revives_no_earlier_credential() {
        let dir = tempfile::tempdir().unwrap();
        open(dir.path()).remove(&[id(SAM)], 5_000).unwrap();
        assert!(open(dir.path()).check(SAM, || 6_000).is_err());
        open(dir.path()).readmit(&[id(SAM)], 7_000).unwrap();
        let users = open(dir.path());
        assert!(users.check(SAM, || 5_000).is_err());
        assert!(users.check(SAM, || 5_001).is_ok());
        assert!(users.since(0).is_empty());
    }

    #[test]
    fn a_user_of_another_cluster_and_her_local_namesake_are_removed_separately() {
        let foreign = "spiffe://eu/users/sam";
        for (removed, other) in [(SAM, foreign), (foreign, SAM)] {
            let dir = tempfile::tempdir().unwrap();
            let users = open(dir.path());
            users.remove(&[id(removed)], 1).unwrap();
            assert!(users.check(removed, || 5).is_err());
            assert!(users.check(other, || 5).is_ok());
        }
    }

    #[test]
    fn only_an_email_address_matches_in_any_case() {
        let dir = tempfile::tempdir().unwrap();
        let users = open(dir.path());
        let address = "spiffe://home/users/oauth.Ada_40acme.example";
        users.remove(&[id(SAM), id(address)], 1).unwrap();
        let is_removed =
            |name| users.removed_ms(id(&format!("spiffe://home/users/{name}")).parts()) == Some(1);
        assert!(is_removed("oauth.ada_40ACME.example"));
        assert!(is_removed("sam") && !is_removed("Sam"));
    }

    #[test]
    fn an_address_matches_in_any_case_of_letters_beyond_ascii() {
        let dir = tempfile::tempdir().unwrap();
        let users = open(dir.path());
        let lower = [id("spiffe://home/users/ren_c3_a9_40acme.example")];
        let upper = "spiffe://home/users/REN_c3_89_40acme.example";
        users.remove(&lower, 1).unwrap();
        assert!(users.check(upper, || 5).is_err());
        assert!(
            users
                .check("spiffe://home/users/ren_c3_a8_40acme.example", || 5)
                .is_ok()
        );
        users.readmit(&lower, 2).unwrap();
        assert!(users.check(upper, || 5).is_ok());
    }

    #[test]
    fn the_later_change_survives_a_merge_although_the_clock_was_set_back() {
        let older = tempfile::tempdir().unwrap();
        let newer = tempfile::tempdir().unwrap();
        for dir in [&older, &newer] {
            open(dir.path()).remove(&[id(SAM)], 5_000).unwrap();
            open(dir.path()).readmit(&[id(SAM)], 6_000).unwrap();
        }
        open(newer.path()).remove(&[id(SAM)], 10).unwrap();
        for (from, to) in [(&older, &newer), (&newer, &older)] {
            let removals = Removals::read(from.path()).unwrap();
            removals.add_to(to.path()).unwrap();
            assert_eq!(open(to.path()).removed_ms(id(SAM).parts()), Some(6_001));
        }
    }

    #[test]
    fn unfinished_changes_are_in_the_order_of_their_commands() {
        let dir = tempfile::tempdir().unwrap();
        let removed = RemovedUsers::open(dir.path().into(), "m", &[]).unwrap();
        for (address, asked_ms) in [("zed@x", 1), ("ada@x", 2)] {
            let user = CallerId::external_user("m", "", address).unwrap();
            removed.remove(&[user], asked_ms).unwrap();
            let change = AddressChange {
                address: address.to_owned(),
                is_removed: true,
                asked_ms,
                unreached: [("eu".to_owned(), crate::Unreached::default())].into(),
                ..AddressChange::default()
            };
            removed.addresses.add(change).unwrap();
        }
        let changes = removed.unfinished().into_iter();
        let order = Vec::from_iter(changes.map(|change| change.address));
        assert_eq!(order, ["zed@x", "ada@x"]);
    }
}
